"""What an agent refuses is avoided by the leader, for every scheduler, and costs the job nothing."""

from __future__ import annotations

from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.validation.network import port_taken_text
from mesos_actor.simulation.world.commands import Run
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import submit

SLEEP = {"name": "web", "command": ["sleep", "1000000"]}


def test_a_port_in_use_is_kept_from_every_job_for_a_while() -> None:
    tried: list[int] = []

    def runs(launch: LaunchContainer) -> Run:
        tried.append(port := int(launch.command.env["PORT_HTTP"]))
        return Run(fails="port", text=port_taken_text(port)) if len(tried) == 1 else Run(duration_us=None)

    sim = cluster(agents=1, resources="cpus:4;mem:1024;ports:[100-199]", runs=runs)
    for name, seconds in (("first", 3), ("second", 20), ("third", 3)):
        submit(sim, "service", SLEEP | {"name": name, "ports": ["http"]})
        sim.run(seconds)

    assert tried == [100, 101, 102, 100]
