"""Long tasks in a simulated cluster."""

from mesos_actor.actors.framework import command_task
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import SimCluster, SimFramework
from tests.simulation.workloads import ONE_CPU, One

RUNNING, FINISHED, FAILED = TaskState.RUNNING, TaskState.FINISHED, TaskState.FAILED


def sleep(seconds: float) -> Task:
    return command_task("t", ["sleep", str(seconds)], ONE_CPU)


def running(sim: SimCluster, seconds: float = 60, failover_s: float = 0, agents: int = 1) -> SimFramework:
    """A framework whose only task runs."""
    mine = sim.add_framework(lambda: One(sleep(seconds), failover_s))
    sim.until(lambda: mine.states("t") == [RUNNING], 10)
    return mine
