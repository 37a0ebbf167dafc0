"""Schedulers that press against a team's bounds."""

import json
from collections.abc import Sequence
from typing import Any

from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.messages.clients import Query
from mesos_actor.protocol.messages.values import Offer, Task
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import SimCluster
from tests.simulation.cluster.team_scene import ID, ask


def why(sim: SimCluster, principal: str, owner: str) -> list[Any]:
    name = list(sim.leader.cluster.frameworks_of[owner])[-1].framework_id
    return [json.loads(row) for row in ask(sim, principal, Query(ID, "why", {"framework_id": name})).rows]


class Deaf(Framework):
    """Launches its tasks one after another, and acknowledges nothing."""

    manual_acknowledge = True

    def __init__(self, role: str, tasks: list[Task]) -> None:
        self.roles, self.left = (role,), tasks

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.accept(offer, [self.left.pop()] if self.left else [], refuse_s=0.3)


class Talkative(Executor):
    def on_launch(self, task: Task) -> None:
        self.update(task.task_id, TaskState.FINISHED, data=bytes(10_000))
