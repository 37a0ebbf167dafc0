"""Reads the file of `srun --multi-prog`, whose lines give ranks their programs: `0,2-3 ./worker --rank %t`."""

import re
from collections.abc import Container, Sequence

from mesos_actor.protocol.errors import InvalidInput

_WORD = re.compile(r"(?:\\.|'[^']*'|\S)+")
_SPECIAL = re.compile(r"\\.|'[^']*'|%[to]")
"""The pattern of the escapes, quotes and placeholders in a command. As in Slurm, double quotes are ordinary
characters.
"""


def parse_programs(text: str, tasks: int, arguments: Sequence[str]) -> list[list[str]]:
    """Return the command of each rank, with `arguments` added to all. Raises InvalidInput."""
    programs: dict[int, list[str]] = {}
    for line in text.replace("\\\n", "").splitlines():
        if not line.strip() or line.lstrip().startswith("#"):
            continue

        try:
            ranks, *words = _WORD.findall(line)
            if not words:
                raise ValueError("a program must follow the ranks")
            for offset, rank in enumerate(_parse_ranks(ranks, tasks, programs)):
                command = [_expand(word, rank, offset) for word in words]
                programs[rank] = [*command, *arguments]
        except ValueError as error:
            raise InvalidInput(f"--multi-prog: the line {line!r} is invalid: {error}") from None

    missing = set(range(tasks)) - programs.keys()
    if missing:
        raise InvalidInput(f"--multi-prog: no record for task id {min(missing)}; add one, or a last line for *")
    return [programs[rank] for rank in range(tasks)]


def _expand(word: str, rank: int, offset: int) -> str:
    def substitute(match: re.Match[str]) -> str:
        text = match[0]
        if text.startswith("'"):
            return text[1:-1]
        return {"%t": str(rank), "%o": str(offset)}.get(text, text[1:])

    return _SPECIAL.sub(substitute, word)


def _parse_ranks(text: str, tasks: int, taken: Container[int]) -> list[int]:
    if text == "*":
        return [rank for rank in range(tasks) if rank not in taken]

    ranks: list[int] = []
    for item in text.split(","):
        match = re.fullmatch(r"([0-9]+)(?:-([0-9]+))?", item)
        if match is None:
            raise ValueError("write ranks like 0,2-3 or *")
        first = int(match[1])
        last = int(match[2] or first)
        if not first <= last < tasks:
            raise ValueError(f"the step's ranks are 0-{tasks - 1}; change --ntasks")
        ranks += range(first, last + 1)

    if any(rank in taken for rank in ranks):
        raise ValueError("an earlier line has one of its ranks")
    return ranks
