"""The program of a worker of actors, which an agent starts as `python -m mesos_actor.actor_worker`."""

import contextlib
import contextvars
import fcntl
import gc
import io
import os
import pickle
import stat
import sys
from collections.abc import Callable
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

import zmq

from mesos_actor.features.user_actors.api import Actor
from mesos_actor.features.user_actors.frames import MAX_FRAME_BYTES, Assignment, LaneAddress
from mesos_actor.features.user_actors.shell.function_sources import SOURCES
from mesos_actor.features.user_actors.shell.links import WorkerLinks
from mesos_actor.features.user_actors.shell.packing import pack_child
from mesos_actor.features.user_actors.shell.refusals import THIS_PYTHON, refusal_after, refusal_of, version_text
from mesos_actor.features.user_actors.shell.threads import ThreadPlatform
from mesos_actor.features.user_actors.stored_code import Code, decode_code, decode_portable
from mesos_actor.features.user_actors.worker import ActorExecutor, Worker
from mesos_actor.features.workers.shell.bootstrap import add_user_folders, missing_module_hint, problems
from mesos_actor.features.workers.shell.namespace import explain
from mesos_actor.features.workers.shell.output import OutputTail, notify, print_by_line
from mesos_actor.features.workers.shell.program import enter, entered
from mesos_actor.features.workers.shell.store import HostStore
from mesos_actor.features.workers.shell.unpacking import unpack_modules
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import ConfigError, LocalError
from mesos_actor.protocol.ids import Address, TaskId
from mesos_actor.protocol.messages.values import Task
from mesos_actor.runtime.session import run_executor
from mesos_actor.transport.lane import SharedLaneListener
from mesos_actor.transport.routing.routes import Routes


def load(code: Code, sandbox: Path) -> type[Actor]:
    """Return the class of code that this Python does not refuse. Its pickle comes from a program that may run commands
    as this principal. Raises ConfigError in the wrong environment, and whatever an import raises."""
    if problems:
        raise ConfigError(problems[0])
    directory = unpack_modules(sandbox)
    if directory is not None and str(directory) not in sys.path:
        sys.path.insert(0, str(directory))

    pickles = code.pickles
    if code.python != THIS_PYTHON and (portable := decode_portable(code)):
        pickles = portable.pickles
        SOURCES.update(portable.sources)
        if portable.program:
            enter(portable.program)

    unpickler = pickle.Unpickler(io.BytesIO(pickles))  # noqa: S301 - the code that the task is to run
    kind: type[Actor] = unpickler.load()
    while annotated := unpickler.load():
        for owner, names in annotated:
            if isinstance(owner, FunctionType):
                owner.__globals__.update(names)
            else:
                vars(sys.modules.setdefault(owner.__module__, ModuleType(owner.__module__))).update(names)
    if program := entered():
        program.prepare()
    return kind


class WorkerPlatform(ThreadPlatform):
    """The platform of a worker process for actors. It listens at its agent's address, for callers that have learnt its
    key from the supervisor. Raises OSError.
    """

    def __init__(self, executor: ActorExecutor, assignment: Assignment) -> None:
        def post(event: Callable[[Worker], None]) -> None:
            with contextlib.suppress(LocalError):  # the worker is ending, or flooded; callers repeat their frames
                executor.post(event)

        def on_request(peer: bytes, frame: bytes) -> None:
            post(lambda worker: worker.on_request(peer, frame))

        super().__init__(post)
        first, last = assignment.lane_ports or (0, 0)
        public, secret = (key.decode() for key in zmq.curve_keypair())
        self._executor = executor
        self._secret = secret
        ports = range(first, last + 1)
        self._listener = SharedLaneListener(executor.agent_host, ports, public, MAX_FRAME_BYTES, on_request)
        word, *masters = os.environ.get(environment.RELAYS, "").split(" ")
        routes = Routes(tuple(map(Address, masters)), word)
        self._links = WorkerLinks(lambda frame: post(lambda worker: worker.on_reply(frame)), self.log, routes)
        self._sandbox = Path.cwd()
        add_user_folders(self._sandbox)
        self._output = OutputTail(self._sandbox)
        self._cwd = b""
        self._spawned_by = THIS_PYTHON
        self._tried: dict[bytes, type[Actor]] = {}
        self.send = self._links.send
        self.hang_up = self._links.hang_up
        self.reply = self._listener.reply

    @property
    def address(self) -> LaneAddress:
        return LaneAddress(self._listener.endpoint_at(self._executor.agent_host), self._listener.key, self._secret)

    def refusal_of(self, code: bytes) -> str:
        decoded = decode_code(code)
        if problems or decoded.python == THIS_PYTHON:  # in the wrong environment, `load` names the real cause
            return ""
        hostname = os.uname().nodename
        if refusal := refusal_of(decoded, THIS_PYTHON, hostname):
            return refusal

        # Only an attempt shows whether the code suits this Python. In the first turn, its failure would be a crash.
        try:
            self._tried[code] = self.load(code)
        except BaseException as error:  # noqa: BLE001 - the user's modules may raise anything, or exit
            self.log(f"an actor's code does not load on this Python:\n{self.describe(error)}")
            return refusal_after(error, decoded, THIS_PYTHON, hostname)
        return ""

    def load(self, code: bytes) -> type[Actor]:
        self._code = code
        decoded = decode_code(code)
        self._spawned_by = decoded.python
        if (cwd := decoded.cwd) != self._cwd:
            self._cwd = cwd
            try:
                os.chdir(self._sandbox / os.fsdecode(cwd))
            except OSError as error:
                notify(f"actors run in a sandbox on hosts that cannot enter your directory: {error}")
        return self._tried.pop(code, None) or load(decoded, self._sandbox)

    def describe(self, error: BaseException) -> str:
        explain(error)
        if self._spawned_by != THIS_PYTHON and isinstance(error, SyntaxError | ImportError):
            versions = f"{version_text(self._spawned_by)}, and its worker has {version_text(THIS_PYTHON)}"
            error.add_note(f"the actor was spawned with Python {versions}")
        hint = f"\n{missing_module_hint()}" if isinstance(error, ModuleNotFoundError) else ""
        return super().describe(error) + hint

    def flush_files(self) -> None:
        """Flush all files of this process. The collector of cycles may close a file before its buffer is written."""
        written = set(filter(_is_written_file, map(int, os.listdir("/dev/fd"))))  # noqa: PTH208
        # The search takes milliseconds, and a shared worker may end thousands of actors.
        for stream in gc.get_objects() if written - {1, 2} else (sys.stdout, sys.stderr):
            if type(stream) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
                try:
                    with contextlib.suppress(ValueError, AttributeError):  # closed, or without a descriptor
                        if stream.fileno() in written:
                            stream.flush()
                except OSError as error:
                    self.log(f"cannot flush {stream!r}: {error}")

    def new_store(self) -> HostStore:
        return HostStore(self._sandbox)

    def read_output(self) -> tuple[bytes, bytes]:
        return self._output.read()

    def pack(self, kind: type[Actor]) -> bytes:
        return pack_child(kind, self._code, unpack_modules(self._sandbox))

    def close(self) -> None:
        super().close()
        self._links.close()
        self._listener.close()


def _is_written_file(descriptor: int) -> bool:
    """Pipes and sockets do not count, since flushing them can block."""
    try:
        is_writable = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
        return is_writable and stat.S_ISREG(os.fstat(descriptor).st_mode)
    except OSError:  # closed meanwhile
        return False


class _InOneContext(ActorExecutor):
    """Runs all turns in one context. `decimal` and NumPy keep their settings there, and asyncio gives each of its
    callbacks a copy."""

    _context = contextvars.Context()

    def on_launch(self, task: Task) -> None:
        self._context.run(super().on_launch, task)

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        self._context.run(super().on_kill, task_id, grace_s)

    def on_message(self, data: bytes) -> None:
        self._context.run(super().on_message, data)

    def on_posted(self, value: Any) -> None:
        self._context.run(super().on_posted, value)

    def on_timer(self, name: str) -> None:
        self._context.run(super().on_timer, name)


def main() -> None:
    """Run as the executor that an agent has started."""
    print_by_line()
    with contextlib.ExitStack() as opened:

        def make_platform(executor: ActorExecutor, assignment: Assignment) -> WorkerPlatform:
            return opened.enter_context(contextlib.closing(WorkerPlatform(executor, assignment)))

        run_executor(_InOneContext(make_platform))
