"""An agent's simulated ports `disk`, `volumes`, `checks`, `templates` and `exec`. Free space depends on the fault
plan and on what containers have written; the directories of volumes survive every crash."""

from collections.abc import Callable, Iterator, Mapping

import msgspec

from mesos_actor.isolation.checks.port import Probe
from mesos_actor.isolation.disk.fullness import FULL_LOOK_S, Lacking, Space, lacking
from mesos_actor.isolation.exec_sessions.input_queue import InputQueue
from mesos_actor.isolation.exec_sessions.output_queue import OutputQueue
from mesos_actor.isolation.pipeline.helper_process import FetchError
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.checkpoints import ROLE, DirectoriesMerged, LinkFolders, MergeDirectories
from mesos_actor.protocol.messages.containers import LISTENERS, RenderTemplates, StartCheck, TemplatesRendered
from mesos_actor.protocol.messages.disk import DiskSpace, LookAtDisk, MeasureSandboxes, SandboxSize, SandboxSizes
from mesos_actor.protocol.messages.exec_sessions import (
    CloseExec,
    ControlExec,
    EndAttachment,
    ExecResult,
    OpenAttachment,
    OpenForward,
    ReadExec,
    SendSignal,
    SpawnExec,
    WriteExec,
)
from mesos_actor.protocol.messages.operations import (
    EndTransfer,
    RunTransfer,
    TendVolume,
    TransferReport,
    VolumeDirectory,
    VolumeTended,
)
from mesos_actor.protocol.messages.values import HTTP, HTTPS
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import Outlet
from mesos_actor.simulation.world.checkpoints import FakeCheckpoints
from mesos_actor.simulation.world.http import AnsweringPort
lazy from mesos_actor.isolation.pipeline.template_process import render

type Probes = Callable[[StartCheck], bool | None]
"""Decides whether a probe passes now. None: the task does not answer."""
LOW_BYTES = 1 << 30
"""The free space below which a simulated disk counts as low."""
_LOOK_US = int(FULL_LOOK_S * 1_000_000)


# The simulated port `exec`. Every session behaves like `cat`: it copies its input and exits at the end of it.
#
# Attachments and forwards echo their input until the container exits.
# A nested container runs until it gets a signal.


class FakeSession(msgspec.Struct):
    """One simulated exec session, with all the input that it has received."""

    spawn: SpawnExec | OpenAttachment | OpenForward
    wait_status: int | None
    data: bytes = b""
    read_bytes: int = 0
    reads: OutputQueue = msgspec.field(default_factory=OutputQueue)
    writes: InputQueue = msgspec.field(default_factory=InputQueue)


class FakeExec(AnsweringPort):
    """An agent's simulated port `exec`, which opens sessions in containers. `sessions` are those that the agent has not
    closed. `signal` delivers a signal to a container.
    """

    def __init__(self, signal: Callable[[SendSignal], None]) -> None:
        self._signal = signal
        self.sessions: dict[str, FakeSession] = {}

    def answers(self, message: Message) -> Iterator[Message]:
        if isinstance(message, SpawnExec | OpenAttachment | OpenForward):
            lasts = not isinstance(message, SpawnExec) or message.nested_id or message.launch.command.input
            self.sessions[message.session] = FakeSession(message, None if lasts else 0)
            yield ExecResult(message.operation_id, message.session)
        elif isinstance(message, SendSignal):
            yield ExecResult(message.operation_id, "")
            self._signal(message)
        elif isinstance(message, EndAttachment):
            self.sessions[message.session].wait_status = message.wait_status
            yield from _output(self.sessions[message.session])
        elif isinstance(message, WriteExec) and isinstance(self.sessions[message.session].spawn, OpenAttachment):
            yield ExecResult(message.operation_id, message.session)
            container_id = self.sessions[message.session].spawn.launch.container_id
            for session in self.sessions.values():
                if isinstance(session.spawn, OpenAttachment) and session.spawn.launch.container_id == container_id:
                    session.data += message.data
                    yield from _output(session)
        elif isinstance(message, CloseExec):
            del self.sessions[message.session]
        elif isinstance(message, ReadExec | WriteExec | ControlExec):
            yield from _serve(self.sessions[message.session], message)


def _serve(session: FakeSession, request: ReadExec | WriteExec | ControlExec) -> Iterator[ExecResult]:
    if isinstance(request, ReadExec):
        try:
            if (repeated := session.reads.add(request)) is not None:
                yield repeated
        except InvalidInput as error:
            yield ExecResult(request.operation_id, request.session, error=str(error))
    elif isinstance(request, WriteExec):
        yield from _write(session, request)
    else:
        yield ExecResult(request.operation_id, request.session)
        if request.signal and session.wait_status is None:
            session.wait_status = request.signal
    yield from _output(session)


def _write(session: FakeSession, request: WriteExec) -> Iterator[ExecResult]:
    try:
        if not session.writes.add(request):
            yield ExecResult(request.operation_id, request.session)
    except InvalidInput as error:
        yield ExecResult(request.operation_id, request.session, error=str(error))

    while session.writes.peek() is not None:
        write = session.writes.pop()
        yield ExecResult(write.operation_id, write.session)
        if session.wait_status is None:
            session.data += write.data
            session.wait_status = None if write.data else 0


def _output(session: FakeSession) -> Iterator[ExecResult]:
    while (read := session.reads.peek()) is not None:
        data = session.data[session.read_bytes :][: read.max_bytes]
        if read.may_wait and not data and session.wait_status is None:
            return
        session.read_bytes += len(data)
        yield session.reads.answer(data, wait_status=session.wait_status)


def passes_by_default(request: StartCheck) -> bool:
    """Return True, except for the command `false` and the path `/false`."""
    return "false" not in request.check.argv and request.check.path != "/false"


class FakeProber:
    """An agent's simulated port `checks`, which calls `probes` for the result of each health check, and `gauge` for
    each sample of the load.
    """

    def __init__(self, request: StartCheck, probes: Probes, gauge: Callable[[], float | None] = lambda: None) -> None:
        self._gauge = gauge
        self._request = request
        self._probes = probes

    def probe(self) -> Probe:
        if self._request.sample is not None:
            while (number := self._gauge()) is None:
                yield True
            return round(number * 1_000), ""
        if self._request.purpose == LISTENERS:
            return 0, "a simulated task listens on all addresses"
        while (passes := self._probes(self._request)) is None:
            yield True
        good, bad = (200, 503) if self._request.check.kind in (HTTP, HTTPS) else (0, 1)
        code = good if passes else bad
        return code, f"status {code}"

    def close(self) -> None:
        """Do nothing: there are no resources."""


class FakeVolumes(AnsweringPort):
    """An agent's simulated port `volumes`, which creates and removes the directories of persistent volumes.
    `directories` maps each existing directory to the bytes in it, which a test may set.
    """

    def __init__(self, directories: dict[VolumeDirectory, int], checkpoints: FakeCheckpoints | None = None) -> None:
        self._checkpoints = checkpoints or FakeCheckpoints()
        self._directories = directories

    def answers(self, message: Message) -> Iterator[Message]:
        if isinstance(message, TendVolume):
            if message.action == "create":
                self._directories.setdefault(message.directory, 0)
            elif message.action == "delete":
                self._directories.pop(message.directory, None)
                self._checkpoints.contents.pop(message.directory, None)
                self._checkpoints.links.pop(message.directory, None)
            yield VolumeTended(message, used_bytes=self._directories.get(message.directory, 0))
        elif isinstance(message, MergeDirectories):
            self._directories.setdefault(message.target, 0)
            contents = self._checkpoints.contents
            self._checkpoints.add(message.target, [contents.get(source, {}) for source in message.sources])
            yield DirectoriesMerged(message.target)
        elif isinstance(message, LinkFolders):
            self._directories.setdefault(message.target, 0)
            self._checkpoints.link(message)
            yield DirectoriesMerged(message.target)


class Arrival(msgspec.Struct, frozen=True):
    """The record of a complete copy of a volume's directory, which a move has brought to a simulated host. Both
    directories are named by their versions.
    """

    original: str
    copy: str
    began_us: int


class FakeTransfers(AnsweringPort):
    """An agent's simulated port that copies volumes between hosts. A copy takes COPY_US, and is then added to
    `arrivals`. The source's endpoint names its directories.
    """

    COPY_US = 1_000_000

    def __init__(
        self,
        host: str,
        arrivals: list[Arrival],
        now_us: Callable[[], int],
        is_full: Callable[[], bool],
        checkpoints_of: Callable[[str], FakeCheckpoints],
    ) -> None:
        self._host = host
        self._checkpoints_of = checkpoints_of
        self._arrivals = arrivals
        self._now_us = now_us
        self._is_full = is_full
        self._began_us: dict[str, int] = {}

    def answers(self, message: Message) -> Iterator[Message]:
        if isinstance(message, EndTransfer):
            self._began_us.pop(message.move_id, None)
        elif isinstance(message, RunTransfer) and message.move.is_source:
            versions = " ".join(directory.version for directory in message.directories)
            if message.move.role == ROLE:  # these versions are the same on all hosts
                versions = " ".join(f"{self._host}/{version}" for version in versions.split() if message.peer.key)
            digest = message.move.move_id if message.is_unused else ""
            yield TransferReport(message.move.move_id, endpoint=versions, is_ready=message.is_unused, digest=digest)
        elif isinstance(message, RunTransfer):
            yield self._receive(message)

    def _receive(self, request: RunTransfer) -> TransferReport:
        move_id = request.move.move_id
        if self._is_full():
            return TransferReport(move_id, error="its disk lacks the space")
        own = self._checkpoints_of(self._host)
        if request.move.role == ROLE and self._now_us() < own.cramped_until_us:
            own.refusals.setdefault(move_id, (request.directories[0].volume_id, self._now_us()))
            return TransferReport(move_id, error="its disk lacks the space")
        if not (request.peer.is_ready and request.peer.endpoint):
            return TransferReport(move_id, key="key", is_ready=bool(request.peer.endpoint))

        began_us = self._began_us.setdefault(move_id, self._now_us())
        if self._now_us() < began_us + self.COPY_US:
            return TransferReport(move_id, key="key", is_ready=True)
        for original, directory in zip(request.peer.endpoint.split(), request.directories, strict=True):
            if directory.role == ROLE:
                host, _, version = original.partition("/")
                source = self._checkpoints_of(host).contents.get(
                    msgspec.structs.replace(directory, version=version), {}
                )
                own.add(directory, [source], began_us)
                own.arrived_us = dict.fromkeys(source, began_us) | own.arrived_us
            else:
                self._arrivals.append(Arrival(original, directory.version, began_us))
        return TransferReport(move_id, key="key", is_ready=True, digest=request.peer.digest)


class FakeTemplates(AnsweringPort):
    """An agent's simulated port `templates`, which renders templates in this process. `files` gets the latest texts of
    each container.
    """

    def __init__(self, files: dict[ContainerId, tuple[str, ...]]) -> None:
        self._files = files

    def answers(self, message: Message) -> Iterator[Message]:
        if isinstance(message, RenderTemplates):
            name = message.launch.container_id
            templates = message.launch.command.templates
            try:
                texts = render(
                    [(template.path, template.text) for template in templates], msgspec.json.decode(message.facts)
                )
            except FetchError as error:
                yield TemplatesRendered(name, error=f"template: {error}")
            else:
                self._files[name] = tuple(texts)
                yield TemplatesRendered(name, tuple(texts))


class FakeDisk:
    """An agent's simulated port `disk`, which reports disk usage. `space` returns the free space, and `written` and
    `files` the usage per sandbox. Call `look` after a change, because the port polls only while the disk is full.
    """

    def __init__(
        self,
        space: Callable[[], Space],
        listener: Address = local("agent"),  # noqa: B008 (a constant string)
        written: Callable[[], Mapping[ContainerId, int]] = lambda: {},
        files: Callable[[], Mapping[ContainerId, int]] = lambda: {},
    ) -> None:
        self._space = space
        self._listener = listener
        self._written = written
        self._files = files
        self._lacking: Lacking = ""
        self._waits = self._closed = False

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self.look()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, MeasureSandboxes) and principal == LOCAL:
            written = self._written()
            files = self._files()
            sizes = (
                SandboxSize(name, written.get(name, 0), 1 + files.get(name, 0), "all of it")
                for _, name in message.containers
            )
            self._outlet.send(sender, SandboxSizes(tuple(sizes)))
        elif isinstance(message, LookAtDisk) and principal == LOCAL:
            self.look(asked=True)
        else:
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        self._closed = True

    def look(self, asked: bool = False) -> None:
        """Report the disk state if it has changed or the disk is full. While it is full, check again soon."""
        was = self._lacking
        self._lacking, missing = lacking(space := self._space(), LOW_BYTES, was)
        if self._lacking or was or asked:
            text = f"the disk {'is full' if self._lacking else 'has space again'}: {space.free_bytes} bytes are free"
            missing_bytes, missing_inodes = (0, missing) if self._lacking == "inodes" else (missing, 0)
            self._outlet.send(
                self._listener,
                DiskSpace(space.free_bytes, missing_bytes, self._lacking, missing_inodes, text, space.free_inodes),
            )
        if self._lacking and not self._waits:
            self._waits = True
            self._outlet.call_later(_LOOK_US, self._look_again)

    def _look_again(self) -> None:
        self._waits = False
        if not self._closed:
            self.look()
