"""A service with a sidecar and checks on a bridge, under real cgroups. Only `scripts/test --isolation` runs it."""

import sys
from pathlib import Path

import pytest

from mesos_actor.apps.cli import app
from mesos_actor.transport.security import create_cluster_key
from tests.cluster.real_cluster import RESOURCES, Cluster, until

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


def test_a_probe_reaches_the_file_that_the_sidecars_check_wrote(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    def command(*arguments: str) -> str:
        """Runs in this process, because each further one takes many seconds of emulation."""
        with pytest.raises(SystemExit) as ended:
            app.run(list(arguments))
        out, err = capfd.readouterr()
        assert not ended.value.code, f"{err}\n{cluster.logs()}"
        return out.strip()

    create_cluster_key(tmp_path / "keys")
    cluster = Cluster(tmp_path / "cluster", tmp_path / "keys")
    (tmp_path / "web.toml").write_text(SERVICE)
    try:
        options = ("--port", "0", "--work-dir", str(cluster.directory / "work"), "--resources", RESOURCES)
        cluster.start("both", *options, env={"MESOS_ACTOR_MASTER_MAX_MISSED_PINGS": "100"})
        cluster.masters = cluster.ready("both")["address"]
        for name, value in cluster.environment().items():
            monkeypatch.setenv(name, value)
        command("service", "apply", str(tmp_path / "web.toml"), "--timeout", "300")
        until(lambda: [task["healthy"] for task in cluster.rows("tasks")] == [True, True], "both are healthy")
        networks = {
            command("exec", "--timeout", "100", task["task_id"], "--", "readlink", "/proc/self/ns/net")
            for task in cluster.rows("tasks")
        }
        assert len(networks) == 1
        assert str(Path("/proc/self/ns/net").readlink()) not in networks
    finally:
        cluster.close()
