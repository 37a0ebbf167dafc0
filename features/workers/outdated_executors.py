"""The part of the leading master that ends idle `PythonExecutor`s whose framework now has other code
(actors/executor_class.py).

A scheduler cannot do that itself, since only an offer tells it of an executor, and a full host makes no offer.
"""

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.protocol.messages.agents import ShutdownExecutor
from mesos_actor.protocol.messages.jobs import EXECUTORS_LABEL
from mesos_actor.protocol.task_state import TERMINAL
lazy from mesos_actor.actors.master_parts.leader_term import LeaderTerm
lazy from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry
lazy from mesos_actor.protocol.ids import FrameworkId

LOOK_EVERY_US = 10 * SECOND_US
"""The interval at which the leader checks for idle executors with outdated code."""


class OutdatedExecutors:
    """A periodic check in the leader that ends idle executors with outdated code. It repeats while any framework has
    such executors, which also covers lost requests and returning hosts.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self._cluster = term.cluster
        self._tables = term.tables
        #: The frameworks that have named executors in this term. An update may have removed the last one since.
        self._watched: set[FrameworkId] = set()

    @on_event("framework_changed")
    def on_framework_changed(self, ctx: Context, framework: FrameworkEntry) -> None:
        if EXECUTORS_LABEL in framework.info.labels:
            self._watched.add(framework.framework_id)
            self._tables.timers.arm(ctx, "outdated-executors", LOOK_EVERY_US)

    @timer("outdated-executors")
    def look(self, ctx: Context, _rest: str) -> None:
        current = {
            framework_id: set(framework.info.labels.get(EXECUTORS_LABEL, "").split("\n"))
            for framework_id, framework in self._cluster.frameworks.items()
            if EXECUTORS_LABEL in framework.info.labels or framework_id in self._watched
        }
        self._watched = set(current)
        if not current:
            return

        self._tables.timers.arm(ctx, "outdated-executors", LOOK_EVERY_US)
        for agent in self._cluster.agents.values():
            if agent.connected:
                self._end_outdated(ctx, agent, current)

    def _end_outdated(self, ctx: Context, agent: AgentEntry, current: dict[FrameworkId, set[str]]) -> None:
        outdated = [
            (framework_id, executor_id)
            for framework_id, executors in agent.executors.items()
            if framework_id in current
            for executor_id, executor in executors.items()
            if executor.info.source == EXECUTORS_LABEL and executor_id not in current[framework_id]
        ]
        if not outdated:
            return

        busy = {(task.framework_id, task.executor_id) for task in agent.tasks if task.state not in TERMINAL}
        for framework_id, executor_id in outdated:
            if (framework_id, executor_id) not in busy:
                ctx.send(agent.address, ShutdownExecutor(self._tables.term.number, framework_id, executor_id))
