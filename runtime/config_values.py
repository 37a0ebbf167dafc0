"""Parses setting values: durations, switches, ports, hosts, counts. Pure; apps/daemon/config.py finds the values.

Every parser takes `where` (the setting and its source) and a value from a TOML file, an environment variable or an
option. It raises ConfigError with the field, the value and the fix.
"""

import re
from collections.abc import Callable, Iterable, Sequence
lazy import difflib

from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import ConfigError, InvalidInput
from mesos_actor.protocol.ids import Address, Node, address, node_of
from mesos_actor.protocol.messages.raft import MAX_REPLICAS
from mesos_actor.protocol.resources.text import bytes_of, shown
from mesos_actor.protocol.validation.network import parse_subnet

DEFAULT_MASTER_PORT = 5_050
"""The port on which a master listens by default (Mesos: --port of the master)."""
MAX_MASTERS = 64
"""The maximum length of any list of masters, such as those a client tries."""
MAX_DURATION_MS = 10 * 365 * 24 * 3_600 * 1_000
"""The longest duration that a setting accepts."""
MAX_COUNT = 1_000_000_000
"""The largest count that a setting accepts."""
MAX_SIZE_BYTES = 1 << 60
"""The largest size that a setting accepts."""

_NAME = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9._-]{0,253})")
_IPV6 = re.compile(r"[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*(?:%[A-Za-z0-9._-]+)?")
_SIZE_FIX = "write a size like 500MiB or 20GiB"
_SWITCH = {"1": True, "true": True, "yes": True, "on": True, "0": False, "false": False, "no": False, "off": False}

_MAY_BE_ZERO = (
    "history_max_age_ms",
    "event_write_delay_ms",
    "election_timeout_ms",
    "max_completed_",
    "fair_share_half_life_ms",
    "gc_delay_ms",
    "max_task_bytes_per_principal",
    "max_offers_per_principal",
    "max_tasks_per_principal",
    "oversubscription_permille",
    "container_pids_limit",
    "max_reused_containers",
    "output_file_bytes",
)
_ELECTION_MS = range(500, 10_001)
"""The allowed range of the election timeout. Below it, a few late heartbeats cause an election. Above it, the transport
gives up on a silent master first.
"""


def refused(where: str, value: object, problem: str, fix: str) -> ConfigError:
    return ConfigError(
        f"{where}: {shown(without_password(value) if isinstance(value, str) else value)} {problem}; {fix}"
    )


def without_password(value: str) -> str:
    """Return a setting's value without the user and password of a URL, even if its scheme is mistyped."""
    return re.sub(r"^(\s*(?:zk:/*|(?!file:)\w+:?//)).*@", r"\1***@", value, flags=re.IGNORECASE | re.DOTALL)


def nearest(name: str, valid: Iterable[str]) -> str:
    """Suggest the valid name closest to `name`."""
    known = sorted(valid)
    close = difflib.get_close_matches(name, known, 1, 0.6)
    return f"did you mean {close[0]!r}?" if close else f"use one of: {', '.join(known)}"


def text(where: str, value: object) -> str:
    if not isinstance(value, str):
        raise refused(where, value, "is not a text", "put it in quotes")
    return value.strip()


def switch(where: str, value: object) -> bool:
    if isinstance(value, bool):
        return value
    if isinstance(value, str) and value.strip().lower() in _SWITCH:
        return _SWITCH[value.strip().lower()]
    raise refused(where, value, "is neither true nor false", "write true or false")


def whole(where: str, value: object, lowest: int, highest: int) -> int:
    number = value
    if isinstance(value, str) and re.fullmatch(r"\s*-?[0-9_]{1,20}\s*", value) and value.strip("-_ \t"):
        number = int(value.replace("_", ""))
    if isinstance(number, bool) or not isinstance(number, int):
        raise refused(where, value, "is not a whole number", f"write one from {lowest} to {highest}")
    if not lowest <= number <= highest:
        raise refused(where, value, "is out of range", f"write a number from {lowest} to {highest}")
    return number


def size_bytes(where: str, value: object, lowest: int) -> int:
    """Bytes of `20GiB` and the like; a number without a unit counts bytes."""
    exact = bytes_of(value)
    if exact is None:
        if isinstance(value, str) and not value.strip().isdecimal():
            raise refused(where, value, "is not a size", _SIZE_FIX)
        return whole(where, value, lowest, MAX_SIZE_BYTES)
    if exact != exact.to_integral_value() or not lowest <= exact <= MAX_SIZE_BYTES:
        raise refused(where, value, f"is not a whole number of bytes from {lowest} to {MAX_SIZE_BYTES}", _SIZE_FIX)
    return int(exact)


def measure(where: str, name: str, value: object, *, bare: bool) -> int:
    """The value of a field of MasterSettings or AgentSettings, by the unit at the end of its `name`.

    `bare`: the name was written with its unit, so that a number needs none.
    """
    lowest = 0 if name.startswith(_MAY_BE_ZERO) else 1
    if name.endswith("_ms"):
        try:
            found = duration_ms(value, where, bare_ms=1 if bare else None)
        except InvalidInput as error:
            raise ConfigError(str(error)) from None
        if found > MAX_DURATION_MS:
            raise refused(where, value, "is longer than ten years", "write a shorter time")
        if found < lowest:
            raise refused(where, value, "is no time at all", "write a duration like 500ms or 30s")
        if name == "election_timeout_ms" and found and found not in _ELECTION_MS:
            raise refused(where, value, "is out of range", "write a duration from 500ms to 10s")
        return found
    if name.endswith("_bytes"):
        return size_bytes(where, value, lowest)
    return whole(where, value, lowest, 1_000 if name.endswith("_permille") else MAX_COUNT)


# -- places


def port(where: str, value: object, *, lowest: int = 0) -> int:
    return whole(where, value, lowest, 65_535)


def host(where: str, value: object) -> str:
    """A host name, an IPv4 address or an IPv6 address (with or without brackets; returned without)."""
    found = text(where, value)
    if found.startswith("[") and found.endswith("]"):
        found = found[1:-1]
        if not _IPV6.fullmatch(found):
            raise refused(where, value, "is not an IPv6 address", "write it like [fd00::1]")
    elif not _NAME.fullmatch(found) and not _IPV6.fullmatch(found):
        raise refused(where, value, "is not a host", "write a host name or an IP address")
    return found


def parse_masters(masters: str | Iterable[str], where: str = "masters") -> tuple[str, ...]:
    """`h1:5050,h2,[fd00::1]:5051` as `host:port` each, in order; the port is 5050 where none is given.

    Raises ConfigError for a bad host or port, a repetition, none at all, or more than MAX_MASTERS.
    """
    parts = masters.split(",") if isinstance(masters, str) else list(masters)
    found: list[str] = []
    for part in parts:
        parsed = host_and_port(where, part)
        written = join_host_port(*parsed)
        if written in found:
            raise refused(where, part, "is named twice", "name each master once")
        found.append(written)
    if not found or len(found) > MAX_MASTERS:
        raise refused(where, masters, f"names {len(found)} masters", f"name 1 to {MAX_MASTERS} as HOST:PORT")
    return tuple(found)


def check_replicas(masters: Sequence[str]) -> None:
    """Raise ConfigError unless the number of masters is odd and at most MAX_REPLICAS."""
    counted = f"masters: {','.join(masters)} are {len(masters)}"
    if len(masters) > MAX_REPLICAS:
        raise ConfigError(
            f"{counted}: each write waits for a majority of them, so that more than {MAX_REPLICAS} are slower and "
            "hardly safer; name 3 or 5 masters"
        )
    if len(masters) % 2 == 0:
        raise ConfigError(f"{counted}: an even number tolerates no more failures than one less; name 1, 3 or 5 masters")


def host_and_port(where: str, value: object) -> tuple[str, int]:
    """Parse one master's address into its host (lower case, without brackets) and port."""
    written = text(where, value)
    if "/" in written:
        place = written.rpartition("@")[2].split("://")[-1].partition("/")[0]
        raise refused(where, value, "is not HOST:PORT", f"write only {shown(place)}" if place else "write HOST:PORT")
    head, colon, tail = written.rpartition(":")
    if not colon or written.endswith("]"):
        head = written
        tail = str(DEFAULT_MASTER_PORT)
    elif ":" in head and not head.startswith("["):
        raise refused(where, value, "is ambiguous", "put an IPv6 address in brackets, like [fd00::1]:5050")
    if not tail.isascii() or not tail.isdecimal():
        raise refused(where, value, "has no port number", "write HOST:PORT, like 10.0.0.1:5050")
    if not head:
        raise refused(where, value, "has no host", "write HOST:PORT, like 10.0.0.1:5050")
    return host(where, head).lower(), port(where, tail, lowest=1)


def join_host_port(name: str, number: int) -> str:
    return f"[{name}]:{number}" if ":" in name else f"{name}:{number}"


def master_addresses(masters: str | Iterable[str]) -> tuple[Address, ...]:
    """The mailboxes of masters, each once, given as `host:port` or as mailboxes. Raises ConfigError."""
    listed = masters.split(",") if isinstance(masters, str) else masters
    places = (item.strip().removeprefix("tcp://").removesuffix("/master") for item in listed)
    found = (address(Node(f"tcp://{join_host_port(*host_and_port('masters', place))}"), "master") for place in places)
    return tuple(dict.fromkeys(found))


def name_of(master: Address) -> str:
    """`host:port` of a master's mailbox; empty for none."""
    return node_of(master).removeprefix("tcp://")


def masters(where: str, value: object) -> tuple[str, ...]:
    """A list of masters, `host:port` each, from text or a list. Raises ConfigError."""
    if isinstance(value, list | tuple) and all(isinstance(item, str) for item in value):
        return parse_masters([str(item) for item in value], where)
    return parse_masters(text(where, value), where)


def one_of(*choices: str) -> Callable[[str, object], str]:
    """Return a case-insensitive parser for `choices`. The parser raises ConfigError."""

    def read(where: str, value: object) -> str:
        chosen = text(where, value).lower()
        if chosen not in choices:
            raise refused(where, value, "is not a choice", nearest(chosen, choices))
        return chosen

    return read


def cgroup_root(where: str, value: object) -> str:
    """The absolute path of a cgroup. Raises ConfigError."""
    written = text(where, value).strip()
    if not written.startswith("/") or "\0" in written or "/../" in f"{written}/":
        raise refused(where, value, "is not an absolute path", "name a directory below /sys/fs/cgroup")
    return written.rstrip("/") or "/"


def subnet(where: str, value: object) -> str:
    """A private IPv4 network with a prefix length. Raises ConfigError."""
    written = text(where, value)
    try:
        return str(parse_subnet(written))
    except ValueError as problem:
        said, _, fix = str(problem).partition("; ")
        raise refused(where, value, said, fix) from None


def directories(where: str, value: object) -> tuple[str, ...]:
    """Absolute paths, from text with commas or a list. Raises ConfigError."""
    written = value if isinstance(value, list | tuple) else text(where, value).split(",")
    paths = tuple(str(item).strip() for item in written)
    for path in paths:
        if not path.startswith("/") or "\0" in path or ".." in path.split("/"):
            raise refused(where, value, "is no list of absolute paths", "write /srv/data, or /srv/data,/scratch")
    return paths


def names(where: str, value: object) -> tuple[str, ...]:
    """Unique names, from comma-separated text or a list. Raises ConfigError."""
    written = value if isinstance(value, list | tuple) else text(where, value).split(",")
    names = tuple(str(item).strip() for item in written)
    for name in names:
        if not name or not name.isprintable() or names.count(name) > 1:
            raise refused(where, value, "is no list of names, each once", "write docker, or docker,mine")
    return names
