"""One team tries to fill the leader's memory, and to multiply its limits by its keys."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import pytest
from msgspec.structs import replace

from mesos_actor import Executor
from mesos_actor.actors.allocator.interface import Refusal
from mesos_actor.actors.framework import Framework, command_task, executor_task
from mesos_actor.actors.master_parts.inspection.explanations import _without_names
from mesos_actor.actors.master_parts.tables.team_memory import TeamMemory
from mesos_actor.protocol.ids import AgentId, ExecutorId, OperationId, Role
from mesos_actor.protocol.messages.jobs import SubmitJob
from mesos_actor.protocol.messages.scheduler import Subscribe, Subscribed
from mesos_actor.protocol.messages.values import FrameworkInfo, Offer, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import SimCluster
from tests.features.jobs import job_cluster
from tests.simulation.checks.test_sharing import outcome, running, submit
from tests.simulation.checks.test_starvation import among_teams
from tests.simulation.cluster.test_team_bounds import Deaf, Talkative
from tests.simulation.cluster.test_teams import ask
from tests.simulation.workloads import worker

SIZE, LABELS = Resources.of(cpus=0.1, mem=32), {"x": "y" * 10_000}


class Hearing(Deaf):
    manual_acknowledge = False


class AllAtOnce(Hearing):
    def on_offers(self, offers: Sequence[Offer]) -> None:
        tasks, self.left = self.left, []
        self.accept(offers[0], tasks, refuse_s=60)


def with_data(name: str) -> Task:
    return executor_task(name, replace(worker("w"), executor_id=ExecutorId(name), data=bytes(10_000)), SIZE)


ATTACKS: dict[str, tuple[type[Deaf], Callable[[str], Task], str]] = {
    "labels": (Deaf, lambda name: replace(command_task(name, ["true"], SIZE), labels=LABELS), "take_task_room"),
    "executors": (Hearing, with_data, "take_task_room"),
    "updates": (Deaf, lambda name: executor_task(name, worker("w"), SIZE), "take_update_room"),
    "ended": (Hearing, lambda name: replace(command_task(name, ["true"], SIZE), labels=LABELS), "add_past"),
    "refusals": (Hearing, lambda name: command_task(name + "/" * 990, ["true"], SIZE), "add_past"),
}
BUGS: dict[str, Callable[..., object]] = {
    "take_task_room": lambda *given: len(given[3]),
    "take_update_room": lambda *_: True,
    "add_past": lambda *_: None,
}


def attacked(name: str) -> tuple[SimCluster, list[str]]:
    """The cluster after an attack with two keys, and the messages of the attackers' dropped tasks."""
    sim, (kind, make, _) = among_teams(2, max_memory_bytes_per_team=40_000), ATTACKS[name]
    sim.add_executor("w", Talkative)
    own = [
        sim.add_framework(partial(kind, "lab", [make(f"{key}{number}") for number in range(6)]), principal=key)
        for key in ("eve", "mallory")
    ]
    sim.run(5)
    return sim, [status.message for one in own for status in one.statuses if status.state is TaskState.DROPPED]


@pytest.mark.parametrize("name", ATTACKS)
def test_a_team_stays_within_its_memory_and_another_has_its_own(name: str) -> None:
    sim, dropped = attacked(name)

    assert any("max_memory_bytes_per_team (40000)" in text for text in dropped) or name not in ("labels", "executors")
    assert outcome(sim, submit(sim, 3, 0.1, "ads", by="ann", cpus=0.1), 3) == "finished"


@pytest.mark.parametrize("name", ATTACKS)
def test_a_planted_bug_is_found(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setattr(TeamMemory, ATTACKS[name][2], BUGS[ATTACKS[name][2]])
    with pytest.raises(InvariantViolation, match="teams-memory-is-bounded"):
        attacked(name)


class Wordy(Executor):
    def on_launch(self, task: Task) -> None:
        for _ in range(15):
            self.update(task.task_id, TaskState.RUNNING, message="x" * 500)


class Picky(Framework):
    roles = ("lab",)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.decline(offer, refuse_s=60, why="x" * 200)


def keeps_changes() -> None:
    sim = among_teams(1, max_memory_bytes_per_team=8_000)
    sim.add_executor("w", Wordy)
    tasks = [executor_task(f"t{number}", worker("w"), SIZE) for number in range(2)]
    sim.add_framework(partial(AllAtOnce, "lab", tasks), principal="eve")
    sim.run(5)
    (framework,) = sim.leader.cluster.frameworks.values()
    assert [task.state for task in framework.tasks.values()] == [TaskState.RUNNING] * 2


def keeps_reasons() -> None:
    sim = among_teams(6, max_memory_bytes_per_team=4_000)
    for key in ("eve", "mallory"):
        sim.add_framework(Picky, principal=key)
    sim.run(2)
    assert all(one.declines for one in sim.leader.cluster.frameworks.values())


@pytest.mark.parametrize(("attack", "guard"), [(keeps_changes, "add_change"), (keeps_reasons, "add_decline")])
def test_changes_of_state_and_decline_reasons_are_bounded(
    monkeypatch: pytest.MonkeyPatch, attack: Callable[[], None], guard: str
) -> None:
    attack()
    monkeypatch.setattr(TeamMemory, guard, lambda *_: None)
    with pytest.raises(InvariantViolation, match="teams-memory-is-bounded"):
        attack()


def test_a_teams_framework_has_few_labels() -> None:
    sim = among_teams(0)
    infos = (FrameworkInfo("f", roles=(Role("lab"),), labels=dict.fromkeys(map(str, range(n)), "")) for n in (100, 101))

    assert [isinstance(ask(sim, "eve", Subscribe(info)), Subscribed) for info in infos] == [True, False]


def test_the_keys_of_a_team_share_its_scheduler_processes() -> None:
    sim = among_teams(1, max_scheduler_processes_per_team=1)

    def job(key: str, role: str) -> SubmitJob:
        spec = {"name": key, "role": role, "task": [{"name": "t", "command": ["sleep", "3"], "cpus": 0.1}]}
        return job_cluster.submission(sim, "batch", spec)

    def refusal(key: str, role: str) -> str:
        return job_cluster.ask(sim, job(key, role), key).reason

    assert [refusal("eve", "lab"), refusal("mallory", "lab"), refusal("eve", "lab")] == ["", "full", ""]
    assert refusal("ann", "ads") == ""
    sim.run(8)
    assert refusal("mallory", "lab") == ""
    sim.run(1)
    assert sorted(host.principal for host in job_cluster.processes(sim)) == ["ann", "mallory"]


def test_updates_that_found_no_room_arrive_once_there_is_some() -> None:
    sim, _ = attacked("updates")
    eve, mallory = sim.leader.cluster.frameworks.values()
    before = sum(len(task.waiting) for task in eve.tasks.values())
    next(one for one in sim.frameworks if one.framework.framework_id == mallory.framework_id).crash()

    sim.until(lambda: sum(len(task.waiting) for task in eve.tasks.values()) > before, 120)


def test_a_batch_ends_although_its_team_has_room_for_few_tasks_at_once() -> None:
    sim = among_teams(1, max_memory_bytes_per_team=4_000)

    assert outcome(sim, submit(sim, 8, 0.1, "lab", by="eve", cpus=0.1), 30) == "finished"


def test_the_keys_of_a_team_share_the_limit_on_tasks() -> None:
    sim, jobs = among_teams(1, max_tasks_per_principal=2), []
    for key, role in (("eve", "lab"), ("mallory", "lab"), ("ann", "ads")):
        jobs.append(submit(sim, 3, 99, role, by=key, cpus=0.1))
        sim.run(2)

    assert list(map(running, jobs)) == [2, 0, 2]


@pytest.mark.parametrize("limit", [{"max_frameworks_per_principal": 1}, {"max_registry_bytes_per_principal": 3_000}])
def test_the_keys_of_a_team_share_the_limits_of_the_registry(limit: dict[str, int]) -> None:
    sim = among_teams(0, **limit)

    def subscribes(key: str, role: str) -> bool:
        info = FrameworkInfo("f", roles=(Role(role),), labels={"x": "y" * 2_000}, failover_timeout_ms=60_000)
        return isinstance(ask(sim, key, Subscribe(info, operation_id=OperationId(key))), Subscribed)

    assert [subscribes("eve", "lab"), subscribes("mallory", "lab"), subscribes("ann", "ads")] == [True, False, True]


@pytest.mark.parametrize("reason", ["a-new-reason", "quota"])
def test_why_hides_a_text_that_is_not_known_to_name_nobody(reason: str) -> None:
    assert "ads" not in _without_names(Refusal(AgentId("a"), Role("lab"), reason, "ads has it")).text
