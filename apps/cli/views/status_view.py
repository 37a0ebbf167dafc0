"""The command `status`: problems, the leader, counts, and a bar for each resource."""

import sys
from collections.abc import Iterator, Sequence

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.options import CLUSTER, AsJson
from mesos_actor.apps.cli.output import print_object
from mesos_actor.apps.terminal.cells import age, printable, usage
from mesos_actor.apps.terminal.listing import watchable
from mesos_actor.apps.terminal.style import BOLD, GREEN, PLAIN, Style, colour_of
from mesos_actor.apps.terminal.table import VIEW
from mesos_actor.features.jobs.summary import away_text
from mesos_actor.protocol.resources.text import scalars
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.cluster import StatusRow
lazy from mesos_actor.protocol.rows.jobs import JobRow


def problem_lines(status: StatusRow, style: Style = PLAIN) -> Iterator[str]:
    """Yield the lines for the problems in the row of `status`, and then an empty line."""
    if not status["problems"]:
        yield style.paint("No problems.", GREEN)
    for problem in status["problems"]:
        yield from lines_of_problem(problem, style)
    if more := status["problem_count"] - len(status["problems"]):
        yield f"and {more} more problems"
    yield ""


def lines_of_problem(problem: JsonObject, style: Style) -> Iterator[str]:
    """Yield the title, text, remedy and command of one problem."""
    since = f" (for {age(problem['since_us'])})" if problem["since_us"] else ""
    title = f"{problem['severity'].upper()}: {printable(problem['title'])}{since}"
    yield from (style.paint(line, colour_of(problem["severity"])) for line in style.wrap(title))
    yield from (f"  {line}" for field in ("text", "remedy") for line in style.wrap(printable(problem[field]), 2))
    if problem["command"]:
        yield f"  $ {style.paint(printable(problem['command']), BOLD)}"


WITHOUT_CGROUPS = (
    "no limit on cpus, memory, processes or volumes, a disk limit only for images, and no filter of devices or ports"
)
BAR_LENGTH = 20
"""The characters of a resource's bar in `status`."""
MAX_MISSING = 5
"""Maximum disconnected schedulers that `status` lists."""


@watchable
def status(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """Show the cluster on one screen: its problems with their remedies, then who leads, what runs and what is used.

    Exits with 3 if there is a critical problem, with 69 if no master leads, and with 0 if there are at most warnings.
    """
    (row,) = cluster.query("status")
    missing = []
    if row["frameworks"]["disconnected"]:
        missing = _missing(cluster.query("frameworks", {"state": "disconnected"}))

    if as_json:
        print_object({**row, "warnings": [*row["warnings"], *missing]}, as_json=True)
    else:
        style = Style.of(sys.stdout)
        print(*problem_lines(row, style), *summary_lines(row, style, missing), sep="\n")

    is_critical = any(problem["severity"] == "critical" for problem in row["problems"])
    if is_critical and not VIEW.get().is_watched:
        sys.exit(Exit.CRITICAL)


def _missing(frameworks: Sequence[JobRow]) -> list[str]:
    """Return advice for the first few disconnected schedulers."""
    texts = [text for framework in frameworks if (text := away_text(framework))]
    if len(texts) <= MAX_MISSING:
        return texts
    more = f"{len(texts) - MAX_MISSING} more; see: mesos-actor frameworks --state disconnected"
    return [*texts[:MAX_MISSING], more]


def summary_lines(status: StatusRow, style: Style, warnings: Sequence[str] = ()) -> Iterator[str]:
    """Yield the lines for the row of the query `status`."""
    modes = f"; {_counts(status['agent_modes'])}" if status.get("agent_modes") else ""
    jobs = status["frameworks"]
    fields = [
        ("leader", status["leader"].removeprefix("tcp://").removesuffix("/master")),
        ("cluster", status["cluster_id"]),
        ("hosts", _counts(status["agents"]) + modes),
        ("jobs", _counts({"current": jobs["active"] + jobs["disconnected"], "ended": jobs["removed"]})),
        ("tasks", _counts(status["tasks"])),
    ]
    total = scalars(status["resources"])
    used = scalars(status["used"])
    indent = max(len(name) for name in (*total, *dict(fields))) + 2

    def wrapped(name: str, value: object) -> str:
        return name.ljust(indent) + f"\n{' ' * indent}".join(style.wrap(printable(value), indent))

    yield from (wrapped(*field) for field in fields)
    for name in sorted(total, key=lambda name: (name != "cpus", name != "mem", name)):
        fraction = used.get(name, 0) / total[name]
        bar = f"{style.bar(fraction, BAR_LENGTH)} " if style.width >= 3 * BAR_LENGTH else ""
        yield f"{printable(name):<{indent}}{bar}{usage(name, used.get(name, 0), total[name])} used ({fraction:.0%})"
    if count := status["agents_without_cgroups"]:
        hosts = "1 host has" if count == 1 else f"{count:,} hosts have"
        yield wrapped("limits", f"{hosts} no cgroups, and so {WITHOUT_CGROUPS}")
    yield from (wrapped("warning", text) for text in warnings)


def _counts(counts: dict[str, int]) -> str:
    return ", ".join(f"{count:,} {name.lower()}" for name, count in counts.items() if count) or "none"
