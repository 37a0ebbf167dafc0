"""`submit` and `wait`: batches that go on without their terminal."""

from __future__ import annotations

import json
import os
import signal
from pathlib import Path

import pytest

from tests.cluster.real_cluster import Cluster, gate, until

TWO_STAGES = """
name = "count"
[[task]]
name = "map"
shell = "echo $MESOS_ACTOR_INDEX > $DIR/part-$MESOS_ACTOR_INDEX"
instances = 3
cpus = 0.1
env = { DIR = "@" }
[[task]]
name = "reduce"
after = ["map"]
command = ["sh", "-c", "cat $DIR/part-* > $DIR/total"]
cpus = 0.1
env = { DIR = "@" }
"""


def test_a_batch_in_two_stages_finishes_and_wait_says_so(shared: Cluster, tmp_path: Path) -> None:
    framework_id = shared.ok("submit", shared.file("two.toml", TWO_STAGES.replace("@", str(tmp_path)))).strip()
    ended = shared.cli("wait", framework_id)

    assert (ended.status, ended.out) == (0, f"{framework_id} finished\n"), ended
    assert sorted((tmp_path / "total").read_text().split()) == ["0", "1", "2"]


def test_a_batch_whose_task_fails_fails_wait(shared: Cluster) -> None:
    framework_id = shared.batch("bad", shell="exit 4", group="broken")
    ended = shared.cli("wait", framework_id)

    assert ended.status == 1, ended
    assert ended.out == f"{framework_id} failed: broken[0] FAILED: Command exited with status 4\n"


def test_a_failed_task_is_tried_again_as_often_as_asked(shared: Cluster, tmp_path: Path) -> None:
    line = f"echo x >> {tmp_path}/tries; [ $(wc -l < {tmp_path}/tries) -eq 3 ]"
    framework_id = shared.batch("again", shell=line, retries=2)

    assert shared.cli("wait", framework_id).status == 0
    assert (tmp_path / "tries").read_text() == "x\n" * 3


@pytest.mark.thorough
def test_what_failed_is_run_again_and_nothing_else(shared: Cluster, tmp_path: Path) -> None:
    line = f"echo $MESOS_ACTOR_ITEM >> {tmp_path}/ran; [ $MESOS_ACTOR_ITEM != b ] || [ -e {tmp_path}/mended ]"
    small = ("--cpus", "0.1", "--mem", "16")
    items = ("--each", "--max-failures", "3", "--shell", "--", line, ":::", "a", "b", "c")
    framework_id = shared.ok("submit", *small, *items).strip()
    cleaned = shared.ok("submit", *small, "--after", f"{framework_id}:failed", "--", "touch", str(tmp_path / "cleaned"))
    assert shared.cli("wait", framework_id).status == 1
    assert shared.cli("why", framework_id).err == ""
    assert shared.cli("wait", cleaned.strip()).status == 0 and (tmp_path / "cleaned").exists()
    (tmp_path / "mended").touch()

    again = shared.ok("submit", "--again", framework_id, "--mem", "17").strip()

    assert shared.cli("wait", again).status == 0
    (task,) = shared.rows("tasks", framework_id=again)
    assert task["resources"] == {"cpus": 0.1, "mem": 17}
    assert sorted((tmp_path / "ran").read_text().split()) == ["a", "b", "b", "c"]
    assert f"{again}: every instance has finished" in shared.cli("submit", "--again", framework_id).err
    assert "the cluster knows no batch 'x'" in shared.cli("submit", "--after", "x", "--", "true").err


def test_an_instance_is_ended_for_good(shared: Cluster, tmp_path: Path) -> None:
    framework_id = shared.batch("endless", shell=f"touch {tmp_path}/runs; exec sleep 1000", group="endless")
    until(lambda: (tmp_path / "runs").exists(), "the task runs")

    assert shared.ok("kill", "--for-good", "endless.0", "--framework", framework_id) == (
        "endless[0] is ended for good\n"
    )
    assert shared.cli("wait", framework_id).out == f"{framework_id} finished\n"


def test_wait_works_from_another_home_with_the_same_keys(shared: Cluster, tmp_path: Path) -> None:
    framework_id = shared.batch("elsewhere", shell=gate(tmp_path / "go"))
    waiting = shared.spawn("wait", framework_id, env={"HOME": str(tmp_path)})
    impatient = shared.cli("wait", "--for", "0.1", framework_id)
    (tmp_path / "go").touch()

    assert impatient.status == 75
    assert "still running after 0.1 s" in impatient.err
    assert waiting.ended().status == 0


def test_a_batch_moves_into_the_cluster_after_its_local_scheduler_was_killed(cluster: Cluster, tmp_path: Path) -> None:
    line = f"echo $MESOS_ACTOR_INDEX >> {tmp_path}/ran; {gate(tmp_path / 'go')}"
    framework_id = cluster.batch("long", shell=line, instances=3, cpus=2, local=True)
    until(lambda: (tmp_path / "ran").exists() and len((tmp_path / "ran").read_text().split()) == 2, "two tasks run")
    (scheduler,) = cluster.pids_with("mesos_actor.apps.cli.scheduler")
    os.kill(scheduler, signal.SIGKILL)
    until(lambda: cluster.framework(framework_id)["state"] == "disconnected", "the master has noticed")

    assert len(cluster.rows("tasks", state="RUNNING")) == 2
    waiting = cluster.spawn("wait", framework_id)
    remedy = f"mesos-actor submit --resume {framework_id}"
    assert remedy in cluster.ok("status")
    assert remedy in cluster.ok("why", framework_id)
    until(lambda: remedy in waiting.err(), "`wait` names the command")
    assert cluster.ok(*remedy.split()[1:]).strip() == framework_id
    assert not cluster.pids_with("mesos_actor.apps.cli.scheduler")
    (tmp_path / "go").touch()
    assert waiting.ended().out == f"{framework_id} finished\n"
    assert "--resume" not in cluster.ok("status")
    assert sorted((tmp_path / "ran").read_text().split()) == ["0", "1", "2"]


def test_a_batch_whose_scheduler_runs_is_left_alone(shared: Cluster, tmp_path: Path) -> None:
    framework_id = shared.batch("alone", shell=gate(tmp_path / "go"), group="alone", local=True)
    directory = shared.home / ".local/state/mesos-actor/schedulers" / framework_id
    before = {name: (directory / name).read_bytes() for name in ("spec.json", "ready.json")}
    ended = shared.cli("submit", "--resume", framework_id, "--masters", f"{shared.masters},127.0.0.1:1")
    (tmp_path / "go").touch()

    assert (ended.status, ended.out) == (2, ""), ended
    assert "its scheduler runs already, as process" in ended.err
    assert {name: (directory / name).read_bytes() for name in before} == before
    assert shared.cli("wait", framework_id).out == f"{framework_id} finished\n"


def test_a_finished_batch_that_is_resumed_does_not_run_again(shared: Cluster, tmp_path: Path) -> None:
    framework_id = shared.batch("once", shell=f"echo x >> {tmp_path}/ran", local=True)
    assert shared.cli("wait", framework_id).status == 0
    ended = shared.cli("submit", "--resume", framework_id)

    assert "Traceback" not in ended.err
    assert (tmp_path / "ran").read_text() == "x\n"


def test_submit_without_a_master_leaves_no_scheduler(shared: Cluster) -> None:
    spec = json.dumps({"name": "lost", "task": [{"name": "t", "command": ["true"]}]})
    ended = shared.cli(
        "submit", "--local", "--masters", "127.0.0.1:1", "--timeout", "2", shared.file("lost.json", spec)
    )

    assert ended.status == 69, ended
    assert "no master took the framework in within 2 s" in ended.err
    until(lambda: not shared.pids_with("127.0.0.1:1"), "no process of the submission is left")
