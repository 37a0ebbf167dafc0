"""A gang has one fate, whatever happens to one of its ranks and whatever the others do then."""

from typing import Any

import pytest

from mesos_actor.features.jobs.batch import state
from mesos_actor.features.jobs.batch.attempts import InstanceRecord, after_end
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.ends import AttemptEnd
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.clients import KillByOperator
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.testing import Run, SimCluster, cluster
from tests.simulation.judge.scenes import promises_broken_in

STUBBORN = Run(duration_us=None, ignores_term=True)


def start(*first: Run, **keys: Any) -> tuple[SimCluster, SimFramework, list[dict[str, str]]]:
    """Start a gang whose ranks behave like this in their first attempt. Also returns the ranks' environments."""
    launches: list[dict[str, str]] = []

    def behave(launch: LaunchContainer) -> Run:
        if "RANK" in (env := launch.command.env):
            launches.append(env)
        return first[int(env["RANK"])] if "RANK" in env and "MESOS_ACTOR_RESTART_COUNT" not in env else Run()

    sim = cluster(agents=len(first), masters=3, resources="cpus:4;mem:1024;ports:[31000-31009]", runs=behave)
    task = {"name": "g", "command": ["train"], "instances": len(first), "gang": True, "cpus": 4, "kill_grace": 20}
    gang = sim.add_framework(lambda: Batch(batch_spec({"name": "b", "task": [task | keys]})), principal="ann")
    sim.until(lambda: len(launches) == len(first))
    sim.run(1)
    return sim, gang, launches


def outcome(sim: SimCluster, gang: SimFramework) -> str:
    sim.until(lambda: gang.ended, 300)
    sim.settle()
    return str(gang.framework.state.outcome)


def lose_a_rank(how: str, peer_status: int, fails_over: bool = False) -> None:
    sim, gang, launches = start(STUBBORN, Run(duration_us=5_000_000, exit_status=peer_status))
    victim = next(one for one in sim.agents if one.agent_id == gang.framework.state.agent_of("g.0"))
    if how == "kill":
        sim.clients.ask(lambda operation_id: KillByOperator(operation_id, task_id=TaskId("g.0")))
    elif how == "preemption":
        task = {"name": "u", "command": ["true"], "constraints": [f"agent=={victim.agent_id}"]}
        sim.add_framework(lambda: Batch(batch_spec({"name": "u", "priority": 1, "task": [task]})), principal="ann")
    else:
        victim.crash(machine=True)
    sim.run(8)
    if fails_over:  # the peer's end is on record; the victim ends unheard, and the leader that knew why is gone
        gang.crash()
        sim.run(20)
        leader = sim.leading_host()
        assert leader is not None
        leader.host.crash()
        gang.start()
    if not victim.up:
        victim.start()

    assert outcome(sim, gang) == "finished"
    assert sorted((env["RANK"], env["WORLD_SIZE"]) for env in launches[2:]) == [("0", "2"), ("1", "2")]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["kill", "preemption", "power cut"])
@pytest.mark.parametrize(("peer_status", "fails_over"), [(0, False), (1, False), (0, True), (1, True)])
def test_a_gang_that_loses_a_rank_runs_again_whole_without_a_retry(
    how: str, peer_status: int, fails_over: bool
) -> None:
    lose_a_rank(how, peer_status, fails_over)


@pytest.mark.parametrize("peer_status", [0, 1])
def test_a_gang_whose_first_end_decides_is_found(peer_status: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "end_of_gang", lambda ends: next(iter(ends)))

    assert "outcomes-are-true" in promises_broken_in(lambda: lose_a_rank("kill", peer_status))


@pytest.mark.parametrize(
    ("status", "keys", "expected", "count"),
    [
        (3, {"requeues": 1}, "failed: g.1: Command exited with status 3", 3),
        (3, {"retries": 1}, "finished", 6),
        (75, {}, "failed: g.1: Command exited with status 75", 3),
        (75, {"requeues": 1}, "finished", 6),
    ],
)
def test_the_first_failure_counts_once_for_all(status: int, keys: dict[str, int], expected: str, count: int) -> None:
    late = Run(duration_us=4_000_000, exit_status=1, ignores_term=True)
    sim, gang, launches = start(late, Run(duration_us=3_000_000, exit_status=status), Run(), **keys)

    assert outcome(sim, gang) == expected
    assert len(launches) == count


def test_all_ranks_are_told_the_address_of_rank_0() -> None:
    _, _, launches = start(Run(), Run())

    first = next(env for env in launches if env["RANK"] == "0")
    host = first["MESOS_ACTOR_GANG_HOSTS"].split(",")[0]
    told = {(env["MASTER_ADDR"], env["MASTER_PORT"], env["LOCAL_RANK"]) for env in launches}
    assert told == {(host, first["PORT0"], "0")}
    assert all(env["NODE_RANK"] == env["RANK"] for env in launches)  # each rank has a host of its own


def test_a_gang_that_does_not_start_in_time_is_lost_and_uses_no_requeue() -> None:
    (spec,) = batch_spec({"name": "b", "task": [{"name": "g", "command": ["x"], "requeues": 1}]}).task

    record = after_end(InstanceRecord("launched", 0, 0), AttemptEnd.WITH_GANG, spec)

    assert record.requeues == 0
    assert record.losses == 1
    assert record.awaits_retry is True
