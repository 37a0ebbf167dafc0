"""A full disk costs results only if that helps. Every command then says what is gone, and `--again` makes it anew."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.real_cluster import Cluster, until

MIB = 1 << 20
WHEN_AND_WHY = re.compile(r"removed at \d{4}-.* UTC, because the host's disk was full")
SECOND_IS_LARGE = "echo said; head -c $((MESOS_ACTOR_INDEX * 30000000 + 1)) /dev/zero >r"


@pytest.fixture
def disk(bare: Cluster, tmp_path: Path) -> Iterator[Path]:
    """An agent's disk of 200 MiB, which is full below 10 MiB and has space again at 20 MiB."""
    path = tmp_path / "disk"
    path.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=200m,mode=755", "none", path], check=False).returncode:
        pytest.skip("needs the right to mount")
    try:
        bare.start_master()
        bare.start_agent("h1", "--work-dir", str(path))
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def finish(cluster: Cluster, name: str, line: str, *options: str) -> None:
    job = cluster.submit("--name", name, "--instances", "2", *options, "--shell", "--", line)
    until(lambda: cluster.framework(job).get("outcome") == "finished", "the batch's end")


def leave_free(disk: Path, free_bytes: int) -> None:
    subprocess.run(["fallocate", "-l", str(shutil.disk_usage(disk).free - free_bytes), disk / "other"], check=True)


def fill_until_space_is_made(disk: Path) -> None:
    leave_free(disk, 5 * MIB)
    until(lambda: shutil.disk_usage(disk).free > 20 * MIB, "the agent has made space")
    (disk / "other").unlink()


def test_small_results_outlast_a_disk_that_another_program_fills(bare: Cluster, disk: Path, tmp_path: Path) -> None:
    finish(bare, "small", "echo 42 >r", "--output-file", f"r={tmp_path}/r%a")
    leave_free(disk, 5 * MIB)
    until(lambda: "free some space" in str(bare.rows("agents")[0]["conditions"]), "the agent has given up")

    assert "stay until they are fetched" in bare.ok("show", "small")
    bare.ok("wait", "small")
    assert (tmp_path / "r1").read_text() == "42\n"


@pytest.mark.parametrize("is_declared", [True, False])
def test_a_lost_result_is_told_and_made_again(bare: Cluster, disk: Path, tmp_path: Path, is_declared: bool) -> None:
    finish(bare, "big", SECOND_IS_LARGE, *(["--output-file", f"r={tmp_path}/r%a"] if is_declared else []))
    fill_until_space_is_made(disk)

    assert WHEN_AND_WHY.search(bare.ok("show", "big"))
    for command in ("logs big", "files ls big.1", "files cat big.1 r", *["wait big"] * is_declared):
        ended = bare.cli(*command.split())
        assert ended.status and WHEN_AND_WHY.search(ended.err), ended

    again = bare.ok("submit", "--again", "big").strip()
    bare.ok("wait", again)
    assert [task["task_id"] for task in bare.rows("tasks", framework_id=bare.id_of(again))] == ["big.1"]
    assert (tmp_path / "r1").exists() == is_declared


def test_the_sandboxes_of_a_host_that_is_gone_are_made_again(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")
    finish(bare, "plain", "echo 42 >r")
    assert "every instance has finished" in bare.cli("submit", "--again", "plain").err

    assert "--lose results" in bare.cli("gone", "h1").err
    bare.ok("gone", "h1", "--lose", "results")
    bare.start_agent("h2")
    bare.ok("wait", bare.ok("submit", "--again", "plain").strip())
    assert bare.ok("files", "cat", "plain.1", "r") == "42\n"


def test_a_fetched_result_goes_before_an_older_unfetched_one(bare: Cluster, disk: Path, tmp_path: Path) -> None:
    for name in ("older", "fetched"):
        finish(bare, name, SECOND_IS_LARGE, "--output-file", f"r={tmp_path}/{name}%a")
    bare.ok("wait", "fetched")
    fill_until_space_is_made(disk)

    bare.ok("wait", "older")
    assert "every instance has finished" in bare.cli("submit", "--again", "fetched").err


def test_a_launch_whose_files_do_not_fit_gets_space(bare: Cluster, disk: Path, tmp_path: Path) -> None:
    finish(bare, "old", SECOND_IS_LARGE)
    leave_free(disk, 25 * MIB)
    (tmp_path / "input").write_bytes(bytes(30 * MIB))

    assert bare.ok("run", "--uri", f"file://{tmp_path}/input", "--shell", "--", "wc -c <input") == f"{30 * MIB}\n"


@pytest.mark.parametrize("front_end", ["run", "submit"])
def test_a_failed_tasks_file_stays_until_it_or_a_later_attempts_is_fetched(shared, tmp_path, front_end) -> None:
    name = f"fails-{front_end}"
    options = ["--name", name, "--cpus", "0.1", "--retries", "1", "--output-file", f"report={tmp_path}/report"]
    shared.cli(front_end, *options, "--shell", "--", "echo $MESOS_TASK_ID >report; exit 1")
    if front_end == "submit":
        until(lambda: "stay until they are fetched" in shared.ok("show", name), "the files are kept")
        shared.cli("wait", name)

    assert (tmp_path / "report").read_text() == f"{name}.0.1\n"
    assert "until they are fetched" not in shared.ok("show", name)
