"""Monitors the output files of an agent's tasks and rotates those that exceed their size limit.

`BoundedOutput` wraps any containerizer and learns about containers from the agent's requests. A check costs two system
calls per container. The first runs one second after launch; the next when half a file could have filled at the observed
rate, within ten seconds. Rotation (files.py) runs on separate threads. If the last check finds no output, the
sandbox is removed unless it has other files (empty_sandboxes.py).

No checks run while the agent is down, although containers keep running; they resume immediately on restart. Between
checks, output is limited only by the disk. So is a stream that the task declares as a result, which is never rotated.
"""

import contextlib
import errno
import heapq
import os
import time
from collections.abc import Callable, Mapping
from itertools import count
from pathlib import Path

import msgspec
from msgspec.structs import replace

from mesos_actor.isolation.containerizer import Containerizer
from mesos_actor.isolation.disk.usage import LoopSchedule, Schedule
from mesos_actor.isolation.empty_sandboxes import remove_empty
from mesos_actor.isolation.launcher.output_relay import stored_bytes
from mesos_actor.isolation.output.attached import AttachedReader
from mesos_actor.isolation.output.files import STREAMS, CannotCut, OutputFiles, open_sandbox
from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ForgetContainer,
    KillContainer,
    KnownSandbox,
    LaunchContainer,
    OutputConsumed,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import OutputLimit
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import Outlet, TimerHandle
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.protocol.validation.output_limit import LEAST_FILE_BYTES, output_limit, whole_streams

FIRST_LOOK_S = 1.0
"""The delay between a launch and the first check of the container's output."""
LOOK_LEAST_S = 0.1
"""The shortest interval between checks of a container's output."""
LOOK_MOST_S = 10.0
"""The longest interval between checks of a container's output (Kubernetes: containerLogMonitorInterval, 10 s)."""
ATTACHED_LOOK_S = 0.25
"""The longest interval between checks of a container with an attached reader, whose task may be waiting for space."""
LAST_LOOK_S = 10.0
"""Delay between a container's exit and its final rotation, so that readers can catch up."""
LOOKING_SHARE = 20
"""The divisor that bounds the time spent on checks: at most a twentieth, however many containers there are."""
SWEEP_S = 3.0
"""How long empty sandboxes are gathered to be removed together, which costs less than each by itself."""
BURST = 200
"""The number of new empty sandboxes in one interval above which the sweep is postponed."""
MAX_POSTPONED = 10_000
"""The number of waiting empty sandboxes at which a postponed sweep runs anyway. For some seconds after a deletion, ext4
is slow to create files (see `make_sandboxes`), and constant sweeps made short tasks cost a fifth more.
"""
MAX_SILENT = 100_000
"""Limit on sandboxes that wait for a sweep. Further ones go by their age."""
THREADS = 2
"""The number of threads that check and rotate output."""
ACCEPTS: Mapping[type[Message], Sender] = {OutputConsumed: Sender.PORT}
"""The messages that `BoundedOutput` accepts besides those of its containerizer."""
NOTHING: tuple[int, ...] = (0,) * len(STREAMS)
"""The sizes of the streams of a task that has printed nothing."""


class _Watched(msgspec.Struct, eq=False):
    """A watched container. Details are computed at the first check, because most containers exit before it."""

    asked: tuple[FrameworkId, OutputLimit, Resources]
    looked_s: float
    stands_alone: bool
    """Whether it is known to be in no group, whose other members may need its sandbox."""
    whole: tuple[str, ...] = ()
    """The streams that are results."""
    reader: AttachedReader | None = None
    sandbox: str = ""
    limit: OutputLimit | None = None
    ended_s: float | None = None
    pace: float = 0.0
    """The output rate in bytes per second."""
    sizes: tuple[int, ...] = NOTHING
    """Stream sizes at the last check."""


class OutputWatch:
    """Checks the output files of an agent's containers periodically, and rotates those that are too large. Use on the
    loop's thread. `limit` is the agent's; `schedule` is for tests.
    """

    def __init__(
        self,
        work_dir: Path,
        limit: OutputLimit,
        schedule: Callable[[], Schedule] = lambda: LoopSchedule(THREADS, "output"),
    ) -> None:
        self._new_schedule = schedule
        self._work_dir = work_dir.absolute()
        self.limit = limit
        """The agent's limit on output. A change holds for the containers that have not needed their limit yet."""
        self._watched: dict[ContainerId, _Watched] = {}
        #: A heap of (check time, tie-breaker, container id), with one entry per container.
        self._due: list[tuple[float, int, ContainerId]] = []
        self._ties = count()
        self._timer: TimerHandle | None = None
        self._not_before_s = 0.0
        #: The sandboxes of ended containers without output. The first ones may be in a sweep.
        self._silent: list[str] = []
        self._can_rotate = True
        self._closed = False

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._schedule = self._new_schedule()
        space = os.statvfs(self._work_dir)
        self._volume_bytes = space.f_blocks * space.f_frsize

    def close(self) -> None:
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._schedule.close()

    def add(self, container: LaunchContainer | KnownSandbox, output: OutputLimit, delay_s: float) -> None:
        """Start watching the container's sandbox."""
        if not self._closed and container.container_id not in self._watched:
            now_s = self._schedule.now_s()
            asked = (container.framework_id, output, container.resources)
            stands_alone = isinstance(container, LaunchContainer) and not container.group_container
            results = container.results if isinstance(container, KnownSandbox) else container.command.results
            whole = whole_streams(results) if results else ()
            watched = self._watched[container.container_id] = _Watched(asked, now_s, stands_alone, whole)
            if output.is_attached:
                limit = replace(self._limit_of(watched), is_attached=True)
                watched.reader = AttachedReader(limit, is_recovered=isinstance(container, KnownSandbox))
                if whole:  # no rotation would make space for a waiting task
                    watched.reader.release()
            self._look_at(container.container_id, now_s + delay_s)

    def _limit_of(self, watched: _Watched) -> OutputLimit:
        if watched.limit is None:
            _, output, resources = watched.asked
            watched.limit = output_limit(output, self.limit, self._volume_bytes, resources.disk_bytes())
        return watched.limit

    def end(self, container_id: ContainerId) -> None:
        """Note that the container has exited."""
        watched = self._watched.get(container_id)
        if watched is not None:
            watched.ended_s = self._schedule.now_s()

    def reader_of(self, container_id: ContainerId) -> AttachedReader | None:
        """Return the container's attached reader, if it has one."""
        watched = self._watched.get(container_id)
        return None if watched is None else watched.reader

    def _look_at(self, container_id: ContainerId, at_s: float) -> None:
        if self._watched[container_id].reader is not None:  # the task may be waiting for space
            at_s = min(at_s, self._schedule.now_s() + ATTACHED_LOOK_S)
        heapq.heappush(self._due, (at_s, next(self._ties), container_id))
        self._arm()

    def _arm(self) -> None:
        """Set the timer for the next check. An existing timer is kept, even if it fires slightly late."""
        if self._timer is None and self._due and not self._closed:
            delay_s = max(LOOK_LEAST_S, max(self._due[0][0], self._not_before_s) - self._schedule.now_s())
            self._timer = self._schedule.call_later(min(delay_s, FIRST_LOOK_S), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        now_s = self._schedule.now_s()
        due: list[tuple[ContainerId, _Watched]] = []
        while self._due and self._due[0][0] <= now_s >= self._not_before_s:
            container_id = heapq.heappop(self._due)[2]
            due.append((container_id, self._watched[container_id]))
        if due:
            self._schedule.on_thread(lambda: _looked_at(self._work_dir, due), self._on_looked)
        self._arm()

    def _on_looked(self, found: tuple[float, list[_Look]]) -> None:
        took_s, looks = found
        now_s = self._schedule.now_s()
        self._not_before_s = now_s + LOOKING_SHARE * took_s
        for container_id, watched, all_sizes in looks:
            sizes = tuple(0 if name in watched.whole else size for name, size in zip(STREAMS, all_sizes, strict=True))
            if watched.ended_s is not None and max(sizes) <= LEAST_FILE_BYTES:
                del self._watched[container_id]
                if all_sizes == NOTHING and watched.stands_alone and watched.sandbox:
                    self._sweep_soon(watched.sandbox)
                continue
            if watched.reader is not None and not self._can_rotate:
                watched.reader.release()
            file_bytes = self._limit_of(watched).file_bytes
            grown = max(now - before for now, before in zip(sizes, watched.sizes, strict=True))
            # Lower the estimate gradually, because a task may resume writing after a short pause.
            watched.pace = max(grown / max(0.001, now_s - watched.looked_s), watched.pace / 2)
            watched.sizes = sizes
            watched.looked_s = now_s
            full = self._can_rotate and max(sizes) > file_bytes
            if full and (watched.ended_s is None or now_s >= watched.ended_s + LAST_LOOK_S):
                self._rotate(container_id, watched)
            elif watched.ended_s is None:
                self._look_at(container_id, now_s + _pause_s(file_bytes - max(sizes), watched.pace))
            elif full:
                self._look_at(container_id, watched.ended_s + LAST_LOOK_S)
            else:
                del self._watched[container_id]

    def _sweep_soon(self, sandbox: str) -> None:
        if not self._silent:
            self._schedule.call_later(SWEEP_S, self._sweep)
        if len(self._silent) < MAX_SILENT:
            self._silent.append(sandbox)

    def _sweep(self, postponed: int = 0) -> None:
        """Remove those of the silent containers' sandboxes that are empty. Sweeps do not overlap."""
        waiting = len(self._silent)
        if postponed + BURST < waiting < MAX_POSTPONED:
            self._schedule.call_later(SWEEP_S, lambda: self._sweep(waiting))
            return

        sandboxes = self._silent.copy()

        def then(failed: list[str]) -> None:
            if failed:
                self._outlet.log("sandbox_not_removed", level="warning", path=failed[0], count=len(failed))
            del self._silent[:waiting]
            if self._silent:
                self._schedule.call_later(SWEEP_S, self._sweep)

        if not self._closed:
            self._schedule.on_thread(lambda: remove_empty(sandboxes, lambda: not self._closed), then)

    def _rotate(self, container_id: ContainerId, watched: _Watched) -> None:
        limit = self._limit_of(watched)

        def then(problem: str | CannotCut) -> None:
            if problem and watched.reader is not None:
                watched.reader.release()
            if isinstance(problem, CannotCut):
                self._give_up(problem)
                if watched.reader is None:  # otherwise the next check publishes the release
                    del self._watched[container_id]
                    return
            elif problem:
                self._outlet.log("output_not_rotated", level="warning", container=container_id, why=problem)
            if watched.ended_s is not None and not problem:
                del self._watched[container_id]
                return
            now_s = self._schedule.now_s()
            watched.sizes = NOTHING
            watched.looked_s = now_s
            self._look_at(container_id, now_s + (LOOK_MOST_S if problem else _pause_s(limit.file_bytes, watched.pace)))

        streams = [stream for stream in STREAMS if stream not in watched.whole]
        self._schedule.on_thread(lambda: _rotated(watched.sandbox, streams, limit, watched.reader), then)

    def _give_up(self, error: CannotCut) -> None:
        """Disable rotation for all containers, since their sandboxes share one file system."""
        if self._can_rotate:
            self._outlet.log("output_not_bounded", level="warning", text=str(error))
        self._can_rotate = False


def _pause_s(free_bytes: int, pace: float) -> float:
    """The time to fill half of `free_bytes` at the rate `pace`."""
    return min(LOOK_MOST_S, max(LOOK_LEAST_S, free_bytes / (2 * pace))) if pace > 0 else LOOK_MOST_S


type _Look = tuple[ContainerId, _Watched, tuple[int, ...]]


def _looked_at(work_dir: Path, due: list[tuple[ContainerId, _Watched]]) -> tuple[float, list[_Look]]:
    """The duration of the check, and each stream's disk usage. File length would include punched holes."""
    began_s = time.thread_time()
    found = []
    for container_id, watched in due:
        try:
            watched.sandbox = watched.sandbox or sandbox_of(work_dir, watched.asked[0], container_id)
        except InvalidInput:
            found.append((container_id, watched, NOTHING))  # no sandbox; the launch fails
            continue
        sizes = []
        for stream in STREAMS:
            try:
                sizes.append(stored_bytes(os.lstat(f"{watched.sandbox}/{stream}")))
            except OSError:
                sizes.append(0)  # not there yet, or not any more
        if watched.reader is not None and watched.ended_s is None and max(sizes) > LEAST_FILE_BYTES:
            with contextlib.suppress(OSError):  # the next check tries again
                watched.reader.publish(watched.sandbox)
        found.append((container_id, watched, tuple(sizes)))
    return time.thread_time() - began_s, found


def _rotated(path: str, streams: list[str], limit: OutputLimit, reader: AttachedReader | None) -> str | CannotCut:
    """Rotate a sandbox's output if needed. Returns the error; empty on success."""
    try:
        sandbox = open_sandbox(path)
    except OSError:
        return ""  # the sandbox was garbage-collected
    stream = ""
    try:
        for stream in streams:
            if reader is None:
                OutputFiles(sandbox, stream).rotate(limit.file_bytes, limit.files)
            else:
                reader.rotate(sandbox, stream)
    except CannotCut as error:
        return error
    except OSError as error:
        return "" if error.errno == errno.ENOENT else f"{stream}: {error.strerror}"
    finally:
        os.close(sandbox)
    return ""


class BoundedOutput:
    """A port (protocol/ports.py) that wraps the containerizer `inner` and limits its containers' output."""

    def __init__(self, inner: Containerizer, watch: OutputWatch) -> None:
        self._inner = inner
        self._watch = watch
        self.on_flush = inner.on_flush
        self.is_live = inner.is_live

    def start(self, outlet: Outlet) -> None:
        self._inner.start(outlet)
        self._watch.start(outlet)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if principal == LOCAL:
            if isinstance(message, LaunchContainer):
                self._watch.add(message, message.command.output, FIRST_LOOK_S)
                if reader := self._watch.reader_of(message.container_id):  # its relay needs the effective limit
                    message = replace(message, command=replace(message.command, output=reader.limit))
            elif isinstance(message, OutputConsumed) and may_send(ACCEPTS, principal, message):
                if reader := self._watch.reader_of(message.container_id):
                    reader.consumed_bytes[message.stream] = message.size_bytes
                return
            elif isinstance(message, KillContainer) and (reader := self._watch.reader_of(message.container_id)):
                reader.release()  # so that the task can use its grace period
            elif isinstance(message, ForgetContainer):
                self._watch.end(message.container_id)
            elif isinstance(message, RecoverContainers):
                for known in message.sandboxes:
                    self._watch.add(known, known.output, 0)
        self._inner.on_message(sender, cause, principal, message)

    def close(self) -> None:
        self._watch.close()
        self._inner.close()
