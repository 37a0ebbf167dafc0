"""The JSON row type for a backfill of a cron job."""

from typing import NotRequired, TypedDict


class Backfill(TypedDict):
    """The scheduled times of a backfill's period, in ISO 8601."""

    added: list[str]
    """The times that get a run; in a dry run, those that would."""
    active: list[str]
    """The times whose runs were queued or under way already."""
    finished: list[str]
    """The times that are left out, because they had finished before."""
    unfinished: NotRequired[list[str]]
    """After waiting: the times whose runs have failed or were cancelled."""
