"""Invariants of the built-in batches: dependencies and concurrency limits are respected."""

from __future__ import annotations

from ...features.jobs.batch.order import INDEX, Kept
from ...features.jobs.batch.scheduler import Batch
from ...features.jobs.batch.state import LOST
from ...features.jobs.specs.dependencies import ENDED, FAILED, FINISHED, SAME_INDEX, Dependency
from ...features.jobs.specs.jobs import BatchSpec
from ...protocol.ids import FrameworkId
from ...protocol.messages.scheduler import Accept, AcceptGang, Offers, Update
from ...protocol.messages.values import Task
from ...protocol.task_state import TERMINAL, TaskState
from ..cluster.cluster import SimCluster
from ..cluster.frameworks import SimFramework
from ..world.trace import Event
from .base import ClusterInvariant, TaskKey

GroupKey = tuple[FrameworkId, str]


def _result(mine: SimFramework) -> str:
    return FINISHED if mine.framework.state.outcome == "finished" else FAILED


class MaxRunningIsKept(ClusterInvariant):
    """A group never has more than `max_running` running instances, as far as its batch knows. Only the driver's view
    counts, because until it reconciles, a restarted batch assumes that every task not recorded as ended runs."""

    name = "max-running-is-kept"
    looks_at = (Offers,)

    def look(self, event: Event) -> None:
        mine = next((one for one in self.sim.frameworks if one.name == event.host), None)
        if mine is None or not mine.up or not isinstance(mine.framework, Batch):
            return
        known = mine.driver.known.tasks
        running = [name for task_id, (name, _) in mine.framework.state.running.items() if task_id in known]
        for group in mine.framework.spec.task:
            if group.max_running and (count := running.count(group.name)) > group.max_running:
                self.fail(f"{mine.name} has {count} of {group.name} running, and asked for {group.max_running} at most")


class NothingRunsBeforeItsTurn(ClusterInvariant):
    """A task launches only after its dependencies have ended as required; if it requires success, never after a
    failure. Checked against the updates that the batch received in all of its processes."""

    name = "nothing-runs-before-its-turn"
    looks_at = (Accept, Update)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._instance_of: dict[TaskKey, tuple[GroupKey, int]] = {}
        self._over: set[TaskKey] = set()
        #: group -> its tasks without a terminal update; the indexes of its finished instances
        self._live: dict[GroupKey, set[TaskKey]] = {}
        self._finished: dict[GroupKey, set[int]] = {}
        #: Every address that a framework has launched from: an accept may arrive after its process has ended.
        self._senders: dict[str, SimFramework] = {}
        sim.world.listen(Accept, self._sent)
        sim.world.listen(AcceptGang, self._sent)

    def _sent(self, host: str, _message: object) -> None:
        self._senders.update((one.host.address("framework"), one) for one in self.sim.frameworks if one.name == host)

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Update) and not self.sim.is_master(event.host):
            self._told((message.framework_id, message.status.task_id), message.status.state)
        elif isinstance(message, Accept) and self.sim.is_master(event.host):
            # Match by sender, because a hostile client may name any framework.
            mine = self._senders.get(event.sender)
            if mine is not None and isinstance(mine.framework, Batch):
                for task in [task for launch in message.operations for task in launch.tasks if not task.sidecar]:
                    self._launched(mine, task)

    def _told(self, key: TaskKey, state: TaskState) -> None:
        if state not in TERMINAL and state not in LOST:
            return
        self._over.add(key)
        if key in self._instance_of:
            group, index = self._instance_of[key]
            self._live[group].discard(key)
            if state is TaskState.FINISHED:
                self._finished[group].add(index)

    def _launched(self, mine: SimFramework, task: Task) -> None:
        assert task.command is not None
        key = (mine.framework_id, task.task_id)
        name = task.name.partition("/")[2].partition(" ")[0]  # its item may follow
        group, index = (mine.framework_id, name), int(task.command.env[INDEX])
        self._instance_of[key] = (group, index)
        self._finished.setdefault(group, set())
        live = self._live.setdefault(group, set())
        if key not in self._over:  # otherwise this launch is stale and has no effect
            live.add(key)
        spec = mine.framework.spec
        for framework_id, condition in spec.others():
            other = next(one for one in self.sim.frameworks if one.framework_id == framework_id)
            if not other.ended or condition not in (ENDED, _result(other)):
                self.fail(f"{mine.name} has launched {task.task_id}, and runs after {framework_id}:{condition}")
        for dependency in spec.dependencies()[name]:
            if not self._met(mine, dependency, index):
                self.fail(f"{mine.name} has launched {task.task_id}, which runs after {':'.join(dependency)}")

    def _met(self, mine: SimFramework, dependency: Dependency, index: int) -> bool:
        name, condition = dependency
        finished, live = (known.get((mine.framework_id, name), set()) for known in (self._finished, self._live))
        if condition == SAME_INDEX:
            return index in finished
        spec: BatchSpec = mine.framework.spec
        known: dict[tuple[str, int], Kept] = mine.framework.state.instances
        awaited = set(next(one.chosen() for one in spec.task if one.name == name)) - finished
        all_finished = all((name, one) in known and known[name, one].state == "cancelled" for one in awaited)
        return {FINISHED: all_finished, FAILED: not all_finished and not live, ENDED: not live}[condition]


BATCHES: tuple[type[ClusterInvariant], ...] = (MaxRunningIsKept, NothingRunsBeforeItsTurn)
"""The batch invariants that `cluster` checks."""
