"""Native executor drivers in the simulator. test_executor_api.py also runs them through crashes and disconnections."""

from typing import Any

import pytest

from mesos_actor.features.mesos_api.agent import executor_events as event_backlog
from mesos_actor.features.mesos_api.agent import native_executors
from mesos_actor.features.mesos_api.agent.native_executors import NativeExecutors
from mesos_actor.features.mesos_api.encoding.codec import write_protobuf
from mesos_actor.protocol.task_state import TaskState
from tests.features.mesos_api.agent.http_scene import Scene, on_executor

DRIVER = "executor(1)@10.0.1.0:4711"


def post(scene: Scene, kind: str, principal: str = "", name: str = "e", driver: str = DRIVER, **body: Any) -> int:
    kind = f"mesos.internal.{kind}Message"
    ids = {"framework_id": {"value": scene.framework_id}, "executor_id": {"value": name}}
    fields = {"body": write_protobuf(kind, ids | body), "headers": {"libprocess-from": driver}, "peer": "10.0.1.0"}
    return scene.get(f"/slave(1)/{kind}", principal or scene.principal_of(name), method="POST", **fields).status


def received(scene: Scene) -> list[str]:
    return [one.name.split(".")[2].removesuffix("Message") for one in scene.http.to_peers.pop(DRIVER, [])]


def test_messages_pass_both_ways_and_a_repeated_registration_launches_nothing_twice() -> None:
    scene = Scene(on_executor("t", "e"))
    post(scene, "RegisterExecutor")
    post(scene, "ReregisterExecutor")
    post(scene, "ExecutorToFramework", agent_id={"value": "a"}, data=b"up")
    post(scene, "FrameworkToExecutor", "alice", agent_id={"value": "a"}, data=b"down")

    assert received(scene) == ["ExecutorRegistered", "RunTask", "ExecutorReregistered", "FrameworkToExecutor"]
    assert scene.owner.received == [b"up"]


def test_a_driver_cannot_take_another_executor_or_direct_the_agent_elsewhere() -> None:
    scene = Scene(on_executor("t", "e"), on_executor("u", "other"))

    assert post(scene, "RegisterExecutor", "cluster") == 503
    assert post(scene, "RegisterExecutor", driver="executor/../teardown?@10.0.1.0:5050") == 400
    assert post(scene, "RegisterExecutor", driver="executor(1)@10.9.9.9:4711") == 202
    assert post(scene, "RegisterExecutor", name="other") == 409
    assert post(scene, "RegisterExecutor", scene.principal_of("other")) == 403
    assert list(scene.http.to_peers) == [DRIVER]


@pytest.mark.parametrize("is_planted", [False, True])
def test_a_restarted_agent_must_ask_its_drivers_to_reconnect(monkeypatch: pytest.MonkeyPatch, is_planted: bool) -> None:
    if is_planted:
        monkeypatch.setattr(NativeExecutors, "recover", lambda *_: None)
    scene = Scene(on_executor("t", "e", "native-executor"))
    scene.sim.run(1)
    scene.agent.crash()
    scene.agent.start()
    scene.sim.run(10)
    if is_planted:
        scene.sim.run(scene.agent.settings.executor_reregistration_timeout_ms / 1_000)

    assert scene.owner.statuses[-1].state is (TaskState.GONE if is_planted else TaskState.FINISHED)


def test_many_tasks_reach_a_driver_in_order_over_several_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(native_executors, "SLICE_BYTES", 1)
    scene = Scene(*(on_executor(name, "e") for name in "tuv"))
    times_s = list[float]()

    def timed(kind: str, body: dict[str, Any]) -> bytes:
        times_s.append(scene.sim.now_s)
        return write_protobuf(kind, body)

    monkeypatch.setattr(native_executors, "write_protobuf", timed)
    post(scene, "RegisterExecutor")
    post(scene, "FrameworkToExecutor", "alice", agent_id={"value": "a"}, data=b"down")
    scene.sim.run(0.1)

    assert received(scene) == ["ExecutorRegistered", "RunTask", "RunTask", "RunTask", "FrameworkToExecutor"]
    assert len(set(times_s[1:4])) == 3


def behind(monkeypatch: pytest.MonkeyPatch) -> Scene:
    """A registered driver, of whose tasks one is sent each second."""
    monkeypatch.setattr(native_executors, "SLICE_BYTES", 1)
    monkeypatch.setattr(native_executors, "SLICE_GAP_US", 1_000_000)
    scene = Scene(*(on_executor(name, "e") for name in "tuv"))
    post(scene, "RegisterExecutor")
    return scene


def test_messages_wait_behind_a_drivers_tasks_up_to_a_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_backlog, "MAX_WAITING_BYTES", 1_000)
    scene = behind(monkeypatch)
    for _ in range(4):
        post(scene, "FrameworkToExecutor", "alice", agent_id={"value": "a"}, data=bytes(600))
    scene.sim.run(7)

    assert received(scene)[1:] == ["RunTask"] * 3 + ["FrameworkToExecutor"] * 2


def test_a_driver_that_causes_too_many_messages_must_reconnect(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_backlog, "MAX_WAITING", 2)
    scene = behind(monkeypatch)
    post(scene, "ReregisterExecutor")
    scene.sim.run(3)
    assert received(scene) == ["ExecutorRegistered", "RunTask", "ReconnectExecutor"]

    post(scene, "ReregisterExecutor")
    scene.sim.run(3)
    assert received(scene) == ["ExecutorReregistered"] + ["RunTask"] * 3
