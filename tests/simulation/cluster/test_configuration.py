"""Variables, templates and init steps, from the job file to the container."""

import json
from typing import Any

import pytest

from mesos_actor.actors.agent_parts.configuration import Configuration
from mesos_actor.actors.master_parts.problems import jobs as job_problems
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.ids import FrameworkId, OperationId, TaskId
from mesos_actor.protocol.messages.clients import Instruct, KillByOperator
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.exec_sessions import SendSignal
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import Plan, SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, submit
from tests.repetitions import thorough
from tests.simulation.cluster.endpoint_rows import listed, rows

FOREVER = ["sleep", "1000000"]
UPSTREAM = "{% for one in service.web %}{{ one.task }} {% endfor %}$host"


class Scene:
    def __init__(self, masters: int = 1, plan: Plan | None = None) -> None:
        self.sim: SimCluster = cluster(2, plan=plan, masters=masters, resources="cpus:4;mem:2048;ports:[100-199]")
        self.sim.until(lambda: all(agent.agent_id for agent in self.sim.agents))
        self.launches: dict[str, LaunchContainer] = {}
        self.signals: list[int] = []
        self.ids: dict[str, FrameworkId] = {}
        self.sim.world.listen(LaunchContainer, self._note)
        self.sim.world.listen(SendSignal, self._note)

    def _note(self, _host: str, message: object) -> None:
        if isinstance(message, LaunchContainer):
            self.launches[message.env["MESOS_TASK_ID"]] = message
        elif isinstance(message, SendSignal):
            self.signals.append(message.signal)

    def serve(self, name: str, **fields: Any) -> None:
        self.ids[name] = submit(self.sim, "service", {"name": name, "command": FOREVER, "cpus": 0.1, **fields})

    def do(self, name: str, what: str) -> dict[str, Any]:
        request = Instruct(OperationId(f"do-{self.sim.now_s}"), self.ids[name], json.dumps({"do": what}).encode())
        shown: dict[str, Any] = json.loads(data_of(ask(self.sim, request)))
        return shown

    def file(self, task_id: str) -> str:
        name = self.launches[task_id].container_id
        return next(agent.rendered[name][0] for agent in self.sim.agents if name in agent.rendered)

    def kill(self, task_id: str) -> None:
        self.sim.clients.ask(lambda operation_id: KillByOperator(operation_id, TaskId(task_id)))


def test_variables_reach_the_command_its_steps_and_its_sidecars() -> None:
    scene = Scene()
    env = {"A": '{{port.http}} {{ port.0 }} {{ copy }} {{ "{{" }} copy }} {print} $host', "DB": "{{ service.db.port }}"}
    members = {"init": [{"name": "i", "command": ["true"]}], "sidecar": [{"name": "s", "command": FOREVER, "env": env}]}
    scene.serve("web", ports=["http"], env=env, **members)
    scene.sim.run(5)
    assert not scene.launches
    scene.serve("db", ports=1)
    scene.sim.until(lambda: listed(scene.sim) == ["web.0.1"])
    own, db = (rows(scene.sim, name)[1]["ports"][0]["number"] for name in ("web", "db"))
    for task_id in ("web.0.1", "web.0.1:i", "web.0.1:s"):
        got = scene.launches[task_id].command.env
        assert got["A"] == f"{own} {own} 0 {{{{ copy }}}} {{print}} $host"
        assert got["DB"] == str(db)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["none", "leader", "agents"])
def test_a_proxy_never_lists_an_instance_that_has_ended(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SimAgent, "_signal", lambda *_: None)  # the proxy handles it
    scene = Scene(masters=3)
    sim = scene.sim
    scene.serve("web", ports=1, instances=2)
    sim.until(lambda: len(listed(sim)) == 2)
    scene.serve("proxy", template=[{"path": "a", "text": UPSTREAM, "on_change": "HUP"}])
    sim.until(lambda: listed(sim, "proxy") == ["proxy.0.1"])
    assert scene.launches["proxy.0.1"].command.uris[0].data == b"web.0.1 web.1.1 $host"
    for agent in sim.agents if fault == "agents" else ():
        agent.crash()
        agent.start()
    sim.run(10)
    assert scene.signals == []
    scene.do("web", "restart")
    sim.run(2.5)
    if fault == "leader":
        leader = sim.leading_host()
        assert leader is not None
        leader.crash()
    for _ in range(150):
        sim.run(0.2)
        live = {run.task.task_id for one in sim.agents for run in one.actor.workload.runs() if not run.stream.terminal}
        assert set() < set(scene.file("proxy.0.1").split()[:-1]) <= live
    assert scene.file("proxy.0.1") == "web.0.2 web.1.2 $host" and set(scene.signals) == {1}
    assert listed(sim, "proxy") == ["proxy.0.1"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "fields",
    [{"env": {"DB": "{{ service.db.address }}"}}, {"template": [{"path": "a", "text": "{{ service.db.address }}"}]}],
)
def test_a_service_restarts_once_and_instance_by_instance_when_what_it_was_given_has_moved(
    fields: dict[str, Any],
) -> None:
    scene = Scene()
    scene.serve("db", ports=1, constraints=[f"agent=={scene.sim.agents[0].agent_id}"])
    scene.serve("web", instances=2, **fields)
    scene.sim.until(lambda: len(listed(scene.sim)) == 2)
    scene.do("db", "restart")
    for _ in range(90):
        scene.sim.run(1)
        assert len(listed(scene.sim)) >= 2
    assert listed(scene.sim) == ["web.0.2", "web.1.2"]


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"env": {"A": "{{ service.typo.host }}"}}, "the service 'typo', which does not exist"),
        ({"template": [{"path": "a", "text": "\n{{ port.typo }}"}]}, "template: a, line 2: "),
        ({"init": [{"name": "migrate", "command": ["false"]}]}, "see: mesos-actor logs web.0.1:migrate"),
        ({"secret_env": {"A": "token"}}, "has no secret 'token'"),
    ],
)
def test_an_instance_that_never_starts_says_why(fields: dict[str, Any], said: str) -> None:
    scene = Scene()
    service = Service(service_spec({"name": "web", "command": FOREVER, **fields}))
    scene.sim.add_framework(lambda: service)
    scene.sim.until(lambda: bool(service.refusal), 60)
    assert said in service.refusal and "web.0.1" not in scene.launches
    scene.sim.run(0.5)
    assert said in job_problems._refusal(next(iter(scene.sim.leader.cluster.frameworks.values())), "web.0.1")


@pytest.mark.parametrize("nth", [*range(2, 5), *thorough(range(5, 12))])
@pytest.mark.parametrize("link", [("master", "agent0"), ("agent0", "master")])
def test_a_template_gets_its_endpoints_if_any_one_message_is_lost(link: tuple[str, str], nth: int) -> None:
    scene = Scene(plan=Plan({(*link, nth): ()}))
    scene.serve(
        "proxy", constraints=["hostname==agent0"], template=[{"path": "a", "text": UPSTREAM, "on_change": "HUP"}]
    )
    scene.sim.run(20)
    scene.serve("web", ports=1, constraints=["hostname==agent1"])
    scene.sim.run(60)

    (proxy,) = set(listed(scene.sim, "proxy"))
    assert scene.sim.world.network.counts["lost"] == 1 and scene.file(proxy) == "web.0.1 $host"


def test_a_launch_that_fails_at_once_takes_its_sidecars_with_it() -> None:
    scene = Scene()
    env = {f"A{number}": f"{{{{ service.s{number}.host }}}}" for number in range(33)}
    scene.serve("web", env=env, backoff="1m", sidecar=[{"name": "s", "command": FOREVER}])
    scene.sim.run(20)
    assert "name at most 32" in scene.do("web", "show")["refusal"]
    assert not any(agent.running() for agent in scene.sim.agents)


STEPS = [{"name": name, "command": ["sleep", "5"]} for name in ("a", "b")]


@pytest.mark.parametrize("fault", ["none", "kill", "kill-step", "agents"])
def test_an_instance_starts_only_after_all_its_steps(fault: str) -> None:
    scene = Scene()
    scene.serve("web", init=STEPS)
    scene.sim.until(lambda: bool(scene.launches))
    scene.sim.run(1)
    if fault.startswith("kill"):
        scene.kill("web.0.1" if fault == "kill" else "web.0.1:a")
    for agent in scene.sim.agents if fault == "agents" else ():
        agent.crash()
        agent.start()
    scene.sim.until(lambda: bool(listed(scene.sim)), 100)
    before, main = ([], "web.0.1") if fault == "none" else (["web.0.1:a"], "web.0.2")
    assert list(scene.launches) == [*before, f"{main}:a", f"{main}:b", main]


def test_the_invariant_finds_an_agent_that_does_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Configuration, "_prepare", lambda self, ctx, entry: self._release(ctx, entry, ()))
    scene = Scene()
    with pytest.raises(InvariantViolation, match="init-steps-come-first"):
        scene.serve("web", init=STEPS)
        scene.sim.run(10)
