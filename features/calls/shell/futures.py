"""Tracks the unfinished calls of a `ClusterExecutor`, shared by the submitting threads and the scheduler thread.

The **local channel** is a Unix socket to a lent lane task's process (state.py). A call on it wakes one process and one
thread; on the lane it wakes nine threads. It needs no journal. If the process closes its end before it has read the
call, Linux reports ECONNRESET, and otherwise the end of the stream (unix(7)).
"""

import contextlib
import itertools
import os
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import BrokenExecutor, CancelledError, Future
from concurrent.futures._base import PENDING, RUNNING
from concurrent.futures.process import BrokenProcessPool
from functools import partial
from typing import Any

import msgspec

from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.shell.framework import (
    Broken,
    CallableFramework,
    Cancelled,
    Closing,
    Deferred,
    InputFailed,
    Submitted,
    Terminate,
)
from mesos_actor.features.calls.shell.framing import framed, read_framed
from mesos_actor.features.calls.shell.pickling import snapshot_of, with_inputs
from mesos_actor.features.calls.shell.results import InitializerFailed, WorkerLost, opened
from mesos_actor.features.calls.state import UNREAD, Call, Returned
from mesos_actor.features.calls.wire import ENDED, FAILURE, VALUE, FileNote, LaneAddress, channel_name
from mesos_actor.features.workers.shell.outbox import own_boot_id
from mesos_actor.features.workers.shell.unpickling import map_file
from mesos_actor.features.workers.values import Handle, Part
from mesos_actor.protocol.errors import LocalError
from mesos_actor.runtime.clients.client_thread import ClientThread
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop_signals import ends_by_interrupt
lazy from mesos_actor.isolation.inside import open_inside

MAX_LOCAL_CALL_BYTES = 32 << 10
"""Limit on a call that takes the channel. It fits into the socket's buffer, so `submit` never waits for the process."""

_encode = msgspec.msgpack.Encoder().encode


@contextlib.contextmanager
def result_file(address: LaneAddress, name: str, flags: int) -> Iterator[int]:
    """Open a file in the results directory of a worker on this host. Raises OSError if it is not visible here."""
    if address.boot_id != own_boot_id():
        raise FileNotFoundError(f"the worker at {address.endpoint} is on another host")
    with contextlib.ExitStack() as descriptors:
        directory = os.open(address.results_path, os.O_PATH | os.O_DIRECTORY)
        descriptors.callback(os.close, directory)
        found = os.fstat(directory)
        if (found.st_dev, found.st_ino) != address.results_inode:
            raise FileNotFoundError(f"{os.fsdecode(address.results_path)} is not the worker's directory")
        file = open_inside(directory, name, flags)
        descriptors.callback(os.close, file)
        yield file


class LocalChannel:
    """A fast path that sends calls over a Unix socket straight to a worker's process on this host; it implements
    `Borrower`. `settle` completes a call. `post` reaches the scheduler, at most once for each loan, and must not fail:
    the lane task would stay lent.
    """

    def __init__(self, post: Callable[[Returned], None], settle: Callable[[int, Sequence[bytes], str], None]) -> None:
        self.calls = 0
        self.task_id = ""
        """The lane task that was lent last."""
        self.threads: list[threading.Thread] = []
        """The threads that read results, one for each connection. They run done-callbacks."""
        self._post = post
        self._settle = settle
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None
        self._modules_name = ""
        self._takes_calls = False
        #: The call that the process has now.
        self._call: Call | None = None
        #: Whether `Returned` was posted for this loan.
        self._returned = False

    # -- in the scheduler's thread ----------------------------------------------------------------------------------

    def is_near(self, address: LaneAddress) -> bool:
        return address.boot_id == own_boot_id()

    def holds(self, number: int) -> bool:
        with self._lock:
            return self._call is not None and self._call.number == number

    def lend(self, task_id: str, address: LaneAddress, modules_name: str) -> bool:
        with self._lock:
            if task_id != self.task_id:
                self._hang_up()
                self.task_id = task_id
                self._modules_name = modules_name
                self._socket = self._connect(task_id, address)
            self._takes_calls = self._socket is not None
            self._returned = False
            return self._takes_calls

    def recall(self, has_ended: bool) -> bool:
        with self._lock:
            self._takes_calls = False
            if has_ended:
                self._hang_up()
            return self._call is None and not self._returned

    def close(self) -> None:
        """Close the connection, and wait until its last call is settled or returned."""
        self.recall(has_ended=True)
        for thread in self.threads:
            thread.join()

    def _connect(self, task_id: str, address: LaneAddress) -> socket.socket | None:
        try:
            with contextlib.ExitStack() as on_error, result_file(address, channel_name(task_id), os.O_PATH) as file:
                made = on_error.enter_context(socket.socket(socket.AF_UNIX))
                made.settimeout(0)
                made.connect(f"/proc/self/fd/{file}")  # the socket's own path may be too long
                made.settimeout(None)
                thread = threading.Thread(target=self._read, args=(made,), name=task_id)
                thread.start()
                on_error.pop_all()
        except OSError, RuntimeError:  # another user's worker, or a limit here: the lane serves it
            return None
        self.threads = [*filter(threading.Thread.is_alive, self.threads), thread]
        return made

    def _hang_up(self) -> None:
        """End the connection. Its thread still reads what has arrived, and then closes the socket."""
        if self._socket is not None:
            self._socket.shutdown(socket.SHUT_RDWR)

    # -- in a submitting thread -------------------------------------------------------------------------------------

    def send(self, number: int, content: CallContent) -> str:
        """Send a call to the lent lane task, and return its task id. Returns "" if the scheduler must take the call."""
        if content.size_bytes > MAX_LOCAL_CALL_BYTES or self._lock.locked():  # locked: perhaps under a signal handler
            return ""
        message = framed(_encode((number, content.shared, content.arguments)))
        with self._lock:
            if (
                not self._takes_calls
                or self._call
                or self._socket is None
                or content.modules_name != self._modules_name
                or content.parts
                or content.needs_own_task
                or content.needs_credential  # only the scheduler knows whether this worker has it
            ):
                return ""
            try:
                self._call = Call(number, content)
                self.calls += 1
                self._socket.sendall(message, socket.MSG_NOSIGNAL)
            except ConnectionError:  # not any OSError: a signal handler may raise TimeoutError after the send
                self._call = None
                self._takes_calls = False
                return ""
            except BaseException:  # such as Ctrl-C, before or after the send: the process answers or hangs up
                self._takes_calls = False
                self._socket.shutdown(socket.SHUT_WR)
                raise
            return self.task_id

    # -- in the connection's thread ---------------------------------------------------------------------------------

    def _read(self, connection: socket.socket) -> None:
        descriptor = connection.fileno()
        result = b""
        while result not in (ENDED, UNREAD):
            try:
                result = read_framed(descriptor) or ENDED
            except OSError as error:
                result = UNREAD if isinstance(error, ConnectionResetError) else ENDED
            if call := self._handle_result(connection, result):
                self._settle(call.number, (result,), "")
        connection.close()

    def _handle_result(self, connection: socket.socket, result: bytes) -> Call | None:
        """Return the call that `result` settles, if any. Gives the lane task back if the scheduler needs to know."""
        with self._lock:
            if connection is not self._socket:
                return None
            if result in (ENDED, UNREAD):
                self._socket = None
            call, self._call = self._call, None
            settles = result[:1] in (VALUE, FAILURE)
            if call is not None and not (settles and self._takes_calls):
                self._takes_calls = False
                self._returned = True
                self._post(Returned() if settles else Returned(call, result))
            return call if settles else None


TERMINATION_GRACE_S = 5.0
"""From SIGTERM to SIGKILL for calls that the submitter ends."""
MAX_GRACE_S = 3_600
"""The longest grace period that `CallFuture.terminate` accepts."""
OPENED_APART_BYTES = 1 << 20
"""The size above which a result is unpickled in a separate thread, so that the scheduler keeps responding to its
master.
"""
MAX_MAPPED_RESULTS = 16
"""Limit on result files of this host that are unpickled at the same time. Further ones are read through the agent."""

MAX_PENDING_BYTES = 4 << 30
"""Limit on the total pickled size of unfinished calls, at which `submit` blocks. A single call always fits."""
YIELD_CALLS = 64
"""`submit` releases the GIL each time that this many more calls are unfinished. Otherwise the scheduler would wait 5 ms
for the GIL after each system call, and no call would start until a loop of submissions has ended."""


class CallFuture[R](Future[R]):
    """The future of a call that was submitted to a `ClusterExecutor`."""

    task_id: str = ""
    """Its latest task; empty until the call is assigned to a worker."""
    _owner: tuple[Calls, int] | None = None

    def terminate(self, grace_s: float = TERMINATION_GRACE_S) -> bool:
        """Cancel the call, or end it if it runs: its process gets SIGTERM, and SIGKILL after `grace_s`. It then fails
        with WorkerLost, unless it finishes first, and is not retried. Other calls are not affected.

        Does not block. Returns False if the call had already finished. Raises ValueError for an invalid `grace_s`.
        """
        if not 0 <= grace_s <= MAX_GRACE_S:
            raise ValueError(f"grace_s: {grace_s} is not between 0 and {MAX_GRACE_S} seconds")
        if self.cancel():
            return True
        if self.done() or (owner := self._owner) is None:
            return False
        post = owner[0].framework.post_beyond_limit
        number = owner[1]
        post(Terminate(number, grace_s))
        self.add_done_callback(lambda _: post(Cancelled(number)))
        return True

    def result(self, timeout: float | None = None) -> R:
        """Wait for up to `timeout` seconds. Raises the call's exception, or WorkerLost if its process has ended."""
        try:
            return super().result(timeout)
        finally:
            del self  # the exception's traceback must not refer to its future

    def _set_waiting(self) -> None:
        """Undo `set_running_or_notify_cancel`, for which `Future` has no method."""
        with self._condition:
            if self._state == RUNNING:
                self._state = PENDING
                self.task_id = ""


class _Capacity:
    """Bounds the unfinished calls, in number and in bytes. A part that several of them have counts once."""

    def __init__(self, max_calls: int) -> None:
        self._max_calls = max_calls
        self._calls = 0
        self._size_bytes = 0
        self._holders: Counter[Part] = Counter()
        self._lock = threading.RLock()  # entered directly, which is faster than through the condition
        self._changed = threading.Condition(self._lock)

    def reserve(self, own_bytes: int, parts: Sequence[Part], wait: bool) -> bool:
        """Reserve capacity for a call with `own_bytes` beside its parts. Without `wait`, return False if it is full."""
        with self._lock:
            while self._calls and not self._fits(own_bytes, parts):
                if not wait:
                    return False
                self._changed.wait()

            self._calls += 1
            self._size_bytes += own_bytes
            for part in parts:
                if part not in self._holders:
                    self._size_bytes += part.size_bytes
                self._holders[part] += 1
            return True

    def _fits(self, own_bytes: int, parts: Sequence[Part]) -> bool:
        size_bytes = self._size_bytes + own_bytes
        for part in parts:
            if part not in self._holders:
                size_bytes += part.size_bytes
        return self._calls < self._max_calls and size_bytes <= MAX_PENDING_BYTES

    def leave(self, own_bytes: int, parts: Sequence[Part]) -> None:
        with self._lock:
            self._calls -= 1
            self._size_bytes -= own_bytes
            for part in parts:
                self._holders[part] -= 1
                if not self._holders[part]:
                    del self._holders[part]
                    self._size_bytes -= part.size_bytes
            self._changed.notify_all()


class _Inputs:
    """Submits a call when all futures among its arguments have results, or fails it with the first error."""

    def __init__(self, number: int, content: CallContent, post: Callable[[object], None]) -> None:
        self._number = number
        self._futures = content.inputs
        #: None once the call's fate is posted. The inputs' callbacks then keep no value alive.
        self._content: CallContent | None = content.with_parcel(content.parcel)
        self._count = len(content.inputs)
        self._results: dict[int, Handle] = {}
        self._post = post
        self._lock = threading.RLock()

    def watch(self, own: Future[Any]) -> None:
        """Begin to wait. `own` is the call's future."""
        futures = self._futures
        self._futures = ()
        own.add_done_callback(self._on_own_end)
        for position, future in enumerate(futures):
            future.add_done_callback(partial(self._on_input, position))

    def _on_own_end(self, _own: Future[Any]) -> None:
        self._conclude(Cancelled(self._number))

    def _on_input(self, position: int, future: Future[Any]) -> None:
        if self._content is None:
            return
        error = CancelledError("an argument's future was cancelled") if future.cancelled() else future.exception()
        if error is not None:
            self._conclude(InputFailed(self._number, error))
            return

        try:
            self._add_result(position, snapshot_of(future.result()))
        except Exception as unsendable:  # noqa: BLE001 - as with any argument, the call's future has the error
            self._conclude(InputFailed(self._number, unsendable))

    def _add_result(self, position: int, result: Handle) -> None:
        with self._lock:
            if self._content is None:
                return
            self._results[position] = result
            if len(self._results) == self._count:
                results = [self._results[position] for position in range(self._count)]
                self._conclude(Submitted(self._number, with_inputs(self._content, results)))

    def _conclude(self, fate: Submitted | InputFailed | Cancelled) -> None:
        with self._lock:
            if self._content is not None:
                self._content = None
                self._results.clear()
                self._post(fate)


class Calls:
    """The table of an executor's unfinished calls and their futures, with the scheduler's thread, which calls
    `run(framework)` until the framework ends.
    """

    def __init__(self, max_pending: int, log: Log) -> None:
        self._log = log
        self.framework: CallableFramework
        self._capacity = _Capacity(max_pending)
        #: Reentrant, because the garbage collector may call `close` at any point in any thread.
        self._lock = threading.RLock()
        self._numbers = itertools.count()
        #: Call number -> future, for unfinished calls.
        self._futures: dict[int, CallFuture[Any]] = {}
        self._shut = False
        self._broken: BaseException | None = None
        #: Call number -> the thread that unpickles its result.
        self._opening: dict[int, threading.Thread] = {}
        self.thread: ClientThread
        self.channel = LocalChannel(lambda returned: self.framework.post_beyond_limit(returned), self.settle)

    def start(self, framework: CallableFramework, run: Callable[[CallableFramework], object], name: str) -> None:
        """Run the scheduler in a thread. The interpreter waits for all calls before it exits."""
        self.framework = framework
        self.thread = ClientThread(
            name,
            self._log,
            run=partial(run, framework),
            on_end=self._fail_calls,
            on_exit=self._close_at_exit,
            finishes_work=True,
        )
        self.thread.start()

    def _close_at_exit(self) -> None:
        """Finish the submitted calls, or terminate them after Ctrl-C, as ProcessPoolExecutor does."""
        if ends_by_interrupt():
            self.close(cancel=True, grace_s=TERMINATION_GRACE_S)
        else:
            self.close()

    # -- for submitters ---------------------------------------------------------------------------------------------

    def submit(self, content: CallContent) -> CallFuture[Any]:
        """Waits while there are too many unfinished calls. Raises RuntimeError after `close`, and BrokenExecutor when
        the scheduler has failed."""
        parts = content.parcel.manifest.stream + content.parcel.manifest.buffers  # the user holds the handles anyway
        own_bytes = content.size_bytes
        if not (
            self._capacity.reserve(own_bytes, parts, wait=False)
            or self._capacity.reserve(own_bytes, parts, wait=not self._blocks_other_calls())
        ):
            raise RuntimeError("too many calls are unfinished, and a done-callback cannot wait for them")
        future: CallFuture[Any] = CallFuture()
        try:
            with self._lock:
                self._check_open()
                number = next(self._numbers)
                # A call that went ahead of unfinished ones could start before them.
                if content.inputs:
                    self.framework.post_beyond_limit(Deferred(number))
                elif not self._futures and (task_id := self.channel.send(number, content)):
                    future._state = RUNNING
                    future.task_id = task_id
                else:
                    self._post(Submitted(number, content))
                self._futures[number] = future
                future._owner = (self, number)
        except BaseException:
            self._capacity.leave(own_bytes, parts)
            raise
        future.add_done_callback(partial(self._forget, number, own_bytes, parts))
        if content.inputs:
            _Inputs(number, content, self.framework.post_beyond_limit).watch(future)
        if len(self._futures) % YIELD_CALLS == YIELD_CALLS - 1:
            time.sleep(0)
        return future

    def _post(self, submitted: Submitted) -> None:
        try:
            self.framework.post(submitted)
        except LocalError:
            if not self.framework.run_has_ended:
                raise  # otherwise `_fail_calls` is about to set the error on all futures

    def failed(self, error: Exception) -> CallFuture[Any]:
        """Return a failed future for a call that cannot be sent. Raises the same errors as `submit`."""
        with self._lock:
            self._check_open()
        future: CallFuture[Any] = CallFuture()
        future.set_exception(error)
        return future

    def close(self, cancel: bool = False, grace_s: float | None = None) -> None:
        """Reject new calls and stop once all have finished. `cancel` cancels queued calls. If `grace_s` is given,
        running calls get SIGTERM, and SIGKILL after that time."""
        with self._lock:
            first = not self._shut
            self._shut = True
            futures = list(self._futures.values())
        if cancel:
            for future in futures:
                future.cancel()
        if first or cancel:
            self.framework.post_beyond_limit(Closing(cancel, grace_s))

    def in_own_thread(self) -> bool:
        """Whether the caller is in a thread that runs done-callbacks, and so cannot wait for the scheduler's end."""
        return self._blocks_other_calls() or threading.current_thread() in self._opening.copy().values()

    def _blocks_other_calls(self) -> bool:
        """Whether other calls cannot finish while the caller's thread waits."""
        return self.thread.is_current or threading.current_thread() in self.channel.threads

    def _check_open(self) -> None:
        if self._shut:
            raise RuntimeError("cannot schedule new futures after shutdown")
        if self._broken is not None:
            raise _broken_by(self._broken)
        if not self.thread.is_alive:
            raise BrokenExecutor(
                "the scheduler does not run in this process; make an executor after the fork, not before"
            )

    def _forget(self, number: int, own_bytes: int, parts: Sequence[Part], future: Any) -> None:
        cancelled = future.cancelled()
        future._owner = None
        with self._lock:
            if self._futures.pop(number, None) is not None and cancelled:
                future.set_running_or_notify_cancel()  # notifies wait() and as_completed() at once
        self._capacity.leave(own_bytes, parts)
        if cancelled:
            with contextlib.suppress(LocalError):  # the run is over or busy; `claim` also refuses a cancelled call
                self.framework.post(Cancelled(number))

    # -- in the scheduler's thread ----------------------------------------------------------------------------------

    def _fail_calls(self, failure: BaseException | None) -> None:
        broken = failure or RuntimeError("the scheduler has stopped")
        self.channel.close()
        with self._lock:
            self._broken = broken = self._broken or broken
            opening = dict(self._opening)
            numbers = [number for number in self._futures if number not in opening]
        for number in numbers:
            if future := self._running(number):
                self._complete(future, None, _broken_by(broken))
        for thread in opening.values():
            thread.join()

    def claim(self, number: int, task_id: str) -> bool:
        """The call is about to be given to a worker as this task; False: it was cancelled."""
        future = self._running(number)
        if future is None:
            return False
        future.task_id = task_id
        return True

    def unclaim(self, number: int, cancel: bool) -> None:
        """Mark a call that has not started as waiting again; see `Submitter` in state.py."""
        with self._lock:
            future = self._futures.get(number)
        if future is not None:
            future._set_waiting()
            if cancel:
                future.cancel()

    def _running(self, number: int) -> CallFuture[Any] | None:
        """Mark the future as running and return it, or None if it is cancelled or done. Uses the lock, because a
        cancellation may be notified only once, and `_forget` does so in another thread."""
        with self._lock:
            future = self._futures.get(number)
            if future is None or future._state == RUNNING or future.set_running_or_notify_cancel():
                return future
            del self._futures[number]
            return None

    def tell(self, text: str) -> None:
        """Show a one-line message to the user."""
        self._log.event("warning", "calls", {"text": text})

    def settle(self, number: int, result: Sequence[bytes | memoryview], error: str) -> None:
        """Complete a call; see `Submitter` in state.py."""
        future = self._running(number)
        if future is None:
            return
        if error:
            self._complete(future, None, WorkerLost(error))
        elif sum(map(len, result)) <= OPENED_APART_BYTES:
            self._complete(future, *opened(result))
        else:
            thread = threading.Thread(target=self._open, args=(number, future, result), name=f"result-{number}")
            self._opening[number] = thread
            thread.start()

    def settle_with(self, number: int, value: object, error: BaseException | None) -> None:
        """Complete a call with a value or an error that needs no unpickling; see `Submitter` in state.py."""
        if future := self._running(number):
            self._complete(future, value, error)

    def settle_from_file(self, number: int, address: LaneAddress, note: FileNote) -> bool:
        """Complete a call with a worker's result file on this host; see `Submitter` in state.py."""
        content = _mapped(address, note) if len(self._opening) < MAX_MAPPED_RESULTS else None
        if content is not None:
            self.settle(number, (content,), "")
        return content is not None

    def _complete(self, future: Future[Any], value: Any, error: BaseException | None) -> None:
        if isinstance(error, InitializerFailed):
            with self._lock:
                if self._broken is None:
                    self._broken = error
                    self.framework.post_beyond_limit(Broken())
            error = _broken_by(error)
        try:
            if error is None:
                future.set_result(value)
            else:
                future.set_exception(error)
        except BaseException as raised:  # noqa: BLE001 - Future logs a callback's Exception, but not its SystemExit
            self.thread.log_callback_error(raised)

    def _open(self, number: int, future: Future[Any], result: Sequence[bytes | memoryview]) -> None:
        self._complete(future, *opened(result))
        with self._lock:
            del self._opening[number]


def _broken_by(cause: BaseException) -> BrokenExecutor:
    """Return the error for the calls of an executor that `cause` has broken."""
    if isinstance(cause, InitializerFailed):
        error: BrokenExecutor = BrokenProcessPool(str(cause))
        error.__cause__ = cause.__cause__
    else:
        error = BrokenExecutor(f"the scheduler failed: {cause}")
        error.__cause__ = cause
    return error


def _mapped(address: LaneAddress, note: FileNote) -> memoryview | None:
    """Map a worker's result file into memory. Returns None if only its agent can read it."""
    name = note.path.rpartition("/")[2]
    with contextlib.suppress(OSError, ValueError), result_file(address, name, os.O_RDONLY | os.O_NONBLOCK) as file:
        return map_file(file, note.size_bytes)
    return None
