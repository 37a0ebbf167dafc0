"""The executor API in the simulator: faults, impostors, slow readers, and planted bugs."""

import base64
import functools
import random
from typing import Any

import pytest

from mesos_actor.actors.agent_parts.executors import IMPOSTOR, Executors
from mesos_actor.features.mesos_api.agent import executor_api
from mesos_actor.features.mesos_api.agent import executor_events as event_backlog
from mesos_actor.features.mesos_api.encoding.codec import write_protobuf
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.http import HttpDrained
from mesos_actor.protocol.task_state import Reason, TaskState
from mesos_actor.simulation.world.world import InvariantViolation
from tests.features.mesos_api.agent.http_scene import Scene, on_executor
from tests.repetitions import thorough


def status(task_id: str, state: str, **more: Any) -> dict[str, Any]:
    name = state.encode().ljust(16)
    return {"task_id": {"value": task_id}, "state": state, "source": "SOURCE_EXECUTOR", "uuid": name, **more}


def run_with_faults(seed: int, program: str = "http-executor") -> Scene:
    """Break the stream or crash the agent after random events, so that faults also fall between call and sync."""
    scene, rng = Scene(*(on_executor(f"t{n}", "e", program) for n in range(3)), seed=seed), random.Random(seed)
    if program == "native-executor":  # its driver gives up if the first registration fails
        scene.sim.until(lambda: bool(scene.http.to_peers))
    for _ in range(6):
        events = iter(range(rng.randrange(1, 16)))
        scene.sim.until(functools.partial(lambda left: next(left, None) is None, events))
        if rng.random() < 0.5:
            scene.agent.crash()
            scene.sim.run(rng.choice((0.01, 0.01, 3)))
            scene.agent.start()
        else:
            scene.agent.http_executors[ContainerId(scene.containers["e"])].disconnect()
    scene.sim.run(30)
    scene.sim.check()
    return scene


@pytest.mark.parametrize("program", ["http-executor", "native-executor"])
@pytest.mark.parametrize("seed", [*range(4), *thorough(range(4, 10))])
def test_tasks_run_once_and_finish_despite_crashes_and_disconnections(seed: int, program: str) -> None:
    scene = run_with_faults(seed, program)

    finished = {one.task_id for one in scene.owner.statuses if one.state is TaskState.FINISHED}
    assert sorted(finished) == [task_id for _, task_id in scene.sim.launched] == ["t0", "t1", "t2"]


def test_planted_bug_a_subscription_forgets_what_the_executor_has(monkeypatch: pytest.MonkeyPatch) -> None:
    connect = Executors.connect
    monkeypatch.setattr(Executors, "connect", lambda self, ctx, executor, *_: connect(self, ctx, executor, (), ()))

    with pytest.raises(InvariantViolation, match="begun 2 times"):
        list(map(run_with_faults, range(10)))


def impersonate() -> None:
    scene = Scene(on_executor("t", "e"), on_executor("u", "other"))
    assert scene.as_executor("e", "SUBSCRIBE", "").status == 503
    stream = scene.as_executor("e", "SUBSCRIBE")
    scene.as_executor("other", "SUBSCRIBE")
    assert scene.as_executor("other", "UPDATE", status=status("t", "TASK_FAILED")).status == 202
    for principal in (scene.principal_of("other"), "alice", "cluster", ""):
        assert scene.as_executor("e", "UPDATE", principal, status=status("t", "TASK_FAILED")).status == 403
        assert scene.as_executor("e", "MESSAGE", principal, data=b"x").status == 403
        assert scene.as_executor("e", "SUBSCRIBE", principal).status == 403
    assert stream.is_open is True
    assert scene.owner.received == []
    assert [(one.task_id, one.message) for one in scene.owner.statuses] == [("u", IMPOSTOR.message)]


def test_nobody_speaks_for_another_executor_or_its_tasks() -> None:
    impersonate()


def test_planted_bug_any_executor_is_believed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(executor_api, "may_speak_for", lambda *_: True)

    with pytest.raises(InvariantViolation, match="executors-speak-for-themselves"):
        impersonate()


def test_an_update_is_accepted_only_once_it_is_on_disk() -> None:
    scene = Scene(on_executor("t", "e"))
    scene.as_executor("e", "SUBSCRIBE")
    scene.agent.host.disk.free_at_us = scene.sim.world.schedule.now_us + 1_000_000

    update = scene.as_executor("e", "UPDATE", status=status("t", "TASK_LOST", timestamp=1e300))

    assert update.status == 0
    scene.sim.run(2)
    assert update.status == 202
    assert [one.state for one in scene.owner.statuses] == [TaskState.FAILED]


@pytest.mark.slow
def test_a_second_subscription_replaces_the_first_and_a_missing_one_ends_the_executor() -> None:
    scene = Scene(on_executor("t", "e"))
    first, second = scene.as_executor("e", "SUBSCRIBE"), scene.as_executor("e", "SUBSCRIBE")
    scene.sim.run(1_801)
    assert not first.is_open
    assert [event["type"] for event in second.events()] == ["SUBSCRIBED", "LAUNCH", "HEARTBEAT"]

    scene.http.disconnect(second)
    scene.sim.run(61)

    assert scene.owner.statuses[-1].reason is Reason.EXECUTOR_REREGISTRATION_TIMEOUT


def test_messages_of_the_owners_native_driver_wait_for_a_slow_executor_up_to_a_bound(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(executor_api, "WINDOW_BYTES", 5_000)
    monkeypatch.setattr(event_backlog, "MAX_WAITING_BYTES", 10_000)
    scene = Scene(on_executor("t", "e"))
    stream = scene.as_executor("e", "SUBSCRIBE")
    stream.reads, stream.chunks = False, []
    kind = "mesos.internal.FrameworkToExecutorMessage"
    ids = {"agent_id": {"value": scene.agent.agent_id}, "framework_id": {"value": scene.framework_id}}

    for number, principal in enumerate(["bob"] + ["alice"] * 5):
        body = write_protobuf(kind, {**ids, "executor_id": {"value": "e"}, "data": bytes([number]) * 6_000})
        assert scene.get(f"/slave(1)/{kind}", principal, method="POST", body=body).status == 202

    assert len(stream.chunks) == 1
    stream.reads = True
    scene.http.tell(HttpDrained(stream.number))
    assert [base64.b64decode(one["message"]["data"])[0] for one in scene.settled(stream).events()] == [1, 2, 3]
