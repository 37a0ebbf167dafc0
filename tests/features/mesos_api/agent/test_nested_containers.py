"""Exec sessions in the simulator, by the calls of Mesos' command line and by ZeroMQ."""

import base64
import json
from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.agent_parts import exec_sessions
from mesos_actor.features.mesos_api.agent.nested_containers import MAX_INPUT_RECORD_BYTES, MAX_INPUTS
from mesos_actor.features.mesos_api.encoding.codec import records
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import Address, ContainerId, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.exec_sessions import ExecResult, StartExec
from mesos_actor.protocol.messages.http import HttpBody
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import Command, ContainerSpec, RLimit
from mesos_actor.simulation.world.agent_ports import FakeExec
from mesos_actor.simulation.world.http import Exchange
from mesos_actor.simulation.world.world import InvariantViolation
from tests.features.mesos_api.agent.http_scene import Scene, on_executor, sleeper

STREAMED = {"content-type": "application/recordio", "message-content-type": "application/json"}


def child(scene: Scene, name: str = "s") -> dict[str, Any]:
    return {"value": name, "parent": {"value": scene.containers["t"]}}


def top(scene: Scene, name: str = "t") -> dict[str, Any]:
    return {"value": scene.containers[name]}


def launch(scene: Scene, principal: str = "alice", name: str = "s", **command: Any) -> Exchange:
    return scene.call(
        "LAUNCH_NESTED_CONTAINER_SESSION",
        principal,
        container_id=child(scene, name),
        command={"value": "cat", **command},
    )


def attach(scene: Scene, *inputs: bytes, principal: str = "alice", last: bool = True, task: str = "") -> Exchange:
    exchange = scene.get("/api/v1", principal, method="POST", headers=STREAMED, more=True)
    payloads = [{"type": "CONTAINER_ID", "container_id": top(scene, task) if task else child(scene)}]
    payloads += [{"type": "PROCESS_IO", "process_io": {"data": {"type": "STDIN", "data": data}}} for data in inputs]
    calls = ({"type": "ATTACH_CONTAINER_INPUT", "attach_container_input": one} for one in payloads)
    scene.http.tell(HttpBody(exchange.number, b"".join(records("agent.Call", call, True) for call in calls), last))
    return scene.settled(exchange)


def sessions(scene: Scene) -> list[str]:
    assert scene.agent.host.process is not None
    port = scene.agent.host.process.ports["exec"]
    assert isinstance(port, FakeExec)
    return list(port.sessions)


def test_input_output_and_exit_status() -> None:
    scene = Scene(sleeper("t", user="nobody", rlimits=(RLimit("nofile", 9, 9),)))
    output = launch(scene)
    wait = scene.call("WAIT_CONTAINER", container_id=child(scene))
    assert attach(scene).status == 200
    assert launch(scene).status == 409
    assert wait.status == 0

    assert attach(scene, b"a" * 100_000, b"b", b"", last=False).status == 200

    assert b"".join(base64.b64decode(one["data"]["data"]) for one in output.events()) == b"a" * 100_000 + b"b"
    assert output.is_open is False
    assert json.loads(wait.body)["wait_container"] == {"exit_status": 0}
    assert sessions(scene) == []
    calls = ("WAIT_NESTED_CONTAINER", "KILL_CONTAINER", "REMOVE_NESTED_CONTAINER", "WAIT_CONTAINER")
    assert [scene.call(kind, container_id=child(scene)).status for kind in calls] == [200, 404, 200, 404]


def test_a_session_ends_by_a_signal_or_with_its_connection() -> None:
    scene = Scene(sleeper("t"))
    launch(scene)
    scene.http.disconnect(launch(scene, name="left"))
    assert attach(scene, last=False).status == 0
    assert attach(scene).status == 409

    assert [scene.call("KILL_CONTAINER", container_id=child(scene), signal=n).status for n in (999, 15)] == [400, 200]

    waits = [scene.call("WAIT_CONTAINER", container_id=child(scene, name)) for name in ("s", "left")]
    assert [json.loads(one.body)["wait_container"]["exit_status"] for one in waits] == [15, 9]
    assert sessions(scene) == []


def test_a_session_that_fails_while_its_client_is_not_reading_is_ended() -> None:
    scene = Scene(sleeper("t"))
    output = launch(scene)
    output.reads = False
    attach(scene, b"a")

    scene.http.tell(ExecResult(OperationId(""), sessions(scene)[0], error="the supervisor was killed"))

    assert scene.call("REMOVE_CONTAINER", container_id=child(scene)).status == 200
    assert output.is_open is False


def test_only_the_owner_and_operators_start_or_use_sessions() -> None:
    scene = Scene(sleeper("t"), on_executor("u", "e"))

    assert [launch(scene, who).status for who in ("", "bob", scene.principal_of("e"), "cluster")] == [
        401,
        403,
        403,
        200,
    ]
    assert attach(scene, b"x", principal="bob").status == 403
    for kind in ("WAIT_CONTAINER", "KILL_CONTAINER", "REMOVE_CONTAINER", "ATTACH_CONTAINER_OUTPUT"):
        assert scene.call(kind, "bob", container_id=child(scene)).status == 403


@pytest.mark.parametrize(
    "intrude",
    [
        lambda scene: launch(scene, "bob"),
        lambda scene: attach(scene, principal="bob", task="t", last=False),
        lambda scene: scene.call("ATTACH_CONTAINER_OUTPUT", "bob", container_id=top(scene)),
        lambda scene: scene.call("KILL_CONTAINER", "bob", container_id=top(scene)),
        lambda scene: scene.call("LAUNCH_NESTED_CONTAINER", "bob", container_id=child(scene), command={"value": "cat"}),
    ],
)
def test_planted_bug_ownership_is_not_checked(
    monkeypatch: pytest.MonkeyPatch, intrude: Callable[[Scene], Exchange]
) -> None:
    scene = Scene(sleeper("t", terminal=True))
    assert intrude(scene).status == 403
    monkeypatch.setattr(exec_sessions, "may_act_for", lambda *_: True)
    monkeypatch.setattr(Access, "may", lambda *_: True)

    with pytest.raises(InvariantViolation, match="exec-stays-within-task"):
        intrude(scene)


def test_a_session_that_would_be_less_confined_than_its_task_is_refused() -> None:
    assert launch(Scene(sleeper("t", user="nobody")), user="root").status == 400


def test_a_task_in_docker_engine_has_sessions_but_no_nested_containers() -> None:
    scene = Scene(sleeper("t", container=ContainerSpec(image="i", type="docker")))

    assert launch(scene).status == 200
    assert scene.call("LAUNCH_NESTED_CONTAINER", container_id=child(scene, "n"), command={"value": "cat"}).status == 501


def test_the_waiting_requests_of_one_principal_do_not_keep_another_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.features.mesos_api.agent.nested_containers.MAX_WAITERS", 1)
    scene = Scene(sleeper("t"))

    waits = [scene.call("WAIT_CONTAINER", one, container_id=top(scene)) for one in ("alice", "alice", "cluster")]

    assert [one.status for one in waits] == [0, 503, 0]


def test_zeromq_sessions_are_bounded_start_once_and_end_when_silent() -> None:
    scene, answers = Scene(sleeper("t")), list[Message]()
    limit = 1 + exec_sessions.MAX_SESSIONS_PER_PRINCIPAL  # the task has paid for one

    class Client(Actor):
        def on_start(self, ctx: Context) -> None:
            for number in (0, *range(limit + 1)):
                start = StartExec(OperationId("o"), str(number), ContainerId(scene.containers["t"]), Command(("cat",)))
                ctx.send(Address("tcp://10.0.1.0:5051/agent"), start)

        def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
            answers.append(message)

    scene.sim.world.add_host("client", principal="alice").spawn("client", Client).start()
    scene.sim.run(29)
    assert len(sessions(scene)) == limit
    assert [one.reason for one in answers if isinstance(one, Refused)] == ["full"]
    scene.sim.run(2)
    assert sessions(scene) == []


def test_input_streams_without_a_session_take_neither_much_memory_nor_the_space_of_others() -> None:
    scene = Scene(sleeper("t"))
    launch(scene)
    idle = [scene.get("/api/v1", "bob", method="POST", headers=STREAMED, more=True) for _ in range(MAX_INPUTS)]
    assert idle[0].status == 0
    assert idle[-1].status == 503
    assert attach(scene).status == 200

    scene.http.tell(HttpBody(idle[0].number, b"%d\n" % (MAX_INPUT_RECORD_BYTES + 1), last=False))

    assert scene.settled(idle[0]).status == 413


def test_a_signal_to_a_task_ends_its_attachments_and_answers_its_waiters() -> None:
    scene = Scene(sleeper("t", terminal=True), sleeper("plain"))
    output, refused = (scene.call("ATTACH_CONTAINER_OUTPUT", container_id=top(scene, name)) for name in ("t", "plain"))
    wait = scene.call("WAIT_CONTAINER", container_id=top(scene))
    assert refused.status == 500
    assert attach(scene, task="plain").status == 500
    assert attach(scene, b"a", b"", task="t").status == 200
    typing = attach(scene, b"b", task="t", last=False)
    assert len(sessions(scene)) == 2
    assert wait.status == 0

    assert [scene.call("KILL_CONTAINER", container_id=top(scene), signal=n).status for n in (99, 1, 1)] == [
        400,
        200,
        404,
    ]

    assert [base64.b64decode(one["data"]["data"]) for one in output.events()] == [b"a", b"b"]
    assert output.is_open is False
    assert typing.status == 200
    assert sessions(scene) == []
    assert json.loads(wait.body)["wait_container"] == {"exit_status": 1}
    assert scene.owner.statuses[-1].signal == 1


@pytest.mark.slow
def test_an_executor_with_its_token_manages_nested_containers_in_its_own_container_only() -> None:
    scene = Scene(on_executor("u", "t"), on_executor("v", "other"))

    def call(kind: str, executor: str = "t", **payload: Any) -> Exchange:
        body = json.dumps({"type": kind, kind.lower(): {"container_id": child(scene), **payload}}).encode()
        headers = {"content-type": "application/json", "authorization": "Bearer token"}
        return scene.get("/api/v1", scene.principal_of(executor), method="POST", headers=headers, body=body)

    launches = [call("LAUNCH_NESTED_CONTAINER", who, command={"value": "cat"}) for who in ("other", "t", "t", "other")]
    assert [one.status for one in launches] == [403, 200, 202, 403]
    assert call("GET_FLAGS").status == 403
    assert launch(scene, scene.principal_of("t"), "no-token").status == 403
    wait = call("WAIT_NESTED_CONTAINER")
    scene.sim.run(31)  # longer than a session may be silent
    assert wait.status == 0
    assert call("REMOVE_NESTED_CONTAINER").status == 500

    assert scene.call("KILL_NESTED_CONTAINER", "alice", container_id=child(scene)).status == 200

    assert json.loads(wait.body)["wait_nested_container"] == {"exit_status": 9}
    assert [call("REMOVE_NESTED_CONTAINER").status for _ in range(2)] == [200, 404]
