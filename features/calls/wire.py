"""The messages between the submitter of calls, the workers and the workers' processes."""

import msgspec

from mesos_actor.features.workers.values import INLINE_BYTES, MAX_VALUE_BYTES, Holder, Keeping, Manifest

VALUE = b"V"
"""First byte of a result: a pickled return value follows."""
FAILURE = b"E"
"""First byte of a result: a `Failure` follows."""
FILE = b"F"
"""First byte of a result: a `FileNote` follows, which says where the large result is."""
WRONG_PYTHON = b"P"
"""First byte of a result: the worker's Python is unsuitable, and a text that names both versions follows."""
ENDED = b"X"
"""First byte of a result that says that the process exited during the call."""
KEPT = b"K"
"""First byte of a result: a `Kept` follows."""
UNFETCHED = b"M"
"""First byte of a result: an `Unfetched` follows, and the call has not begun."""
FORGET = b"D"
"""First byte of a message to a worker: remove the result file of the task named by the rest."""
PARTS = b"A"
"""First byte of a worker's `Question` about large values, and of the `Answer`."""
ADDRESS = b"L"
"""First byte of a message with a worker's `LaneAddress`, and of the request for it."""
RELAYED = b"R"
"""First byte of a message, in either direction, that carries a frame of the lane through the master."""
RETIRE = b"Q"
"""The message that makes an idle worker exit."""
PRINTED = b"O"
"""The message of a worker with new output; its origin, stdout and stderr follow."""
RELEASED = b"L"
"""The result of a lane task whose process lives on."""

RESULTS = "results"
"""Directory of large results and of the lane tasks' journals and sockets in the sandbox."""
VALUES = ".values"
"""The link in the sandbox to the parts of large values that the worker holds."""


class WorkerSettings(msgspec.Struct, frozen=True):
    """A worker's settings, passed in `ExecutorInfo.data`."""

    python: tuple[int, int]
    slots: int
    masters: str = ""
    """The master addresses, for calls that create their own executors."""
    key_dir: str = ""
    """The submitter's key directory. Agent hosts that provide a key use the same path."""
    inline_result_bytes: int = INLINE_BYTES
    """A longer result goes to a file."""
    max_result_bytes: int = MAX_VALUE_BYTES
    initializer: Manifest | None = None
    """The call that each process runs first."""
    max_tasks_per_child: int | None = None
    lane_key: str = ""
    """The submitter's public key for the lane (Z85). If empty, the worker does not listen."""
    lane_ports: tuple[int, int, int] = (0, 1, 1)
    """Start, stop and step of the range of ports to listen on. Port 0 is any free port."""
    show_output: bool = True
    relay_pass: str = ""
    """For the masters' relay, through which a worker reads from the workers that it cannot reach."""
    pads_results: bool = False
    """Whether the submitter reads the padding that lets it map a result's buffers."""
    program: Manifest | None = None
    """The encoded `Program`, whose state each process takes over."""


class Setup(msgspec.Struct, frozen=True):
    """The first message from a worker to a new process for calls, which configures that process."""

    sandbox: str
    slot: int
    settings: WorkerSettings
    worker_pid: int


class LaneAddress(msgspec.Struct, frozen=True):
    """A worker's endpoint and public key for the lane, or the `error` that keeps it from listening."""

    endpoint: str = ""
    key: str = ""
    boot_id: str = ""
    """Identifies the worker's host until its next reboot."""
    results_path: bytes = b""
    results_inode: tuple[int, int] = (0, 0)
    """Device and inode of `results_path`, the RESULTS directory. A submitter that sees it reads results there."""
    error: str = ""
    reader_secret: str = ""
    """As `Holder.secret`."""


class CallData(msgspec.Struct, frozen=True, omit_defaults=True):
    """The data of the task that runs a call: the pickled function and arguments, and what the worker must fetch or
    keep.
    """

    pickled: bytes = b""
    manifest: Manifest | None = None
    """Replaces `pickled` in a call with large values or handles. In a lane task, names the parts for its calls."""
    arguments: bytes = b""
    """Pickled positional and keyword arguments that replace those of the call."""
    is_lane_task: bool = msgspec.field(default=False, name="lease")
    """Its calls arrive over the lane. Workers that outlive an upgrade know the field by its encoded name."""
    keeping: Keeping | None = None
    """If set, the result stays on the worker."""
    holders: tuple[Holder, ...] = ()
    """Where the call's kept parts are."""
    is_copy: bool = False
    """The worker only fetches those parts, and holds them."""


class KeptValue(msgspec.Struct, frozen=True, array_like=True):
    """The description of one result of `keep` that stays on a worker."""

    manifest: Manifest
    needs_credential: bool = False
    names: frozenset[str] = frozenset()
    """As `Parcel.names`."""


class Kept(msgspec.Struct, frozen=True):
    """The result of a call of `keep`, or of a copy. `is_list`: the values are the items of a generator."""

    values: tuple[KeptValue, ...] = ()
    is_list: bool = False
    address: LaneAddress = LaneAddress()


class Failure(msgspec.Struct, frozen=True):
    """An exception that a call raised. `pickled` is empty when it could not be pickled."""

    pickled: bytes
    text: str
    traceback: str


class FileNote(msgspec.Struct, frozen=True):
    """The location of a large result in the worker's sandbox. The file has the usual result format."""

    path: str
    size_bytes: int


def result_name(task_id: str, number: int) -> str:
    """Return the file name for a large result of the call `number` of a lane task."""
    return f"{task_id}.{number}"


def channel_name(task_id: str) -> str:
    """Return the file name of a lane task's local channel. It also stands for the task in large results' names."""
    return f"{task_id}.local"
