"""The launcher's cache of reusable containers: decides when one is made, which task it runs, and when it ends. Times
are monotonic.
"""

import contextlib
import os
import select
import signal
import socket
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, NamedTuple

from mesos_actor.isolation.inside import remove_all
from mesos_actor.isolation.launcher.container import Container
from mesos_actor.isolation.launcher.process_tree import boot_ticks
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.reuse import forking, keeper, runner
from mesos_actor.isolation.reuse.terms import (
    EXITED,
    MAX_REQUEST_BYTES,
    REFUSED,
    has_pid_namespace,
    key_of,
    pack_request,
    unpack,
)

SHORT_S = 1.0
"""The time within which a task must end to count as short. A container waits as long for the next one."""
MAX_AGE_S = 30.0
"""The age from which on a container takes no further task, so that a change of its user's groups takes effect."""
PRICE = 4
"""The number of short tasks that must have ended for each reusable container that is made. Making one takes two forks
instead of one, which a job whose tasks all leave traces must not pay every time.
"""
MAX_CREDIT = 16 * PRICE
"""The most ended short tasks of one kind that are counted towards new containers."""
MAX_KEYS = 256
"""The most kinds of tasks (`key_of`) whose credit is remembered."""
PARKED_NAME = "parked"
"""The folder of the launcher's directory that holds the writable layers of idle containers."""
_ANSWER_BYTES = 4_096


class Task(NamedTuple):
    """A task that runs in a reused container: the launcher's state for it, and its program."""

    container: Container
    program: Program


class _Slot:
    """One reused container."""

    def __init__(self, key: bytes, parked: str, link: socket.socket) -> None:
        self.key = key
        self.link = link
        #: Where an image's writable layer is between tasks.
        self.parked = parked
        self.created_ticks = boot_ticks()
        #: The pids of its processes, while they are not reaped; else 0. A waiter counts as its runner.
        self.runner = 0
        self.keeper = 0
        self.task: Task | None = None
        #: The socket in which the runner leaves its task's pipes (output_pipes.py).
        self.escrow: socket.socket | None = None
        self.is_overdue = False
        self.expires_s = time.monotonic() + MAX_AGE_S
        self.due_s = time.monotonic() + SHORT_S

    def may_go_on(self) -> bool:
        """Whether another task may follow. The signals of a kill may still be on their way to the runner."""
        return time.monotonic() < self.expires_s and not (self.task and self.task.container.killed)

    def release(self) -> None:
        if self.task is not None:
            self.task.container.runner = 0
        self.task = None
        self.due_s = time.monotonic() + SHORT_S


class ContainerCache:
    """One launcher's pool of containers that short tasks reuse. `fileno` is readable when there are `answers`."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say
        self._poll = select.epoll()
        self.fileno = self._poll.fileno
        #: By the descriptors of their links.
        self._slots: dict[int, _Slot] = {}
        #: Key -> short tasks that have ended and not paid for a container yet; the least recently used first.
        self._credits: dict[bytes, int] = {}
        #: Our children that are runners or keepers, by pid.
        self.helpers: dict[int, _Slot] = {}

        self._parked = os.path.abspath(PARKED_NAME)  # noqa: PTH100
        self._remove_layers(self._parked)  # those of a launcher that was killed

    def _remove_layers(self, directory: str) -> None:
        """Remove parked layers. They hold only mount points: a layer that a task has written to is never parked."""
        if not os.access(directory, os.F_OK):
            return

        try:
            remove_all(directory)
        except OSError as error:
            self._say(f"{directory} stays until the next launcher starts: {error}")

    def start(self, container: Container, program: Program) -> bool:
        """Give the task to a reused container. Returns False if it needs a new one."""
        key = container.reuse_key = key_of(program)
        if not key:
            return False
        request = pack_request(program)
        if len(request) > MAX_REQUEST_BYTES:
            return False

        try:
            slot = self._find_idle(key) or self._create(key, program)
            if slot is None:
                return False
            slot.link.send(request)
        except OSError as error:
            self._say(f"{container.id} gets a new container: {error!r}")
            return False

        slot.task = Task(container, program)
        slot.due_s = time.monotonic() + SHORT_S
        container.runner = slot.runner
        if has_pid_namespace(program):  # its main process is the waiter, which is older
            container.times = (slot.created_ticks, 0)
        return True

    def _find_idle(self, key: bytes) -> _Slot | None:
        return next((slot for slot in self._slots.values() if slot.task is None and slot.key == key), None)

    def _create(self, key: bytes, program: Program) -> _Slot | None:
        credit = self._credits.get(key, 0)
        if credit < PRICE or len(self._slots) >= program.max_reused:
            return None
        self._credits[key] = credit - PRICE

        link, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        link.settimeout(0)
        self._poll.register(link, select.EPOLLIN)
        parked = f"{self._parked}/{os.urandom(6).hex()}"
        slot = self._slots[link.fileno()] = _Slot(key, parked, link)
        with theirs, contextlib.ExitStack() as on_error:
            on_error.callback(self._end, slot)
            to_keeper, to_runner = socket.socketpair(type=socket.SOCK_SEQPACKET)
            with to_keeper, to_runner:
                slot.runner = forking.fork(partial(runner.serve, program, parked), theirs, to_keeper)
                self.helpers[slot.runner] = slot
                slot.keeper = forking.fork(partial(keeper.serve, program, parked, slot.runner), theirs, to_runner)
                self.helpers[slot.keeper] = slot
            on_error.pop_all()
        return slot

    def answers(self) -> Iterator[tuple[Task, list[Any]]]:
        """Yield each message of terms.py that has arrived, with its task."""
        if not self._slots:
            return

        for slot in [self._slots[descriptor] for descriptor, _ in self._poll.poll(0, len(self._slots))]:
            while answer := _read(slot):
                task = slot.task
                if answer[0] == EXITED and slot.may_go_on():
                    slot.release()
                elif answer[0] in (EXITED, REFUSED):
                    self._end(slot)
                if task is not None:
                    yield task, answer

    def expects_start(self) -> bool:
        """Whether a runner is about to report a pid. One that is overdue does not count: its task can delay it."""
        return any(slot.task and not slot.task.container.pid and not slot.is_overdue for slot in self._slots.values())

    def on_ended(self, container: Container) -> None:
        """Count a task that has ended, wherever it ran."""
        key = container.reuse_key
        container.reuse_key = b""
        if key and container.failure is None and time.monotonic() - container.started_s < SHORT_S:
            self._credits[key] = min(self._credits.pop(key, 0) + 1, MAX_CREDIT)
            if len(self._credits) > MAX_KEYS:
                del self._credits[next(iter(self._credits))]

    def on_reaped(self, pid: int) -> Container | None:
        """Note that a child has ended, and never signal it again. Returns the container whose runner it was."""
        slot = self.helpers.pop(pid, None)
        if slot is None:
            return None

        slot.expires_s = 0
        if not (slot.keeper and slot.runner):  # this was the last of the two
            self._remove_layers(slot.parked)
        if pid == slot.keeper:
            slot.keeper = 0
            return None

        slot.runner = 0
        if slot.task is None:
            return None
        slot.task.container.runner = 0
        return slot.task.container

    def orphaned_pipes(self) -> Iterator[tuple[Task, socket.socket]]:
        """Yield each task whose runner has died with its pipes, and the escrow. Read the last `answers` first."""
        for slot in self._slots.values():
            if not slot.runner and slot.task and slot.escrow:
                with contextlib.suppress(BlockingIOError):  # the runner has left the pipes to a child
                    if slot.escrow.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT):
                        yield slot.task, slot.escrow

    def drop_ended(self) -> None:
        """Forget the containers without a runner. Read their last `answers` first."""
        for slot in [slot for slot in self._slots.values() if not slot.runner]:
            self._end(slot)

    def next_time(self) -> float | None:
        """When `on_time` is due."""
        return min(slot.due_s for slot in self._slots.values()) if self._slots else None

    def on_time(self, now_s: float) -> None:
        """End idle containers, and let those with a long task take no other."""
        for slot in [slot for slot in self._slots.values() if slot.due_s <= now_s]:
            if slot.task is None:
                self._end(slot)
                continue

            # The runner stays, since some programs end with their parent. The task may have stopped it.
            os.kill(slot.runner, signal.SIGCONT)
            slot.due_s = now_s + SHORT_S
            slot.is_overdue = True
            slot.expires_s = 0
            if slot.keeper and slot.task.container.pid:
                os.kill(slot.keeper, signal.SIGKILL)

    def _end(self, slot: _Slot) -> None:
        slot.release()
        del self._slots[slot.link.fileno()]
        self._poll.unregister(slot.link)
        slot.link.close()
        if slot.escrow:
            slot.escrow.close()
        for pid in (slot.keeper, slot.runner):
            if pid:
                os.kill(pid, signal.SIGKILL)


def _read(slot: _Slot) -> list[Any]:
    """Return the next message; empty if there is none."""
    if slot.link.fileno() < 0:
        return []

    try:
        data, descriptors, _, _ = socket.recv_fds(slot.link, _ANSWER_BYTES, 0 if slot.escrow else 1)
    except BlockingIOError:
        return []
    except ConnectionResetError:  # a request was never read. This is raised once, ahead of the last messages
        return _read(slot)

    if descriptors:
        slot.escrow = socket.socket(fileno=descriptors[0])
    return list(unpack(data)) if data else []
