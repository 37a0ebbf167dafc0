"""A command runs in its own process or in a resident one, and nobody may tell. So these tests take both paths."""

import pytest

from tests.cluster.real_cluster import Cluster


@pytest.fixture(params=["direct", pytest.param("resident", marks=pytest.mark.sampled)])
def shared(request: pytest.FixtureRequest) -> Cluster:
    """Each path has its own cluster, so a test finds nothing of its other run."""
    # The outer `shared` would inherit this fixture's parameter and scope, and start a cluster for each test.
    name = "shared_without_resident" if request.param == "direct" else "shared_with_resident"
    cluster: Cluster = request.getfixturevalue(name)
    return cluster
