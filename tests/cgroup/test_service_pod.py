"""A service with a sidecar and checks on a bridge, under real cgroups. Only `scripts/test --isolation` runs it."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.cluster.real_cluster import Cluster, until

pytestmark = [pytest.mark.cgroup, pytest.mark.slow]

SERVICE = f"""
name = "web"
cpus = 0.5
command = ["{Path(sys.executable).resolve()}", "-m", "http.server", "--directory", "www", "8000"]
group_volumes = ["www"]
container = {{ network = "bridge" }}
readiness_check = {{ http = "/ready", port = 8000, interval = "2s", timeout = "60s" }}

[[sidecar]]
name = "clock"
shell = "exec sleep 1000"
group_volumes = ["www"]
container = {{ network = "bridge" }}
health_check = {{ shell = "touch www/ready", interval = "30s", timeout = "60s" }}
"""


def test_a_probe_reaches_the_file_that_the_sidecars_check_wrote(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "cluster", tmp_path / "keys")
    (tmp_path / "web.toml").write_text(SERVICE)
    try:
        cluster.ok("init", "--key-dir", str(cluster.key_dir))
        cluster.start_master(env={"MESOS_ACTOR_MASTER_MAX_MISSED_PINGS": "100"})
        cluster.start_agent()
        cluster.ok("service", "apply", str(tmp_path / "web.toml"), "--timeout", "300")
        until(lambda: [task["healthy"] for task in cluster.rows("tasks")] == [True, True], "both are healthy")
        networks = {
            cluster.ok("exec", "--timeout", "100", task["task_id"], "--", "readlink", "/proc/self/ns/net").strip()
            for task in cluster.rows("tasks")
        }
        assert len(networks) == 1
        assert str(Path("/proc/self/ns/net").readlink()) not in networks
    finally:
        cluster.end()
