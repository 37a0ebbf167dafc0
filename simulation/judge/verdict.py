"""The judge's entry point, which checks the record of a run against all of the cluster's promises."""

from mesos_actor.simulation.judge.backfills import check_backfills
from mesos_actor.simulation.judge.batches import check_batches
from mesos_actor.simulation.judge.bounds import check_bounds
from mesos_actor.simulation.judge.checkpoints import check_checkpoints
from mesos_actor.simulation.judge.deployments import check_deployments
from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.simulation.judge.handed import check_handed_files
from mesos_actor.simulation.judge.kills import check_kills
from mesos_actor.simulation.judge.moves import check_moves
from mesos_actor.simulation.judge.owed_times import check_owed_times
from mesos_actor.simulation.judge.pools import check_pools
from mesos_actor.simulation.judge.promises import Breach
from mesos_actor.simulation.judge.pulls import check_pulls
from mesos_actor.simulation.judge.record import Record
from mesos_actor.simulation.judge.refusals import check_refusals
from mesos_actor.simulation.judge.restores import check_restores
from mesos_actor.simulation.judge.results import check_results, check_returns
from mesos_actor.simulation.judge.schedules import check_schedules
from mesos_actor.simulation.judge.services import check_services
from mesos_actor.simulation.judge.shares import check_shares
from mesos_actor.simulation.judge.sickness import check_sick_hosts
from mesos_actor.simulation.judge.slowness import check_slow_hosts
from mesos_actor.simulation.judge.stops import check_stops
from mesos_actor.simulation.judge.stores import check_stores
from mesos_actor.simulation.judge.sweeps import check_sweeps
from mesos_actor.simulation.judge.turns import check_turns
from mesos_actor.simulation.judge.updates import check_updates
from mesos_actor.simulation.judge.waiting import check_status, check_waiting

CHECKS = (
    check_batches,
    check_sweeps,
    check_schedules,
    check_backfills,
    check_owed_times,
    check_pulls,
    check_results,
    check_returns,
    check_services,
    check_updates,
    check_deployments,
    check_stores,
    check_kills,
    check_stops,
    check_moves,
    check_checkpoints,
    check_handed_files,
    check_bounds,
    check_waiting,
    check_turns,
    check_shares,
    check_pools,
    check_status,
    check_sick_hosts,
    check_refusals,
    check_slow_hosts,
    check_restores,
)
"""The functions that check the promises. Each yields the breaches of one subject."""


def judge(record: Record) -> list[Breach]:
    """Return every breach of a promise that the record shows, the earliest first."""
    if not (record.jobs or record.cron_jobs or record.pools or record.guests):
        return []
    facts = Facts(record)
    breaches = (breach for check in CHECKS for breach in check(facts))
    return sorted(breaches, key=lambda breach: breach.time_s)
