"""The problems with which `status` begins, as lines of text."""

from __future__ import annotations

from collections.abc import Iterator

from ...terminal.style import BOLD, GREEN, PLAIN, Style, colour_of
from ..output import Row, age, printable


def problem_lines(status: Row, style: Style = PLAIN) -> Iterator[str]:
    """Yield the lines for the problems in the row of `status`, and then an empty line. A master of an earlier release
    reports none, and gets no lines."""
    if "problems" not in status:
        return
    if not status["problems"]:
        yield style.paint("No problems.", GREEN)
    for problem in status["problems"]:
        yield from lines_of(problem, style)
    if more := status["problem_count"] - len(status["problems"]):
        yield f"and {more} more problems"
    yield ""


def lines_of(problem: Row, style: Style) -> Iterator[str]:
    """Yield the title, text, remedy and command of one problem."""
    since = f" (for {age(problem['since_us'])})" if problem["since_us"] else ""
    title = f"{problem['severity'].upper()}: {printable(problem['title'])}{since}"
    yield from (style.paint(line, colour_of(problem["severity"])) for line in style.wrap(title))
    yield from (f"  {line}" for field in ("text", "remedy") for line in style.wrap(printable(problem[field]), 2))
    if problem["command"]:
        yield f"  $ {style.paint(printable(problem['command']), BOLD)}"
