"""Judges a record against all promises."""

from __future__ import annotations

from .batches import check_batches
from .bounds import check_bounds
from .checkpoints import check_checkpoints
from .facts import Facts
from .kills import check_kills
from .moves import check_moves
from .pools import check_pools
from .promises import Breach
from .pulls import check_pulls
from .record import Record
from .restores import check_restores
from .results import check_results, check_returns
from .schedules import check_schedules
from .services import check_services
from .shares import check_shares
from .sickness import check_sick_hosts
from .slowness import check_slow_hosts
from .stops import check_stops
from .stores import check_stores
from .sweeps import check_sweeps
from .turns import check_turns
from .updates import check_updates
from .waiting import check_status, check_waiting

CHECKS = (
    check_batches,
    check_sweeps,
    check_schedules,
    check_pulls,
    check_results,
    check_returns,
    check_services,
    check_updates,
    check_stores,
    check_kills,
    check_stops,
    check_moves,
    check_checkpoints,
    check_bounds,
    check_waiting,
    check_turns,
    check_shares,
    check_pools,
    check_status,
    check_sick_hosts,
    check_slow_hosts,
    check_restores,
)


def judge(record: Record) -> list[Breach]:
    """Return every breach of a promise that the record shows, the earliest first."""
    if not (record.jobs or record.cron_jobs or record.pools or record.guests):
        return []
    facts = Facts(record)
    breaches = (breach for check in CHECKS for breach in check(facts))
    return sorted(breaches, key=lambda breach: breach.time_s)
