"""`Program`, the one record of a launch. The agent builds it (pipeline/preparation.py), and the launcher starts it.

The **plain path** is a fork of the launcher (`spawn._become`), which carries out every field. Each fast path lists the
fields that it supports, and leaves a program with any other field to the plain path:

    shortcut          shortcut.SHORTCUT_FIELDS
    container reuse   reuse/terms.REUSE_FIELDS

So no path drops a new field: at worst its tasks start more slowly. A launcher that is older than its agent gets no
program with a field that it does not know (client.py). Standard library only: the launcher imports this.
"""

import resource
from collections.abc import Set
from typing import Any, NamedTuple, NotRequired, TypedDict

UMASK = 0o022
"""The file mode creation mask of tasks and exec sessions that ask for no other, whatever the agent's is."""
UNLIMITED_BYTES = 1 << 62
"""An output capacity that is never reached, which lets a task write freely."""

SUPERVISION_FIELDS = frozenset(("team", "stop_signal", "reuse", "max_reused", "lease"))
"""The fields that leave no mark on the new process, so any path can support them."""


class OutputFileFields(TypedDict):
    """The fields that the launcher needs to send a task's stream to a file outside its sandbox: a part of the
    protocol's `OutputFile`.
    """

    streams: list[str]
    directory: str
    name: str
    marker: str
    receipt: str
    earlier_name: NotRequired[str]
    arrived_s: NotRequired[float]
    """Added by the agent: when it got the launch, on the monotonic clock."""


class Shortcut(NamedTuple):
    """A cheaper way to start a task's program, without its wrapper (shortcut.py). The launcher gets this as a map, to
    which fields may only be added.
    """

    argv: list[str]
    """The program's arguments, of which the first is an absolute path."""
    env: dict[str, str]
    directory_env: dict[str, str]
    """Further variables, each of which is set only if its value is a directory."""
    directory: str
    umask: int
    streams: list[str]
    """The absolute paths of standard input, output and error. The directories of the last two are created."""
    appends: bool
    folders: list[str]
    """The directories to create, parents first."""
    scripts: dict[str, bytes]
    """Path -> the content of an executable file to create."""
    links: dict[str, str]
    """Path -> the file to which it becomes a hard link."""
    stop_hook: list[str]
    """The command that runs before the task's processes get SIGTERM (stop_hooks.py)."""
    least_limits: dict[str, int] = {}
    """The values to which lower soft limits are raised (`raise_soft_limits`)."""


class Program(NamedTuple):
    """The agent's description of a program for the launcher to start. A field is **set** if it differs from its
    default, and only those are sent to the launcher.

    The launcher outlives the agent, so a field keeps its name, meaning and default from one release to the next. The
    default of a new field must be what happened without it. Never change a list or a map in place: defaults are shared.
    """

    argv: list[str]
    env: dict[str, str]
    cwd: str
    """The sandbox. It is also the working directory, unless `chdir` or `confine` names another."""
    chdir: str = ""
    """The working directory, which is entered as the program's user."""
    out: str = "stdout"
    err: str = "stderr"
    """The files of the standard output and error, relative to `cwd`. They are opened for appending."""
    output_files: list[OutputFileFields] = []
    """Files outside the sandbox that take the place of `out` and `err`, if they can be created."""
    input: bool = False
    """True: the standard input is a pipe that the agent feeds. Otherwise it is empty."""
    user: str = ""
    """A name or a number; empty: the launcher's user."""
    limits: dict[str, tuple[int, int]] = {}
    """The name of a resource limit, such as `nofile` -> (soft, hard)."""
    umask: int = UMASK
    """The file mode creation mask. Applied last, so it does not affect the files of the standard streams, which the
    agent must be able to read.
    """
    cgroup: str = ""
    """The path of the cgroup.procs that the process joins before the program's first instruction."""
    confine: dict[str, Any] = {}
    """Namespaces, mounts and privileges. confinement/entry.py describes the keys, and refuses those that it lacks."""
    wrapper: list[str] = []
    """An interpreter, its options and a script, which gets the program's file and `argv`, and executes that file."""
    shortcut: Shortcut | None = None
    """A cheaper program with the same effect, which is tried first."""
    team: str = ""
    """`LaunchContainer.team` of a private container."""
    stop_signal: int = 0
    """The signal that a kill sends to the command alone (stopping.py); 0: SIGTERM to all processes."""
    reuse: str = ""
    """Programs with the same text here may reuse a container (reuse/); empty: this one gets a new container."""
    max_reused: int = 0
    """No container is made for reuse while this many exist."""
    processors: list[int] = []
    """The CPU affinity of its processes; empty: the launcher's."""
    output_capacity_bytes: int = 0
    """The program waits while `out` or `err` holds this much (output_relay.py); 0: it writes to them directly."""
    lease: int = 0
    """The program starts only while the lease of this number lasts (lease.py); 0: at any time."""
    links: list[tuple[bytes, bytes]] = []
    """The name and the absolute target of each link in a sent folder. The program starts only if it finds the targets.
    Only its own process can tell: its root, its mounts and its rights differ from the agent's.
    """

    @property
    def is_of_a_team(self) -> bool:
        return self.team.startswith("@")

    @property
    def cgroup_directory(self) -> str:
        """The directory of `cgroup`; empty without one."""
        return self.cgroup.removesuffix("/cgroup.procs")

    def sets_only(self, supported: Set[str]) -> bool:
        """Whether all fields that are set are among the `supported` ones."""
        return all(getattr(self, name) == _DEFAULTS[name] for name in FIELDS - supported)


FIELDS = frozenset(Program._fields)
"""The names of all fields of a `Program`."""
_DEFAULTS: dict[str, object] = dict.fromkeys(Program._fields) | Program._field_defaults
_TYPES = {name: type(default) for name, default in _DEFAULTS.items() if default is not None}
_TYPES |= {"argv": list, "env": dict, "cwd": str, "shortcut": dict}
_NOUNS = {str: "a string", int: "a number", bool: "true or false", list: "a list", dict: "a map"}


def encode_program(program: Program) -> dict[str, object]:
    """Return the fields that are set, in a form that msgpack can pack."""
    values = zip(Program._fields, program, strict=True)
    fields: dict[str, object] = {name: value for name, value in values if value != _DEFAULTS[name]}
    if program.shortcut is not None:
        fields["shortcut"] = program.shortcut._asdict()
    return fields


def decode_program(fields: dict[str, Any]) -> Program:
    """Undo `encode_program` without checking the values. Raises TypeError for a field that is missing or unknown."""
    if "shortcut" not in fields:
        return Program(**fields)

    # An agent of 0.8 still sends an empty `notice`.
    shortcut = {name: value for name, value in fields["shortcut"].items() if name != "notice"}
    with_shortcut: dict[str, Any] = fields | {"shortcut": Shortcut(**shortcut)}
    return Program(**with_shortcut)


def read_program(fields: dict[str, Any]) -> Program:
    """Check and decode what an agent has sent. Raises ValueError or TypeError that names the unusable field."""
    if not fields.keys() <= FIELDS:
        raise ValueError(explain_unknown_fields(fields.keys() - FIELDS))
    for name, value in fields.items():
        kind = _TYPES.get(name, object)
        if not isinstance(value, kind):
            raise ValueError(f"{name}: expected {_NOUNS[kind]}, got {value!r}")

    program = decode_program(fields)
    if set(map(type, program.argv)) != {str}:
        raise ValueError(f"argv: expected a list of at least one string, got {program.argv!r}")
    if not {*map(type, program.env), *map(type, program.env.values())} <= {str}:
        raise ValueError("env: expected a map of strings to strings")
    if program.cgroup and not (program.cgroup.startswith("/") and program.cgroup.endswith("/cgroup.procs")):
        raise ValueError(f"cgroup: expected the absolute path of a cgroup.procs, got {program.cgroup!r}")
    if not all(isinstance(number, int) and number >= 0 for number in fields.get("processors", ())):
        raise ValueError(f"processors: expected a list of their numbers, got {program.processors!r}")
    for name, limit in program.limits.items():
        limit_number(name)
        if list(map(type, limit)) != [int, int]:
            raise ValueError(f"limits: expected a soft and a hard limit for {name!r}, got {limit!r}")
    return program


def explain_unknown_fields(names: Set[str]) -> str:
    """The error of a launch that sets fields which the running launcher does not know."""
    return (
        f"{', '.join(sorted(names))}: this host's launcher, the process that starts its tasks, is still that of an "
        "earlier release and cannot apply this; drain the host, so that the agent replaces the launcher"
    )


def limit_number(name: str) -> int:
    """Return the kernel's number for a key of `Program.limits`. Raises ValueError."""
    number = getattr(resource, f"RLIMIT_{name.upper()}", None)
    if not isinstance(number, int):
        raise ValueError(f"limits: there is no resource limit called {name!r}")
    return number
