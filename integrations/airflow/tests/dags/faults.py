"""DAGs that fail or wait on purpose. They talk to the tests through files in $SIGNS."""

import os
import time
from datetime import timedelta
from pathlib import Path

from airflow.sdk import DAG, task
from airflow.sdk.definitions.callback import SyncCallback
from airflow.sdk.definitions.deadline import DeadlineAlert, DeadlineReference


def note(name: str) -> None:
    """Add this job's id to a file."""
    with Path(os.environ["SIGNS"], name).open("a") as file:
        file.write(os.environ["MESOS_TASK_ID"] + "\n")


def wait_for_release(run_id: str | None = None) -> None:
    note(f"{run_id}.began")
    while not Path(os.environ["SIGNS"], f"{run_id}.release").exists():
        time.sleep(0.1)


def fail_once() -> None:
    note("attempts")
    if len(Path(os.environ["SIGNS"], "attempts").read_text().split()) == 1:
        raise ValueError("the first attempt fails")


def alert(**_context: object) -> None:
    note("alerts")


with DAG("late", deadline=DeadlineAlert(DeadlineReference.DAGRUN_QUEUED_AT, timedelta(seconds=1), SyncCallback(alert))):
    task(wait_for_release)()

with DAG("waits"):
    task(executor_config={"mesos_actor": {"cpus": 0.5, "constraints": ["hostname==agent1"]}})(wait_for_release)()

with DAG("fails"):
    task(retries=1, retry_delay=timedelta(0))(fail_once)()
    task(task_id="misspelt", executor_config={"mesos_actor": {"cpu": 1}})(fail_once)()
    task(task_id="cannot_start", executor_config={"mesos_actor": {"cwd": "/no/such/directory"}})(fail_once)()
