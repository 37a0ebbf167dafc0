"""An agent whose disk is full deletes unused environments, with no more rights than their owner has."""

import fcntl
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from mesos_actor.features.workers.shell.caches import DESCRIPTION_FILE
from mesos_actor.features.workers.shell.eviction import free_environments
from tests.cluster.failures.small_disks import small_disk

__all__ = ["small_disk"]


def test_only_a_members_own_unused_environments_go(small_disk: Path) -> None:
    alice, bob = small_disk / "homes/alice-4001", small_disk / "homes/bob-4002"
    unused, used, other = (alice / ".cache/mesos-actor/environments" / name for name in ("a" * 32, "b" * 32, "mine"))
    foreign = bob / ".cache/mesos-actor/environments" / ("c" * 32)
    for directory in (unused, used, other, foreign):
        directory.mkdir(parents=True)
        (directory / DESCRIPTION_FILE).touch()
    package = unused.with_name("uv") / "archive-v0/package"
    package.mkdir(parents=True)
    subprocess.run(["chown", "-R", "4001", alice], check=True)
    subprocess.run(["chown", "4002", bob], check=True)

    with (used / DESCRIPTION_FILE).open() as mark:
        fcntl.flock(mark, fcntl.LOCK_SH)
        assert free_environments(small_disk, 1 << 40)

    assert [directory.exists() for directory in (unused, used, other, foreign)] == [False, True, True, True]
    assert not package.exists()


def test_a_full_disk_loses_the_large_values_of_a_members_dead_workers(small_disk: Path) -> None:
    home = small_disk / "homes/alice-4001"
    shared = home / ".cache/mesos-actor/values" / f"{os.uname().nodename}.boot"
    dead, living = (shared / f"worker-{digit * 16}" for digit in "01")
    for links, part in ((dead, "aa"), (living, "bb")):
        links.mkdir(parents=True)
        links.with_suffix(".lock").touch()
        (links / part).write_bytes(b"value")
        (shared / part).hardlink_to(links / part)
    subprocess.run(["chown", "-R", "4001", home], check=True)
    with pytest.raises(OSError, match="No space left"):
        (small_disk / "filler").write_bytes(bytes(shutil.disk_usage(small_disk).total))

    with living.with_suffix(".lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert free_environments(small_disk, 1 << 40)

    assert {path.name for path in shared.rglob("??")} == {"bb"}
