"""Task queues fork their workers after they have imported the tasks."""

import os
import subprocess
import sys

import pytest
from conftest import LIMIT, SERVICES, TOKEN
from launcher import Cluster, eventually
from outages import store

CELERY = "celery --app tasks worker --concurrency 2 --without-mingle --without-gossip"
QUEUES = {
    "celery": (CELERY, "celery_task.delay()"),
    "celery replaces its workers": (f"{CELERY} --max-tasks-per-child 1", "celery_task.delay()"),
    "huey": ("huey.bin.huey_consumer tasks.huey --worker-type process --max-delay 0.1", "huey_task()"),
}


@pytest.mark.parametrize("queue", QUEUES)
def test_tasks_get_what_the_callback_has_set(tmp_path, queue):
    command, call = QUEUES[queue]
    (tmp_path / "celery").mkdir()

    with Cluster(tmp_path, size=1) as cluster:
        env = {**os.environ, "KENGER_ENDPOINTS": cluster.api, "KENGER_TOKEN": TOKEN, "QUEUE": str(tmp_path)}
        options = {"cwd": SERVICES, "env": env}

        def run_task():
            subprocess.run([sys.executable, "-c", f"import tasks; tasks.{call}"], check=True, **options)
            return (tmp_path / "seen").read_text()

        store(cluster, 1)
        cluster.spawn("worker", sys.executable, "-m", *command.split(), **options)
        for port in 1, 2, 3:
            store(cluster, port)
            eventually(run_task, str(port), LIMIT)
