"""Steps on other nodes, against an agent whose exec sessions are all taken at first."""

from __future__ import annotations

import asyncio
import os
from types import SimpleNamespace
from typing import Any, cast

import pytest

from mesos_actor.features.slurm.shell import cluster, sessions
from mesos_actor.features.slurm.shell.nodes.step import Step
from mesos_actor.protocol.messages.exec_sessions import ExecResult, StartExec
from mesos_actor.protocol.messages.questions import Refused
from mesos_actor.runtime.agent_client import AgentFull
from tests.features.slurm.jobs import allocation


def run_step(monkeypatch: pytest.MonkeyPatch, nodes: list[int]) -> int:
    refusals = ["full"] * 3

    async def ask(_agent: object, request: Any, *_: object) -> object:
        if isinstance(request, StartExec) and refusals:
            return Refused(refusals.pop(), "no session is free")
        return ExecResult(request.operation_id, request.session, wait_status=7 << 8)

    async def running_tasks(*_: object) -> list[dict[str, str]]:
        return [{"container_id": "c"} for _ in nodes]

    monkeypatch.setattr(cluster, "running_tasks", running_tasks)
    monkeypatch.setattr(sessions, "agent_of", str)
    monkeypatch.setattr(sessions, "copy_input", lambda count: [os.open(os.devnull, os.O_RDONLY) for _ in range(count)])
    monkeypatch.setattr(sessions, "FULL_PAUSE_S", 0)
    step = Step(0, ["true"], "/", {}, nodes, [1] * len(nodes), [], 0, ["", "", ""], False, [], 0, 0)
    client = cast(Any, SimpleNamespace(ask=ask, timeout_s=1))
    return asyncio.run(sessions._run_on_nodes(client, allocation("-N 2"), step))


def test_a_step_on_one_node_waits_for_a_session(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run_step(monkeypatch, [1]) == 7


def test_a_step_on_several_nodes_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(AgentFull, match="no session is free"):
        run_step(monkeypatch, [0, 1])
