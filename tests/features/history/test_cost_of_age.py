"""A reading command costs the same however many jobs have ended: in bytes, the leader's calls and SQLite's steps."""

import pytest
from msgspec.structs import asdict

from mesos_actor.testing import SimCluster
from tests.features.history.old_cluster import old_cluster, type_command

pytestmark = pytest.mark.slow

SUCCEEDING = [
    *("status", "hosts", "tasks", "shares", "events", "frameworks", "service list", "cron list", "cron history tick"),
    *("jobs", "jobs --json", "jobs --mine", "jobs --owner abe", "jobs --state failed", "jobs --since 1h"),
    *("show 4", "show sweep", "show tick", "show web", "why 4", "why sweep", "tasks 4", "wait 4"),
    *("logs tick", "logs sweep.1", "logs web"),
    *("history", "history jobs", "history usage", "history --job 4", "history --since 10m --state killed"),
    *("history --job sweep", "history jobs --since 10m"),
    *("squeue", "squeue --me", "sinfo", "sprio", "sacct -X", "sacct -X -j 4,5", "scontrol show job"),
]
FAILING = ["logs mistyped", "show mistyped.0", "show 9999"]
NOISE = 600
"""Far less than one unit for each further job."""


@pytest.fixture(scope="module")
def young() -> SimCluster:
    """Enough jobs to fill every list that has a limit."""
    return old_cluster(past_jobs=330)


@pytest.fixture(scope="module")
def old() -> SimCluster:
    return old_cluster(past_jobs=6_000)


@pytest.mark.parametrize("principal", ["ann", "cluster"])
@pytest.mark.parametrize("line", [*SUCCEEDING, *FAILING])
def test_past_jobs_add_nothing_to_the_cost(young: SimCluster, old: SimCluster, line: str, principal: str) -> None:
    before = type_command(young, line, principal)
    after = type_command(old, line, principal)

    assert (after.status != 0) == (line in FAILING), after.text
    assert after.cost.answer_bytes and after.cost.leader_calls
    for name, value in asdict(after.cost).items():
        assert value <= 1.1 * getattr(before.cost, name) + NOISE, (before.cost, after.cost)


def test_the_counters_notice_a_command_that_reads_every_job(young: SimCluster, old: SimCluster) -> None:
    before = type_command(young, "jobs --all").cost
    after = type_command(old, "jobs --all").cost

    assert all(value > 3 * getattr(before, name) for name, value in asdict(after).items())
