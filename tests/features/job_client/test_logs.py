"""`logs --failed` reads the tasks that the report calls failed."""

from __future__ import annotations

import json

import pytest

from mesos_actor.features.job_client.shell.logs import LogReader
from mesos_actor.protocol.rows.tasks import TaskRow
from tests.features.history.old_cluster import team_cluster, type_command
from tests.features.jobs.job_cluster import submit


@pytest.mark.slow
def test_a_copy_that_its_health_check_has_ended_has_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    read: set[str] = set()

    async def note_read(_reader: LogReader, task: TaskRow, *_more: object, **_options: object) -> None:
        read.add(task["task_id"])

    monkeypatch.setattr(LogReader, "_read", note_read)
    sim = team_cluster()
    service = {"name": "web", "command": ["sleep", "100000"], "cpus": 0.1, "mem": 32}
    submit(sim, "service", service | {"health_check": {"command": ["false"], "grace": 0}})
    sim.run(45)

    (failure,) = json.loads(type_command(sim, "show --json web").text)["report"]["failures"]
    assert "Health check failed" in failure["cause"]
    assert type_command(sim, "logs --failed web").status == 0
    assert read == {example["task_id"] for example in failure["examples"]}
