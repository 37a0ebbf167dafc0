"""A command runs in its own process or in a resident one, and nobody may tell. So these tests take both paths."""

from __future__ import annotations

import pytest

from tests.cluster.real_cluster import Cluster


@pytest.fixture(params=["direct", "resident"])
def shared(request: pytest.FixtureRequest) -> Cluster:
    """Each path has its own cluster, so a test finds nothing of its other run."""
    cluster: Cluster = request.getfixturevalue("shared" if request.param == "direct" else "shared_with_resident")
    return cluster
