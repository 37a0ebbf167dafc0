"""The processes of a chaos run, which are killed, paused and restarted.

Only processes that this run started are signalled. Each is our child, whose pid is not reused before it is reaped.
"""

from __future__ import annotations

import asyncio
import datetime
import json
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Literal, NamedTuple

from ...protocol.errors import Unavailable
from ...runtime.local_processes import LOOK_AGAIN_S, START_LIMIT_S, LocalProcess

# -- changes of leader, from the masters' logs -------------------------------------------------------------------------


class Lead(NamedTuple):
    """A log line in which a master reports that it became the leader."""

    at_s: float
    term: int
    name: str


class Leads:
    """The leader changes so far. `look` reads new log lines; `all` holds the changes in time order."""

    def __init__(self, logs: Sequence[tuple[str, Path]]) -> None:
        self.logs = logs
        self.read_bytes = dict.fromkeys((name for name, _ in logs), 0)
        self.all: list[Lead] = []

    def look(self) -> None:
        for name, path in self.logs:
            if not path.exists():
                continue
            with open(path, "rb") as log:
                log.seek(self.read_bytes[name])
                text = log.read()
            whole = text.rpartition(b"\n")[0]
            self.read_bytes[name] += len(whole) + 1 if whole else 0
            self.all += leads_in(name, whole.splitlines())
        self.all.sort()

    def leader(self) -> str:
        """The name of the master that was the last to lead; empty when none was."""
        self.look()
        return max(self.all, key=lambda lead: lead.term).name if self.all else ""

    def gap_s(self, after_s: float, limit_s: float = 1e9) -> float | None:
        """Return the time from `after_s` until the next leader took over, or None if it exceeds `limit_s`."""
        following = [lead.at_s - after_s for lead in self.all if after_s < lead.at_s < after_s + limit_s]
        return min(following, default=None)


def leads_in(name: str, lines: Iterable[bytes]) -> list[Lead]:
    """The lines of a master's log (--log-json) that say that it leads."""
    found = []
    for line in lines:
        if b'"registry_leads"' in line:
            row = json.loads(line)
            found.append(Lead(datetime.datetime.fromisoformat(row["time"]).timestamp(), row["term"], name))
    return found


def terms_with_two_leaders(leads: Iterable[Lead]) -> list[str]:
    """The terms in which more than one master led."""
    by_term: dict[int, set[str]] = {}
    for lead in leads:  # a master logs a term twice if its actor repeats the request
        by_term.setdefault(lead.term, set()).add(lead.name)
    return [f"term {term}: {', '.join(sorted(names))}" for term, names in by_term.items() if len(names) > 1]


Kind = Literal["master", "agent", "framework"]


class Trouble(Exception):
    """The run cannot go on."""


class ManagedProcess(LocalProcess):
    """A process that is killed and started again."""

    def __init__(self, kind: Kind, name: str, directory: Path, command: Sequence[str], env: Mapping[str, str]) -> None:
        super().__init__(name, directory, command, env)
        self.kind: Kind = kind
        self.away = True
        """Killed, stopped, cut off, or not ready yet."""

    async def until_ready(self) -> None:
        """Wait until the process is ready; a framework is ready at once. Raises Trouble if the process exits."""
        deadline = time.monotonic() + START_LIMIT_S
        try:
            while self.kind != "framework" and not self.is_ready():
                if time.monotonic() > deadline:
                    raise Trouble(f"{self.name} did not start:\n{self.tail()}")
                await asyncio.sleep(LOOK_AGAIN_S)
        except Unavailable as error:
            raise Trouble(str(error)) from None
        self.away = False

    def log_bytes(self) -> int:
        return self.log.stat().st_size if self.log.exists() else 0
