"""What an image says about its data and its health, from a simulated containerizer to `status`."""

from typing import Any

import pytest

from mesos_actor.actors.agent_parts import check_results
from mesos_actor.protocol.messages.containers import ImageFacts
from mesos_actor.protocol.messages.values import Check
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.commands import Run
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import instruct, rows, submit

pytestmark = pytest.mark.slow
DB = {"name": "db", "container": {"image": "oci:/db"}}
CHECKED = ImageFacts(Check("command", ("of-image",), delay_ms=1_000, interval_ms=30_000, consecutive_failures=1))


def cluster_with(image: ImageFacts, masters: int = 1) -> SimCluster:
    sim = cluster(agents=1, masters=masters, runs=lambda _: Run(duration_us=None, image=image))
    sim.agents[0].probes = lambda _: False
    return sim


def test_a_missing_volume_is_named_also_after_the_daemons_restart() -> None:
    sim = cluster_with(ImageFacts(unmounted_paths=("/var/lib/db",)), masters=3)
    submit(sim, "service", DB)

    def named_paths() -> list[str]:
        sim.run(40)
        return [row["text"].split()[-1] for row in rows(sim, "problems") if row["kind"] == "service-no-volume"]

    assert named_paths() == ["/var/lib/db."]
    sim.agents[0].crash()
    sim.agents[0].start()
    leader = sim.leading_host()
    assert leader is not None
    leader.host.crash()
    assert named_paths() == ["/var/lib/db."]


def test_an_images_check_decides_readiness_soon_and_also_after_the_agents_restart() -> None:
    sim = cluster_with(CHECKED)
    job = submit(sim, "service", DB)

    def ready_after(time_s: float, *, passes: bool) -> Any:
        sim.agents[0].probes = lambda _: passes
        sim.run(time_s)
        return instruct(sim, job)["ready"]

    assert ready_after(8, passes=False) == 0
    assert ready_after(4, passes=True) == 1
    assert ready_after(10, passes=False) == 1  # the image's own interval applies now
    sim.agents[0].crash()
    sim.agents[0].start()
    assert ready_after(40, passes=False) == 0


@pytest.mark.parametrize("key", ["health_check", "readiness_check"])
def test_a_services_own_check_replaces_the_images(key: str) -> None:
    sim = cluster_with(CHECKED)
    sim.agents[0].probes = lambda request: request.check.argv == ("own",)
    job = submit(sim, "service", DB | {key: {"command": ["own"]}})
    sim.run(10)

    assert instruct(sim, job)["ready"] == 1


def test_the_simulator_notices_an_ignored_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check_results, "is_healthy", lambda *_: True)
    sim = cluster_with(CHECKED)

    with pytest.raises(InvariantViolation, match="never passed"):
        submit(sim, "service", DB)
        sim.run(10)
