"""What is said when none of the submitted calls runs."""

from __future__ import annotations

import json
from typing import Any

import pytest

from mesos_actor.actors.actor import CancelTimer, SetTimer
from mesos_actor.protocol.ids import node_of
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.task_state import TaskState
from tests.features.calls.shell.test_framework import MASTER, Bench, sent


def look(bench: Bench, *agents: dict[str, Any]) -> None:
    """The time is up, and the master tells of these agents."""
    (question,) = sent(bench.timer("user/waits"), Query)
    bench.get(QueryResult(question.operation_id, tuple(json.dumps({"resources": agent}) for agent in agents)))


@pytest.mark.parametrize(
    ("agents", "said"),
    [
        ([], "there is no agent; start one with: mesos-actor start"),
        ([{"cpus": 1, "mem": 9000}, {"cpus": 1.05, "mem": 100}], "a call takes cpus:1.1;mem:164 with its worker, the"),
        (
            [{"cpus": 1, "mem": 10}, {"cpus": 2, "mem": 164, "ports": "[1-9]"}],
            "all agents are in use; see: mesos-actor",
        ),
    ],
)
def test_a_line_says_why_nothing_runs_once(agents: list[dict[str, Any]], said: str) -> None:
    bench = Bench()
    bench.submit(1)

    look(bench, *agents)
    look(bench, *agents)

    assert len(bench.told) == 1
    assert bench.told[0].startswith("no call runs yet: ") and said in bench.told[0]


def test_a_master_that_does_not_answer_is_named() -> None:
    bench = Bench()
    bench.submit(1)
    bench.effects(lambda: bench.driver.on_link_lost(bench.ctx, node_of(MASTER)))
    assert not bench.framework.connected

    bench.timer("user/waits")

    assert "no master answers at 10.0.0.1:5050" in bench.told[0]


def test_nothing_is_said_while_calls_run() -> None:
    bench = Bench()
    assert SetTimer("user/waits", 5_000_000) in bench.submit(1, 2)
    (task,) = bench.offer(cpus=1.1)
    assert CancelTimer("user/waits") in bench.ctx.effects

    assert SetTimer("user/waits", 5_000_000) in bench.update(task, TaskState.FINISHED, b"V")
