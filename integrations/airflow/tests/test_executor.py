"""A real scheduler and API server, with their tasks on a real cluster."""

import contextlib
import importlib.util
import json
import os
import shutil
import signal
import socket
import sqlite3
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster_view import command_lines, live_tasks, rows

from mesos_actor.testing import LocalCluster

WAIT_S = 300


class Airflow:
    """An installation in `home`."""

    def __init__(self, home: Path, cluster: LocalCluster) -> None:
        self.home, self.cluster = home, cluster
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        # The API server builds its routes at the first request, which takes long on a loaded host.
        worker = {"SIGNS": str(home), "AIRFLOW__WORKERS__EXECUTION_API_TIMEOUT": str(WAIT_S)}
        settings = {
            "CORE__EXECUTOR": "mesos_actor_airflow.MesosActorExecutor",
            "CORE__LOAD_EXAMPLES": "False",
            "CORE__DAGS_ARE_PAUSED_AT_CREATION": "False",
            "CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": "True",
            "API__BASE_URL": f"http://127.0.0.1:{self.port}",
            "SCHEDULER__USE_JOB_SCHEDULE": "False",
            "SCHEDULER__ORPHANED_TASKS_CHECK_INTERVAL": "5",
            "MESOS_ACTOR__JOB_OPTIONS": json.dumps({"kill_grace": 5, "env": worker}),
        }
        self.environment = {**os.environ, "AIRFLOW_HOME": str(home)} | {f"AIRFLOW__{k}": v for k, v in settings.items()}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        with (self.home / f"{arguments[0]}.log").open("ab") as log:
            process = subprocess.Popen(
                ["airflow", *arguments], env=self.environment, stdout=log, stderr=log, process_group=0
            )
        self.processes[arguments[0]] = process
        return process

    def stop(self, name: str, number: int) -> None:
        process = self.processes.pop(name)
        if process.poll() is None:
            os.killpg(process.pid, number)
        process.wait(WAIT_S)

    def call(self, method: str, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        url, headers = f"http://127.0.0.1:{self.port}/api/v2/{path}", {"Content-Type": "application/json"}
        request = urllib.request.Request(url, data, headers | {"Accept": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=WAIT_S) as answer:
            return json.load(answer)

    def answers(self) -> bool:
        with contextlib.suppress(OSError):
            return bool(self.call("GET", "version"))
        return False

    def select(self, statement: str, *values: str) -> list[Any]:
        with contextlib.closing(sqlite3.connect(self.home / "airflow.db", timeout=WAIT_S)) as database:
            return database.execute(statement, values).fetchall()

    def trigger(self, dag_id: str, run_id: str) -> None:
        self.call("POST", f"dags/{dag_id}/dagRuns", {"dag_run_id": run_id, "logical_date": None})

    def ended(self, run_id: str) -> dict[str, tuple[str, int]]:
        """Wait for the run's end. Returns each task's state and number of tries."""
        over = "select 1 from dag_run where run_id = ? and state in ('success', 'failed')"
        self.cluster.until(lambda: bool(self.select(over, run_id)) and not live_tasks(), WAIT_S)
        found = self.select("select task_id, state, try_number from task_instance where run_id = ?", run_id)
        return {task_id: (state, tries) for task_id, state, tries in found}

    def waiting_task(self, run_id: str) -> dict[str, Any]:
        """Start the DAG `waits`, and return the cluster's task once it waits."""
        self.trigger("waits", run_id)
        known = "select 1 from task_instance where run_id = ? and external_executor_id is not null"
        self.cluster.until(
            lambda: (self.home / f"{run_id}.began").exists() and bool(self.select(known, run_id)), WAIT_S
        )
        [task] = live_tasks()
        return task


@pytest.fixture(scope="module")
def airflow(two_agents: LocalCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Airflow]:
    airflow = Airflow(tmp_path_factory.mktemp("airflow"), two_agents)
    package = importlib.util.find_spec("airflow")
    assert package is not None and package.origin is not None
    dags = shutil.copytree(Path(__file__).with_name("dags"), airflow.home / "dags")
    shutil.copy(Path(package.origin).with_name("example_dags") / "tutorial_taskflow_api.py", dags)
    try:
        assert airflow.start("db", "migrate").wait(WAIT_S) == 0
        airflow.start("api-server", "--host", "127.0.0.1", "--port", str(airflow.port))
        assert airflow.start("dags", "reserialize").wait(WAIT_S) == 0
        airflow.start("scheduler", "--skip-serve-logs")
        two_agents.until(airflow.answers, WAIT_S)
        yield airflow
    finally:
        for name in list(airflow.processes):
            airflow.stop(name, signal.SIGKILL)


def test_the_taskflow_tutorial_runs_and_its_log_is_shown(airflow: Airflow) -> None:
    airflow.trigger("tutorial_taskflow_api", "tutorial")
    assert airflow.ended("tutorial") == dict.fromkeys(("extract", "transform", "load"), ("success", 1))
    assert [row["state"] for row in rows("tasks", name="tutorial_taskflow_api.load")] == ["FINISHED"]
    log = airflow.call("GET", "dags/tutorial_taskflow_api/dagRuns/tutorial/taskInstances/load/logs/1")
    assert "Total order value is: 1236.70" in str(log)


def test_failures_are_retried_by_airflow_and_jobs_that_cannot_start_say_why(airflow: Airflow) -> None:
    airflow.trigger("fails", "fails")
    assert airflow.ended("fails") == {
        "fail_once": ("success", 2),
        "misspelt": ("failed", 1),
        "cannot_start": ("failed", 1),
    }
    assert len(set((airflow.home / "attempts").read_text().split())) == 2
    events = dict(airflow.select("select task_id, extra from log where event = 'state mismatch'"))
    assert "cpu: unknown key" in events["misspelt"] and "/no/such/directory" in events["cannot_start"]


def test_the_token_is_in_a_private_file_and_marking_a_task_failed_ends_its_job(airflow: Airflow) -> None:
    task = airflow.waiting_task("marked")
    assert task["hostname"] == "agent1"
    assert task["resources"]["cpus"] == 0.5
    [path] = [one for one in airflow.cluster.directory.rglob("workload.json") if '"marked"' in one.read_text()]
    token = json.loads(path.read_text())["token"]
    assert token and not command_lines(token) and path.stat().st_mode & 0o777 == 0o600
    assert [one.name for one in path.parent.iterdir() if one.is_file() and token in one.read_text()] == [path.name]
    airflow.call("PATCH", "dags/waits/dagRuns/marked/taskInstances/wait_for_release", {"new_state": "failed"})
    assert airflow.ended("marked") == {"wait_for_release": ("failed", 1)}


def test_a_job_that_is_killed_in_the_cluster_fails_its_task_instance(airflow: Airflow) -> None:
    subprocess.run(["mesos-actor", "kill", "--grace", "0", airflow.waiting_task("killed")["task_id"]], check=True)
    assert airflow.ended("killed") == {"wait_for_release": ("failed", 1)}
    [[why]] = airflow.select("select extra from log where event = 'state mismatch' and run_id = 'killed'")
    assert "is killed" in why


def test_the_callback_of_a_missed_deadline_runs_as_a_job(airflow: Airflow) -> None:
    airflow.trigger("late", "late")
    done = "select 1 from callback where type = 'executor' and state = 'success'"
    airflow.cluster.until(lambda: bool(airflow.select(done)), WAIT_S)
    assert (airflow.home / "alerts").read_text().split() == [row["task_id"] for row in rows("tasks", name="callback")]
    (airflow.home / "late.release").touch()
    assert airflow.ended("late") == {"wait_for_release": ("success", 1)}


@pytest.mark.parametrize(("number", "state"), [(signal.SIGTERM, "success"), (signal.SIGKILL, "failed")])
def test_the_next_scheduler_adopts_a_running_task_and_sees_its_end(
    airflow: Airflow, number: signal.Signals, state: str
) -> None:
    run_id = number.name
    task = airflow.waiting_task(run_id)
    owner = "select queued_by_job_id from task_instance where run_id = ?"
    first = airflow.select(owner, run_id)
    airflow.stop("scheduler", number)
    airflow.start("scheduler", "--skip-serve-logs")
    airflow.cluster.until(lambda: airflow.select(owner, run_id) != first, WAIT_S)
    assert [row["task_id"] for row in live_tasks()] == [task["task_id"]]
    if state == "success":
        (airflow.home / f"{run_id}.release").touch()
    else:
        subprocess.run(["mesos-actor", "kill", "--grace", "0", task["task_id"]], check=True)
    assert airflow.ended(run_id) == {"wait_for_release": (state, 1)}
    assert (airflow.home / f"{run_id}.began").read_text().split() == [task["task_id"]]
    assert not airflow.select("select 1 from log where event = 'heartbeat timeout'")
    airflow.cluster.until(lambda: rows("frameworks", framework_id=task["framework_id"])[0]["state"] == "removed")
