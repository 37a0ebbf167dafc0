"""The public `LocalCluster`, as users start it."""

import json
import subprocess
from pathlib import Path

import pytest

from mesos_actor.protocol.errors import ConfigError
from mesos_actor.testing import LocalCluster
from tests.cluster.real_cluster import MESOS_ACTOR
from tests.patience import PATIENCE_S


def leader_address(cluster: LocalCluster) -> str:
    command = [*MESOS_ACTOR, "status", "--json", "--timeout", str(PATIENCE_S)]
    ended = subprocess.run(command, env=cluster.environment(), stdout=subprocess.PIPE, check=False)
    assert ended.returncode in (0, 3)  # after a few seconds, a cluster without hosts has a critical problem
    return str(json.loads(ended.stdout)["leader"])


@pytest.mark.parametrize("master_count", [1, pytest.param(3, marks=pytest.mark.thorough)])
def test_a_crashed_leader_returns_at_its_address_and_nothing_is_left(tmp_path: Path, master_count: int) -> None:
    with LocalCluster(tmp_path, agents=0, master_count=master_count) as cluster:
        address = leader_address(cluster)
        leader = cluster.master_at(address)
        leader.crash()
        leader.start()

        assert address == f"tcp://{leader.address()}/master"
        assert cluster.master_at(leader_address(cluster)).up
        with pytest.raises(ConfigError, match="there is no master 'other'"):
            cluster.start_master("other")

    assert cluster.all_processes.living() == []


def test_agents_are_refused_without_a_master_of_its_own(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="agents need a master"):
        LocalCluster(tmp_path, master_count=0)
    with LocalCluster(tmp_path, masters="127.0.0.1:1") as existing, pytest.raises(ConfigError, match="no processes"):
        existing.start_agent("h1")
