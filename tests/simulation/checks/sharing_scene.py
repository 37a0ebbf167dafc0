"""Quotas, jobs and preemption in a simulated cluster."""

from typing import Any

import msgspec

from mesos_actor.actors.executor import Executor
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.testing import SimCluster


def submit(
    sim: SimCluster, instances: int, seconds: float, role: str = "*", priority: int = 0, by: str = "", **group: Any
) -> SimFramework:
    task = {"name": f"t{len(sim.frameworks)}", "command": ["sleep", str(seconds)], "mem": 32, "instances": instances}
    # Not by batch_spec, which gives a gang ports: these agents have none.
    spec = msgspec.convert({"name": "b", "role": role, "priority": priority, "task": [task | group]}, BatchSpec)
    return sim.add_framework(lambda: Batch(spec), principal=by)


def set_quotas(sim: SimCluster, *quotas: Quota) -> None:
    sim.clients.ask(lambda operation_id: UpdateQuotas(operation_id, quotas, force=True))
    sim.until(lambda: all(sim.leader.cluster.quotas.get(one.role) == one for one in quotas))


def running(mine: SimFramework) -> int:
    return sum(task.state is TaskState.RUNNING for task in mine.framework.tasks.values()) if mine.up else 0


def preempted(mine: SimFramework) -> int:
    return sum(status.is_preempted for status in mine.statuses)


def outcome(sim: SimCluster, mine: SimFramework, within_s: float) -> str:
    sim.until(lambda: mine.ended, within_s)
    return str(mine.framework.state.outcome)


class Stubborn(Executor):
    """Ignores every request to end."""

    def on_launch(self, task: Task) -> None:
        self.update(task.task_id, TaskState.RUNNING)

    def on_kill(self, task_id: str, grace_s: float) -> None:
        pass

    def on_shutdown(self, grace_s: float) -> None:
        pass
