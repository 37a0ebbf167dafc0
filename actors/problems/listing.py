"""The list of all problems, and the queries that return it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import asdict

from ..master_parts.inspection.queries import Candidate, Row, Sources, View, number_place
from ..master_parts.inspection.status import status_row
from .of_frameworks import of_framework
from .of_hosts import of_agents, of_masters
from .of_suspects import of_suspects
from .problem import Problem, command, counted

MAX_IN_STATUS = 20
"""Problems in the row of `status`; its `problem_count` has the total."""


def problems(view: View) -> list[Problem]:
    """Return the problems that the asker may see: critical ones first, then by masters, agents and frameworks."""
    found = [*of_masters(view), *of_agents(view), *of_suspects(view), *_of_limits(view)]
    live = view.viewer.frameworks()
    names = Counter(one.info.name for one in (*live, *view.viewer.completed()))
    for framework in live:
        if framework.faults_since_us or not framework.connected:
            found += of_framework(framework, view.now_us, names[framework.info.name] == 1)
    return sorted(found, key=lambda problem: problem.severity != "critical")


def _of_limits(view: View) -> Iterator[Problem]:
    """Yield a problem for each limit at which the cluster refuses new frameworks or agents."""
    cluster, settings = view.cluster, view.cluster.settings
    for what, count, limit in (
        ("framework", len(cluster.frameworks), settings.max_frameworks),
        ("agent", len(cluster.agents), settings.max_agents),
    ):
        if count >= limit:
            yield Problem(
                kind=f"{what}-limit",
                severity="critical" if what == "framework" else "warning",
                title=f"The cluster refuses new {what}s",
                text=f"It has {counted(count, what)}, and max_{what}s is {limit:,}.",
                remedy=f"Remove some, or raise max_{what}s on every master and reload.",
                command=command(f"{what}s"),
            )


def _problems(view: View, _match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    return [(str(place), asdict(one).copy, 1) for place, one in enumerate(problems(view)) if place > after]


def _status(view: View, _match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    def row() -> Row:
        found = problems(view)
        return status_row(view) | {"problems": found[:MAX_IN_STATUS], "problem_count": len(found)}

    return [("1", row, 1)] if after < 1 else []


SOURCES: Sources = {"status": (_status, number_place), "problems": (_problems, number_place)}
