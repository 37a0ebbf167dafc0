"""The code under test reaches its fixture's cluster and no other."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import mesos_actor
from mesos_actor import ConfigError
from mesos_actor.apps.resident.front import OFF_VARIABLE
from mesos_actor.runtime import credentials
from mesos_actor.testing import LocalCluster, SimCluster
from mesos_actor.transport.security import create_client_key
from tests.patience import PATIENCE_S
from tests.residents import SERVED_ONLY

PRODUCTION = "192.0.2.1:5050"
MESOS_ACTOR = (sys.executable, "-m", "mesos_actor")
CLIENTS: dict[str, Callable[..., object]] = {
    "ClusterExecutor": mesos_actor.ClusterExecutor,
    "Commands": mesos_actor.Commands,
    "Cluster": mesos_actor.Cluster,
    "DetachedCommands": lambda **where: mesos_actor.DetachedCommands("id", **where),
    "Jobs": lambda **where: mesos_actor.Jobs(**where).find(1),
    "run": lambda **where: mesos_actor.run(mesos_actor.Framework(), **where),
}


@pytest.fixture(autouse=True)
def _developer(_own_home: None, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A developer with a context, variables that name it, resident processes, and a real Slurm."""
    monkeypatch.setenv("HOME", str(tmp_path))
    create_client_key(credentials.context_dir("production"))
    credentials.store_masters(credentials.context_dir("production"), [PRODUCTION])
    credentials.use_context("production")
    monkeypatch.setenv("MESOS_ACTOR_CONTEXT", "production")
    monkeypatch.setenv("MESOS_ACTOR_MASTERS", PRODUCTION)
    monkeypatch.delenv(OFF_VARIABLE)
    (tmp_path / "sbatch").symlink_to("/bin/true")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.chdir(tmp_path)


def output_of(*command: str) -> str:
    ended = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    return ended.stdout + ended.stderr


@pytest.mark.parametrize("client", CLIENTS)
def test_under_sim_a_client_names_the_other_fixture(sim: SimCluster, client: str) -> None:
    with pytest.raises(ConfigError, match="the fixture `cluster`"):
        CLIENTS[client]()


@pytest.mark.slow
def test_under_sim_a_command_names_the_other_fixture(sim: SimCluster) -> None:
    assert "the fixture `cluster`" in output_of(*MESOS_ACTOR, "run", "--", "true")
    assert "the fixture `cluster`" in output_of(*SERVED_ONLY, "mesos-actor", "hosts")
    assert "the fixture `cluster`" in output_of("sbatch", "--wrap", "true")


@pytest.mark.cluster
def test_plain_clients_reach_the_fixtures_cluster(cluster: LocalCluster, sim: SimCluster) -> None:
    with mesos_actor.ClusterExecutor() as calls:
        assert calls.submit(abs, -1).result(PATIENCE_S) == 1

    assert "Submitted batch job" in output_of("sbatch", "--job-name", "mine", "--mem", "32", "--wrap", "sleep 999")
    assert "mine" in output_of(*SERVED_ONLY, "mesos-actor", "jobs")


@pytest.mark.cluster
def test_a_client_that_names_another_cluster_is_refused(cluster: LocalCluster) -> None:
    refusal = f"this test's cluster is at {cluster.masters}, not at {PRODUCTION}"

    assert refusal in output_of(*MESOS_ACTOR, "hosts", "--context", "production")
    for client in CLIENTS.values():
        with pytest.raises(ConfigError, match=refusal):
            client(masters=PRODUCTION)
    with pytest.raises(ConfigError, match=refusal):
        credentials.credentials(f"{PRODUCTION},{cluster.masters}")


@pytest.mark.cluster
def test_a_callback_can_fail_its_test(cluster: LocalCluster) -> None:
    class Failing(mesos_actor.Framework):
        def on_registered(self, framework_id: str) -> None:
            pytest.fail("too early")

    cluster.spawn(Failing)

    with pytest.raises(AssertionError, match="too early"):
        cluster.until(lambda: False, PATIENCE_S)
    with pytest.raises(AssertionError, match="too early"):
        cluster.run(0)
