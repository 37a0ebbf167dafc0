"""The agent's read-only HTTP API in the simulator: contents, rights, and generated requests to every route."""

import json
import random
from collections.abc import Sequence
from typing import Any
from urllib.parse import urlencode

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.features.mesos_api.agent import files
from mesos_actor.features.mesos_api.agent.native_executors import RECEIVED
from mesos_actor.features.mesos_api.encoding import schema
from mesos_actor.features.mesos_api.encoding.codec import WRITERS, records
from mesos_actor.features.mesos_api.http_agent import AgentApis
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.values import Command, Uri
from tests.features.mesos_api.agent.http_scene import Scene, on_executor, sleeper


def busy() -> Scene:
    done = replace(sleeper("done"), command=Command(("echo", "hello")))
    scene = Scene(sleeper("t", env={"PASSWORD": "secret"}), on_executor("u", "e"), done)
    scene.sim.run(1)
    return scene


def sandbox(scene: Scene, name: str) -> str:
    return f"/frameworks/{scene.framework_id}/executors/{name}/runs/latest"


def paths(scene: Scene) -> list[str]:
    return sorted(scene.agent.actor.extensions.get(AgentApis).routes)


def test_tasks_and_files_are_shown_after_a_restart_and_without_secrets() -> None:
    scene = busy()
    tasks = json.loads(scene.call("GET_TASKS", "bob").body)["get_tasks"]
    lists = {task["task_id"]["value"]: name for name, some in tasks.items() for task in some}
    assert lists == {"t": "launched_tasks", "u": "queued_tasks", "done": "completed_tasks"}
    scene.agent.crash()
    scene.agent.start()
    scene.sim.run(0.5)

    url = f"/files/download?path={sandbox(scene, 'done')}/stdout"
    assert scene.get(url, "alice").body == b"hello\n"
    assert scene.get(url, "bob").status == 403
    assert [one["status"]["executor_pid"] > 0 for one in json.loads(scene.get("/containers").body)] == [True, True]
    assert b"secret" not in scene.call("GET_STATE").body + scene.get("/state").body


def test_a_capability_that_mesos_does_not_know_is_left_out() -> None:
    scene = busy()
    framework = scene.agent.actor.workload.frameworks[scene.framework_id]
    framework.info = replace(framework.info, capabilities=("INVENTED", "MULTI_ROLE"))

    (shown,) = json.loads(scene.call("GET_FRAMEWORKS").body)["get_frameworks"]["frameworks"]

    assert shown["framework_info"]["capabilities"] == [{"type": "MULTI_ROLE"}]


def test_stalled_downloads_of_one_principal_leave_space_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "MAX_READ_BYTES", 2)
    scene = busy()
    query = f"path={sandbox(scene, 'done')}/stdout"
    for _ in range(files.MAX_READS):
        scene.http.request(HttpRequest(0, "GET", "/files/download", query, principal=Principal("alice"))).reads = False
    scene.sim.run(0.5)

    assert [scene.get(f"/files/download?{query}", who).status for who in ("alice", "cluster")] == [503, 200]


def test_metrics_count_tasks_and_resources() -> None:
    scene = busy()

    metrics = json.loads(scene.get("/metrics/snapshot").body)

    expected = {"tasks_running": 1, "tasks_staging": 1, "tasks_finished": 1, "cpus_used": 0.3, "registered": 1}
    assert {name: metrics[f"slave/{name}"] for name in expected} == expected
    assert b'mesos_slave_task_states_exit_total{state="finished"} 1.0' in scene.get("/metrics").body


def test_metrics_count_launch_errors_fetches_recovery_and_garbage() -> None:
    broken = replace(sleeper("broken"), command=Command(("no-such-program",)))
    scene = Scene(sleeper("t", uris=(Uri("/file"),)), sleeper("u"), broken)
    scene.call("KILL_CONTAINER", container_id={"value": scene.containers["u"]})

    def after(seconds: float, *names: str) -> list[float]:
        scene.sim.run(seconds)
        metrics = json.loads(scene.get("/metrics/snapshot").body)
        return [metrics[name] for name in names]

    launches = (
        "slave/container_launch_errors",
        "slave/executors_terminated",
        "containerizer/fetcher/task_fetches_succeeded",
    )
    garbage = ("gc/path_removals_pending", "gc/path_removals_succeeded")
    interval_s = scene.agent.actor.settings.gc_interval_ms / 1_000
    assert after(interval_s, *launches, *garbage) == [1, 2, 1, 1, 0]
    assert after(interval_s, *garbage, "slave/executor_directory_max_allowed_age_secs") == [1, 0, 7 * 86_400]
    ended_us = scene.agent.survivors.ended_us
    for container_id in ended_us:
        ended_us[container_id] -= 7 * 86_400 * 1_000_000
    assert after(interval_s, *garbage) == [0, 1]
    scene.agent.crash()
    scene.agent.start()
    assert 0 < after(1, "slave/recovery_time_secs")[0] < 1


def test_strangers_and_foreign_pages_get_nothing_and_an_executor_only_its_own() -> None:
    scene = busy()
    executor, public = scene.principal_of("e"), {"/health", "/version", "/api/v1/executor"}

    assert {path for path in paths(scene) if scene.get(path, "").status != 401} == public
    assert {scene.get(path, headers={"origin": "http://other"}).status for path in paths(scene)} == {403}
    allowed = {path for path in paths(scene) if scene.get(path, executor).status != 403 and "/files/" not in path}
    assert allowed == {*public, "/state", *(f"/mesos.internal.{kind}Message" for kind in RECEIVED)}
    for path in ("/state", "/files/debug"):
        assert [scene.containers[name].encode() in scene.get(path, executor).body for name in "et"] == [True, False]
    for path in ("/files/browse", "/files/read", "/files/download"):
        assert [scene.get(f"{path}?path={sandbox(scene, name)}/stdout", executor).status for name in "et"] == [200, 403]


def generated(rng: random.Random, kind: str, words: dict[str, list[str]], depth: int = 0) -> dict[str, Any]:
    """Return a well-formed message with extreme numbers, and mostly with ids that exist."""

    def value(field: schema.Field) -> Any:
        if isinstance(field.target, schema.Message):
            return generated(rng, field.type, words, depth + 1)
        if isinstance(field.target, schema.Enum):
            return rng.choice(words.get(field.type) or list(field.target.numbers))
        choices: dict[str, Sequence[Any]] = {
            "string": words.get(kind, words[""]),
            "bytes": (b"", *[rng.randbytes(16)] * 5),
            "bool": (False, True),
            "double": (-1.0, 1.5, 1e300),
        }
        return rng.choice(choices.get(field.type) or (*schema.INTEGERS[field.type], 1))

    fields = [one for one in schema.message(kind).by_name.values() if not one.is_map]
    return {
        one.name: [value(one)] if one.repeated else value(one)
        for one in fields
        if one.required or (depth < 4 and rng.random() < (0.9 if one.name in USUAL or not depth else 0.3))
    }


USUAL = ("uuid", "source", "command", "value", "container_id", "process_io")


@pytest.mark.slow
@settings(max_examples=10, deadline=None)
@given(st.randoms(use_true_random=True), st.lists(st.text(), max_size=3), st.binary())
def test_no_request_crashes_the_agent_or_goes_unanswered(rng: random.Random, texts: list[str], noise: bytes) -> None:
    scene = busy()
    words: dict[str, list[str]] = {
        "": [*texts, "", "-1", "0", "9" * 30, "\0", sandbox(scene, "t"), f"{sandbox(scene, 'done')}/stdout"],
        "ContainerID": [scene.containers["t"]],
        "FrameworkID": [scene.framework_id],
        "ExecutorID": ["e"],
        "TaskID": ["u", "t"],
        "TaskStatus.Source": ["SOURCE_EXECUTOR"],
    }
    for path in paths(scene):
        query = urlencode(
            {
                name: rng.choice(words[""])
                for name in ("path", rng.choice(("offset", "length", "jsonp", "timeout", "level")))
            }
        )
        method, headers = rng.choice(("GET", "POST", "HEAD")), {"content-type": rng.choice(list(WRITERS))}
        exchange = scene.get(f"{path}?{query}", "anonymous", method=method, headers=headers, body=noise)
        assert exchange.status and b"request_failed" not in exchange.body
    for path, kind in [("/api/v1", "agent.Call"), ("/api/v1/executor", "executor.Call")] * 20:
        call, media_type = generated(rng, kind, words), rng.choice(list(WRITERS))
        for kill in (call[name] for name in ("kill_container", "kill_nested_container") if name in call):
            if "parent" not in kill.get("container_id", {}):
                kill["signal"] = rng.choice((0, -1, 999))  # a real signal would rightly end the task
        headers, body = {"content-type": media_type, "accept": media_type}, WRITERS[media_type](kind, call)
        if call.get("type") == "ATTACH_CONTAINER_INPUT":
            headers = {"content-type": "application/recordio", "message-content-type": "application/json"}
            body = records(kind, call, True) * 2 + noise
        exchange = scene.get(path, "anonymous", method="POST", headers=headers, body=body)
        assert exchange.status or call["type"].startswith("WAIT_")
        assert b"request_failed" not in exchange.body
    scene.sim.check()
    assert scene.containers["t"] in scene.agent.running()


def test_resource_providers_are_off() -> None:
    answer = Scene(sleeper("t")).call("REMOVE_RESOURCE_PROVIDER_CONFIG", "cluster", type="t", name="n")
    assert answer.status == 500
    assert answer.body == b"Missing required flag --resource_provider_config_dir"


def test_a_streamed_request_gets_no_answer_of_an_endpoint() -> None:
    scene, streamed = busy(), {"more": True, "headers": {"content-type": "application/recordio"}}

    assert {scene.get(path, "alice", **streamed).status for path in paths(scene)} <= {405, 415}
