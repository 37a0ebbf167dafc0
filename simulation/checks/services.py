"""Invariants of services: an update does not reduce the number of running copies."""

from __future__ import annotations

from ...features.jobs.service.scheduler import Service
from ...features.jobs.specs.jobs import START_FIRST
from ...protocol.ids import FrameworkId
from ...protocol.messages.base import Message
from ...protocol.messages.scheduler import Kill, Update
from ...protocol.task_state import TERMINAL, TaskState
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant, TaskKey


class NoCopyEndedTooSoon(ClusterInvariant):
    """A `start-first` service kills a running copy only after its replacement has run, so applying a version never
    reduces the number of running copies."""

    name = "no-copy-ended-too-soon"
    looks_at = (Update, Kill)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: (framework, copy) -> number of each task reported as running -> whether it is still alive
        self._ran: dict[tuple[FrameworkId, str], dict[int, bool]] = {}
        #: Tasks that were unreachable. The service has replaced them and does not want them back.
        self._away: set[TaskKey] = set()
        #: Tasks whose checks do not pass. They serve nobody, so they count neither as copies nor as replacements.
        self._unready: set[TaskKey] = set()
        self._judged: set[TaskKey] = set()
        self._broken = ""
        """A pending violation. Raised at the next event, because the framework's handler is still running."""
        sim.world.listen(Kill, self._told)

    def look(self, event: Event) -> None:
        self.finish()
        message = event.message
        if not isinstance(message, Update) or self.sim.is_master(event.host):
            return
        task_id, state = message.status.task_id, message.status.state
        copy, _, generation = task_id.rpartition(".")
        if state in (TaskState.UNREACHABLE, TaskState.UNKNOWN):
            self._away.add((message.framework_id, task_id))
        elif generation.isdecimal():
            ran = self._ran.setdefault((message.framework_id, copy), {})
            if state is TaskState.RUNNING and message.status.healthy is False:
                self._unready.add((message.framework_id, task_id))
            elif state is TaskState.RUNNING:
                service = self._service_on(event.host)
                if service is None or task_id not in service.state.leaving:  # else its kill waits only for the disk
                    self._unready.discard((message.framework_id, task_id))
                ran.setdefault(int(generation), True)
            elif state in TERMINAL and int(generation) in ran:
                ran[int(generation)] = False
            elif state in TERMINAL:
                self._judged.add((message.framework_id, task_id))  # its RUNNING may still arrive, and is then stale

    def finish(self) -> None:
        if self._broken:
            self.fail(self._broken)

    def _service_on(self, host: str) -> Service | None:
        mine = next((one.framework for one in self.sim.frameworks if one.name == host), None)
        return mine if isinstance(mine, Service) else None

    def _told(self, host: str, message: Message) -> None:
        """Check a framework's request to kill a task."""
        service = self._service_on(host)
        if not isinstance(message, Kill) or service is None:
            return
        key = (message.framework_id, message.task_id)
        if key in self._judged or key in self._away:
            return
        self._judged.add(key)
        if key in self._unready:
            return
        state = service.state
        copy, _, generation = message.task_id.rpartition(".")
        index = int(copy.rpartition(".")[2])
        if state.removing or index >= state.spec.instances or state.spec.update.order != START_FIRST:
            return
        if state.trial.stopped and message.task_id in state.leaving:
            return  # a successor that never became a copy: its update has failed
        if message.agent_id in state.draining and state.running >= state.spec.minimum:
            return  # a drain may stop copies above the minimum
        ran, this = self._ran.get((message.framework_id, copy), {}), int(generation)
        if ran.get(this) and not any(other > this or runs for other, runs in ran.items() if other != this):
            self._broken = f"{host} ends {message.task_id}, and no other task of copy {index} has run"


SERVICES: tuple[type[ClusterInvariant], ...] = (NoCopyEndedTooSoon,)
"""The service invariants that `cluster` checks."""
