"""The messages that the callers, workers and supervisor of users' actors exchange, and their limits."""

import enum
import re
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from mesos_actor.features.workers.values import Answer, Position, Question
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources

BATCH_BYTES = 1 << 20
"""A frame takes no further call or result above this size. Longer results travel in pieces of it."""
MANIFEST = b"\xc1"
"""The byte that begins arguments with large values or handles; their `Manifest` follows. msgpack never uses
this byte.
"""
_LAYOUT_HEADER = re.compile(rb"\xc9(....)\x09", re.DOTALL)
"""Begins arguments or a result with a layout (layouts.py). It is msgpack's header of an extension that no value has."""
MAX_FRAME_BYTES = 8 * BATCH_BYTES
"""Limit on the size of one frame between a caller and an actor."""
MAX_WINDOW_CALLS = 2_048
"""Limit on the calls from one caller to one actor that were sent and have no result yet."""
MAX_WINDOW_BYTES = 16 << 20
"""Limit on the size of one caller's unanswered calls to one actor, above which no further call is sent. No call starts
above this size of unconfirmed results.
"""
MAX_RECORD_BYTES = 1_000_000
"""Limit on a persisted value, on an actor's pickled class, and on the arguments of its constructor."""
MAX_KEY_CHARS = 128
"""The longest key of a persisted value."""
MAX_NAME_CHARS = 100
"""The longest name of an actor, a group or a namespace."""
MAX_NAMES = 1_000
"""Limit on the actors that one request names, and thus on a group that is spawned at once."""
MAX_TEXT_CHARS = 8_000
"""A reason or traceback is cut to this length."""
BY_SUPERVISOR = b"supervisor"
"""The data of a refusal that comes from the supervisor. Without it, a program of 0.8 takes the refusal for the
leader's, and repeats its `spawn` without a fingerprint.
"""
PROGRAM = "program-"
"""The prefix of a program's identity, and thus of its channels."""
TENURE_S = 20.0
"""The length of an incarnation's tenure: it runs handlers for this long after it has sent a report that the supervisor
then confirmed.
"""

RestartType = Literal["permanent", "transient", "temporary"]
Strategy = Literal["one_for_one", "one_for_all", "rest_for_one"]
Name = Annotated[str, Meta(pattern=r"^[A-Za-z0-9_][A-Za-z0-9_.:@-]*\Z", max_length=MAX_NAME_CHARS)]
Names = Annotated[tuple[Name, ...], Meta(max_length=MAX_NAMES)]
Token = Annotated[str, Meta(max_length=300)]
Blob = Annotated[bytes, Meta(max_length=MAX_RECORD_BYTES)]
Port = Annotated[int, Meta(ge=1, le=65_535)]


# -- between a caller and an actor, over the lane ---------------------------------------------------------------------


class Outcome(enum.IntEnum):
    """The kind of outcome of a call to an actor. The data of OK is the result; that of the others is a text."""

    OK = 0
    REJECTED = 1
    CRASHED = 2
    NOT_DELIVERED = 3
    UNKNOWN = 4
    PIECE = 5
    """No end yet: the data is a leading piece of the next result."""


WireCall = tuple[str, bytes, Position, Position]
"""Handler, arguments, the call's number in its channel, and the epoch to which it was first sent (0: no retry)."""
WireResult = tuple[Position, Outcome, bytes]
"""The position of the call in its session, its outcome, and the data."""


def joined(pieces: bytearray) -> bytes:
    """Empty `pieces`, and return what it held."""
    whole = bytes(pieces)
    pieces.clear()
    return whole


def with_layout(layout: bytes, data: bytes) -> bytes:
    """Put an encoded layout, if there is one, before arguments or a result."""
    return b"".join((b"\xc9", len(layout).to_bytes(4), b"\x09", layout, data)) if layout else data


def split_layout(data: bytes) -> tuple[bytes, bytes]:
    """Undo `with_layout`."""
    header = _LAYOUT_HEADER.match(data)
    if header is None:
        return b"", data
    end = header.end() + int.from_bytes(header[1])
    return data[header.end() : end], data[end:]


class Request(Struct, array_like=True, frozen=True):
    """A frame from a caller to an actor, which carries calls and confirms results. Frames may be lost, repeated or
    reordered, because they state absolute positions.
    """

    task_id: Token
    channel: Token
    """Names the caller and its sequence of calls to this actor, across incarnations."""
    session: Position
    """The number that this incarnation gave the channel; 0 asks for it."""
    first: Position = 0
    """The position of `calls[0]`; in a poll, that of the next call."""
    calls: Annotated[list[WireCall], Meta(max_length=MAX_WINDOW_CALLS)] = []
    confirmed: Position = 0
    """How many results have arrived."""
    settled: Position = 0
    """No call with a lower number will be retried."""
    poll: bool = False
    """Asks for a reply with the unconfirmed results. Large ones may be on their way, and need `has_gap`."""
    leave: bool = False
    """The caller has closed the session."""
    keep_s: Position = 0
    """For at least this long without a frame, the caller may still return for its results."""
    has_gap: bool = False
    """A reply has shown that earlier results were lost."""
    answer: Answer | None = None
    """If set, the frame only answers a `question`."""
    takes_layouts: bool = False
    """Always true when sent. Only workers of 0.8 read it, and without it send results without their layouts."""


class Reply(Struct, array_like=True, frozen=True):
    """A frame from an actor's incarnation to a caller, which carries results and confirms calls."""

    task_id: Token
    channel: Token
    session: Position
    received: Position = 0
    """How many calls have arrived."""
    first: Position = 0
    """The index of `results[0]` among the session's results."""
    results: list[WireResult] = []
    has_gap: bool = False
    """A poll has shown that earlier calls were lost."""
    closed_at: Position | None = None
    """If set, these are the last results, and no call from this position on will start in this incarnation."""
    forgotten: bool = False
    """The incarnation does not know the session."""
    reason: str = ""
    """With `closed_at`: why the incarnation ends."""
    output: tuple[bytes, bytes] = (b"", b"")
    """What is new in the worker's stdout and stderr. Sent once, and only to programs."""
    takes_manifests: bool = False
    """Unused. It keeps its place, because this frame is sent as an array."""
    question: Question | None = None
    """If set, the frame only asks about the caller's large values."""
    takes_layouts: bool = False
    """Always true when sent. Only callers of 0.8 read it, and without it send arguments without their layouts."""


class LaneAddress(Struct, frozen=True):
    """The address and keys with which callers reach a worker of actors. `secret` is the only client key that it admits;
    the supervisor never stores it.
    """

    endpoint: Token
    key: Token = ""
    secret: Token = ""


# -- between a program and the supervisor, as instructions in JSON ----------------------------------------------------


class Spec(Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The settings with which an actor is started and supervised. `Cluster.spawn` describes the fields."""

    class_name: Token
    arguments: Blob
    resources: Resources
    constraints: Annotated[tuple[str, ...], Meta(max_length=20)] = ()
    restart: RestartType = "transient"
    max_restarts: Annotated[int, Meta(ge=0, le=1_000)] = 5
    period_s: Annotated[float, Meta(gt=0, le=1e9)] = 60.0
    group: Name | None = None
    strategy: Strategy = "one_for_one"
    shared: bool = False
    lane_ports: tuple[Port, Port] | None = None
    owner: Token = ""
    """The program or incarnation with which the actor ends; empty for a detached actor."""
    failover_timeout_s: Annotated[float, Meta(ge=0, le=1e9)] = FAILOVER_TIMEOUT_S
    """How long its program may be out of contact."""
    env: dict[str, str] = {}
    environment: Annotated[str, Meta(max_length=16_384, pattern=r"^[ -~]*\Z")] = ""
    """Describes the Python environment to the worker; empty: the agent's."""
    image: Annotated[str, Meta(max_length=4_096)] = ""
    secrets: tuple[str, ...] = ()
    credential: bool = False
    workdir: Annotated[str, Meta(max_length=400)] = ""
    """Names the archive of the program's own modules on the masters; empty if there is none."""
    surroundings: Command = Command(())
    """The rest of its worker's command: the container, the files, the user and so on. Children inherit it."""
    time_limit_s: Annotated[float, Meta(ge=0, le=1e10)] = 0.0
    layout: Blob = b""
    """That of the arguments."""
    fingerprint: Annotated[dict[Token, Token], Meta(max_length=8)] = {}
    """Digests of the arguments and the code, by what they cover. Empty if a release before 0.8 has stored it."""


class Spawn(Struct, frozen=True, tag="spawn", tag_field="do"):
    """A request to the supervisor to start those of these actors that do not run. A repeated `token` changes
    nothing.
    """

    token: Annotated[str, Meta(pattern=r"^[0-9a-f]{16}\Z")]
    names: Names
    spec: Spec
    code: Blob
    modules: Annotated[str, Meta(pattern=r"^[0-9a-f]{0,32}\Z")] = ""
    """Identifies the program's own modules and directory. Only actors with equal ones share a process."""
    role: Token = "*"
    """Must be the namespace's role."""
    requirements: Blob = b""
    """Those of the spec's environment. Like code, they are stored once for all actors."""


class Stop(Struct, frozen=True, tag="stop", tag_field="do"):
    """A request to the supervisor to end the named actors and those of `owner`, whose remaining descendants are in the
    answer. A repeated `token` changes nothing.
    """

    token: Token
    names: Names = ()
    owner: Token = ""
    keep_state: bool = False


class Locate(Struct, frozen=True, tag="locate", tag_field="do"):
    """A query to the supervisor for the locations of the named actors, or with None of all. It is also the heartbeat of
    the program `owner`.
    """

    names: Names | None = None
    owner: Token = ""


class Show(Struct, frozen=True, tag="show", tag_field="do"):
    """A query to the supervisor for the `ActorInfo` of every actor. Unlike a `Location`, it has no key, so the right to
    read the job suffices.
    """


class ActorInfo(Struct, frozen=True):
    """The status of an actor, as its supervisor reports it."""

    name: str
    """Its name in the namespace."""
    state: Literal["pending", "starting", "running", "stopping", "stopped", "failed", "unknown"]
    """`pending` while it waits for capacity or for a restart; `unknown` if there is no such actor."""
    class_name: str = ""
    """The qualified name of its class."""
    group: str = ""
    """The name of its group; empty if it has none."""
    hostname: str = ""
    """The host on which it was started."""
    restarts: int = 0
    """How often it was started again."""
    reason: str = ""
    """Why it waits, or why its last incarnation ended."""
    task_id: str = ""
    """The task of its current or last incarnation."""
    state_bytes: int = 0
    """The size of what it has persisted."""


class Location(Struct, frozen=True, omit_defaults=True):
    """The supervisor's answer about where one actor runs and what state it has. `life` differs between actors that had
    the same name one after the other.
    """

    info: ActorInfo
    life: str = ""
    address: LaneAddress | None = None
    epoch: int = 1
    """The number of the current or next incarnation."""
    is_building: bool = False
    """Whether `info.reason` tells how far the build of its Python environment has come."""
    warning: str = ""
    """Only in the answer to a `Spawn`: what its program should log about this actor."""

    @property
    def is_over(self) -> bool:
        return self.info.state in ("stopped", "failed", "unknown")


# -- between a worker and the supervisor, as framework messages -------------------------------------------------------


class Assignment(Struct, frozen=True):
    """The data of an actor's task, which tells the worker which actor to run."""

    name: str
    epoch: int
    shared: bool = False
    lane_ports: tuple[int, int] | None = None
    program: str = ""
    """The program that has spawned it or its ancestor, and gets its output; empty if it is detached."""


class Report(Struct, frozen=True, tag=True):
    """A message from an actor's incarnation to the supervisor that renews its tenure (its right to run). If there are
    `changes`, they are its commit number `commit`.
    """

    task_id: Token
    sent_s: float
    address: LaneAddress | None
    """None until the incarnation has its `Start`."""
    commit: Position = 0
    changes: dict[Annotated[str, Meta(max_length=MAX_KEY_CHARS + 10)], Blob | None] = {}


class Printed(Struct, frozen=True, tag=True):
    """A message to the supervisor with the output of an actor's incarnation that has no session with its program. The
    supervisor keeps it for the program.
    """

    task_id: Token
    stdout: Blob
    stderr: Blob


class RequestResult(Struct, frozen=True):
    """The supervisor's answer to a program's request, with the output that was kept for its `owner`."""

    locations: list[Location]
    output: list[Printed] = []


class Lookup(Struct, frozen=True, tag=True):
    """A query from an actor's incarnation to the supervisor for the locations of other actors. The answer is `Found`
    with the same `number`.
    """

    task_id: Token
    number: Position
    names: Names


class Delegate(Struct, frozen=True, tag=True):
    """A message in which an actor's incarnation sends the supervisor a request, such as a `Spawn`. It is repeated until
    `Done` arrives.
    """

    task_id: Token
    order: Spawn | Stop


class Done(Struct, frozen=True, tag=True):
    """The supervisor's answer to an actor's delegated request with this `token`."""

    task_id: str
    token: str
    refusal: str = ""
    is_busy: bool = False
    warning: str = ""


class Start(Struct, frozen=True):
    """A message from the supervisor with all that an actor's new incarnation starts from, such as its
    persisted state.
    """

    code: bytes
    arguments: bytes
    records: dict[str, bytes]
    layout: bytes = b""
    """That of the arguments."""
    stores_layouts: bool = False
    """Always true when sent. Only workers of 0.8 read it, and without it store receipts without their layouts."""


class Grant(Struct, frozen=True, tag=True):
    """The supervisor's answer to the `Report` of `sent_s`, which renews the incarnation's tenure (its right to run).
    It is sent only when `commit` is in the registry.
    """

    task_id: str
    sent_s: float
    commit: int
    start: Start | None = None


class Fence(Struct, frozen=True, tag=True):
    """A message from the supervisor that fences an actor's incarnation off: it may commit nothing more, and
    must end.
    """

    task_id: str
    reason: str


class Found(Struct, frozen=True, tag=True):
    """The supervisor's answer to a `Lookup`, with the locations of actors."""

    task_id: str
    number: int
    locations: list[Location]


class Remind(Struct, frozen=True, tag=True):
    """A message from a restarted supervisor that asks an actor's incarnation for a `Report`."""

    task_id: str


SupervisorRequest = Spawn | Stop | Locate
FromWorker = Printed | Report | Lookup | Delegate
ToWorker = Grant | Fence | Found | Remind | Done
encode = msgspec.msgpack.Encoder().encode
REQUESTS = msgspec.msgpack.Decoder(Request)
"""The decoder of callers' frames."""
REPLIES = msgspec.msgpack.Decoder(Reply)
"""The decoder of incarnations' frames."""
