"""A queue goes on while its tasks' files are synced. Successes still wait for the disk, and a slot counts once."""

from __future__ import annotations

from itertools import pairwise

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.containers import FilesSynced
from mesos_actor.protocol.messages.scheduler import ArrayFinished
from mesos_actor.protocol.messages.values import Task
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world import containers
from tests.actors.agent_parts import test_arrays
from tests.actors.agent_parts.test_task_queues import WHOLE, Killer, begun, ends, queue
from tests.features.history.old_cluster import store_of

WRITES = "echo result; sleep 0.02"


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


def test_instances_that_wait_for_the_disk_still_share_their_messages() -> None:
    sim, owner, seen = test_arrays.begun(test_arrays.array(WRITES, WRITES))

    assert test_arrays.ends(sim, owner) == {"FINISHED": 30}
    assert sum(len(report.ends) for report in seen if isinstance(report, ArrayFinished)) >= 18
