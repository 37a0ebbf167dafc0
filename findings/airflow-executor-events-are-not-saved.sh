#!/usr/bin/env bash
# Airflow 3.3.2 with SQLAlchemy 2.1.10, which a plain install brings: no entry of `BaseExecutor.log_task_event` is saved.
#
# The scheduler pops the entries from the executor's queue in a generator, and passes that to `bulk_save_objects`. That
# method keeps only weak references, so the entries are freed before it reads their fields. The scheduler logs the error
# and goes on. An executor must pass a cause to `fail(key, info)` instead.
#
# Seen: "NOT NULL constraint failed: log.event". The same entry is saved if something else still refers to it.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile apache-airflow==3.3.2 sqlalchemy==2.1.10
cat > "$dir/events.py" <<'P'
from airflow.executors.base_executor import BaseExecutor
from airflow.jobs.scheduler_job_runner import SchedulerJobRunner
from airflow.models import Log
from airflow.models.taskinstancekey import TaskInstanceKey
from sqlalchemy import create_engine
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import Session


def save(keep):
    engine, executor = create_engine("sqlite://"), BaseExecutor()
    Log.__table__.create(engine)
    executor.log_task_event(event="launch failed", extra="why", ti_key=TaskInstanceKey("dag", "task", "run", 1))
    _kept = list(executor._task_event_logs) if keep else None
    try:
        SchedulerJobRunner._process_task_event_logs(executor._task_event_logs, Session(engine))
    except IntegrityError as error:
        return str(error.orig)
    return "saved"


seen = save(keep=False), save(keep=True)
print("as the scheduler does it: %s; with another reference: %s" % seen)
assert seen == ("NOT NULL constraint failed: log.event", "saved"), "this behaves in another way now"
P
AIRFLOW_HOME="$dir/airflow" timeout 200 "$dir/venv/bin/python" "$dir/events.py"
