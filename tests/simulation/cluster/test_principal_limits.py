"""One key tries to fill the leader's memory, and a team to multiply its limits by its keys."""

from collections.abc import Callable, Sequence
from functools import partial

import pytest
from msgspec.structs import replace

from mesos_actor import Executor
from mesos_actor.actors.framework import command_task, executor_task
from mesos_actor.actors.master_parts.access.principal_limits import NO_LIMIT, PrincipalLimits
from mesos_actor.actors.master_parts.problems.explanations import _without_names
from mesos_actor.actors.master_parts.scheduling import Refusal
from mesos_actor.protocol.ids import AgentId, ExecutorId, OperationId, Principal, Role
from mesos_actor.protocol.messages.reload import ApplySettings
from mesos_actor.protocol.messages.scheduler import Subscribe, Subscribed
from mesos_actor.protocol.messages.values import FrameworkInfo, Offer, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.build import cluster
from mesos_actor.testing import SimCluster
from tests.simulation.checks.sharing_scene import outcome, running, submit
from tests.simulation.cluster.competing_teams import among_teams
from tests.simulation.cluster.team_scene import ask
from tests.simulation.cluster.unruly_schedulers import Deaf, Talkative, why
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


LIMIT_BYTES = 25_000
ATTACKS: dict[str, tuple[type[Deaf], Callable[[str], Task]]] = {
    "labels": (Deaf, lambda name: replace(command_task(name, ["true"], SIZE), labels=LABELS)),
    "executors": (Hearing, with_data),
    "updates": (Deaf, lambda name: executor_task(name, worker("w"), SIZE)),
    "ended": (Hearing, lambda name: replace(command_task(name, ["true"], SIZE), labels=LABELS)),
    "refusals": (Hearing, lambda name: command_task(name + "/" * 990, ["true"], SIZE)),
}


def attacked(name: str, limit_bytes: int = LIMIT_BYTES) -> SimCluster:
    """A cluster without an access table, after eve has launched nine tasks of up to 10 kB."""
    sim, (kind, make) = cluster(agents=2, master={"max_task_bytes_per_principal": limit_bytes}), ATTACKS[name]
    sim.add_executor("w", Talkative)
    sim.add_framework(partial(kind, "lab", [make(f"t{number}") for number in range(9)]), principal="eve")
    sim.run(5)
    return sim


def kept_bytes(sim: SimCluster) -> int:
    """The labels, data and texts in the leader's tables, by a count of its own."""
    (one,), agents = sim.leader.cluster.frameworks_of[Principal("eve")], sim.leader.cluster.agents.values()
    texts = [text for task in (*one.tasks.values(), *one.completed) for text in task.summary.labels.values()]
    texts += (task_id + text for _, _, task_id, text in one.refusals)
    data = [status.data for task in one.tasks.values() for status in task.waiting]
    data += (executor.info.data for agent in agents for executor in agent.executors.get(one.framework_id, {}).values())
    return sum(map(len, (*texts, *data)))


@pytest.mark.parametrize("name", ATTACKS)
def test_a_key_exceeds_its_memory_by_one_item_at_most_and_another_has_its_own(name: str) -> None:
    sim, most_bytes = attacked(name), LIMIT_BYTES // 4 if name in ("ended", "refusals") else LIMIT_BYTES + 10_000

    assert kept_bytes(sim) <= most_bytes < kept_bytes(attacked(name, 0))
    assert outcome(sim, submit(sim, 3, 0.1, "ads", by="ann", cpus=0.1), 3) == "finished"
    sim.leader.check()


def test_the_counts_of_a_key_are_finite_by_default() -> None:
    limits = PrincipalLimits((sim := cluster(agents=0)).leader.cluster, sim.leader.offers)

    assert limits.tasks_left(Principal("eve")) == 200_000
    assert limits.tasks_left(Principal("cluster")) == NO_LIMIT


def test_why_names_the_limit_that_withholds_offers() -> None:
    assert "max_task_bytes_per_principal (25000)" in why(attacked("labels"), "eve", "eve")[0]["text"]


def test_a_forgotten_task_keeps_no_large_labels() -> None:
    sim = cluster(agents=1, master={"max_completed_tasks_per_framework": 0})
    sim.add_framework(partial(Hearing, "lab", [ATTACKS["ended"][1]("t")]), principal="eve")
    sim.until(lambda: any(agent.tasks for agent in sim.leader.cluster.agents.values()))
    (task,) = next(iter(sim.leader.cluster.agents.values())).tasks

    sim.until(lambda: not task.summary.labels, 5)


class Wordy(Executor):
    def on_launch(self, task: Task) -> None:
        for _ in range(15):
            self.update(task.task_id, TaskState.RUNNING, message="x" * 500)


def test_a_key_at_its_limit_keeps_only_a_brief_history_of_each_task() -> None:
    sim = among_teams(1, max_task_bytes_per_principal=3_000)
    sim.add_executor("w", Wordy)
    tasks = [executor_task(f"t{number}", worker("w"), SIZE) for number in range(2)]
    sim.add_framework(partial(AllAtOnce, "lab", tasks), principal="eve")
    sim.run(5)
    (framework,) = sim.leader.cluster.frameworks.values()

    assert [task.state for task in framework.tasks.values()] == [TaskState.RUNNING] * 2
    assert sum(len(change[3]) for task in framework.tasks.values() for change in task.history) <= 3_000


def test_updates_that_found_no_space_arrive_once_there_is_some() -> None:
    sim = attacked("updates")
    (eve,) = sim.leader.cluster.frameworks.values()
    assert sum(len(task.waiting) for task in eve.tasks.values()) == 3
    sim.master.post("master", ApplySettings((("max_task_bytes_per_principal", 0),)))

    sim.until(lambda: sum(len(task.waiting) for task in eve.tasks.values()) == 9, 120)


def test_a_batch_ends_although_its_key_has_space_for_few_tasks_at_once() -> None:
    sim = among_teams(1, max_task_bytes_per_principal=400)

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

    assert subscribes("eve", "lab") is True
    assert subscribes("mallory", "lab") is False
    assert subscribes("ann", "ads") is True


@pytest.mark.parametrize("reason", ["a-new-reason", "quota"])
def test_why_hides_a_text_that_is_not_known_to_name_nobody(reason: str) -> None:
    assert "ads" not in _without_names(Refusal(AgentId("a"), Role("lab"), reason, "ads has it")).text
