"""The report that `what-if` prints: a headline, charts, and tables of waits."""

from collections.abc import Sequence

from mesos_actor.apps.terminal.cells import duration, number, percent, printable
from mesos_actor.apps.terminal.style import Style
from mesos_actor.apps.terminal.table import Column, Row, table_lines
from mesos_actor.simulation.what_if.plot import sample_queue, sample_use, sum_layers
from mesos_actor.simulation.what_if.replay import JobOutcome
from mesos_actor.simulation.what_if.report import GroupWaits, ReplayReport, Waits

SHOWN_GROUPS = 10
"""The most rows in a table of waits."""
CHART_COLUMNS = 64
"""The width of a chart, in characters."""
CHART_ROWS = 4
"""The height of a chart, in lines."""
LEVELS = " .:#"
"""The characters for a cell of a chart, from empty to full."""


def headline(report: ReplayReport) -> str:
    """The result in one line."""
    return (
        f"{report['started']:,} of {report['jobs']:,} jobs started; {percent(report['utilization'])} of "
        f"{number(report['capacity'])} {report['resource']} used over {duration(report['measured_s'])}"
    )


def report_lines(report: ReplayReport, outcomes: Sequence[JobOutcome], style: Style) -> list[str]:
    """The headline, the odd records, two charts over time, and the tables of waits."""
    lines = [headline(report), *_compare_pools(report)]
    for odd in report["odd_records"]:
        lines.append(printable(f"  {odd['count']:,} {odd['text']} (first: {odd['first']})"))

    use = sum_layers(sample_use(report, outcomes, CHART_COLUMNS))
    queue = sum_layers(sample_queue(report, outcomes, CHART_COLUMNS))
    lines += ["", *_draw_chart(report["resource"], use, report["capacity"])]
    lines += ["", *_draw_chart("waiting", queue, max(1, round(max(queue))))]
    lines.append(f"{'0':>15}{duration(max(report['makespan_s'], report['measured_s'])):>{CHART_COLUMNS - 1}}")

    widths: list[Row] = [*report["by_width"], {**report, "name": "all"}]
    lines += ["", *table_lines(widths, _make_columns(report["resource"].upper(), report), style)]
    lines += _list_heaviest("USER", report["by_user"], report, style)
    lines += _list_heaviest("ROLE", report["by_role"], report, style)
    return lines


def _compare_pools(report: ReplayReport) -> list[str]:
    pools = report["pools"]
    if pools is None or not report["started"]:
        return []

    ratio = pools["host_hours"] / pools["fixed_host_hours"]
    wait = duration(report["mean_wait_s"] or 0)
    fixed_wait = duration(pools["fixed_mean_wait_s"] or 0)
    return [
        f"  by demand:    {pools['host_hours']:,.1f} host-hours ({ratio:.2f} of fixed), mean wait {wait}",
        f"  fixed at max: {pools['fixed_host_hours']:,.1f} host-hours, mean wait {fixed_wait}",
    ]


def _list_heaviest(heading: str, groups: Sequence[GroupWaits], report: ReplayReport, style: Style) -> list[str]:
    if len(groups) == 1:
        return []
    lines = ["", *table_lines(groups[:SHOWN_GROUPS], _make_columns(heading, report), style)]
    if len(groups) > SHOWN_GROUPS:
        lines.append(f"and {len(groups) - SHOWN_GROUPS:,} with less use; --json has all")
    return lines


def _draw_chart(title: str, values: Sequence[float], highest: float) -> list[str]:
    lines = []
    label = f"{number(highest)} {title}"
    for row in reversed(range(CHART_ROWS)):
        fills = (min(1, max(0, value / highest * CHART_ROWS - row)) for value in values)
        cells = "".join(LEVELS[round(fill * (len(LEVELS) - 1))] for fill in fills)
        lines.append(f"{label:>12} |{cells}".rstrip())
        label = ""
    return lines


def _wait_column(heading: str, key: str, rank: int = 0) -> Column:
    return Column(heading, lambda row: "" if row[key] is None else duration(row[key]), right=True, optional=rank)


def _make_columns(heading: str, total: Waits) -> list[Column]:
    used_hours = total["used_hours"] or 1
    columns = [
        Column(heading, "name"),
        Column("JOBS", "jobs", right=True),
        Column("USE", lambda row: f"{100 * row['used_hours'] / used_hours:.0f} %", right=True),
        _wait_column("MEAN WAIT", "mean_wait_s"),
        _wait_column("MEDIAN", "median_wait_s", 2),
        _wait_column("P99", "p99_wait_s"),
        _wait_column("LONGEST", "max_wait_s"),
        Column("SLOWDOWN", lambda row: row["mean_slowdown"] and number(row["mean_slowdown"]), right=True, optional=3),
    ]
    if total["started"] < total["jobs"]:
        columns.insert(2, Column("STARTED", "started", right=True))
    if total["logged_mean_wait_s"] is not None:
        columns.append(_wait_column("MEAN IN LOG", "logged_mean_wait_s", 1))
    return columns
