"""Slurm's lists of hosts, such as `n[1-3,7],gpu01`."""

import re
from collections.abc import Iterable
from itertools import groupby, product

from mesos_actor.protocol.errors import InvalidInput

MAX_HOSTS = 65_536
"""The most hosts to which a list may expand."""


def split_items(text: str) -> list[str]:
    """Split a list at the commas and spaces that are outside brackets."""
    return re.findall(r"(?:\[[^\]]*\]|[^,\s])+", text)


def expand(text: str) -> list[str]:
    """Return the names in a list, in its order. Raises InvalidInput."""
    names: list[str] = []
    for item in split_items(text):
        for pieces in product(*_alternatives(item)):
            name = "".join(pieces)
            if len(names) >= MAX_HOSTS or "[" in name or "]" in name:
                raise InvalidInput(f"{text!r} is no list of at most {MAX_HOSTS} hosts; write one like n[1-3],gpu1")
            names.append(name)
    return names


def _alternatives(item: str) -> list[list[str]]:
    """Return what each piece of a name can be: `[["n"], ["1", "2"], ["a"]]` for `n[1-2]a`."""
    alternatives = []
    for position, piece in enumerate(re.split(r"\[([^\]]*)\]", item)):
        is_in_brackets = position % 2 == 1
        if is_in_brackets:
            alternatives.append(_expand_ranges(piece))
        else:
            alternatives.append([piece])
    return alternatives


def _expand_ranges(ranges: str) -> list[str]:
    """Return the numbers in `01-03,7`, each as wide as the start of its range."""
    problem = f"[{ranges}] is no range of hosts; write one like n[1-3,7]"
    numbers: list[str] = []
    for item in ranges.split(","):
        match = re.fullmatch(r"(\d{1,9})(?:-(\d{1,9}))?", item)
        if match is None:
            raise InvalidInput(problem)

        first, last = match.groups()
        span = range(int(first), int(last or first) + 1)
        if not span or len(numbers) + len(span) > MAX_HOSTS:
            raise InvalidInput(problem)
        numbers.extend(str(number).zfill(len(first)) for number in span)
    return numbers


def compress(names: Iterable[str]) -> str:
    """Return the list of these names, in their order. IP addresses stay as they are: few programs expand those."""
    items = []
    for prefix, neighbours in groupby(names, _prefix):
        numbers = [name.removeprefix(prefix) for name in neighbours]
        if len(numbers) == 1 or not all(numbers):
            items += [prefix + number for number in numbers]
        else:
            items.append(f"{prefix}[{','.join(_compress_numbers(numbers))}]")
    return ",".join(items)


def _prefix(name: str) -> str:
    """Return a name without the number at its end."""
    is_address = ":" in name or name.replace(".", "").isdigit()
    if is_address:
        return name
    return name.rstrip("0123456789")


def _compress_numbers(numbers: list[str]) -> list[str]:
    """The reverse of `_expand_ranges`."""
    ranges: list[str] = []
    first = ""
    successor = None
    for number in numbers:
        if number == successor:
            ranges[-1] = f"{first}-{number}"
        else:
            first = number
            ranges.append(number)
        successor = str(int(number) + 1).zfill(len(first))
    return ranges
