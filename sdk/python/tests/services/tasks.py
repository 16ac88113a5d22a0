"""Tasks for Celery and huey, with brokers in files. They know the port only from the callback of a watch."""

import os
from pathlib import Path

from celery import Celery
from huey import SqliteHuey

from kengerkit import KengerClient

FOLDER = Path(os.environ["QUEUE"])
settings = {}
KengerClient.from_env().config.watch("shop.", on_change=lambda update: settings.update(update.values)).wait()

app = Celery(broker="filesystem://")
folders = dict.fromkeys(("data_folder_in", "data_folder_out", "control_folder"), str(FOLDER / "celery"))
app.conf.broker_transport_options = {**folders, "polling_interval": 0.1}
huey = SqliteHuey(filename=FOLDER / "huey.db")


def report():
    (FOLDER / "seen").write_text(str(settings.get("shop.port")))


celery_task = app.task(report, name="report")
huey_task = huey.task()(report)
