"""An agent whose disk is full deletes unused environments, with no more rights than their owner has."""

from __future__ import annotations

import fcntl
import subprocess
from pathlib import Path

from mesos_actor.features.calls.shell.caches import DESCRIPTION_FILE
from mesos_actor.features.calls.shell.eviction import free_environments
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
