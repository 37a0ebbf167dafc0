"""One team tries to take the whole cluster: with several roles, cordoned hosts, its quota and reservations."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from mesos_actor.actors.allocator.agent_pool import AgentPool
from mesos_actor.actors.allocator.drf_allocator import DrfAllocator
from mesos_actor.actors.allocator.filled_hosts import FilledHosts
from mesos_actor.actors.allocator.quota_book import DefaultLimit, QuotaBook
from mesos_actor.actors.allocator.team_book import TeamBook
from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.hosts import CordonAgent
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import reserve
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.world.containers import Run
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.actors.allocator.test_quota_book import quota
from tests.protocol.test_access import rule
from tests.simulation.checks.test_sharing import outcome, preempted, running, set_quotas, submit
from tests.simulation.checks.test_starvation import holders

ROLES = ("lab", "lab2", "*")


def two_teams(agents: int, roles: str = "lab lab2 *", **more: Any) -> SimCluster:
    """The team `lab` (eve, mallory) with `roles`, and the team `ads` (ann), which may also use `*`."""
    sim = cluster(agents=agents, resources="cpus:4;mem:1024;disk:1000", master={"demand_patience_ms": 1_000}, **more)
    lab = rule("@lab", members="eve mallory", roles=roles, users=":agent")
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, (lab, rule("ann", roles="ads *", users=":agent"))))
    sim.until(lambda: (leader := sim.leading()) is not None and leader.cluster.access.enforced)
    sim.until(lambda: sum(agent.registered for agent in sim.leader.cluster.agents.values()) == agents)
    return sim


def cordon(sim: SimCluster, number: int) -> None:
    agent_id = sim.agents[number].agent_id
    sim.clients.ask(lambda operation_id: CordonAgent(operation_id, agent_id))
    sim.until(lambda: not sim.leader.cluster.agents[agent_id].ready)


def settled(sim: SimCluster, *batches: SimFramework) -> int:
    """How many of their tasks run once nothing more starts."""
    sim.run(0.6)
    allocator = sim.leader.allocator
    assert isinstance(allocator, DrfAllocator)
    allocator.check()
    return sum(map(running, batches))


def honest_task_runs(sim: SimCluster, hosts: float) -> bool:
    """Whether a task of the team `ads` with this part of a host finishes at once."""
    size: dict[str, Any] = {"cpus": 4 * hosts, "mem": 1024 * hosts, "disk": 1000 * hosts}
    return outcome(sim, submit(sim, 1, 0.1, "ads", by="ann", **size), 1) == "finished"


def all_roles_count_together() -> None:
    sim = two_teams(4)
    keys = zip(ROLES, ("eve", "mallory", "eve"), strict=True)
    floods = [submit(sim, 6, 999, role, by=name) for role, name in keys]
    assert settled(sim, *floods) == 12
    refusals = (one for mine in floods for one in sim.leader.allocator.explain(mine.framework_id, sim.world.now_us))
    assert any(one.text.startswith("team 'lab' has cpus:12 in all its roles") for one in refusals)
    assert honest_task_runs(sim, 0.25)


def cordoned_hosts_do_not_count() -> None:
    sim = two_teams(4)
    before = submit(sim, 2, 999, "lab", by="eve", constraints=["hostname==host0"])
    assert settled(sim, before) == 2
    cordon(sim, 0)
    sim.agents[1].crash()
    sim.run(0.5)
    assert settled(sim, submit(sim, 99, 999, "lab", by="eve")) == 6, "the tasks on cordoned hosts do not count either"
    assert honest_task_runs(sim, 0.25)


def an_unused_guarantee_counts_and_can_be_used() -> None:
    sim = two_teams(2)
    set_quotas(sim, quota("lab/web", "cpus:2"))
    assert settled(sim, submit(sim, 99, 999, "*", by="eve")) == 4
    assert settled(sim, submit(sim, 99, 999, "lab/web", by="eve")) == 2
    assert honest_task_runs(sim, 0.25)


def two_teams_leave_room_in_a_shared_role() -> None:
    sim = two_teams(2)
    assert settled(sim, *(submit(sim, 5, 999, "*", by=name) for name in ("eve", "ann"))) == 6


def a_quota_does_not_allow_complementary_shapes(guarantees: str = "cpus:8;mem:2048", limits: str = "") -> None:
    sim = two_teams(4)
    set_quotas(sim, quota("lab", guarantees, limits))
    assert settled(sim, submit(sim, 2, 999, "lab", by="eve", cpus=4)) == 2
    assert settled(sim, submit(sim, 2, 999, "lab", by="eve", cpus=0.1, mem=992)) == 1
    assert honest_task_runs(sim, 1)


def test_an_own_limit_does_not_allow_complementary_shapes() -> None:
    a_quota_does_not_allow_complementary_shapes("", "cpus:14;mem:3500;disk:3500")


@pytest.mark.parametrize(("cpus", "guarantee", "tasks"), [(4, 16, 4), (3.1, 12.4, 4), (3.1, 12, 3)])
def test_a_guarantee_gets_the_hosts_that_it_needs(cpus: float, guarantee: float, tasks: int) -> None:
    sim = two_teams(4)
    set_quotas(sim, quota("lab", f"cpus:{guarantee}", "cpus:15.9" if guarantee < 16 else ""))
    assert settled(sim, submit(sim, 4, 999, "lab", by="eve", cpus=cpus)) == tasks


def test_a_gang_above_the_limit_of_its_team_is_offered_nothing_and_preempts_nothing() -> None:
    sim = two_teams(2)
    shared, low = submit(sim, 3, 999, "*", by="mallory"), submit(sim, 1, 999, "lab", by="eve")
    assert settled(sim, shared, low) == 4
    gang = submit(sim, 4, 999, "lab", 5, "eve", gang=True)
    sim.run(2)
    assert (running(gang), preempted(low)) == (0, 0)
    assert outcome(sim, submit(sim, 3, 0.1, "lab", 9, "eve", gang=True), 3) == "finished"


def test_a_team_that_preempts_itself_keeps_no_more_than_it_may_take() -> None:
    sim = two_teams(2, runs=lambda _: Run(duration_us=None, ignores_term=True))
    set_quotas(sim, quota("lab", limits="cpus:7.9"))
    for priority in (0, 1):
        for host in ("host0", "host1"):
            submit(sim, 1, 999, "lab", priority, "eve", cpus=3, kill_grace=30, constraints=[f"hostname=={host}"])
        sim.run(0.5)
    assert any(task.killed_by for agent in sim.leader.cluster.agents.values() for task in agent.tasks)
    assert settled(sim, submit(sim, 1, 999, "ads", by="ann")) == 1


def test_a_held_host_counts_as_filled() -> None:
    sim = two_teams(2)
    submit(sim, 99, 0.3, "ads", by="ann", max_running=1, constraints=["hostname==host1"])
    assert settled(sim, submit(sim, 1, 999, "ads", by="ann", constraints=["hostname==host0"])) == 1
    submit(sim, 1, 999, "lab", by="eve", cpus=4, constraints=["hostname==host0"])
    sim.until(lambda: holders(sim) == ["lab"], 20)
    assert (
        settled(sim, submit(sim, 1, 999, "lab", by="mallory", cpus=0.1, mem=900, constraints=["hostname==host1"])) == 0
    )


class Reserver(Framework):
    """Reserves all cpus of the first agent that it is offered, and then all memory that it can get on the others."""

    roles = ("lab",)
    first = ""

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.first = self.first or offer.agent_id
            name, free = "cpus" if offer.agent_id == self.first else "mem", offer.resources.unreserved()
            wanted = Resources(tuple(one for one in free if one.name == name))
            self.accept(offer, operations=[reserve(wanted, "lab")] if wanted else [], refuse_s=0.1)


def test_reservations_fill_hosts_too() -> None:
    sim = two_teams(2, "lab")
    set_quotas(sim, quota("lab", "cpus:4;mem:1024"))
    hostile = sim.add_framework(Reserver, principal="eve")
    settled(sim)
    hostile.crash()
    assert all(agent.total.reserved() for agent in sim.leader.cluster.agents.values())
    assert honest_task_runs(sim, 0.25)


def test_a_reserved_host_is_open_to_a_guarantee_whatever_others_spread() -> None:
    sim = two_teams(2)
    sim.add_agent("cpus(ads):4;mem(ads):1024;disk(ads):1000")
    set_quotas(sim, *(quota(role, "cpus:4;mem:1024") for role in ("lab", "ads")))
    spread = submit(sim, 3, 999, "lab", by="eve", cpus=0.1, constraints=["hostname:UNIQUE"])
    assert settled(sim, spread) == 2
    assert honest_task_runs(sim, 1)


@pytest.mark.parametrize("seed", range(8))
def test_whatever_one_team_runs_a_quarter_of_a_host_is_left(seed: int) -> None:
    rng = random.Random(seed)
    sim = two_teams(hosts := rng.randint(3, 5))
    if rng.random() < 0.5:
        cordon(sim, hosts := hosts - 1)
    guarantee, limit = (rng.choice(("", f"cpus:{part * hosts};mem:{256 * part * hosts}")) for part in (2, 3))
    if guarantee or limit:
        set_quotas(sim, quota("lab", guarantee, limit))
    for number in range(hosts + 2):
        size = rng.choice(({"cpus": 4}, {"cpus": 0.1, "mem": 992}, {"cpus": 0.1, "disk": 1000}))
        place = [f"hostname==host{number % hosts}"]
        submit(
            sim, 1, 999, rng.choice(ROLES), rng.randrange(2), rng.choice(("eve", "mallory")), constraints=place, **size
        )
    settled(sim)
    assert honest_task_runs(sim, 0.25)


# -- planted bugs

_COUNT = TeamBook.count


def _count_inactive_agents(self: TeamBook, pool: AgentPool) -> object:
    was_active, pool.active = pool.active, True
    use, pool.active = _COUNT(self, pool), was_active
    return use


AMOUNTS, HOSTS = "no-team-takes-everything", "no-team-fills-every-host"
PLANTED: list[tuple[str, Callable[[], None], object, str, object]] = [
    (AMOUNTS, all_roles_count_together, DefaultLimit, "team_of", lambda _self, _principal, role: role),
    (AMOUNTS, cordoned_hosts_do_not_count, TeamBook, "count", _count_inactive_agents),
    (AMOUNTS, an_unused_guarantee_counts_and_can_be_used, TeamBook, "_taken", lambda self, team: self.held[team]),
    (HOSTS, a_quota_does_not_allow_complementary_shapes, FilledHosts, "most", lambda self, _: len(self.hosts)),
    (
        "quotas-hold: .* default",
        two_teams_leave_room_in_a_shared_role,
        QuotaBook,
        "set_default_limits",
        lambda *_: None,
    ),
]


@pytest.mark.parametrize("case", PLANTED, ids=[case[1].__name__ for case in PLANTED])
def test_a_scenario_passes_and_its_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, case: tuple[str, Callable[[], None], object, str, object]
) -> None:
    found, scenario, owner, name, bug = case
    scenario()
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(InvariantViolation, match=found):
        scenario()
