"""A curve lasts as long as its task's logs."""

from pathlib import Path

import pytest

from mesos_actor.isolation.curve_files import CurveFiles
from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.isolation.retention.collector import Collector
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import CollectGarbage
from mesos_actor.protocol.messages.values import UseSample


def add_curve(work_dir: Path) -> str:
    first = UseSample(
        framework_id=FrameworkId("f"), container_id=ContainerId("c"), started_us=0, time_us=10**6, cpu_time_ms=0
    )
    sandbox = sandbox_of(work_dir, first.framework_id, first.container_id)
    Path(sandbox).mkdir(parents=True, exist_ok=True)
    CurveFiles(work_dir).add(sandbox, first, output_bytes=0)
    return sandbox


@pytest.mark.parametrize("was_empty", [False, True])
def test_a_curve_goes_with_the_time_of_its_sandbox(tmp_path: Path, was_empty: bool) -> None:
    sandbox = add_curve(tmp_path)
    if was_empty:
        Path(sandbox).rmdir()
    collector = Collector(tmp_path, is_live=lambda _: False, caches=())

    collector.collect(CollectGarbage(max_age_ms=60_000))
    assert CurveFiles(tmp_path).read(sandbox)

    for _ in range(2):
        collector.collect(CollectGarbage(max_age_ms=-1_000))
    assert not list((tmp_path / "curves").iterdir())


def test_a_damaged_curve_counts_as_none_and_begins_anew(tmp_path: Path) -> None:
    sandbox = add_curve(tmp_path)
    whole = CurveFiles(tmp_path).read(sandbox)
    (file,) = tmp_path.glob("curves/*/*")
    file.write_bytes(bytes(5_000))

    assert not CurveFiles(tmp_path).read(sandbox)
    assert CurveFiles(tmp_path).read(add_curve(tmp_path)).rstrip() == whole
