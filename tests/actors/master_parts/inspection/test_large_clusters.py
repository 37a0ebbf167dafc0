"""What everyday commands ask of the leader has an answer that does not grow with the cluster."""

import pytest

from mesos_actor.actors.master_parts.problems import explanations, listing
from mesos_actor.features.slurm.hosts import count_hosts, kinds_of
from mesos_actor.features.slurm.listing import QUERY, jobs_of
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import rows, submit
from tests.features.slurm.simulated import FOREVER, sbatch, slurm_cluster
from tests.simulation.judge.scenes import batch, hosts

pytestmark = pytest.mark.slow


def many_small_hosts_and_a_large_one() -> SimCluster:
    sim = hosts(*["cpus:1"] * 9, "cpus:4")
    sim.run(3)
    return sim


def test_one_host_stands_for_all_of_its_kind_also_while_some_are_away() -> None:
    sim = many_small_hosts_and_a_large_one()
    kinds = kinds_of(rows(sim, "agents/kinds"))
    assert sorted((host.cpus, host.alike) for host in kinds) == [(1, 9), (4, 1)]

    sim.agents[0].crash(machine=True)
    sim.run(40)

    assert count_hosts(kinds_of(rows(sim, "agents/kinds"))) == 10


def test_a_host_is_found_by_its_id_or_name() -> None:
    sim = many_small_hosts_and_a_large_one()
    agent_id = sim.agents[3].agent_id

    for name in (agent_id, "agent3", "AGENT3"):
        assert [row["agent_id"] for row in rows(sim, "agents/named", name=name)] == [agent_id]
    assert rows(sim, "agents/named", name="agent") == []


def test_why_looks_at_a_sample_that_has_every_kind_of_host(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(explanations, "MAX_EXPLAINED_HOSTS", 4)
    sim = many_small_hosts_and_a_large_one()
    sim.play([batch(0, "wide", 100, cpus=8)])
    sim.run(5)
    (job,) = rows(sim, "frameworks")

    explained, *sample = rows(sim, "why", framework_id=job["framework_id"])
    _, *everything = rows(sim, "why", framework_id=job["framework_id"], all_hosts="")

    sampled = {row["hostname"] for row in sample if row["kind"] == "agent"}
    assert "agent9" in sampled
    assert len(sampled) <= 4
    assert len(sampled) + explained["unexplained_hosts"] == 10
    assert len({row["hostname"] for row in everything if row["kind"] == "agent"}) == 10


def test_squeue_can_ask_for_the_jobs_of_its_own_key_alone() -> None:
    sim = slurm_cluster(lambda _: FOREVER)
    sim.run(3)
    for principal in ("ann", "bob", "ann"):
        sbatch(sim, "-n 1", principal=principal)

    assert [job.owner for job in jobs_of(rows(sim, QUERY, "ann", own=""))] == ["ann", "ann"]
    assert len(list(jobs_of(rows(sim, QUERY, "ann")))) == 3


def test_status_examines_few_of_many_equal_waiting_jobs_and_misses_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listing, "MAX_REPEATED_JOBS", 2)
    sim = hosts("cpus:1")
    waiting = [batch(5 + number, f"waiting{number}", 10, user=f"user{number}") for number in range(6)]
    submit(sim, "service", {"name": "web", "command": ["sleep", "9000"], "cpus": 1})
    sim.play([*waiting, batch(15, "unfit", 10, user="zoe", cpus=8)])
    sim.run(150)

    def named_to(asker: str) -> set[str]:
        return {row["title"].split()[0] for row in rows(sim, "problems", asker) if row.get("framework_id")}

    assert named_to("cluster") == {"waiting0", "waiting1", "waiting2", "unfit"}
    assert "waiting5" in named_to("user5")
