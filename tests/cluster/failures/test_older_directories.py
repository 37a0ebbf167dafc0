"""Records outlive upgrades, so a work directory of the previous release may hold those of the release before it.

The samples are the directories of a real master with `--insecure`. Under 0.4.0 the batch `done` finished, `broken`
failed, `waiting` asked for the absent host h2, and the cron job `yearly` was applied: that is the sample `skipped`.
Then 0.5.0 ran the batch `later`: that is `upgraded`, whose log still begins with the entries of 0.4.0.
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


def test_an_upgraded_directory_keeps_its_jobs_and_its_history(bare: Cluster) -> None:
    keeps_old_rows = {"MESOS_ACTOR_MASTER_HISTORY_MAX_AGE": "3650d"}
    bare.start("master", *unpack_master(bare, "upgraded"), env=keeps_old_rows)

    outcomes = {job["name"]: job["outcome"] for job in bare.json("history", "jobs", "--since", "3650d")}
    assert outcomes["done"] == outcomes["later"] == "finished"
    assert outcomes["broken"].endswith("exited with status 1")
    assert "1 of 1 finished" in bare.ok("show", "done")
    for name in ("waiting", "yearly"):
        assert "max_failures = 0" in bare.ok("show", "--definition", name), "the job keeps its former default"

    bare.start_agent("h2")
    bare.ok("wait", "waiting")
    assert bare.ok("logs", "--stdout", "waiting") == "at last\n"


@pytest.mark.parametrize("options", [(), ("--check",)])
def test_a_directory_that_has_skipped_a_release_is_refused_unchanged(bare: Cluster, options: tuple[str, ...]) -> None:
    master = unpack_master(bare, "skipped")
    before = read_tree(bare.directory / "skipped")

    ended = bare.spawn_cli("start", *master, *options).ended()

    assert ended.status != 0
    assert "start this master with 0.5.0 first" in ended.out + ended.err
    assert read_tree(bare.directory / "skipped") == before
