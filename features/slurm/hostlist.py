"""Slurm's lists of hosts, such as `n[1-3,7],gpu01`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from itertools import groupby, product

from ...protocol.errors import InvalidInput

MAX_HOSTS = 65_536


def expand(text: str) -> list[str]:
    """Return the names in a list, in its order. Raises InvalidInput."""
    names: list[str] = []
    for item in re.findall(r"(?:\[[^\]]*\]|[^,\s])+", text):
        parts = [_numbers(part) if at % 2 else [part] for at, part in enumerate(re.split(r"\[([^\]]*)\]", item))]
        for words in product(*parts):
            names.append("".join(words))
            if len(names) > MAX_HOSTS or "[" in names[-1] or "]" in names[-1]:
                raise InvalidInput(f"{text!r} is no list of at most {MAX_HOSTS} hosts; write one like n[1-3],gpu1")
    return names


def _numbers(ranges: str) -> list[str]:
    numbers: list[str] = []
    for one in ranges.split(","):
        found = re.fullmatch(r"(\d{1,9})(?:-(\d{1,9}))?", one)
        span = range(int(found[1]), int(found[2] or found[1]) + 1) if found else ()
        if found is None or not 0 < len(span) <= MAX_HOSTS - len(numbers):
            raise InvalidInput(f"[{ranges}] is no range of hosts; write one like n[1-3,7]")
        numbers += (str(number).zfill(len(found[1])) for number in span)
    return numbers


def compress(names: Iterable[str]) -> str:
    """Return the list of these names, in their order. IP addresses stay as they are: few programs expand those."""
    items = []
    for prefix, some in groupby(map(_split, names), lambda pair: pair[0]):
        numbers = [number for _, number in some]
        if len(numbers) == 1 or not all(numbers):
            items += [prefix + number for number in numbers]
        else:
            items.append(f"{prefix}[{','.join(_ranges(numbers))}]")
    return ",".join(items)


def _split(name: str) -> tuple[str, str]:
    prefix = name if ":" in name or name.replace(".", "").isdigit() else name.rstrip("0123456789")
    return prefix, name[len(prefix) :]


def _ranges(numbers: list[str]) -> list[str]:
    runs: list[list[str]] = []
    for number in numbers:
        if runs and number == str(int(runs[-1][1]) + 1).zfill(len(runs[-1][0])):
            runs[-1][1] = number
        else:
            runs.append([number, number])
    return [first if first == last else f"{first}-{last}" for first, last in runs]
