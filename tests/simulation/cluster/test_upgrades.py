"""A new key is never ignored, and is not stored before the upgrade is finished. `umask` plays the new key."""

import random
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor import Command, Framework, Offer, Resources, Status, Task
from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.constraints import parse_constraint
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.hosting.submission import SUBMISSION, Submission, read_state
from mesos_actor.features.jobs.specs import task_shape
from mesos_actor.features.jobs.specs.conversion import convert
from mesos_actor.features.jobs.specs.cron import CronTiming
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import OperationId, Role, TaskId
from mesos_actor.protocol.messages.access import AccessRule
from mesos_actor.protocol.messages.clients import FinishUpgrade, SetRoleWeight
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import AgentInfo
from mesos_actor.raft.membership import Membership
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.plan import Plan
from mesos_actor.testing import cluster, faults
from tests.features.jobs.job_cluster import ask, data_of, outcome, rows, submission, submit

OLD = releases.THIS
NEW = OLD._replace(minor=OLD.minor + 1)
FINISH = FinishUpgrade(OperationId("finish"), str(NEW))


def batch(**keys: Any) -> dict[str, Any]:
    return {"name": "b", "task": [{"name": "t", "command": ["sleep", "2"], "instances": 8, "umask": "027", **keys}]}


class Scene:
    """The masters of an old cluster have got the new release, and so has agent1. agent0 lags."""

    def __init__(self, patch: pytest.MonkeyPatch, plan: Plan | None = None) -> None:
        self.sim = cluster(agents=0, masters=3, plan=plan)
        for release in (OLD, NEW):
            self.sim.add_agent(settings={"version": f"{release}.3"})
        self.sim.run(3)

        patch.setattr(releases, "THIS", NEW)
        patch.setattr(releases, "ADDITIONS", frozenset({"Shape.umask", "Command.umask", "SetWeight"}))
        for master in self.sim.masters:
            master.crash()
            master.start()
            self.sim.run(5)

        self.hosts_of_launches: set[str] = set()
        self.sim.world.listen(LaunchContainer, lambda host, _launch: self.hosts_of_launches.add(host))


class Heedless(Framework):
    """Launches one task with the new field on each host, whatever its release."""

    def __init__(self) -> None:
        self.messages: dict[str, str] = {}

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if offer.hostname in self.messages:
                self.decline(offer)
            else:
                self.messages[offer.hostname] = ""
                task = Task(
                    task_id=TaskId(offer.hostname),
                    resources=Resources.of(cpus=1, mem=32),
                    command=Command(("true",), umask=0o27),
                )
                self.accept(offer, [task])

    def on_update(self, status: Status) -> None:
        self.messages[status.task_id] = status.message


def titles(sim: SimCluster) -> list[str]:
    return [problem["title"] for problem in rows(sim, "problems", "cluster")]


def announce_releases(patch: pytest.MonkeyPatch, name: str, own: releases.Release, others: releases.Release) -> None:
    """Let the master `name` tell its peers of another release than the rest do."""
    origin = Membership.origin
    patch.setattr(
        Membership,
        "origin",
        lambda members, term: replace(
            origin(members, term), release=str(own if members.identity.member == name else others)
        ),
    )


def draw_faults(rng: random.Random) -> Iterator[faults.AnyFault]:
    for host in ("master0", "master1", "master2", "agent0", "agent1"):
        kind: Callable[[str, int, int], faults.AnyFault] = rng.choice([faults.Crash, faults.Pause, faults.Isolate])
        yield kind(host, rng.randrange(20 * SECOND_US, 35 * SECOND_US), rng.randrange(1, 10 * SECOND_US))


def live_through_an_upgrade(patch: pytest.MonkeyPatch, seed: int) -> None:
    rng = random.Random(seed)
    scene = Scene(patch, Plan.of(list(draw_faults(rng))))
    sim = scene.sim
    sim.run(rng.uniform(0, 15))

    assert "finish-upgrade" in ask(sim, submission(sim, "batch", batch())).text, "it is stored too early"
    for _attempt in range(30):
        if "does not answer" not in ask(sim, FINISH, "cluster").text:
            break
        sim.run(5)

    for master in sim.masters:
        master.crash()
        master.start()
    end = outcome(sim, submit(sim, "batch", batch()))
    sim.run(60)

    sim.check()
    assert end.startswith("finished")
    assert scene.hosts_of_launches == {"agent1"}, "the key is ignored"
    assert {agent.actor.registration.cluster_release for agent in sim.agents} == {NEW}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_a_new_key_waits_for_the_finish_and_then_avoids_old_hosts(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    live_through_an_upgrade(monkeypatch, seed)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "bug", "harm"),
    [
        (ClusterState, "addition_error", lambda *_: "", "it is stored too early"),
        (task_shape, "release_constraints", lambda _spec: (), "outcomes-are-true"),
        (AgentInfo, "release", NEW, "the key is ignored"),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, bug: object, harm: str
) -> None:
    monkeypatch.setattr(owner, name, bug)

    with pytest.raises(AssertionError, match=harm):
        live_through_an_upgrade(monkeypatch, 0)


def test_before_the_finish_nothing_new_is_launched_or_stored(monkeypatch: pytest.MonkeyPatch) -> None:
    scene = Scene(monkeypatch)
    sim = scene.sim
    weight = SetRoleWeight(OperationId("weight"), Role("lab"), 2_000)

    assert titles(sim) == [f"1 host lacks release {NEW}", f"The upgrade to {NEW} is not finished"]
    assert "finish-upgrade" in ask(sim, weight, "cluster").text
    early = Heedless()
    sim.add_framework(early)
    sim.run(10)
    assert "finish-upgrade" in early.messages["agent1"]
    assert not scene.hosts_of_launches

    for _repeat in range(2):
        data_of(ask(sim, FINISH, "cluster"))
    data_of(ask(sim, weight, "cluster"))
    late = Heedless()
    sim.add_framework(late)
    sim.run(10)
    assert f"needs mesos-actor {NEW}" in late.messages["agent0"]
    assert scene.hosts_of_launches == {"agent1"}


def test_a_waiting_program_with_a_new_key_is_refused_although_no_host_suits(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = Scene(monkeypatch).sim
    early = Batch(batch_spec(batch(constraints=["hostname==agent0"])))
    errors: list[object] = []
    monkeypatch.setattr(early, "on_error", lambda *error: errors.append(error))
    sim.add_framework(early)
    sim.run(5)
    assert "umask: is new" in str(errors)

    data_of(ask(sim, FINISH, "cluster"))
    late = Batch(batch_spec(batch()))
    sim.add_framework(late)
    sim.run(60)
    assert late.state.outcome == "finished"


def test_a_new_key_in_the_services_of_a_batch_is_refused_too(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = Scene(monkeypatch).sim
    workers = {"name": "w", "command": ["sleep", "9"], "umask": "027"}
    driver = batch(umask="", instances=1) | {"service": [workers]}

    assert "umask: is new" in ask(sim, submission(sim, "batch", driver)).text


def test_a_new_key_in_a_service_or_a_cron_job_is_refused_too(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = Scene(monkeypatch).sim
    service = {"name": "w", "command": ["sleep", "9"], "umask": "027"}
    cron_job = batch() | {"schedule": "* * * * *"}

    assert "umask: is new" in ask(sim, submission(sim, "service", service)).text
    assert "umask: is new" in ask(sim, submission(sim, "cron", cron_job)).text


def test_an_older_client_is_told_which_release_can_read_a_job() -> None:
    stored = msgspec.json.encode(Submission("batch", batch(teleport=True), release=str(NEW)))

    with pytest.raises(InvalidInput, match=f"install mesos-actor {NEW} for this client"):
        read_state({SUBMISSION: stored})


def test_a_mistake_in_a_key_that_is_unset_by_default_is_explained() -> None:
    class Table(msgspec.Struct):
        niceness: int | msgspec.UnsetType = msgspec.UNSET

    with pytest.raises(InvalidInput, match=r"^niceness: .*whole number"):
        convert({"niceness": "high"}, Table)


def test_why_names_the_release_that_a_waiting_job_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = Scene(monkeypatch).sim
    data_of(ask(sim, FINISH, "cluster"))

    job = submit(sim, "batch", batch(constraints=["hostname==agent0"]))
    sim.run(5)

    texts = [refusal.text for refusal in sim.leader.scheduling.explain(job, 0)]
    assert f"mesos-actor>={NEW}: the host or its launcher has mesos-actor {OLD}" in texts


def test_only_an_operator_of_the_new_release_finishes_and_only_with_all_masters(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sim = Scene(monkeypatch).sim
    assert ask(sim, FINISH, "ann").reason == "unauthorized"
    assert f"this command {OLD}" in ask(sim, replace(FINISH, release=str(OLD)), "cluster").text

    follower = next(master for master in sim.masters if not master.leads)
    name = follower.replica.name
    follower.crash()
    sim.run(3)
    assert f"Master {name} does not answer" in ask(sim, FINISH, "cluster").text

    announce_releases(monkeypatch, name, OLD, others=NEW)
    follower.start()
    sim.run(5)
    assert f"Master {name} runs mesos-actor {OLD}" in ask(sim, FINISH, "cluster").text
    assert titles(sim) == [f"1 master lacks release {NEW}", f"1 host lacks release {NEW}"]


def test_a_leader_that_lags_does_not_call_the_upgrade_finished(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(agents=0, masters=3)
    sim.run(3)
    finish = replace(FINISH, release=str(OLD))
    data_of(ask(sim, finish, "cluster"))

    follower = next(master for master in sim.masters if not master.leads)
    announce_releases(monkeypatch, follower.replica.name, NEW, others=OLD)
    follower.crash()
    follower.start()
    sim.run(5)

    assert f"install mesos-actor {NEW} on all masters" in ask(sim, finish, "cluster").text


def test_a_newer_host_that_is_away_calls_for_no_upgrade() -> None:
    sim = cluster(agents=0)
    sim.add_agent(settings={"version": f"{NEW}.0"})
    sim.run(3)
    assert f"1 master lacks release {NEW}" in titles(sim)

    sim.agents[0].crash()
    sim.run(3)
    assert f"1 master lacks release {NEW}" not in titles(sim)


def test_a_new_value_of_an_old_key_is_an_addition(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        releases, "ADDED_VALUES", {"AccessRule": ("rights", "kill"), "CronTiming": ("overlap", "queue")}
    )

    assert releases.find_addition([AccessRule("ann", rights=("view", "kill"))]) == 'rights = "kill"'
    assert releases.find_addition(CronTiming(schedule="@daily", overlap="queue")) == 'overlap = "queue"'
    assert releases.find_addition([AccessRule("ann", rights=("view",)), CronTiming(schedule="@daily")]) == ""


def test_releases_are_not_compared_as_decimals() -> None:
    assert parse_constraint("mesos-actor>=0.9").holds_at({"mesos-actor": "0.10"})
    assert not parse_constraint("mesos-actor>=0.10").holds_at({"mesos-actor": "0.9"})
