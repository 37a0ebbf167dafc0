"""The address that a task has for a service never leads to another job."""

from typing import Any

import pytest

from mesos_actor.actors.agent import Agent
from mesos_actor.actors.agent_parts.configuration import Configuration
from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.given_ports import GivenPorts
from mesos_actor.actors.master_parts.scheduling import host
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.agents import AskKnownPorts, KnownPorts
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.registry import SetGivenPorts
from mesos_actor.raft.rules import registry_state
from mesos_actor.raft.rules.registry_records import Applied, NotApplied
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import instruct, rows, submit

pytestmark = pytest.mark.slow
LIST = "{% for instance in service.prod %}{{ instance.address }} {% endfor %}"
CLIENTS: dict[str, dict[str, Any]] = {
    "variable": {"env": {"DB": "{{ service.prod.address }}"}},
    "template": {"template": [{"path": "a", "text": "{{ service.prod.address }}"}]},
    "proxy": {"template": [{"path": "a", "text": LIST, "on_change": "nothing"}]},
}


class Scene:
    """`prod` runs on the first host, and its client `worker` on the second."""

    def __init__(self, client: str = "variable", ports: object = 1) -> None:
        master = {"reregister_window_ms": 10_000}
        self.sim = cluster(2, resources="cpus:4;mem:2048;ports:[100-199]", master=master)
        self.prod = self.serve("prod", ports=ports)
        self.worker = self.serve("worker", constraints=["hostname==agent1"], **CLIENTS[client])

    def serve(self, name: str, **keys: Any) -> FrameworkId:
        file = {"name": name, "role": "shop", "command": ["sleep", "9999"], "constraints": ["hostname==agent0"]}
        job = submit(self.sim, "service", file | keys)
        self.sim.run(5)
        return job

    def ports_of(self, job: FrameworkId) -> list[int]:
        return list(instruct(self.sim, job)["copies"][0]["ports"])

    def ports_of_a_stranger(self, *faults: str, role: str = "shop") -> list[int]:
        """Remove prod, and start another service on its host."""
        if "cut" in faults:
            self.sim.world.cut("master", "agent1")
        instruct(self.sim, self.prod, "remove")
        self.sim.run(10)

        for agent in self.sim.agents if "agents" in faults else ():
            agent.crash()
            agent.start()
        if "leader" in faults:
            self.sim.master.crash()
            self.sim.master.start()
        self.sim.run(60)
        return self.ports_of(self.serve("staging", ports=1, role=role))


@pytest.mark.parametrize("client", ["variable", "template"])
@pytest.mark.parametrize("faults", ["", "leader", "agents", "cut", "cut leader agents"])
def test_only_the_service_gets_its_port_again(client: str, faults: str) -> None:
    scene = Scene(client)

    assert scene.ports_of_a_stranger(*faults.split()) == [101]
    assert scene.ports_of(scene.serve("prod", ports=1)) == [100]


def test_a_proxy_keeps_a_port_only_until_it_has_its_new_file() -> None:
    assert Scene("proxy").ports_of_a_stranger() == [100]
    assert Scene("proxy").ports_of_a_stranger("cut") == [101]


@pytest.mark.parametrize("port", [100, 80])
@pytest.mark.parametrize("end", ["removed", "gone"])
def test_a_fixed_port_waits_for_the_last_client_and_status_says_so(port: int, end: str) -> None:
    scene = Scene(ports={"http": port})
    sim = scene.sim
    instruct(sim, scene.prod, "remove")
    staging = scene.serve("staging", ports={"http": port})
    sim.run(30)
    assert scene.ports_of(staging) == []
    assert f"port {port} is kept for another service" in str(rows(sim, "problems"))

    if end == "removed":
        instruct(sim, scene.worker, "remove")
    else:
        agent_id = sim.agents[1].agent_id
        sim.agents[1].crash(machine=True)
        sim.clients.ask(lambda operation_id: MarkAgentGone(operation_id, agent_id))
    sim.run(20)
    assert scene.ports_of(staging) == [port]


def test_nobody_is_preempted_for_a_port_that_would_stay_closed() -> None:
    scene = Scene(ports={"http": 100})
    scene.serve("urgent", ports={"http": 100}, priority=100)
    scene.sim.run(400)

    assert instruct(scene.sim, scene.prod)["copies"][0]["task_id"] == "prod.0.1"


@pytest.mark.parametrize(("role", "port"), [("shop", 103), ("other", 102)])
def test_a_role_keeps_only_so_many_ports_from_others(role: str, port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host, "MAX_CLOSED_PORTS", 2)

    assert Scene(ports=3).ports_of_a_stranger(role=role) == [port]


def test_no_task_gets_an_address_before_the_registry_has_it(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setitem(registry_state._APPLY, SetGivenPorts, lambda *_: NotApplied("full", "no space"))
        scene = Scene()
        assert not scene.sim.agents[1].running()

    scene.sim.until(lambda: bool(scene.sim.agents[1].running()), 10)


@pytest.mark.parametrize(("receiver", "kind"), [(Agent, AskKnownPorts), (Master, KnownPorts)])
def test_lost_messages_only_delay_the_release(receiver: Any, kind: type, monkeypatch: pytest.MonkeyPatch) -> None:
    receive = receiver.on_message
    lost_kinds = [kind]

    def receive_or_lose(actor: object, ctx: object, sender: object, message: object) -> None:
        if type(message) not in lost_kinds:
            receive(actor, ctx, sender, message)

    monkeypatch.setattr(receiver, "on_message", receive_or_lose)
    scene = Scene("proxy")
    assert scene.ports_of_a_stranger() == [101]

    lost_kinds.clear()
    scene.sim.run(15)
    assert scene.ports_of(scene.serve("third", ports=1)) == [100]


@pytest.mark.parametrize("fault", ["leader", "agents", "cut"])
def test_the_invariant_finds_a_forgotten_port(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if fault == "leader":
        monkeypatch.setitem(registry_state._APPLY, SetGivenPorts, lambda *_: Applied())
    elif fault == "agents":
        monkeypatch.setattr(Configuration, "_known_places", lambda _: ())
    else:
        monkeypatch.setattr(GivenPorts, "_may_run_tasks", lambda self, agent_id: agent_id in self.cluster.agents)

    with pytest.raises(InvariantViolation, match="no-address-leads-to-a-stranger"):
        Scene().ports_of_a_stranger(fault)
