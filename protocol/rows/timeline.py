"""The rows from which the web page draws hosts against time. An end of None is not known."""

from typing import Literal, TypedDict


class Bar(TypedDict):
    """A bar in the web page's timeline: tasks of one job that hold a part of a host for a time. Those of other teams
    have no id, name or role.
    """

    framework_id: str
    name: str
    role: str
    kind: Literal["running", "planned", "estimated"]
    start_us: int
    end_us: int | None
    share: float
    """Its dominant share of the host."""


class TimelineRow(TypedDict):
    """One host's expected use over time: a row of the query `timeline`."""

    agent_id: str
    hostname: str
    active: bool
    bars: list[Bar]
    omitted: int
    """The bars beyond the limit for one host."""
    maintenance_start_us: int | None
    maintenance_end_us: int | None
