"""A Celery application. A job is acknowledged before it runs, so one that is interrupted is lost."""

import os
import time
from pathlib import Path

from celery import Celery

app = Celery("tasks", broker="redis://127.0.0.1")
STATE = Path(os.environ["STATE_DIRECTORY"])


@app.task
def job(name):
    """Lasts until the test lets it finish."""
    (STATE / f"{name}.started").write_text(Path.cwd().name)
    while not (STATE / f"{name}.may-finish").exists():
        time.sleep(0.1)
    (STATE / f"{name}.done").touch()
