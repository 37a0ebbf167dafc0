"""The scheduler's table of the workers that run calls, and its direct links to them. Pure.

`Workers` finds free slots and retires idle workers. `Links` learns their addresses, detects silence, and chooses the
route of each frame.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.framework import Framework
from mesos_actor.features.calls.lane import Request
from mesos_actor.features.calls.peers import Dialer
from mesos_actor.features.calls.state import Call, Worker, is_leaving
from mesos_actor.features.calls.wire import ADDRESS, RELAYED, RETIRE, LaneAddress
from mesos_actor.features.workers.environment import with_modules
from mesos_actor.features.workers.values import size_of
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import AgentId, ExecutorId
from mesos_actor.protocol.messages.values import ExecutorInfo, Offer, Status
from mesos_actor.protocol.resources.bundle import Resources

TICK_S = 0.5
"""The unit of the lane's timeouts. They count ticks, so a client that was suspended does not see them all expire."""
SILENT_TICKS = 6
"""A link is down after this many ticks without a frame, and is dialled again at the same interval."""
REPORT_TICKS = 30
"""The user is told about the first link that has never worked after this many ticks."""
MAX_LINKS = 256
"""Limit on links, each of which takes two file descriptors. Further workers get their calls as tasks."""


class Received(NamedTuple):
    """An event posted to the scheduler of calls: a frame has arrived over the direct link to `worker`."""

    worker: Worker
    frame: bytes


class _Link(msgspec.Struct, eq=False):
    error: str = ""
    has_worked: bool = False
    silent_ticks: int = 0


class Links:
    """The direct connections from the scheduler `framework` to its workers. Without a `dialer` there are none. `tell`
    shows a line to the user.
    """

    def __init__(self, framework: Framework, dialer: Dialer | None, tell: Callable[[str], None]) -> None:
        self._framework = framework
        self._dialer = dialer
        self._tell = tell
        self._told = False
        self._links: dict[Worker, _Link] = {}

    def is_up(self, worker: Worker) -> bool:
        link = self._links.get(worker)
        return link is not None and link.has_worked and link.silent_ticks < SILENT_TICKS

    def send(self, worker: Worker, request: Request) -> None:
        """Send a request over the worker's link, or through the master while that link is down."""
        frame = msgspec.msgpack.encode(request)
        if self._dialer is not None and (self.is_up(worker) or not request.task_id):
            self._dialer.send(worker.info.executor_id, frame)
        else:
            self._framework.message(worker.agent_id, worker.info.executor_id, RELAYED + frame)

    def on_address(self, worker: Worker, address: LaneAddress) -> None:
        """Dial a worker that has told its address for the first time, or a new one."""
        if worker.address is not None and worker.address.endpoint == address.endpoint:
            return
        worker.address = address
        if address.reader_secret:
            worker.reader = address
        if address.error:
            self._report(worker, address.error)
        elif len(self._links) >= MAX_LINKS and worker not in self._links:
            self._report(worker, f"{MAX_LINKS} workers have a link already; give the executor more `slots`")
        else:
            self._links[worker] = _Link()
            self._dial(worker, address)

    def on_frame(self, worker: Worker) -> None:
        """Record that the worker's link works."""
        if link := self._links.get(worker):
            link.has_worked = True
            link.silent_ticks = 0

    def on_tick(self, worker: Worker) -> None:
        """Ask for a missing address, ping a quiet link, and dial a link that is down."""
        if worker.address is None:
            if self._dialer is not None:
                self._framework.message(worker.agent_id, worker.info.executor_id, ADDRESS)
        elif link := self._links.get(worker):
            link.silent_ticks += 1
            if link.silent_ticks == REPORT_TICKS and not link.has_worked:
                why = link.error or "the worker does not answer; name ports that the firewall admits in `lane_ports`"
                self._report(worker, f"{worker.address.endpoint}: {why}")
            if link.silent_ticks % SILENT_TICKS == 0:
                self._dial(worker, worker.address)
            elif link.silent_ticks > 1:
                self.send(worker, Request())

    def close(self, worker: Worker) -> None:
        """Close the link to a worker that gets no more calls."""
        if self._links.pop(worker, None) is not None and self._dialer is not None:
            self._dialer.hang_up(worker.info.executor_id)

    def close_all(self) -> None:
        """Close all links, so that no frame is posted to a framework that has stopped."""
        for worker in list(self._links):
            self.close(worker)

    def _dial(self, worker: Worker, address: LaneAddress) -> None:
        if self._dialer is not None:
            name = worker.info.executor_id
            on_frame = partial(self._post, worker)
            self._links[worker].error = self._dialer.dial(name, address.endpoint, address.key, on_frame)
            self.send(worker, Request())

    def _post(self, worker: Worker, frame: bytes) -> None:
        with contextlib.suppress(LocalError):  # the run is over, or its queue is full and the next poll asks again
            self._framework.post(Received(worker, frame))

    def _report(self, worker: Worker, why: str) -> None:
        if not self._told:
            self._told = True
            self._tell(f"a worker on agent {worker.agent_id} has no direct link, so small calls are slower: {why}")


RETIRE_TICKS = 60
"""A worker without tasks is asked to exit after this many ticks, and again at the same interval."""
NEEDED_TICKS = 10
"""A worker that stays for its kept values is looked at again after this many ticks."""
MAX_RETIRE_REQUESTS = 10
"""A worker is forgotten after this many requests to exit. It then ends with the framework."""
COPY_SHARE = Resources.of(mem=1)
"""The resources of a task that copies kept values. It starts no process, and so does not wait for a cpu."""
WORKER_DISK_MIB = 100
"""What a worker in an image may write beside the values that it copies."""


class Workers:
    """The table of the workers of `framework`, each made from the template `pattern` with `slots` slots. False while
    there are none.
    """

    def __init__(self, framework: Framework, pattern: ExecutorInfo, slots: int, links: Links) -> None:
        self._framework = framework
        self._pattern = pattern
        self._slots = slots
        self._links = links
        self._by_agent: dict[AgentId, dict[ExecutorId, Worker]] = {}
        self._made = 0
        self._workdir = ""
        self.draining: set[AgentId] = set()

    def __bool__(self) -> bool:
        return bool(self._by_agent)

    def any_on(self, agent_id: AgentId) -> bool:
        return agent_id in self._by_agent

    def get(self, agent_id: AgentId, executor_id: ExecutorId) -> Worker | None:
        return self._by_agent.get(agent_id, {}).get(executor_id)

    def add_credential(self) -> bool:
        """Give new workers the job's credential, and retire those without it. Returns False if they have it already."""
        if self._pattern.command.credential:
            return False
        self._pattern = replace(self._pattern, command=replace(self._pattern.command, credential=True))
        return True

    def use_modules(self, workdir: str) -> None:
        """Give new workers the modules that are stored as `workdir`, and retire the workers that have others."""
        if workdir != self._workdir:
            self._workdir = workdir
            self._pattern = replace(self._pattern, command=with_modules(self._pattern.command, workdir))

    def _is_outdated(self, worker: Worker) -> bool:
        return worker.info.command != self._pattern.command

    def with_free_slot(
        self, agent_id: AgentId, free: Resources, for_copy: bool = False
    ) -> tuple[Worker | None, Resources]:
        """Return a worker with a free slot and the rest of `free`, less the overhead of the worker if it is new."""
        wanted = self._pattern.resources
        for worker in self._by_agent.get(agent_id, {}).values():
            has_gpus = worker.info.resources.scalar("gpus") == wanted.scalar("gpus")
            is_usable = not (worker.is_gone or self._is_outdated(worker)) and (has_gpus or for_copy)
            if for_copy and self._has_values_in_sandbox() and (worker.kept or worker.busy):
                continue  # its disk limit would have to cover its own files too
            if len(worker.busy) < self._slots and is_usable:
                return worker, free

        part = free.take(wanted)
        if part is None and for_copy:  # the worker that is to leave may have the last GPU
            part = free.take(Resources(tuple(resource for resource in wanted if resource.name != "gpus")))
        if part is None:
            return None, free
        info = replace(self._pattern, executor_id=ExecutorId(f"calls-{self._made}"), resources=part)
        return Worker(agent_id, info), free - part

    def _has_values_in_sandbox(self) -> bool:
        """A member's temporary directories are parts of the sandbox too."""
        command = self._pattern.command
        return bool(command.image) or command.env.get("XDG_CACHE_HOME", "").startswith(("/tmp", "/var/tmp"))

    def share_of_copy(self, copy: Call, call_share: Resources, offer: Offer) -> Resources:
        """Return the resources of a copy. In its sandbox, the values count towards the worker's disk limit. A team's
        default for that limit follows the memory, of which a copy has next to none."""
        if not (self._has_values_in_sandbox() and offer.resources.disk_bytes()):
            return COPY_SHARE
        needed_mib = (size_of(copy.content.kept) >> 20) + WORKER_DISK_MIB
        return COPY_SHARE + Resources.of(disk=max(needed_mib, call_share.disk_bytes() >> 20))

    def occupy(self, worker: Worker, task_id: str) -> None:
        """Give a slot to a task, and add the worker to the table if it is new."""
        known = self._by_agent.setdefault(worker.agent_id, {})
        if worker.info.executor_id not in known:
            known[worker.info.executor_id] = worker
            self._made += 1
        worker.busy[task_id] = None
        worker.idle_ticks = 0

    def vacate(self, worker: Worker, status: Status) -> None:
        """Free the slot of a task that has ended, and remove the worker if the status shows that it is exiting."""
        worker.busy.pop(status.task_id, None)
        if is_leaving(status):
            self.remove(worker.agent_id, worker.info.executor_id)

    def remove(self, agent_id: AgentId, executor_id: ExecutorId) -> None:
        """Forget a worker, if it is known, and close its link."""
        known = self._by_agent.get(agent_id, {})
        if worker := known.pop(executor_id, None):
            worker.is_gone = True
            self._links.close(worker)
            if not known:
                del self._by_agent[agent_id]

    def remove_all(self) -> None:
        """Forget all workers, and close their links."""
        self._links.close_all()
        for worker in self.list_all():
            worker.is_gone = True
        self._by_agent.clear()

    def list_all(self) -> list[Worker]:
        return [worker for known in self._by_agent.values() for worker in known.values()]

    def on_tick(self, reading: bool, is_needed: Callable[[Worker], bool]) -> None:
        """Maintain the links, and retire the idle workers that are not needed for their kept values: at once if drained
        or outdated, unless `reading` results."""
        for worker in self.list_all():
            worker.is_leaving = worker.agent_id in self.draining or self._is_outdated(worker)
            worker.silent_ticks += bool(worker.kept) and self._framework.connected
            if not worker.busy and self._framework.connected:
                worker.idle_ticks += 1
                if worker.is_leaving and not reading:
                    worker.idle_ticks = max(worker.idle_ticks, RETIRE_TICKS)
            if worker.idle_ticks >= RETIRE_TICKS and is_needed(worker):
                worker.idle_ticks = RETIRE_TICKS - NEEDED_TICKS
            worker.is_gone = worker.idle_ticks >= RETIRE_TICKS
            requests, rest = divmod(worker.idle_ticks, RETIRE_TICKS)
            if not requests:
                self._links.on_tick(worker)
            elif requests > MAX_RETIRE_REQUESTS:
                self.remove(worker.agent_id, worker.info.executor_id)
            elif not rest:
                self._links.close(worker)
                self._framework.message(worker.agent_id, worker.info.executor_id, RETIRE)
