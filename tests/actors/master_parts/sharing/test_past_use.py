"""Past use outlasts the leader, at the cost of few writes."""

import msgspec
import pytest

from mesos_actor.actors.master_parts.sharing.past_use import MAX_RECORD_BYTES, largest_averages
from mesos_actor.protocol.messages.registry import Command, SetPastUse
from mesos_actor.testing import SimCluster, cluster
from tests.actors.master_parts.scheduling.waiting import batch, queue
from tests.features.jobs.job_cluster import rows


def past_use(sim: SimCluster) -> float:
    return float(next(row["past_use"] for row in rows(sim, "shares") if row["principal"] == "ann"))


def replace_leader(sim: SimCluster) -> None:
    leader = sim.leading_host()
    assert leader is not None
    leader.host.crash()
    leader.host.start()
    sim.until(lambda: sim.leading() is not None)


@pytest.mark.parametrize("masters", [1, 3])
@pytest.mark.parametrize("used_s", [3, 7, 25])
def test_most_of_a_use_just_before_a_change_of_leader_counts(masters: int, used_s: int) -> None:
    sim = cluster(1, masters=masters)
    batch(sim, "earlier", used_s)
    sim.run(used_s)
    before = past_use(sim)

    replace_leader(sim)

    assert before / 2 < past_use(sim) <= before * 1.1
    sim.run(10)
    for user in ("eve", "ann", "bob"):
        batch(sim, user, 600, user)
    assert list(queue(sim)) == ["bob", "ann"]
    ranks = [(row["principal"], row["rank"], row["share"], row["waiting"]) for row in rows(sim, "shares")]
    assert ranks == [("", 1, 1, 2), ("bob", 1, 0, 1), ("ann", 2, 0, 1), ("eve", 3, 1, 0)]


def test_a_leader_that_launches_nothing_keeps_the_use_of_the_tasks_that_it_finds() -> None:
    sim = cluster(1)
    batch(sim, "long", 0)
    replace_leader(sim)
    sim.run(40)
    before = past_use(sim)

    replace_leader(sim)

    assert past_use(sim) > before / 2


def test_writes_grow_rare_and_end_with_the_last_task() -> None:
    sim = cluster(1)
    sim.run(2)
    commands: list[Command] = []
    sim.leader.led.composition.listeners["committed"].append(lambda _ctx, command, _records: commands.append(command))
    batch(sim, "job", 300)
    sim.run(410)

    assert 5 <= sum(isinstance(command, SetPastUse) for command in commands) <= 12
    assert not sim.leader.led.tables.timers.is_armed("past-use")
    before = past_use(sim)
    replace_leader(sim)
    assert past_use(sim) == pytest.approx(before, rel=1e-3)


def test_the_record_is_bounded_and_keeps_the_heaviest_users() -> None:
    kept = largest_averages({("é" * 200, f"user{number}"): number / 5_000 for number in range(5_001)})

    assert len(msgspec.msgpack.encode(kept)) <= MAX_RECORD_BYTES
    assert kept[0][1:] == ("user5000", 10**15)
