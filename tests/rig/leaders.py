"""Who has led, by the masters' logs. Unlike a command, a log answers at once during a fault."""

import datetime
import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple


class Lead(NamedTuple):
    """A log line in which a master reports that it became the leader."""

    at_s: float
    term: int
    name: str


def read_leads(logs: Mapping[str, Path]) -> list[Lead]:
    """Return the leads in these hosts' logs, the earliest first."""
    leads = []
    for name, log in logs.items():
        *whole_lines, _ = log.read_bytes().split(b"\n")
        for line in whole_lines:
            if b'"registry_leads"' in line:
                row = json.loads(line)
                leads.append(Lead(datetime.datetime.fromisoformat(row["time"]).timestamp(), row["term"], name))
    return sorted(leads)


def terms_with_two_leaders(leads: Iterable[Lead]) -> list[str]:
    """The terms in which more than one master led."""
    by_term: dict[int, set[str]] = {}
    for lead in leads:  # a master logs a term twice if its actor repeats the request
        by_term.setdefault(lead.term, set()).add(lead.name)
    return [f"term {term}: {', '.join(sorted(names))}" for term, names in by_term.items() if len(names) > 1]
