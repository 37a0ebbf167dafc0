"""Revocable resources in a simulated cluster: lent by real usage, and taken back."""

import pytest

from mesos_actor import Framework
from mesos_actor.actors.agent_parts.oversubscription import Oversubscription
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.features.mesos_api.conversion.translation import resources_of
from mesos_actor.isolation.cgroups.isolator import limits_of
from mesos_actor.isolation.cgroups.limits import weight_of
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import MIB, Resources
from mesos_actor.protocol.validation.rules import task_error
from mesos_actor.testing import InvariantViolation, Run, SimCluster, cluster
from tests.actors.master_parts.scheduling.quotas import quota
from tests.actors.master_world import task
from tests.simulation.checks.sharing_scene import outcome, preempted, running, set_quotas, submit

IDLE, BUSY, LARGE = 1_001, 1_002, 1_003
"""Durations of `sleep` that choose a behaviour."""


def runs(launch: LaunchContainer) -> Run:
    seconds = float(launch.command.argv[1])
    cpus_milli, rss_bytes = 0 if seconds in (IDLE, LARGE) else 1_000, (800 if seconds == LARGE else 1) * MIB
    return Run(duration_us=round(seconds * 1e6), cpus_milli=cpus_milli, rss_bytes=rss_bytes)


def lending(permille: int = 800) -> SimCluster:
    return cluster(agents=1, runs=runs, agent={"oversubscription_permille": permille})


def idle_resources_are_lent_and_taken_back(seconds: int = BUSY) -> None:
    sim = lending()
    submit(sim, 1, IDLE, "web", cpus=2)
    sim.run(25)
    set_quotas(sim, quota("web", "cpus:4"), quota("batch", limits="cpus:0.001"))
    scavenger, plain = submit(sim, 4, 60, "batch", revocable=True), submit(sim, 1, 1, "other")
    sim.run(3)
    assert running(scavenger) == 3
    assert running(plain) == 0
    needy = submit(sim, 2, seconds, "web")
    sim.until(lambda: running(needy) > 0, 0.1)
    sim.run(20)
    assert running(scavenger) == (1 if seconds == BUSY else 3)
    assert preempted(scavenger) == (2 if seconds == BUSY else 0)
    assert outcome(sim, scavenger, 400) == "finished"


@pytest.mark.slow
def test_a_busy_task_takes_its_cpus_back_and_an_idle_one_does_not() -> None:
    idle_resources_are_lent_and_taken_back()
    idle_resources_are_lent_and_taken_back(seconds=IDLE)


def test_memory_is_taken_back_without_a_master() -> None:
    sim = lending()
    scavenger = submit(sim, 1, LARGE, revocable=True, mem=800)
    sim.until(lambda: running(scavenger) == 1)
    regular = submit(sim, 1, LARGE, mem=1_000)
    sim.until(lambda: running(regular) == 1, 0.1)
    sim.master.crash()
    sim.run(3)
    assert len(sim.agents[0].running()) == 1
    sim.master.start()
    sim.until(lambda: preempted(scavenger) == 1)
    assert running(regular) == 1


def test_nothing_is_lent_by_default_and_a_quota_can_limit_it() -> None:
    for permille, expected in ((0, 0), (1_000, 2)):
        sim = lending(permille)
        set_quotas(sim, quota("*", limits="cpus_revocable:2"))
        scavenger = submit(sim, 4, 60, revocable=True)
        sim.run(10)
        assert running(scavenger) == expected


def test_mesos_form_and_validation() -> None:
    lent = Resources.parse("cpus:1.5;mem:32").as_revocable()
    assert lent.to_json()[0] == {
        "name": "cpus",
        "type": "SCALAR",
        "scalar": {"value": 1.5},
        "role": "*",
        "revocable": {},
    }
    assert resources_of(lent.to_json()) == Resources.parse(str(lent)) == lent
    assert (lent + Resources.of(cpus=1)).take(Resources.of(cpus=2)) is None
    assert "both revocable and non-revocable" in str(task_error(task(resources=lent + Resources.of(cpus=1)), {}, {}))


def test_revocable_cpus_have_the_least_weight() -> None:
    def weight(resources: Resources) -> int:
        launch = LaunchContainer(ContainerId("c"), FrameworkId("f"), Command(("true",)), resources)
        return weight_of(limits_of(launch).cpus_request_milli)

    assert [weight(one) for one in (Resources.of(cpus=2), Resources.of(cpus=2).as_revocable())] == [200, 1]


def test_an_agent_that_takes_nothing_back_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Oversubscription, "_preempt", lambda *_: None)
    with pytest.raises(InvariantViolation, match="lent-resources-return"):
        idle_resources_are_lent_and_taken_back()


def test_revocable_resources_offered_to_everybody_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Host, "offerable", lambda self, client: (self.free, self.free_vector))
    sim = lending()
    sim.run(5)
    sim.add_framework(Framework)  # it declares no demand, and so is offered all of a host
    with pytest.raises(InvariantViolation, match="only-spare-resources-are-lent"):
        sim.run(1)
