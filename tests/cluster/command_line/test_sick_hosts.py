"""A host's way from `join` through a failing health check to a new installation, with real processes."""

import shutil
from pathlib import Path

import pytest

from tests.cluster.real_cluster import RESOURCES, Cluster, until

UNSET = {"MESOS_ACTOR_KEY_DIR": "", "MESOS_ACTOR_MASTERS": ""}
CONFIG = """
health_check = "{check}"
[agent]
health_check_interval = "200ms"
[agent.env]
https_proxy = "http://proxy.lan:3128"
TMPDIR = "/var/tmp"
SITE = "lab"
"""


@pytest.mark.thorough
def test_from_join_to_a_new_installation(tmp_path: Path, cluster_keys: Path, request: pytest.FixtureRequest) -> None:
    cluster = Cluster(tmp_path / "cluster", Path(shutil.copytree(cluster_keys, tmp_path / "keys")))
    request.addfinalizer(cluster.close)
    cluster.start_master()
    check = tmp_path / "check"
    check.write_text(f"#!/bin/sh\ntest -e {tmp_path}/mounted || {{ echo scratch is missing; exit 1; }}\n")
    check.chmod(0o755)
    (tmp_path / "agent.toml").write_text(CONFIG.format(check=check))
    work_dir = tmp_path / "agent"
    options = ("--work-dir", str(work_dir), "--resources", RESOURCES, "--config", str(tmp_path / "agent.toml"))

    join = cluster.ok("invite", "agent").split()[1:]
    refused = cluster.cli(*join, *options, "--bind", "192.0.2.1", env=UNSET)
    assert "cannot listen on 192.0.2.1" in refused.err and "invitation is not spent" in refused.err

    agent = cluster.spawn_cli(*join, *options, env=UNSET)
    until(lambda: "cratch is missing" in cluster.cli("status").out, "status has the check's last line")
    run = cluster.spawn_cli("run", "--env", "SITE=mine", "--shell", "--", "echo $https_proxy $TMPDIR $SITE")
    (tmp_path / "mounted").touch()
    assert run.ended().out == "http://proxy.lan:3128 /var/tmp mine\n"

    (former,) = cluster.rows("agents")
    cluster.ok("cordon", former["hostname"], "--reason", "bad memory")
    agent.stop()
    cluster.ok("stop", "--work-dir", str(work_dir))
    shutil.rmtree(work_dir)
    cluster.spawn_cli(*cluster.ok("invite", "agent").split()[1:], *options, env=UNSET)

    def is_replaced() -> bool:
        return [(row["state"], row["mode"]) for row in cluster.rows("agents")] == [("active", "cordoned")]

    until(lambda: is_replaced() and cluster.rows("agents")[0]["agent_id"] != former["agent_id"], "it is listed once")
