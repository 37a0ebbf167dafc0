"""A backup reaches a volume on a closed host, and a member makes the volume into which she restores."""

import pytest

from mesos_actor import Resources
from mesos_actor.actors.reservations import plans
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.hosts import CordonAgent, Drain
from mesos_actor.protocol.messages.operations import ChangeResources
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.resources.operations import reserve
from tests.actors.master_parts.problems.listing import rows
from tests.actors.reservations.scenes import VOLUME, database, request
from tests.simulation.cluster.team_scene import ask
from tests.simulation.judge.scenes import batch, runs_of
from tests.simulation.planted.team_scenes import lab


@pytest.mark.parametrize("drain", [None, Drain(), Drain(force=True)], ids=["cordon", "drain", "forced"])
def test_only_a_task_that_mounts_a_volume_passes_a_cordon(drain: Drain | None) -> None:
    sim = database("cpus:0.1")
    request(sim, lambda name: UpdateQuotas(name, (Quota(Role("db"), limits={"cpus": 4_000}),)))
    request(sim, lambda name: CordonAgent(name, sim.agents[0].agent_id, "disk errors", drain))
    backup = batch(10, "backup", 5, role="db", mounts=[f"{VOLUME}:data"])
    backup.file["task"].insert(0, {"name": "other", "command": ["sleep", "1"], "mem": 32})

    sim.play([backup])
    sim.run(30)

    assert [run.exit_status for run in runs_of(sim, "t.")] == ([] if drain and drain.force else [0])
    assert not runs_of(sim, "other")


def test_the_cordon_is_not_blamed_when_a_backup_waits_for_capacity() -> None:
    sim = database("cpus:0.1")
    sim.play([batch(6, "busy", 30, cpus=3)])
    sim.until(lambda: len(sim.agents[0].running()) == 2)
    request(sim, lambda name: CordonAgent(name, sim.agents[0].agent_id, "disk errors"))
    sim.play([batch(10, "backup", 5, role="db", mounts=[f"{VOLUME}:data"])])
    sim.run(15)

    (backup,) = rows(sim, "frameworks", name="backup")
    why = str(rows(sim, "why", framework_id=backup["framework_id"]))
    assert "holds cpus:3" in why
    assert "cordon" not in why
    assert "unavailable" not in why


def test_a_member_creates_volumes_within_her_quota_and_reserves_nothing_else() -> None:
    sim = lab("cpus:4")
    sim.run(3)
    request(sim, lambda name: UpdateQuotas(name, (Quota(Role("lab"), limits={"disk": 150_000}),)))

    def creation(role: str, name: str) -> plans.Plan:
        return plans.creation(Resources.of(disk=1_000), role, name, 100_000, "data")

    def refusal(name: str, plan: plans.Plan) -> str:
        return str(ask(sim, "ann", ChangeResources(OperationId(name), sim.agents[0].agent_id, tuple(plan))).text)

    assert refusal("first", creation("lab", "a")) == ""
    assert "only 50 MiB" in refusal("second", creation("lab", "b"))
    assert "may not use the role" in refusal("foreign", creation("ads", "c"))
    assert "right 'roles'" in refusal("cpus", [reserve(Resources.of(cpus=1), "lab"), creation("lab", "d")[1]])
    assert [volume.volume_id for volume in sim.agents[0].volumes] == ["a"]
