"""dask's own scheduler on a `ClusterExecutor`, which needs no adapter."""

import os
from collections.abc import Iterator

import dask
import dask.array as da
import dask.bag as db
import pytest

from mesos_actor import ClusterExecutor
from mesos_actor.testing import LocalCluster


@pytest.fixture(scope="module")
def pool(two_agents: LocalCluster) -> Iterator[ClusterExecutor]:
    with ClusterExecutor(max_workers=2, mem=1024) as executor:
        yield executor


def test_an_array(pool: ClusterExecutor) -> None:
    x = da.ones((1000, 1000), chunks=(250, 250))

    assert (x + x.T).sum().compute(scheduler=pool) == 2_000_000


def test_a_bag_with_the_scheduler_in_the_configuration(pool: ClusterExecutor) -> None:
    with dask.config.set(scheduler=pool):
        agents = db.range(20, npartitions=4).map(lambda _: os.getenv("MESOS_AGENT_ID")).distinct().compute()

    assert agents and None not in agents


def test_an_error_keeps_its_class(pool: ClusterExecutor) -> None:
    with pytest.raises(ZeroDivisionError):
        dask.delayed(divmod)(1, 0).compute(scheduler=pool)
