"""A master refuses a work directory that an unsupported release has created.

The sample is the directory of a real master with `--insecure`, which ran a few jobs.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.real_cluster import Cluster
from tests.release.promises import FROZEN


def unpack_master(cluster: Cluster, sample: str) -> list[str]:
    """Return the options with which a master starts on the sample."""
    subprocess.run(["tar", "-xozf", FROZEN / "older-masters.tar.gz", "-C", cluster.directory, sample], check=True)
    (port,) = free_ports(1)
    cluster.masters = f"127.0.0.1:{port}"
    cluster.user_env["MESOS_ACTOR_INSECURE"] = "true"
    return ["--as", "master", "--port", str(port), "--work-dir", str(cluster.directory / sample), "--moved"]


def read_tree(directory: Path) -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in directory.rglob("*")}


@pytest.mark.parametrize("options", [(), ("--check",)])
def test_a_directory_of_an_unsupported_release_is_refused_unchanged(bare: Cluster, options: tuple[str, ...]) -> None:
    master = unpack_master(bare, "skipped")
    before = read_tree(bare.directory / "skipped")

    ended = bare.spawn_cli("start", *master, *options).ended()

    assert ended.status != 0
    assert "was last used by a release before 0.6" in ended.out + ended.err
    assert read_tree(bare.directory / "skipped") == before
