"""The example of docs/python/simulator.md: one suite, simulated, on its own processes, and on a running cluster."""

import pytest

from tests.cluster.real_cluster import ROOT, Cluster

SUITE = str(ROOT / "examples" / "three_worlds")


@pytest.mark.thorough
def test_simulated_and_on_processes_of_its_own(bare: Cluster) -> None:
    assert "5 passed" in bare.pytest(SUITE)


@pytest.mark.thorough
def test_on_a_cluster_that_runs_already(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")

    assert "1 passed" in bare.pytest(SUITE, "-k", "real", "--cluster-masters", bare.masters.removeprefix("tcp://"))
    assert bare.rows("frameworks") and bare.all_processes.living()
