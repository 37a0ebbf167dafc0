"""The submitter's end of the local channel: a Unix socket to the process of a lent lease (loans.py).

A call on it wakes one process and one thread; on the lane it wakes nine threads. It needs no journal. If the process
closes its end before it has read the call, Linux reports ECONNRESET, and otherwise the end of the stream (unix(7)).
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
from collections.abc import Callable, Iterator, Sequence

import msgspec

from ....isolation.inside import open_inside
from ....isolation.launcher.process_tree import boot_id
from .content import CallContent
from .framing import framed, read_framed
from .loans import UNREAD, Returned
from .state import Call
from .wire import ENDED, FAILURE, VALUE, LaneAddress, channel_name

MAX_LOCAL_CALL_BYTES = 32 << 10
"""Limit on a call that takes the channel. It fits into the socket's buffer, so `submit` never waits for the process."""

_encode = msgspec.msgpack.Encoder().encode


@contextlib.contextmanager
def result_file(address: LaneAddress, name: str, flags: int) -> Iterator[int]:
    """Open a file in the results directory of a worker on this host. Raises OSError if it is not visible here."""
    with contextlib.ExitStack() as descriptors:
        directory = os.open(address.results_path, os.O_PATH | os.O_DIRECTORY)
        descriptors.callback(os.close, directory)
        found = os.fstat(directory)
        if address.boot_id != boot_id() or (found.st_dev, found.st_ino) != address.results_inode:
            raise FileNotFoundError(f"{os.fsdecode(address.results_path)} is not the worker's directory")
        file = open_inside(directory, name, flags)
        descriptors.callback(os.close, file)
        yield file


class LocalChannel:
    """The `Borrower` of a real submitter. `settle` completes a call. `post` reaches the scheduler, at most once for
    each loan, and must not fail: the lease would stay lent."""

    def __init__(self, post: Callable[[Returned], None], settle: Callable[[int, Sequence[bytes], str], None]) -> None:
        self.calls = 0
        self.task_id = ""
        """The lease that was lent last."""
        self.threads: list[threading.Thread] = []
        """The threads that read results, one for each connection. They run done-callbacks."""
        self._post = post
        self._settle = settle
        self._boot_id = boot_id()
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
        return address.boot_id == self._boot_id

    def lend(self, task_id: str, address: LaneAddress, modules_name: str) -> bool:
        with self._lock:
            if task_id != self.task_id:
                self._hang_up()
                self.task_id, self._modules_name = task_id, modules_name
                self._socket = self._connect(task_id, address)
            self._takes_calls, self._returned = self._socket is not None, False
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
                made.setblocking(False)
                made.connect(f"/proc/self/fd/{file}")  # the socket's own path may be too long
                made.setblocking(True)
                thread = threading.Thread(target=self._read, args=(made,), name=task_id)
                thread.start()
                on_error.pop_all()
        except (OSError, RuntimeError):  # another user's worker, an older one, or a limit here: the lane serves it
            return None
        self.threads = [*filter(threading.Thread.is_alive, self.threads), thread]
        return made

    def _hang_up(self) -> None:
        """End the connection. Its thread still reads what has arrived, and then closes the socket."""
        if self._socket is not None:
            self._socket.shutdown(socket.SHUT_RDWR)

    # -- in a submitting thread -------------------------------------------------------------------------------------

    def send(self, number: int, content: CallContent) -> str:
        """Send a call to the lent lease, and return its task id. Returns "" if the scheduler must take the call."""
        if content.size_bytes > MAX_LOCAL_CALL_BYTES or self._lock.locked():  # locked: perhaps under a signal handler
            return ""
        message = framed(_encode((number, content.shared, content.arguments)))
        with self._lock:
            if (
                not self._takes_calls
                or self._call
                or self._socket is None
                or content.modules_name != self._modules_name
            ):
                return ""
            try:
                self._call = Call(number, content)
                self.calls += 1
                self._socket.sendall(message, socket.MSG_NOSIGNAL)
            except ConnectionError:  # not any OSError: a signal handler may raise TimeoutError after the send
                self._call, self._takes_calls = None, False
                return ""
            except BaseException:  # such as Ctrl-C, before or after the send: the process answers or hangs up
                self._takes_calls = False
                self._socket.shutdown(socket.SHUT_WR)
                raise
            return self.task_id

    # -- in the connection's thread ---------------------------------------------------------------------------------

    def _read(self, connection: socket.socket) -> None:
        descriptor, result = connection.fileno(), b""
        while result not in (ENDED, UNREAD):
            try:
                result = read_framed(descriptor) or ENDED
            except OSError as error:
                result = UNREAD if isinstance(error, ConnectionResetError) else ENDED
            if call := self._take(connection, result):
                self._settle(call.number, (result,), "")
        connection.close()

    def _take(self, connection: socket.socket, result: bytes) -> Call | None:
        """Return the call that `result` settles, if any. Gives the lease back if the scheduler needs to know."""
        with self._lock:
            if connection is not self._socket:
                return None
            if result in (ENDED, UNREAD):
                self._socket = None
            call, self._call = self._call, None
            settles = result[:1] in (VALUE, FAILURE)
            if call is not None and not (settles and self._takes_calls):
                self._takes_calls, self._returned = False, True
                self._post(Returned() if settles else Returned(call, result))
            return call if settles else None
