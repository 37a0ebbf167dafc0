"""A real task that fills its sandbox is found by the scan."""

import time
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from mesos_actor.isolation.disk.isolator import DiskIsolator
from mesos_actor.isolation.disk.quota import QuotaError
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    KillContainer,
    RecoverContainers,
)
from tests.isolation.benches import DEADLINE_S
from tests.isolation.container_ids import own_id
from tests.isolation.disk.disk_bench import DiskBench

pytestmark = pytest.mark.cluster

MIB = 1 << 20
HOG, NEIGHBOUR = own_id("hog"), own_id("neighbour")


@pytest.fixture
def bench(work_dir: Path) -> Iterator[DiskBench]:
    def make(path: Path) -> ProcessContainerizer:
        disk = DiskIsolator(path, 0.05, open_quotas=Mock(side_effect=QuotaError("none")))
        return ProcessContainerizer(path, launcher_idle_s=5, exit_repeat_us=10**9, isolators=[disk])

    made = DiskBench(work_dir, make)
    yield made
    made.close()


def test_task_that_fills_its_disk_is_ended_and_its_neighbour_is_not(bench: DiskBench, tmp_path: Path) -> None:
    assert [event for event, _ in bench.inbox.logged if event.startswith("disk")] == ["disk_not_counted"]
    bench.shell(NEIGHBOUR, 4, "head -c 1M /dev/zero >mine; sleep 1000")
    (tmp_path / "big").write_bytes(bytes(6 * MIB))  # it is moved in whole: one that grows is seen when it is too big
    bench.shell(HOG, 4, f"mkdir -p a/b; mv '{tmp_path}/big' a/b/big; sleep 1000")

    exited = bench.expect(ContainerExited, HOG)
    assert exited.limitation == "disk"
    assert exited.signal == 9
    assert "disk limit of 4 MiB exceeded, in use " in exited.text
    assert "biggest directory 'a/b' with 6 MiB" in exited.text
    deadline_s = time.monotonic() + DEADLINE_S
    while bench.usage(NEIGHBOUR).disk_bytes < MIB:
        assert time.monotonic() < deadline_s, "no scan after the neighbour has written"
    usage = bench.usage(NEIGHBOUR)
    assert MIB <= usage.disk_bytes < 2 * MIB
    assert usage.disk_limit_bytes == 4 * MIB

    bench.restart_agent()
    bench.send(RecoverContainers((NEIGHBOUR, HOG)))
    recovered = {one.container_id: one for one in bench.expect(ContainersRecovered).containers}
    assert recovered[NEIGHBOUR].running is True
    assert recovered[HOG].limitation == "disk"
    bench.send(KillContainer(NEIGHBOUR, 0))
    assert bench.expect(ContainerExited, NEIGHBOUR).limitation == ""
    bench.forget(NEIGHBOUR, HOG)
    assert list((bench.work_dir / "disk").iterdir()) == []
