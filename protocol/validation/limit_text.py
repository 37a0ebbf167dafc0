"""Parses limits from specs and command-line options. Pure.

`cpus:2;mem:1GiB;io_read:10MiB;hugetlb:2MiB=64MiB` limits the whole container (the protocol's TaskLimits);
`nofile:1024:4096;core:0` limits each process (RLimit). Mappings use the same names and values.
"""

import re
from collections.abc import Mapping
from typing import Any

from mesos_actor.protocol.durations import exact_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import UNLIMITED, HugePages, RLimit, TaskLimits
from mesos_actor.protocol.resources.bundle import MIB
from mesos_actor.protocol.resources.text import bytes_of, milli_of, shown
from mesos_actor.protocol.validation.limits import LIMITS, range_error
from mesos_actor.protocol.validation.rlimits import rlimits_error

NAMES = (*LIMITS, "hugetlb")
"""The limit names in the text form."""

NONE_WORDS = frozenset({"none", "unlimited", "max", "inf", "infinity"})
"""Words for "no limit". Valid only where omitting the value would imply a limit."""

type Amount = int | float | str

_WHOLE = re.compile(r"[0-9]{1,19}")


def parse_limits(given: str | Mapping[str, Amount], field: str = "limits") -> TaskLimits:
    """Parse `cpus:2;mem:512MiB;pids:100` or an equivalent mapping.

    cpus: processors; mem, mem_high, mem_swap: MB, or a size with a unit; io_read, io_write: the same, per second;
    io_reads, io_writes: operations per second; cpus_burst: milliseconds; hugetlb: comma-separated PAGE=LIMIT;
    pinned_cpus: whole processors. `none` removes the limit on cpus, mem, pids or mem_swap.

    Raises InvalidInput naming the field, the value and the fix.
    """
    pairs = limit_pairs(given, field) if isinstance(given, str) else dict(given)
    for name in pairs:
        if name not in NAMES:
            raise InvalidInput(f"{field}: {shown(name)} cannot be limited; name one of {', '.join(NAMES)}")
    numbers: dict[str, Any] = {
        limit.field: _number(name, pairs[name], field) for name, limit in LIMITS.items() if pairs.get(name) is not None
    }
    limits = TaskLimits(**numbers, hugetlb=_huge_pages(pairs.get("hugetlb"), field))
    if problem := range_error(limits):
        raise InvalidInput(f"{field}: {problem}")
    return limits


def parse_rlimits(given: str | Mapping[str, Amount], field: str = "rlimits") -> tuple[RLimit, ...]:
    """`nofile:1024:4096;core:0` or a mapping of the same: SOFT:HARD, or one number for both; `none`: no limit. In the
    kernel's own unit of each kind.

    Raises InvalidInput naming the field, the value and the fix.
    """
    pairs = limit_pairs(given, field) if isinstance(given, str) else dict(given)
    found = tuple(_rlimit(kind, value, field) for kind, value in pairs.items())
    if problem := rlimits_error(found):
        raise InvalidInput(f"{field}: {problem}")
    return found


def limit_pairs(text: str, field: str) -> dict[str, Amount]:
    """Split `cpus:2;pids:100` into a mapping for `parse_limits` or `parse_rlimits`. Raises InvalidInput."""
    found: dict[str, Amount] = {}
    for part in filter(None, (part.strip() for part in text.split(";"))):
        name, colon, value = (word.strip() for word in part.partition(":"))
        if not colon or not value:
            raise InvalidInput(f"{field}: cannot read {shown(part)}; write NAME:VALUE, several with ';' between")
        if name in found:
            raise InvalidInput(f"{field}: {name} is given twice; give it once")
        found[name] = value
    return found


def _rlimit(kind: str, value: Amount, field: str) -> RLimit:
    soft, colon, hard = _text(value).partition(":")
    ends = [soft.strip(), hard.strip() if colon else soft.strip()]
    numbers: list[int] = []
    for end in ends:
        if not _is_none(end) and not _WHOLE.fullmatch(end):
            raise InvalidInput(
                f"{field}: {shown(kind)}: {shown(value)} is no limit; write SOFT:HARD or one whole number, or 'none'"
            )
        numbers.append(UNLIMITED if _is_none(end) else int(end))
    return RLimit(kind, numbers[0], numbers[1])


def _text(value: Amount) -> str:
    """The value as text. A number too large for any limit becomes a non-numeric description."""
    return shown(value) if isinstance(value, int) and value.bit_length() > 64 else str(value)


def _is_none(value: Amount) -> bool:
    return isinstance(value, str) and value.strip().lower() in NONE_WORDS


def _number(name: str, value: Amount, field: str) -> int:
    """The value of the limit `name`, in the unit of its field."""
    limit = LIMITS[name]
    where = f"{field}: {name}"
    if limit.may_be_unlimited and _is_none(value):
        return UNLIMITED
    if limit.field.endswith("_bytes"):
        return parse_size(where, value)
    if limit.field.endswith("_us") and _text(value).endswith("s"):
        value = str(exact_ms(value, where))
    milli = milli_of(where, value)
    if limit.field.endswith(("_milli", "_us")):  # written as processors, or as milliseconds
        return milli
    if milli % 1_000:
        raise InvalidInput(f"{where}: {shown(value)} is not a whole number; write one")
    return milli // 1_000


def parse_size(where: str, value: Amount) -> int:
    """Parse a size into exact bytes. The unit of resources, a thousandth of a MB, cannot express small rates or
    pages."""
    exact = bytes_of(value)
    if exact is None:
        return milli_of(where, value, sized=True) * MIB // 1_000
    if exact != exact.to_integral_value():
        raise InvalidInput(f"{where}: {shown(value)} is no whole number of bytes; write one with a unit: 512KiB, 10MiB")
    return int(exact)


def _huge_pages(value: Amount | None, field: str) -> tuple[HugePages, ...]:
    if value is None:
        return ()
    found = []
    for part in _text(value).split(","):
        page, equals, limit = (word.strip() for word in part.partition("="))
        if not equals or not page or not limit:
            raise InvalidInput(
                f"{field}: hugetlb: {shown(value)} is no limit of huge pages; write PAGE=LIMIT, like 2MiB=64MiB, "
                "several with commas between"
            )
        found.append(HugePages(parse_size(f"{field}: hugetlb", page), parse_size(f"{field}: hugetlb", limit)))
    return tuple(found)
