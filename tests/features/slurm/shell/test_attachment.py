"""When `srun` tries a node again, when it gives up, and what it leaves to its shepherd."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any, cast

import pytest

from mesos_actor.features.commands.shell.exec_session import Request
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.features.slurm.shell.nodes import bridge
from mesos_actor.features.slurm.shell.nodes.step import PLAN
from mesos_actor.features.slurm.shell.steps import shepherd
from mesos_actor.features.slurm.shell.steps.attachment import MAX_FAILED_STARTS, Attachment, TaskEnded
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.exec_sessions import ExecResult, ReadExec
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.runtime.client import Client
from tests.patience import PATIENCE_S

TASK: Any = {"task_id": "t", "framework_id": "f", "container_id": "c", "hostname": "n2", "agent_address": "n2:5051"}


class ScriptedClient:
    """The agent reports these exit codes of one bridge after another, and the leader this state of a running job's
    task."""

    def __init__(self, codes: list[int], state: TaskState = TaskState.RUNNING) -> None:
        self.codes = codes
        self._state = state

    async def ask(self, _agent: str, request: Request, *_: object) -> ExecResult:
        wait_status = None
        if isinstance(request, ReadExec):
            code = self.codes.pop(0)
            wait_status = -code if code < 0 else code << 8
        return ExecResult(request.operation_id, request.session, wait_status=wait_status)

    async def query(self, *_: object) -> list[object]:
        return [TASK | {"state": self._state, "launched_us": 1}]

    async def wait_for(self, *_: object) -> object:
        return {"state": "active"}


def attach(client: ScriptedClient, name: str = "keeper") -> Attachment:
    return Attachment(cast(Client, client), TASK, name, PATIENCE_S)


@pytest.fixture(autouse=True)
def _without_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{Attachment.__module__}.LEAST_PAUSE_S", 0)


@pytest.mark.parametrize("code", [0, -signal.SIGKILL])
def test_a_closed_link_is_released_when_its_bridge_ends(code: int) -> None:
    attachment = attach(ScriptedClient([code]))
    attachment.close()
    asyncio.run(attachment.maintain())

    assert attachment.is_released


def test_a_bridge_that_cannot_start_is_tried_a_limited_number_of_times() -> None:
    client = ScriptedClient([1] * MAX_FAILED_STARTS)
    with pytest.raises(MesosActorError, match="Task launch failed on node n2"):
        asyncio.run(attach(client).maintain())

    assert not client.codes


def test_an_unreachable_node_is_tried_again() -> None:
    attachment = attach(ScriptedClient([0, 0, bridge.KEEPER_GONE], TaskState.UNREACHABLE))
    with pytest.raises(bridge.KeeperGone):
        asyncio.run(attachment.maintain())


def test_a_terminated_srun_gives_an_unreachable_node_up() -> None:
    attachment = attach(ScriptedClient([0], TaskState.UNREACHABLE))
    attachment.note_termination()
    with pytest.raises(TaskEnded):
        asyncio.run(attachment.maintain())


@pytest.mark.filterwarnings("ignore:subprocess .* is still running")  # the shepherd is meant to outlive `srun`
def test_the_shepherd_is_told_of_every_keeper(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    told = tmp_path / "told"
    os.mkfifo(told)
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\nprintf %s "${PLAN}" >{told}\n')
    python.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(python))

    with shepherd.guard([attach(ScriptedClient([]), name) for name in ("first", "second")]):
        pass

    plan = subprocess.check_output(["cat", told], text=True, timeout=PATIENCE_S)
    assert sandbox.unpack(plan) == {"first": TASK, "second": TASK}
