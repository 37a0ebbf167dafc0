"""A host that fails every task is set aside. Bad work and hostile frameworks take no healthy host from anybody."""

import random
from collections import Counter
from typing import Any

import pytest

from mesos_actor.actors.master_parts import quarantine
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.state import entries
from mesos_actor.actors.master_parts.state.suspects import Suspect
from mesos_actor.actors.task_history import BRIEF_TEXT
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.hosts import UncordonAgent
from mesos_actor.simulation.world.commands import Run
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import SimCluster, cluster
from tests.actors.master_parts.problems.listing import rows, titles
from tests.features.jobs.job_cluster import ask, outcome, submit
from tests.protocol.access_rules import rule
from tests.repetitions import thorough
from tests.simulation.cluster.competing_teams import set_teams

FAILS, WORKS = Run(duration_us=150_000, exit_status=1), Run(duration_us=3_000_000)


class Hosts:
    """Three hosts. On the last, the programs in `failing` fail quickly; `random` fails at the rate in its argument."""

    def __init__(self, *failing: str, **master: Any) -> None:
        self.failing, self.launches, self.rng = set(failing), Counter[str](), random.Random(1)
        self.sim: SimCluster = cluster(agents=2, resources="cpus:2;mem:1024", runs=self._run, master=master)
        self.last = self.sim.add_agent("cpus:2;mem:1024", runs=self._run_on_last)

    def _run(self, launch: LaunchContainer) -> Run:
        program, rate = launch.command.argv
        return FAILS if program == "random" and self.rng.random() < float(rate) else WORKS

    def _run_on_last(self, launch: LaunchContainer) -> Run:
        self.launches[launch.command.argv[0]] += 1
        return FAILS if launch.command.argv[0] in self.failing else self._run(launch)

    def batch(self, program: str, principal: str, instances: int = 40, rate: float = 0, **more: Any) -> FrameworkId:
        task = {"name": "t", "command": [program, str(rate)], "cpus": 1, "instances": instances, "retries": 500}
        role = more.pop("role", "*")
        return submit(self.sim, "batch", {"name": program, "role": role, "task": [task | more]}, principal)

    def events(self) -> list[str]:
        return [event.kind for event in self.sim.leader.led.tables.journal.topics["cluster"]][4:]


@pytest.mark.slow
def test_a_broken_host_is_withheld_from_a_batch_and_is_tried_again_less_and_less_often() -> None:
    hosts = Hosts("work", quarantine_ms=10_000)
    batch = hosts.batch("work", "ann", instances=80)
    hosts.sim.run(5)

    (problem,) = rows(hosts.sim, "problems")
    assert problem["kind"] == "agent-withheld"
    assert problem["command"] == "mesos-actor cordon agent2"
    assert "status 1" in problem["text"]
    assert outcome(hosts.sim, batch) == "finished"
    assert hosts.events() == ["agent-withheld"] * 3  # for 10, 20 and 40 s
    assert hosts.launches["work"] < 80


@pytest.mark.slow
def test_without_the_quarantine_the_same_host_takes_attempt_after_attempt() -> None:
    hosts = Hosts("work", quarantine_failures=0)
    hosts.batch("work", "ann")
    hosts.sim.run(5)

    assert hosts.launches["work"] > 50
    assert titles(hosts.sim) == []


def quarantined(hosts: Hosts, *principals: str) -> bool:
    for number, principal in enumerate(principals):
        role = f"r{number}" if principals.count(principal) > 1 else "*"  # in one role, a user's jobs run in turn
        hosts.batch("work", principal, instances=100, role=role)
    hosts.sim.run(12)
    return hosts.sim.leader.cluster.agents[hosts.last.agent_id].quarantine is not None


@pytest.mark.slow
@pytest.mark.parametrize("principals", [("ann", "bob"), ("cluster", "cluster")])
def test_independent_frameworks_quarantine_a_host_for_all_until_an_operator_releases_it(principals: Any) -> None:
    hosts = Hosts("work", "third")
    assert quarantined(hosts, *principals)
    hosts.batch("third", "eve")
    hosts.sim.run(5)

    assert titles(hosts.sim) == [("critical", "agent-quarantined", "agent2 fails every task quickly")]
    assert [one["kind"] for row in rows(hosts.sim, "agents") for one in row["conditions"]] == ["quarantine"]
    assert hosts.launches["third"] == 0
    hosts.failing.clear()
    before = hosts.launches.total()
    ask(hosts.sim, UncordonAgent(OperationId("u"), hosts.last.agent_id), "cluster")
    hosts.sim.run(1)
    assert titles(hosts.sim) == []
    assert hosts.events()[-1] == "agent-released"
    assert hosts.launches.total() == before + 2


@pytest.mark.slow
def test_a_repaired_host_returns_by_itself() -> None:
    hosts = Hosts("work", quarantine_ms=10_000)
    assert quarantined(hosts, "ann", "bob")
    hosts.failing.clear()
    hosts.sim.run(25)

    assert titles(hosts.sim) == []
    assert hosts.sim.leader.cluster.suspects == {}


@pytest.mark.slow
def test_two_keys_of_one_team_do_not_quarantine_a_host() -> None:
    hosts = Hosts("work")
    hosts.batch("work", "eve", instances=100, role="lab")
    hosts.batch("work", "lars", instances=100, role="lab/x")

    assert not quarantined(hosts)
    assert hosts.events().count("agent-withheld") == 2


@pytest.mark.slow
def test_two_keys_of_one_team_do_not_quarantine_a_host_from_the_shared_role() -> None:
    hosts = Hosts("work")
    rules = (rule("@lab", members="eve lars", roles="lab *", users=":agent"),)
    hosts.sim.clients.ask(lambda name: ChangeAccess(name, rules))
    hosts.sim.run(1)

    assert not quarantined(hosts, "eve", "lars")
    assert hosts.events().count("agent-withheld") == 2


@pytest.mark.slow
def test_a_principal_that_frames_a_host_with_many_frameworks_loses_it_only_for_these() -> None:
    hosts = Hosts("work")
    assert not quarantined(hosts, "eve", "eve", "eve")
    assert hosts.events().count("agent-withheld") == 3
    hosts.batch("honest", "ann")
    hosts.sim.run(1)

    assert hosts.launches["honest"] >= 1


@pytest.mark.slow
@pytest.mark.parametrize("rate", [1, 0.6, *thorough([0.9])])
def test_work_that_fails_everywhere_sets_no_host_aside(rate: float) -> None:
    hosts = Hosts()
    for principal in ("ann", "bob"):
        hosts.batch("random", principal, rate=rate)
    hosts.sim.run(3 if rate == 1 else 12)

    assert hosts.launches["random"] > 15
    assert hosts.events() == []
    assert titles(hosts.sim) == []


def test_a_host_that_ends_batch_after_batch_at_their_first_failure_is_reported() -> None:
    hosts = Hosts("work")
    for _ in range(3):
        assert outcome(hosts.sim, hosts.batch("work", "ann", retries=0, max_failures=0)).startswith("failed")

    assert titles(hosts.sim) == [("warning", "agent-failing", "agent2 fails every task quickly")]


@pytest.mark.parametrize(
    ("owner", "name", "bug", "text"),
    [
        (Suspect, "has_independent_blames", lambda self, _: bool(self.blames), "on the word of eve alone"),
        (Offers, "_without_withheld", lambda self, ctx, allocations: allocations, "which is set aside"),
        (quarantine, "hosts_at_fault", lambda streaks, others, good: list(streaks), "without evidence"),
    ],
)
def test_planted_bugs_are_found(monkeypatch: pytest.MonkeyPatch, owner: Any, name: str, bug: Any, text: str) -> None:
    monkeypatch.setattr(owner, name, bug)
    hosts = Hosts("work")
    with pytest.raises(InvariantViolation, match=text):
        hosts.batch("work", "eve", constraints=["hostname==agent2"] if name == "hosts_at_fault" else [])
        hosts.sim.run(10)


@pytest.mark.parametrize("remembered", [0, 1])
def test_a_streak_keeps_nothing_large_of_a_teams_forgotten_framework(
    monkeypatch: pytest.MonkeyPatch, remembered: int
) -> None:
    monkeypatch.setattr(entries, "MAX_SMALL_BYTES", 0)  # the text of the failure is then large
    fails = Run(fails="spawn", text="x" * 400)
    sim = cluster(agents=1, runs=lambda _: fails, master={"max_completed_frameworks": remembered})
    set_teams(sim)
    for _ in range(2):
        spec = {"name": "b", "role": "lab", "task": [{"name": "t", "command": ["x"]}]}
        outcome(sim, submit(sim, "batch", spec, "eve"))

    (suspect,) = sim.leader.cluster.suspects.values()
    task, framework, _ = suspect.streak[0]
    assert len(task.history[-1][3]) == BRIEF_TEXT
    assert not (task.size_bytes or framework.completed or framework.info.labels)
