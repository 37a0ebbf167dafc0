"""The order and the cost of a user's queue, and past use."""

import random
from unittest.mock import patch

import pytest

from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.actors.master_parts.scheduling.offers import backfill
from mesos_actor.actors.master_parts.scheduling.offers.placement import LASTING_PATIENCE_US
from mesos_actor.actors.master_parts.scheduling.offers.run import DEEP_RUN_US, WORK_PER_EVENT, _Run
from mesos_actor.actors.master_parts.scheduling.queue import usage
from mesos_actor.actors.master_parts.scheduling.queue.demand import Preferences
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role, id_number
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Attributes, Resources

ANY = Role("*")


def with_hosts(*hosts: str) -> SchedulerCore:
    core = SchedulerCore()
    for number, host in enumerate(hosts):
        core.add_agent(AgentId(f"a{number}"), Resources.parse(host), Attributes(), {})
    return core


def add_job(core: SchedulerCore, number: int, shape: str, user: str = "ann", count: int = 1) -> None:
    job = FrameworkId(f"c-{number:04}")
    core.add_framework(job, (ANY,), ())
    core.state.set_preferences(job, Preferences(user, is_queued=True, always_declares=True))
    core.set_demand(job, [Demand(ANY, Resources.parse(shape), count, pack=True)])


def served(core: SchedulerCore, now_us: int = 0) -> list[int]:
    offers = core.allocate(now_us, random.Random(1))
    core.check()
    return [id_number(offer.framework_id) for offer in offers]


def test_jobs_go_by_their_number_and_share_a_host_without_waiting_for_answers() -> None:
    core = with_hosts("cpus:3", "cpus:3")
    for number in (10_001, 9_999, 10_000):
        add_job(core, number, "cpus:1")
    add_job(core, 100_000, "cpus:3")
    assert served(core) == [9_999, 10_000, 10_001, 100_000]


def test_declaring_again_does_not_double_an_offer() -> None:
    core = with_hosts("cpus:3")
    add_job(core, 1, "cpus:1")
    assert served(core) == [1]
    add_job(core, 1, "cpus:1")
    assert served(core) == []


@pytest.mark.parametrize("users", [1, 500])
def test_equal_jobs_cost_one_search(users: int) -> None:
    core = with_hosts("cpus:3")
    for number in range(1_000):
        add_job(core, number, "cpus:2", f"u{number % users}")
    with patch.object(_Run, "_search", autospec=True, side_effect=_Run._search) as search:
        assert served(core) == [0]
    assert search.call_count == 2


def test_many_different_jobs_delay_only_their_owner_and_only_by_a_second() -> None:
    core = with_hosts("cpus:2")
    for number in range(2 * WORK_PER_EVENT):
        add_job(core, number, f"cpus:{3 + number}")
    add_job(core, 5_000, "cpus:1")
    add_job(core, 6_000, "cpus:1", "bob")

    assert served(core) == [6_000]
    assert core.next_expiry_us() == DEEP_RUN_US
    assert served(core, DEEP_RUN_US) == [5_000]


def test_a_burst_of_hosts_is_shared_also_with_a_framework_that_declares_nothing() -> None:
    core = with_hosts(*["cpus:1"] * 30)
    for number in range(10, 50):
        add_job(core, number, "cpus:1")
    add_job(core, 1, "cpus:1", "bob", count=99)
    core.add_framework(FrameworkId("c-0002"), (ANY,), ())

    numbers = served(core)
    assert numbers.count(1) == 10
    assert numbers.count(2) == 10
    assert len(numbers) == 30


def with_a_wide_job_between_two_small_ones() -> SchedulerCore:
    core = with_hosts("cpus:2")
    for number, shape in enumerate(("cpus:1", "cpus:2", "cpus:0.5")):
        add_job(core, number, shape)
    return core


def test_capacity_that_is_kept_on_a_guess_is_reviewed_without_any_event() -> None:
    core = with_a_wide_job_between_two_small_ones()

    assert served(core) == [0]
    assert core.next_expiry_us() == backfill.GUESS_AGAIN_US


@pytest.mark.parametrize("bound", ["MAX_WORK", "MAX_WORK_PER_USER"])
def test_no_plan_begins_beyond_either_bound_of_work(monkeypatch: pytest.MonkeyPatch, bound: str) -> None:
    monkeypatch.setattr(backfill, bound, 0)

    assert served(with_a_wide_job_between_two_small_ones()) == [0, 2]


def test_a_job_waits_a_moment_for_a_lasting_host_that_the_same_run_has_offered(monkeypatch: pytest.MonkeyPatch) -> None:
    core = with_hosts("cpus:2", "cpus:2")
    monkeypatch.setattr(core.state.facts, "ephemeral_hosts", lambda: {"a1"})
    add_job(core, 1, "cpus:1")
    core.set_demand(FrameworkId("c-0001"), [Demand(ANY, Resources.of(cpus=1), 1)])  # it gets the whole host
    add_job(core, 2, "cpus:1")

    assert served(core) == [1]
    assert served(core, LASTING_PATIENCE_US) == [2]


def test_past_use_halves_in_a_half_life_and_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    past = usage.PastUse()
    past.half_life_us = 100
    past.record(("*", "ann"), 0.5, 0)
    assert past.record(("*", "ann"), 0, 100) == 0.25
    assert past.averages(200) == {("*", "ann"): 0.125}

    monkeypatch.setattr(usage, "MAX_AVERAGES", 1)
    past.restore({("*", "bob"): 0.2}, 200)
    past.prune(200)
    assert past.averages(300) == {("*", "bob"): 0.1}
