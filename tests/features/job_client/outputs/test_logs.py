"""`logs --failed` reads the tasks that the report calls failed, and `logs` remembers only so many files."""

import asyncio
import json
import re
from typing import Any, cast

import pytest

from mesos_actor.features.job_client.shell.finding.tasks import latest_attempts
from mesos_actor.features.job_client.shell.outputs import logs
from mesos_actor.features.job_client.shell.outputs.logs import LogReader
from mesos_actor.protocol.errors import NotFound
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.containers import ReadFile
from mesos_actor.protocol.messages.questions import Query
from mesos_actor.protocol.rows.tasks import TaskRow
from mesos_actor.runtime.client import Client
from mesos_actor.simulation.world.commands import Run
from mesos_actor.testing import SimCluster
from tests.features.history.old_cluster import batch, team_cluster, type_command
from tests.features.jobs.job_cluster import instruct, outcome, submit
from tests.patience import PATIENCE_S


@pytest.mark.slow
def test_an_instance_that_its_health_check_has_ended_has_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    read: set[str] = set()

    async def note_read(_reader: LogReader, task: TaskRow, *_more: object, **_options: object) -> None:
        read.add(task["task_id"])

    monkeypatch.setattr(LogReader, "_read", note_read)
    sim = team_cluster()
    service = {"name": "web", "command": ["sleep", "100000"], "cpus": 0.1, "mem": 32}
    submit(sim, "service", service | {"health_check": {"command": ["false"], "grace": 0}})
    sim.run(30)

    (failure,) = json.loads(type_command(sim, "show --json web").text)["report"]["failures"]
    assert "Health check failed" in failure["cause"]
    assert type_command(sim, "logs --failed web").status == 0
    assert read == {example["task_id"] for example in failure["examples"]}


def test_all_output_is_printed_although_few_files_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    remembered = []
    monkeypatch.setattr(logs, "MAX_REMEMBERED_FILES", 3)
    monkeypatch.setattr(LogReader, "_write", lambda reader, *_: remembered.append(len(reader._offsets_bytes)))
    sim = team_cluster()
    outcome(sim, submit(sim, "batch", batch("sweep", "echo", "word", instances=8)))

    assert type_command(sim, "logs -f sweep").status == 0
    assert len(remembered) == 8
    assert max(remembered) == 3


@pytest.mark.parametrize(
    ("older", "newer", "chosen"),
    [
        ("RUNNING", "KILLED", ["web.0.1", "web.0.1:init"]),
        ("RUNNING", "FAILED", ["web.0.1", "web.0.2", "web.0.2:init"]),
        ("FAILED", "KILLED", ["web.0.2", "web.0.2:init"]),
    ],
)
def test_a_killed_task_is_left_out_beside_a_running_one(older: str, newer: str, chosen: list[str]) -> None:
    states = {"web.0.1": older, "web.0.1:init": "FINISHED", "web.0.2": newer, "web.0.2:init": newer}
    tasks = [cast("TaskRow", {"task_id": task_id, "state": state}) for task_id, state in states.items()]

    assert [task["task_id"] for task in latest_attempts(tasks)] == chosen


@pytest.mark.slow
def test_the_log_of_a_replacement_is_not_named_for_the_crashes_of_the_old_version() -> None:
    sim = team_cluster()
    service = {"name": "web", "command": ["sleep", "20"], "cpus": 0.1, "backoff": "1h", "backoff_max": "1h"}
    job = submit(sim, "service", service)
    sim.run(10)
    assert instruct(sim, job)["copies"][0]["last_task_id"] == "web.0.1"

    corrected = service | {"command": ["sleep", "100000"], "readiness_check": {"command": ["false"]}}
    instruct(sim, job, "apply", spec=corrected)
    sim.run(15)

    (instance,) = instruct(sim, job)["copies"]
    assert instance["failures"] == 1
    assert instance["failed_task_id"] == "web.0.1"


@pytest.mark.slow
@pytest.mark.parametrize("replacement", ["sleep 100000", "exit 9"])
def test_status_names_the_task_that_has_failed_and_not_its_replacement(replacement: str) -> None:
    sim = team_cluster()
    service = {"name": "web", "command": ["sleep", "20"], "cpus": 0.1, "backoff": "1m", "backoff_max": "1h"}
    job = submit(sim, "service", service)
    sim.run(250)  # the third task has ended, and the fourth is not due yet

    corrected = service | {"command": replacement.split(), "readiness_check": {"command": ["false"]}}
    instruct(sim, job, "apply", spec=corrected)
    sim.run(30)

    status = type_command(sim, "status").text
    assert "Last, web.0.3: " in status
    assert "logs --stderr web.0.3" in status


def prefixes(sim: SimCluster, line: str) -> list[str]:
    """Return who has written each line that a command prints."""
    typed = type_command(sim, line)
    assert typed.status == 0, typed.text
    return re.findall(r"^\[(.*)\] word$", typed.text, re.MULTILINE)


@pytest.mark.slow
def test_a_period_has_the_instances_that_an_update_has_replaced() -> None:
    sim = team_cluster(runs=lambda _: Run(duration_us=None, stdout=b"word\n"))
    service = {"name": "web", "command": ["serve"], "cpus": 0.1, "mem": 32}
    job = submit(sim, "service", service)
    for version in ("2", "3"):
        sim.run(100)
        instruct(sim, job, "apply", spec=service | {"command": ["serve", version]})
    sim.run(100)

    assert prefixes(sim, "logs web --since 1h") == ["web.0.1", "web.0.2", "web.0.3"]
    assert prefixes(sim, "logs web.0 --since 150s") == ["web.0.2", "web.0.3"]
    assert prefixes(sim, "logs web --until 150s") == ["web.0.1", "web.0.2"]
    assert type_command(sim, "logs web --since 170s --until 130s").text == "word\n"
    assert "no task of web" in type_command(sim, "logs web --until 1h").text


@pytest.mark.slow
def test_a_period_has_all_runs_of_a_cron_job_unless_one_run_is_named() -> None:
    sim = team_cluster()
    job = submit(sim, "cron", batch("tick", "echo", "word") | {"schedule": "@yearly"})
    for _ in range(3):
        instruct(sim, job, "trigger")
        sim.run(100)
    runs = [f"tick.0 of job {id_number(job) + number}" for number in (1, 2, 3)]

    assert prefixes(sim, "logs tick --since 1h") == runs
    assert prefixes(sim, "logs tick.0 --since 250s") == runs[1:]
    assert prefixes(sim, "logs tick --since 1h --until 150s") == runs[:2]
    assert prefixes(sim, "logs tick --since 1h --follow") == runs
    assert type_command(sim, f"logs {id_number(job) + 1} --since 1h").text == "word\n"


@pytest.mark.slow
def test_a_period_has_the_retries_of_a_batch() -> None:
    sim = team_cluster(runs=lambda _: Run(exit_status=1, stdout=b"word\n"))
    outcome(sim, submit(sim, "batch", batch("part", "work", retries=1)))

    assert prefixes(sim, "logs part --since 1h") == ["part.0", "part.0.1"]


@pytest.mark.slow
def test_all_running_tasks_are_followed_and_the_leader_is_not_asked_about_each(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = team_cluster(runs=lambda _: Run(duration_us=None, stdout=b"word\n"), resources="cpus:20;mem:8000")
    submit(sim, "batch", batch("wide", "work", instances=120))
    sim.run(10)
    waiting: set[str] = set()
    asked: list[dict[str, str]] = []
    ask = Client.ask

    async def hold(client: Client, to: Any, message: Any, *more: Any) -> Any:
        if isinstance(message, Query):
            asked.append(message.match)
        if isinstance(message, ReadFile) and message.wait_ms:
            waiting.add(message.task_id)
            await asyncio.Event().wait()
        return await ask(client, to, message, *more)

    async def until_all_wait() -> None:
        while len(waiting) < 120:
            await asyncio.sleep(0)
        raise NotFound("the test has seen enough")

    monkeypatch.setattr(Client, "ask", hold)
    monkeypatch.setattr(LogReader, "_await_change", lambda *_: asyncio.wait_for(until_all_wait(), PATIENCE_S))

    assert type_command(sim, "logs --follow --stdout wide").text.count("] word\n") == 120
    assert not any(match.get("task_id", "").startswith("wide.") for match in asked)
