"""Hosts are told to refuse each new version whose image would lose the data of a `VOLUME`, whoever has submitted it."""

from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import instruct, submit

SERVICE = {"name": "db", "command": ["sleep", "900"], "cpus": 0.1, "container": {"image": "oci:/images/db"}}


def guarded_launches(sim):
    """Return a dict that says for each instance whether its latest launch has asked for the check."""
    launches = {}

    def note(_host, launch):
        launches[launch.command.env["MESOS_ACTOR_INDEX"]] = launch.command.container.requires_volumes

    sim.world.listen(LaunchContainer, note)
    return launches


def test_a_new_service_is_checked_also_after_a_change_of_leader():
    sim = cluster(agents=1)
    launches = guarded_launches(sim)
    service = submit(sim, "service", SERVICE)
    sim.run(5)
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.run(30)
    instruct(sim, service, "apply", spec=SERVICE | {"instances": 2, "requires_volumes": False})
    sim.run(5)

    assert launches == {"0": True, "1": True}


def test_a_stored_service_is_checked_from_its_next_version_on(monkeypatch):
    sim = cluster(agents=1)
    launches = guarded_launches(sim)
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(Service, "_guarding_volumes", lambda _service, spec: spec)
        service = submit(sim, "service", SERVICE)
        sim.run(5)
    instruct(sim, service, "apply", spec=SERVICE | {"instances": 2})
    sim.run(20)
    assert launches == {"0": False, "1": False}

    instruct(sim, service, "apply", spec=SERVICE | {"command": ["sleep", "800"]})
    sim.run(120)
    assert launches == {"0": True, "1": True}
