"""Queued tasks in the simulator: one after another on one task's resources, and never lost."""

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.agent_parts import status_updates
from mesos_actor.actors.agent_parts.task_queues import TaskQueues
from mesos_actor.actors.master_parts.state.entries import TaskEntry
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import FilesSynced, LaunchContainer
from mesos_actor.protocol.messages.records import TaskRecord
from mesos_actor.protocol.messages.values import Command, Offer, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.details import Details, PersistentVolume
from mesos_actor.protocol.resources.entry import Resource
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.protocol.validation.task_queue import MAX_QUEUED, queue_error
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world import containers
from mesos_actor.simulation.world.kernel import WorldSettings
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import Run
from tests.actors.master_parts.scheduling.quotas import quota
from tests.features.history.old_cluster import store_of
from tests.features.mesos_api.agent.http_scene import Owner, on_executor
from tests.simulation.checks.sharing_scene import outcome, set_quotas, submit
from tests.simulation.cluster.competing_teams import among_teams

WHOLE = Resources.of(cpus=1, mem=64)
SHORT = "sleep 0.01"
WRITES = "echo result; sleep 0.02"


class Killer(Owner):
    def on_posted(self, value: str) -> None:
        self.kill(value)


def queue(*commands: str) -> list[Task]:
    return [Task(TaskId(f"t{n}"), WHOLE, Command((one,), shell=True), queued=n > 0) for n, one in enumerate(commands)]


def begun(tasks: list[Task], **settings: Any) -> tuple[SimCluster, Killer]:
    """An agent with capacity for one task, which has just started."""
    sim = cluster(1, resources="cpus:1;mem:64", **settings)
    sim.faults.sometimes("launches-one-a-turn", nth=0)
    owner = sim.spawn(Killer(tasks))
    sim.until(lambda: bool(sim.agents[0].running() or owner.statuses))
    return sim, owner


def ends(sim: SimCluster, owner: Owner, after_s: float = 3) -> list[str]:
    sim.run(after_s)
    sim.check()
    states = {status.task_id: status.state for status in owner.statuses}
    return [states[task_id] for task_id in sorted(states, key=lambda name: int(name[1:]))]


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        ((SHORT, SHORT, SHORT), ["FINISHED", "FINISHED", "FINISHED"]),
        ((SHORT, "false", SHORT), ["FINISHED", "FAILED", "DROPPED"]),
        (("no-such-program", SHORT, SHORT), ["FAILED", "DROPPED", "DROPPED"]),
        ((SHORT, "sleep 2", SHORT), ["FINISHED", "FINISHED", "DROPPED"]),
        (("sleep 0.6", "sleep 0.6", SHORT), ["FINISHED", "FINISHED", "DROPPED"]),
    ],
)
def test_a_queue_goes_on_while_its_tasks_finish_within_a_second(commands: tuple[str, ...], expected: list[str]) -> None:
    sim, owner = begun(queue(*commands))

    assert ends(sim, owner) == expected
    assert not sim.in_use()


def test_a_queue_holds_the_resources_of_one_task_and_the_running_task_shows_them() -> None:
    sim, owner = begun(queue(SHORT, "sleep 999", SHORT))
    sim.run(0.5)

    (framework,) = sim.leader.cluster.frameworks.values()
    assert {name: task.resources for name, task in framework.tasks.items()} == {"t1": WHOLE, "t2": Resources()}
    assert sim.in_use() == WHOLE
    assert ends(sim, owner) == ["FINISHED", "RUNNING", "DROPPED"]


def test_every_task_reports_running_before_its_end_at_its_own_time() -> None:
    sim, owner = begun(queue(*[SHORT] * 8))
    sim.run(1)

    assert [one.state for one in owner.statuses] == [TaskState.RUNNING, TaskState.FINISHED] * 8
    times_us = [one.timestamp_us for one in owner.statuses]
    assert min(end - start for start, end in zip(times_us[::2], times_us[1::2], strict=True)) >= 9_000


@pytest.mark.parametrize(
    ("victim", "expected"),
    [
        ("t0", ["KILLED", "DROPPED", "DROPPED"]),
        ("t1", ["FINISHED", "KILLED", "FINISHED"]),
        ("t2", ["FINISHED", "FINISHED", "KILLED"]),
    ],
)
def test_killing_the_running_task_ends_the_queue_and_killing_a_queued_one_does_not(
    victim: str, expected: list[str]
) -> None:
    sim, owner = begun(queue("sleep 0.5", SHORT, SHORT))
    owner.post(victim)

    assert ends(sim, owner) == expected
    assert not sim.in_use()


@pytest.mark.parametrize(
    "change",
    [
        {"resources": Resources.of(cpus=0.5, mem=64)},
        {"kill_grace_ms": -1},
        {"command": None, "executor": on_executor("t", "e").executor},
    ],
)
def test_an_invalid_task_leaves_the_others_in_their_queue(change: dict[str, Any]) -> None:
    first, second, third = queue(SHORT, SHORT, SHORT)

    assert ends(*begun([first, replace(second, **change), third])) == ["FINISHED", "ERROR", "FINISHED"]


def test_the_second_task_takes_the_place_of_an_invalid_first() -> None:
    first, *others = queue(SHORT, SHORT, SHORT)

    assert ends(*begun([replace(first, kill_grace_ms=-1), *others])) == ["ERROR", "FINISHED", "FINISHED"]


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (("false", SHORT, "false", SHORT), ["FAILED", "FINISHED", "FAILED", "DROPPED"]),
        (("sleep 9", SHORT), ["FAILED", "DROPPED"]),
    ],
)
def test_a_queue_tolerates_only_so_many_failures_of_commands(commands: tuple[str, ...], expected: list[str]) -> None:
    tasks = [replace(task, tolerated_failures=1, max_completion_ms=100) for task in queue(*commands)]

    assert ends(*begun(tasks)) == expected


@pytest.mark.parametrize("position", [0, 1])
@pytest.mark.parametrize("end", ["ERROR", "KILLED", "FAILED"])
def test_no_task_starts_unless_the_one_that_it_names_has_finished(position: int, end: str) -> None:
    first, *others = queue("sleep 0.5", SHORT, SHORT, SHORT)
    tasks = [first, *(replace(task, queued_after=TaskId(f"t{n}")) for n, task in enumerate(others))]
    if end == "ERROR":
        tasks[position] = replace(tasks[position], kill_grace_ms=-1)
    elif end == "FAILED":
        tasks[position] = replace(tasks[position], command=Command(("false",)), tolerated_failures=9)

    sim, owner = begun(tasks)
    if end == "KILLED":
        owner.post(f"t{position}")

    assert ends(sim, owner) == ["FINISHED"] * position + [end] + ["DROPPED"] * (3 - position)
    assert not sim.in_use()


def test_too_long_a_queue_is_refused() -> None:
    assert Counter(ends(*begun(queue(*["true"] * (MAX_QUEUED + 2))))) == {"FINISHED": MAX_QUEUED + 1, "ERROR": 1}


def test_a_task_that_the_agent_refuses_ends_its_queue() -> None:
    """The first task still counts towards `max_tasks`, because its end is not acknowledged yet."""
    assert ends(*begun(queue(SHORT, SHORT, SHORT), agent={"max_tasks": 1})) == ["FINISHED", "DROPPED", "DROPPED"]


@pytest.mark.parametrize("fault", ["agent", "master", "link"])
@pytest.mark.parametrize("events", range(1, 40, 6))
def test_every_task_ends_and_none_runs_twice_whenever_a_fault_strikes(fault: str, events: int) -> None:
    sim, owner = begun(queue(*[SHORT] * 4))
    later: list[Message | None] = []
    sim.world.invariants.append(lambda _world, event: later.append(event.message))
    for _ in range(events):
        sim.world.step()
    if fault == "link":
        sim.world.break_links(sim.master.name, sim.agents[0].name)
    else:
        host = sim.agents[0] if fault == "agent" else sim.master
        host.crash()
        sim.run(0.1)
        host.start()

    states = ends(sim, owner, 10)
    assert len(states) == 4
    assert set(states) <= TERMINAL
    assert 1 + sum(isinstance(one, LaunchContainer) for one in later) == states.count("FINISHED")
    assert not sim.in_use()


def test_a_new_leader_counts_one_task_of_a_queue_whose_agent_recovers_late() -> None:
    sim, owner = begun(queue(SHORT, "sleep 999", SHORT, SHORT))
    machine = sim.agents[0]
    sim.until(lambda: any(name.startswith("t1.") for name in machine.running()))
    machine.crash()
    sim.master.crash()
    sim.master.start()
    machine.start()
    machine._stuck(True)
    sim.run(15)
    assert machine.actor.recovery.is_late and machine.actor.registration.connected
    sim.check()

    machine._stuck(False)
    sim.run(10)
    sim.check()
    assert [task_id for one in sim.leader.cluster.frameworks.values() for task_id in one.tasks] == ["t1"]
    assert sim.in_use() == WHOLE
    assert {one.task_id for one in owner.statuses if one.state is TaskState.DROPPED} == {"t2", "t3"}


def test_a_tasks_record_is_written_once() -> None:
    with patch.object(Context, "persist", autospec=True, side_effect=Context.persist) as persist:
        assert ends(*begun(queue(SHORT, SHORT))) == ["FINISHED"] * 2

    records = [call.args[2] for call in persist.call_args_list]
    assert [one.task.task_id for one in records if isinstance(one, TaskRecord)] == ["t0", "t1"]


def test_a_queue_waits_for_no_sync_and_leaves_no_record() -> None:
    sim, owner = begun(queue(*["true"] * 8, "false", SHORT), settings=WorldSettings(sync_us=200_000))

    assert ends(sim, owner, 5) == ["FINISHED"] * 8 + ["FAILED", "DROPPED"]
    sim.agents[0].crash()
    sim.agents[0].start()
    sim.run(0.001)
    assert not sim.agents[0].actor.workload.run_count


def test_a_queued_task_that_is_killed_leaves_no_record() -> None:
    sim, owner = begun(queue("sleep 999", SHORT, SHORT))
    owner.post("t1")

    assert ends(sim, owner, 0.5) == ["RUNNING", "KILLED"]
    assert [key.rpartition("/")[2] for _, key in sim.agents[0].host.disk.rows if "task/" in key] == ["t0", "t2"]


def test_planted_bug_a_queue_goes_on_after_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TaskQueues, "_problem", lambda *_: "")

    with pytest.raises(InvariantViolation, match="queued-tasks-take-turns"):
        ends(*begun(queue(SHORT, "false", SHORT)))


def test_planted_bug_the_master_frees_the_resources_of_a_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TaskEntry, "pass_on", lambda *_: None)

    with pytest.raises(InvariantViolation, match="t1 is RUNNING and held=False"):
        ends(*begun(queue(SHORT, "sleep 999")))


def test_a_group_with_a_queued_task_is_refused_whole() -> None:
    half = Resources.of(cpus=0.5, mem=32)
    group = [replace(task, group="g", resources=half) for task in queue(SHORT, SHORT)]

    assert ends(*begun(group)) == ["ERROR", "ERROR"]


def test_a_persistent_volume_among_the_resources_is_refused_like_a_mount() -> None:
    disk = Resources((Resource("disk", 1_000, role="db", details=Details(PersistentVolume("data"), size_milli=1_000)),))
    first, second = (replace(task, resources=WHOLE + disk) for task in queue(SHORT, SHORT))

    assert "persistent volumes" in str(queue_error(second, first, 0))


def test_a_dropped_queue_adds_no_events_beside_the_failure_that_caused_it() -> None:
    sim, owner = begun(queue("false", SHORT, SHORT))

    assert ends(sim, owner) == ["FAILED", "DROPPED", "DROPPED"]
    assert [event.kind for event in sim.leader.led.tables.journal.find({}) if event.task_id] == ["task-failed"]


@pytest.mark.parametrize("is_stubborn", [False, True])
@pytest.mark.parametrize("short", [1, 8])
def test_a_preemption_ends_the_task_that_runs_by_now_and_not_only_the_one_that_the_master_knew(
    short: int, is_stubborn: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The master's view of a queue is some tasks old; here as old as behind a slow link."""
    monkeypatch.setattr(status_updates, "BATCH_US", 900_000)

    def runs(launch: LaunchContainer) -> Run:
        is_last = launch.command.argv == ("long",)
        return Run(duration_us=None if is_last else 30_000, ignores_term=is_last and is_stubborn)

    tasks = queue(*["short"] * short, "long", "short")
    sim = cluster(1, resources="cpus:1;mem:64", runs=runs, master={"preemption_max_grace_ms": 4_000})
    owner = sim.spawn(Owner([replace(task, kill_grace_ms=3_600_000) for task in tasks]))
    sim.until(lambda: bool(sim.agents[0].running()))
    set_quotas(sim, quota("web", "cpus:1;mem:32"))
    urgent = submit(sim, 1, 0.1, "web")

    assert outcome(sim, urgent, 5 if is_stubborn else 1.5) == "finished"
    assert set(ends(sim, owner)) <= {"FINISHED", "KILLED", "DROPPED"}
    assert all(one.is_preempted for one in owner.statuses if one.state is TaskState.KILLED)


def test_a_dropped_task_can_be_launched_again_under_its_id() -> None:
    class Repeater(Owner):
        def on_offers(self, offers: Sequence[Offer]) -> None:
            self.accept(offers[0], rounds.pop(0) if rounds else [], refuse_s=0.5)

    rounds = [queue("false", SHORT), queue("false", SHORT), queue(SHORT, SHORT)]
    sim = cluster(1, resources="cpus:1;mem:64")

    assert ends(sim, sim.spawn(Repeater([]))) == ["FINISHED", "FINISHED"]


def test_the_ports_of_a_queue_count_once_towards_its_teams_share() -> None:
    class OfLab(Owner):
        roles = ("lab",)

    sim = among_teams(0)
    sim.add_agent("cpus:4;mem:1024;ports:[31000-31007]")
    size = WHOLE + Resources.of(ports="[31000-31003]")
    tasks = [replace(task, resources=size) for task in queue(SHORT, SHORT)]
    mine = sim.spawn(OfLab(tasks), principal="eve")
    sim.run(2)

    assert [one.state for one in mine.statuses if one.state in TERMINAL] == ["FINISHED", "FINISHED"]


def test_queued_tasks_count_towards_the_agents_max_tasks() -> None:
    sim, owner = begun(queue(*[SHORT] * 5), agent={"max_tasks": 3})

    assert ends(sim, owner) == ["FINISHED"] * 3 + ["DROPPED"] * 2


def restarted_with_unsaved_ends(last: str, file_sync_us: int) -> tuple[SimCluster, Killer]:
    """Agent and master have crashed after three tasks had started in one slot, and before any end was persisted."""
    sim, owner = begun(queue(SHORT, SHORT, last), settings=WorldSettings(sync_us=200_000))
    machine = sim.agents[0]
    sim.until(lambda: any(name.startswith("t2.") for name in machine.running()))
    machine.crash()
    sim.master.crash()
    sim.master.start()
    sim.run(2)
    machine.survivors.file_sync_us = file_sync_us
    machine.start()
    return sim, owner


@pytest.mark.parametrize(("last", "state"), [(SHORT, "FINISHED"), ("sleep 999", "RUNNING")])
def test_a_new_leader_counts_one_task_of_a_queue_whose_successes_are_synced_again(last: str, state: str) -> None:
    sim, owner = restarted_with_unsaved_ends(last, file_sync_us=1_000_000)

    assert ends(sim, owner, 20) == ["FINISHED", "FINISHED", state]


def test_a_sync_that_hangs_does_not_keep_a_restarted_agent_from_registering() -> None:
    sim, _ = begun(queue(SHORT, "sleep 0.5"))
    machine = sim.agents[0]
    sim.run(0.3)
    machine.crash()
    sim.run(1)
    machine.survivors.file_sync_us = 999_000_000
    machine.start()

    sim.run(1)
    assert not machine.actor.registration.connected
    sim.run(2)
    assert machine.actor.registration.connected


def on_slow_disk(tasks: list[Task], sync_s: float) -> tuple[SimCluster, Killer]:
    sim, owner = begun(tasks, master={"history_max_age_ms": 1 << 30})
    sim.agents[0].survivors.file_sync_us = int(sync_s * 1e6)
    return sim, owner


def test_a_slow_disk_delays_the_successes_and_not_the_starts() -> None:
    sim, owner = on_slow_disk(queue(*[WRITES] * 10), sync_s=2)

    assert ends(sim, owner, 1.5) == ["RUNNING"] * 10
    assert sim.in_use() == WHOLE
    assert ends(sim, owner, 20) == ["FINISHED"] * 10
    assert not sim.in_use()

    charged = sorted((task.launched_us, task.ended_us) for task in store_of(sim).ended_tasks(after=0))
    assert len(charged) == 10
    assert all(ended_us <= launched_us for (_, ended_us), (launched_us, _) in pairwise(charged))


def test_a_task_that_depends_on_a_success_waits_for_the_disk() -> None:
    first, second = queue(WRITES, WRITES)
    sim, owner = on_slow_disk([first, replace(second, queued_after=TaskId("t0"))], sync_s=0.6)

    assert ends(sim, owner, 0.5) == ["RUNNING"]
    assert ends(sim, owner) == ["FINISHED", "FINISHED"]


@pytest.mark.parametrize("restarts_agent", [False, True])
def test_a_new_leader_counts_the_slot_once(restarts_agent: bool) -> None:
    sim, owner = on_slow_disk(queue(WRITES, WRITES, "sleep 999"), sync_s=1 if restarts_agent else 30)
    sim.run(0.5)
    for machine in (sim.master, sim.agents[0])[: 1 + restarts_agent]:
        machine.crash()
        machine.start()

    sim.run(20)
    assert sim.in_use() == WHOLE
    assert ends(sim, owner, 20) == ["FINISHED", "FINISHED", "RUNNING"]
    assert sim.in_use() == WHOLE


def test_a_failed_sync_ends_the_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(containers, "FilesSynced", lambda number, name: FilesSynced(number, name, "I/O error"))
    sim, owner = begun(queue(WRITES, "sleep 0.3", WRITES))

    assert ends(sim, owner) == ["FAILED", "FINISHED", "DROPPED"]
    assert not sim.in_use()
