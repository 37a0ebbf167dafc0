"""The problems of the masters: their conditions, and the leader's backlog and clock."""

from __future__ import annotations

from collections.abc import Iterator

from ...protocol.ids import node_of
from ...protocol.messages.raft import DISK_CONDITION, SILENT_CONDITION
from ...protocol.messages.values import Condition
from ..inspection.queries import View
from ..wall_clock import MIN_STEP_US
from .problem import Problem, command, sentence


def of_masters(view: View) -> Iterator[Problem]:
    """Yield a problem for each condition that the leader's registry reports, for its backlog, and for its clock."""
    if view.behind_since_us:
        yield _of_backlog(view)
    if abs(view.wall_clock.ahead_us) >= MIN_STEP_US:
        yield _of_clock_jump(view)
    for condition in view.conditions:
        what, _, name = condition.kind.partition(" of ")
        if what == DISK_CONDITION:
            yield _of_disk(name, condition, leads=node_of(view.leader) == f"tcp://{name}")
            continue
        is_silent = what == SILENT_CONDITION
        yield Problem(
            kind="master-silent" if is_silent else f"master-{what}",
            severity="warning",
            title=f"Master {name} does not answer" if is_silent else f"The {what} of master {name} needs attention",
            text=sentence(condition.text.partition(" is silent: ")[2] or condition.text),
            remedy="Start the master again on its work directory, or repair the network."
            if is_silent
            else "Check that host.",
            command=command("masters"),
            since_us=condition.since_us,
        )


def _of_backlog(view: View) -> Problem:
    return Problem(
        kind="master-behind",
        severity="warning",
        title="The leading master is behind",
        text="Messages come faster than the master handles them. Running tasks go on, but submissions and starts are "
        "slower.",
        remedy="If this lasts, give the master a core of its own, or combine short jobs into arrays.",
        command=command("masters"),
        since_us=view.behind_since_us,
    )


def _of_clock_jump(view: View) -> Problem:
    ahead_s = round(view.wall_clock.ahead_us / 1_000_000)
    direction = "forward" if ahead_s > 0 else "back"
    return Problem(
        kind="master-clock",
        severity="warning",
        title=f"The clock of the leading master has jumped {abs(ahead_s)} s {direction}",
        text="No timeout is affected. The web page and maintenance windows still go by the former clock.",
        remedy="If the new time is right, restart that master. Its tasks keep running.",
        command=command("masters"),
    )


def _of_disk(name: str, condition: Condition, leads: bool) -> Problem:
    consequence = " The cluster refuses new hosts and jobs." if leads else ""
    return Problem(
        kind="master-disk",
        severity="critical" if leads else "warning",
        title=f"Master {name} has a full or read-only disk",
        text=sentence(condition.text.removeprefix(f"master {name}: ")) + consequence,
        remedy="Free space on the file system of the master's work directory, or mount it for writing.",
        command=command("masters"),
        since_us=condition.since_us,
    )
