"""Ports that are taken, work directories that are in use, disks that are full: told clearly, and nothing is lost."""

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cluster.failures.small_disks import fill_up, small_disk
from tests.cluster.real_cluster import Cluster, until
from tests.patience import UNTIL_REFUSED

__all__ = ["small_disk"]


def test_two_masters_on_one_work_directory(shared: Cluster) -> None:
    second = shared.spawn_cli(
        "start", "--as", "master", "--port", "0", "--work-dir", str(shared.directory / "master")
    ).ended()

    assert second.status == 1, second
    assert f"in use by process {shared.ready('master')['pid']}" in second.err, second
    assert "ready:" not in second.out
    assert shared.rows("status")[0]["agents"]["active"] == 2


@pytest.mark.thorough
def test_two_agents_on_one_work_directory(cluster: Cluster) -> None:
    second = cluster.spawn_cli("start", "--as", "agent", "--work-dir", str(cluster.directory / "h1")).ended()

    assert second.status == 1, second
    assert f"in use by process {cluster.agent.pid}" in second.err, second
    assert cluster.cli("run", "--", "true").status == 0
    assert len(cluster.rows("agents")) == 1


@pytest.mark.thorough
def test_a_port_that_is_taken(cluster: Cluster) -> None:
    port = cluster.masters.rpartition(":")[2]
    for role in ("master", "both", "agent"):
        work_dir = str(cluster.directory / f"taken-{role}")
        second = cluster.spawn_cli("start", "--as", role, "--port", port, "--work-dir", work_dir).ended()

        assert second.status == 2, second
        assert second.out == "", second
        assert f":{port} is taken" in second.err, second
        assert len(second.err.splitlines()) == 1, second


def test_a_work_directory_that_is_a_file(bare: Cluster) -> None:
    path = bare.write_file("plain", "no directory\n")
    ended = bare.spawn_cli("start", "--as", "master", "--initialize", "--port", "0", "--work-dir", path).ended()

    assert ended.status == 2, ended
    assert len(ended.err.splitlines()) == 1
    assert path in ended.err


def test_state_that_is_damaged_is_not_taken_for_an_empty_one(bare: Cluster) -> None:
    work_dir = bare.directory / "damaged"
    (work_dir / "master" / "registry").mkdir(parents=True)
    (work_dir / "master" / "registry" / "identity").write_bytes(b"not an identity" * 1000)
    ended = bare.spawn_cli("start", "--as", "master", "--port", "0", "--work-dir", str(work_dir)).ended()

    assert ended.status == 1, ended
    assert "is damaged" in ended.err
    assert "Traceback" not in ended.err


def test_an_agent_lives_through_a_full_disk_and_starts_on_one(bare: Cluster, small_disk: Path, tmp_path: Path) -> None:
    bare.start_master()
    place = ("--work-dir", str(small_disk))
    agent = bare.start_agent("h1", *place)
    line = f"until [ -e {tmp_path}/go ]; do sleep 0.05; done; exit 3"
    framework_id = bare.batch("survivor", shell=line)
    bare.until_task("t.0", "RUNNING")
    fill_up(small_disk / "fill")
    until(lambda: bare.rows("agents")[0]["conditions"], "the agent says that its disk is full")
    (condition,) = bare.rows("agents")[0]["conditions"]
    assert condition["kind"] == "disk-full"
    assert condition["blocks_launches"] is True

    agent.kill()
    agent = bare.start_agent("h1", *place)
    (tmp_path / "go").touch()
    row = bare.until_task("t.0", "FAILED")
    assert row["message"] == "Command exited with status 3", row
    assert bare.cli("wait", framework_id).status == 1
    (small_disk / "fill").unlink()
    assert bare.cli("run", "--", "true").status == 0
    assert agent.is_alive()


@pytest.mark.thorough
def test_only_the_task_that_fills_the_disk_is_ended(bare: Cluster, small_disk: Path) -> None:
    bare.start_master()
    agent = bare.start_agent("h1", "--work-dir", str(small_disk))
    bare.batch("neighbour", shell="sleep 100")
    bare.until_task("t.0", "RUNNING")
    ended = bare.cli(
        "run", "--name", "chatty", "--shell", "--", "mkdir logs; while :; do cat /dev/zero >> logs/all; done"
    )

    assert ended.status != 0
    (row,) = (row for row in bare.rows("tasks") if row["state"] != "RUNNING")
    assert row["state"] == "FAILED", row
    assert row["reason"] == "CONTAINER_LIMITATION_DISK", row
    assert "of it in its directory 'logs'" in row["message"], row
    assert bare.cli("run", "--", "echo", "space").out == "space\n"
    assert bare.rows("agents")[0]["conditions"] == []
    assert bare.task("t.0")["state"] == "RUNNING"
    assert agent.is_alive()


def test_a_master_with_a_full_disk_leads_on_and_takes_nothing_new(bare: Cluster, small_disk: Path) -> None:
    work_dir = ("--as", "master", "--work-dir", str(small_disk))
    master = bare.start("master", "--port", "0", "--initialize", *work_dir)
    bare.masters = bare.ready("master")["address"]
    agent = bare.start_agent()
    fill = small_disk / "fill"
    fill_up(fill)
    until(lambda: "is full" in bare.cli("masters").err, "masters says that the disk is full")
    refused = bare.cli("weight", "team", "2", *UNTIL_REFUSED)
    assert refused.status == 69, refused
    assert "takes nothing new: the disk of" in refused.err, refused
    refused = bare.cli("run", *UNTIL_REFUSED, "--", "true")
    assert refused.status == 69, refused
    assert "takes nothing new: the disk of" in refused.err, refused
    run = bare.spawn_cli("run", "--", "echo", "in the end")
    agent.kill()
    bare.start_agent()  # one that is known returns
    fill.unlink()
    ended = run.ended()

    assert ended.status == 0, ended
    assert ended.out == "in the end\n", ended
    assert "full" not in bare.cli("masters").err
    assert master.is_alive()


@pytest.fixture
def failing_disk(tmp_path: Path) -> Iterator[tuple[Path, Callable[[], object]]]:
    """A file system of its own, and what makes Linux find an error on it: from then on it is read-only."""
    place, image = tmp_path / "disk", tmp_path / "image"
    place.mkdir()
    image.touch()
    os.truncate(image, 32 << 20)
    commands: list[list[str | Path]]
    commands = [["mkfs.ext4", "-qF", image], ["mount", "-o", "loop,errors=remount-ro", image, place]]
    try:
        mounted = os.geteuid() == 0 and not any(subprocess.run(c, capture_output=True).returncode for c in commands)
    except FileNotFoundError:
        mounted = False
    if not mounted:
        pytest.skip("a disk that fails is tried on an ext4 in a file, and this user may not mount one")
    device = place.stat().st_dev
    name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve().name
    yield place, lambda: Path(f"/sys/fs/ext4/{name}/trigger_fs_error").write_text("tried on purpose")
    subprocess.run(["umount", "-l", str(place)], check=True)


@pytest.mark.thorough
def test_a_file_system_that_turns_read_only_ends_nobody(
    bare: Cluster, failing_disk: tuple[Path, Callable[[], object]]
) -> None:
    place, fail = failing_disk
    master = bare.start("master", "--port", "0", "--initialize", "--as", "master", "--work-dir", str(place / "m"))
    bare.masters = bare.ready("master")["address"]
    agent = bare.start_agent("h1", "--work-dir", str(place / "a"))
    bare.batch("survivor", shell="sleep 1000")
    bare.until_task("t.0", "RUNNING")
    fail()

    until(lambda: "is read-only" in bare.cli("masters").err, "masters says that nothing can be kept")
    until(lambda: bare.rows("agents")[0]["conditions"], "the agent says that its disk is read-only")
    (condition,) = bare.rows("agents")[0]["conditions"]
    assert condition["kind"] == "disk-read-only"
    assert condition["blocks_launches"] is True
    refused = bare.cli("run", *UNTIL_REFUSED, "--", "true")
    assert refused.status == 69, refused
    assert "can keep nothing now" in refused.err, refused
    assert bare.task("t.0")["state"] == "RUNNING"
    assert master.is_alive() and agent.is_alive()

    agent.kill()
    agent = bare.start("h1", "--as", "agent", "--work-dir", str(place / "a"), "--hostname", "h1", wait=False)
    until(lambda: "start_waits_for_disk" in agent.err(), "one that is started there waits")
    assert agent.is_alive()
