"""Calls and actors on one host map the same file of a large value."""

import os
from pathlib import Path
from typing import Any

import pytest

import mesos_actor
from mesos_actor.protocol.environment import HOME_QUOTA_BYTES
from tests.cluster.real_cluster import LIMIT_S, Cluster, until

SCRIPT = """
from mesos_actor import Actor

def inode_of(array):
    assert array[0] == 0
    array[0] = 9  # no other call may see this
    with open("/proc/self/maps") as maps:
        return next(int(line.split()[4]) for line in maps if line.startswith(f"{array.ctypes.data:x}-"))

class Reader(Actor):
    def read(self, array):
        return inode_of(array)
"""


@pytest.mark.thorough
def test_one_file_serves_calls_and_actors_until_its_handle_goes(cluster: Cluster, tmp_path: Path) -> None:
    array = pytest.importorskip("numpy").arange(1 << 20)
    script: dict[str, Any] = {"__name__": "__main__"}
    exec(SCRIPT, script)  # noqa: S102
    home = tmp_path / "home"
    env = {"HOME": str(home), HOME_QUOTA_BYTES: str(12 << 20)}

    def stored() -> list[Path]:
        return list(home.glob(".cache/mesos-actor/values/*/[0-9a-f]*"))

    with (
        mesos_actor.ClusterExecutor(2, cpus=0.2, env=env, masters=cluster.masters, key_dir=cluster.key_dir) as pool,
        mesos_actor.Cluster(cluster.masters, key_dir=cluster.key_dir) as actors,
    ):
        handle = pool.put(array)
        reader = actors.spawn(script["Reader"], env=env)
        inodes = set(pool.map(script["inode_of"], [handle] * 20, timeout=LIMIT_S))
        inodes |= {reader.ask("read", given).result(LIMIT_S) for given in (handle, array)}
        assert inodes == {max(stored(), key=os.path.getsize).stat().st_ino}

        del handle
        until(lambda: not stored(), "the value is released")

        for future in [pool.submit(len, array.repeat(2)) for _ in range(5)]:
            with pytest.raises(OSError, match=r"need 16\.0 MiB.*space for 1[12]\.\d MiB"):
                future.result(LIMIT_S)
        assert pool.submit(len, array).result(LIMIT_S) == len(array)
    until(lambda: not stored(), "the workers have left nothing")
