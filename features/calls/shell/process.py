"""The process in which a worker's slot runs its calls, one after another.

Started by the worker as `python -m mesos_actor.features.calls.shell.process FD`, where FD is a connection of
`multiprocessing`. Calls run in the main thread, without a loop or a signal handler of ours beside them, so that
signals, `os.fork`, `multiprocessing` and asyncio work in them as they do in the workers of ProcessPoolExecutor.
"""

import contextlib
import io
import multiprocessing.reduction
import os
import pickle
import select
import socket
import sys
import time
from collections.abc import Iterator
from functools import cache, partial
from multiprocessing.connection import Connection
from pathlib import Path
from types import FunctionType
from typing import Any, BinaryIO

import msgspec

from mesos_actor.features.calls import wire
from mesos_actor.features.calls.begun_lines import BEGUN, BEGUN_LINE_BYTES, begun_line
from mesos_actor.features.calls.lane import STARTED, Payload, entry_end
from mesos_actor.features.calls.shell.framing import framed, read_framed
from mesos_actor.features.calls.shell.results import InitializerFailed, raised, returned, short_result
from mesos_actor.features.calls.wire import CallData, Setup, WorkerSettings, channel_name, result_name
from mesos_actor.features.workers.shell.bootstrap import add_user_folders
from mesos_actor.features.workers.shell.deferred import DeferringPickler
from mesos_actor.features.workers.shell.handles import UNFINISHED
from mesos_actor.features.workers.shell.namespace import adopted, explain, find_or_load
from mesos_actor.features.workers.shell.output import print_by_line
from mesos_actor.features.workers.shell.program import Entered, enter
from mesos_actor.features.workers.shell.unpickling import map_part, unpickle
from mesos_actor.features.workers.values import Manifest
lazy from mesos_actor.features.calls.shell.keeping import keep

_CALLS = msgspec.msgpack.Decoder(CallData)
_BATCHES = msgspec.msgpack.Decoder(list[Payload])
_LOCAL_CALLS = msgspec.msgpack.Decoder(tuple[int, bytes, bytes])


def outcome(task_id: str, data: bytes, sandbox: Path, settings: WorkerSettings) -> tuple[bytes, str]:
    """Run a task's call. Returns its encoded result and a summary of its exception, empty if there was none."""
    call = _CALLS.decode(data)
    return _outcome(call, call.arguments, str(sandbox / wire.RESULTS / Path(task_id).name), settings)


def _outcome(call: CallData, arguments: bytes, path: str, settings: WorkerSettings) -> tuple[bytes, str]:
    program = None
    try:
        read = _reader(path.rpartition(f"/{wire.RESULTS}/")[0])
        if settings.program is not None:
            program, failure = _prepare_once(read, settings.program, settings.initializer)
            if failure is not None:
                explain(failure)
                raise InitializerFailed(f"the initializer failed: {failure!r}") from failure
        function, args, kwargs = unpickle(call.manifest or Manifest(call.pickled), read)
        if arguments:
            args, kwargs = pickle.loads(arguments)  # noqa: S301 - the submitter's, like the function
        if program is not None:
            program.prepare()
        value = function(*args, **kwargs)
        if call.keeping is not None:
            result = keep(value, call.keeping, Path(path).parents[1])  # which runs a generator
        if program is not None:
            program.check()
        if call.keeping is None:
            result = short_result(value, settings) or returned(value, Path(path), settings)
        return result, ""
    except BaseException as error:  # noqa: BLE001 - also SystemExit: the call's end is not the process's
        if call.keeping is not None:  # a file would be taken for the value of a worker that does not know `keep`
            settings = msgspec.structs.replace(settings, max_result_bytes=settings.inline_result_bytes)
        return raised(error if program is None else program.cause_of(error), Path(path), settings)


@cache
def _reader(sandbox: str) -> partial[memoryview]:
    return partial(map_part, Path(sandbox, wire.VALUES))


@cache
def _prepare_once(
    read: partial[memoryview], described: Manifest, initializer: Manifest | None
) -> tuple[Entered, BaseException | None]:
    """Take over the program's state, and run its initializer. Returns that state, and the initializer's error."""
    program = enter(unpickle(described, read), read.args[0].parent)
    if initializer is None:
        return program, None

    try:
        function, args, _ = unpickle(initializer, read)
        program.prepare()
        program.namespace.initialize(partial(function, *args))
        program.check()
    except BaseException as error:  # noqa: BLE001 - each call reports it
        return program, program.cause_of(error)
    return program, None


def serve(connection: Connection) -> None:
    """Run calls until the worker has no more."""
    setup = msgspec.msgpack.decode(connection.recv_bytes(), type=Setup)
    sandbox = Path(setup.sandbox)
    add_user_folders(sandbox)
    begun = os.open(sandbox / BEGUN, os.O_WRONLY)
    os.register_at_fork(after_in_child=connection.close)
    local = _LocalServer(f"{setup.sandbox}/{wire.RESULTS}/", setup.settings)
    os.register_at_fork(after_in_child=local.close)  # a child's copy would hide that a call was never read
    own_pid = os.getpid()
    for task_id, data in _calls(connection):
        os.pwrite(begun, begun_line(task_id), setup.slot * BEGUN_LINE_BYTES)
        if _CALLS.decode(data).is_lane_task:
            _serve_lane_task(task_id, setup, local, *(_descriptor(connection) for _ in range(3)))
            result = wire.RELEASED
            line = ""
        else:
            result, line = outcome(task_id, data, sandbox, setup.settings)
        del data
        _after_call(own_pid)
        connection.send_bytes(line.encode(errors="replace"))
        connection.send_bytes(result)


def _after_call(own_pid: int) -> None:
    if UNFINISHED and os.getpid() == own_pid:
        for work in UNFINISHED.copy():
            work.result()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError, AttributeError):  # the call closed or replaced it
            stream.flush()
    if os.getpid() != own_pid:
        os._exit(0)  # this is a child that the call forked


def _descriptor(connection: Connection) -> int:
    """Receive a file descriptor from the worker."""
    with socket.socket(fileno=os.dup(connection.fileno())) as source:
        source.settimeout(None)  # an earlier call may have set a default timeout for sockets
        _, (number,), _, _ = socket.recv_fds(source, 1, 1)
    os.set_inheritable(number, False)
    return number


def _serve_lane_task(task_id: str, setup: Setup, local: _LocalServer, *descriptors: int) -> None:
    """Run a lane task's calls until the worker ends it. `LaneTaskRunner` in worker.py describes the descriptors."""
    results = f"{setup.sandbox}/{wire.RESULTS}/"
    own_pid = os.getpid()
    call = CallData()
    with (
        open(descriptors[0], "rb", buffering=0) as channel,
        open(descriptors[1], "rb", buffering=0) as permits,
        open(descriptors[2], "ab") as journal,
        contextlib.closing(local),
    ):
        local.listen(channel_name(task_id))
        for number, (function, arguments) in enumerate(_permitted_calls(channel.fileno(), permits, journal, local)):
            journal.write(STARTED)
            journal.flush()
            if os.getppid() != setup.worker_pid:
                os._exit(1)  # the client may have read the journal already, and given this call to another worker
            began_ns = time.perf_counter_ns()
            if function:
                call = _CALLS.decode(function)
            result, _ = _outcome(call, arguments, results + result_name(task_id, number), setup.settings)
            _after_call(own_pid)
            # Flushed with the next call's start, or at the end of the batch.
            journal.write(entry_end(result, (time.perf_counter_ns() - began_ns) // 1_000))


def _permitted_calls(channel: int, permits: BinaryIO, journal: BinaryIO, local: _LocalServer) -> Iterator[Payload]:
    while True:
        journal.flush()
        os.write(channel, b".")
        local.serve_until_readable(channel)
        if not (batch := read_framed(channel)):
            return
        for place, call in enumerate(_BATCHES.decode(batch)):
            if place and not permits.read(1):
                break
            yield call


class _LocalServer:
    """The process's end of the local channel (futures.py): for each lane task, a socket in the directory `results`,
    which only this user and root can open."""

    def __init__(self, results: str, settings: WorkerSettings) -> None:
        self._results = results
        self._name = ""
        self._settings = settings
        self._own_pid = os.getpid()
        self._poll = select.poll()
        self._listener: socket.socket | None = None
        self._connection: socket.socket | None = None

    def listen(self, name: str) -> None:
        """Make the socket `name` for a new lane task. If that fails, the submitter uses the lane."""
        self._name = name
        self._poll = select.poll()
        with contextlib.suppress(OSError), contextlib.ExitStack() as opened, contextlib.ExitStack() as on_error:
            directory = os.open(self._results, os.O_PATH | os.O_DIRECTORY)
            opened.callback(os.close, directory)
            listener = on_error.enter_context(socket.socket(socket.AF_UNIX))
            listener.bind(f"/proc/self/fd/{directory}/{name}")  # the full path may be too long
            os.chmod(name, 0o600, dir_fd=directory)
            listener.listen(1)
            listener.settimeout(0)
            self._poll.register(listener, select.POLLIN)
            self._listener = listener
            on_error.pop_all()

    def serve_until_readable(self, channel: int) -> None:
        """Run the submitter's calls until the worker writes to `channel`, or closes it."""
        self._poll.register(channel, select.POLLIN)
        while channel not in (ready := dict(self._poll.poll())):
            try:
                if self._connection is not None and self._connection.fileno() in ready:
                    self._run(self._connection)
                elif self._listener is not None:
                    self._hang_up()
                    self._connection = self._listener.accept()[0]
                    self._connection.settimeout(None)  # an earlier call may have set a default timeout for sockets
                    self._poll.register(self._connection, select.POLLIN)
            except OSError:  # the submitter has gone, or no descriptor is left; it sees the end of the connection
                self.close()

    def _run(self, connection: socket.socket) -> None:
        if not (message := read_framed(connection.fileno())):
            self._hang_up()
            return
        number, function, arguments = _LOCAL_CALLS.decode(message)
        path = self._results + result_name(self._name, number)
        result, _ = _outcome(_CALLS.decode(function), arguments, path, self._settings)
        _after_call(self._own_pid)
        connection.sendall(framed(result), socket.MSG_NOSIGNAL)

    def _hang_up(self) -> None:
        if self._connection is not None:
            self._poll.unregister(self._connection)
            self._connection.close()
            self._connection = None

    def close(self) -> None:
        self._hang_up()
        if self._listener is not None:
            self._poll.unregister(self._listener)
            self._listener.close()
            self._listener = None


def _calls(connection: Connection) -> Iterator[tuple[str, bytes]]:
    with contextlib.suppress(EOFError):
        while True:
            yield connection.recv_bytes().decode(), connection.recv_bytes()


def _by_value(_pickler: Any, obj: Any) -> Any:
    """Pickle by value for `multiprocessing` inside a call: a spawned child cannot import the submitter's script."""
    if not (isinstance(obj, FunctionType | type) and obj.__module__ == "__main__"):
        return NotImplemented
    namespace = adopted()
    name = obj.__qualname__ if namespace is None else namespace.script.name_of(obj)
    file = io.BytesIO()
    try:
        DeferringPickler(file).dump(obj)
    except pickle.PicklingError, TypeError:
        if not name:
            raise
        return NotImplemented  # a forked child has it
    return find_or_load, (name, file.getvalue())


multiprocessing.reduction.ForkingPickler.reducer_override = _by_value  # type: ignore[method-assign]

if __name__ == "__main__":
    os.set_inheritable(int(sys.argv[1]), False)
    print_by_line()
    serve(Connection(int(sys.argv[1])))
