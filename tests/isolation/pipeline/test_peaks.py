"""Memory figures without cgroups. tests/cgroup/test_containers.py runs the same programs with cgroups."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.protocol.messages.containers import ContainerExited, ForgetContainer, LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import FRAMEWORK, RealBench
from tests.isolation.container_ids import own_id
from tests.isolation.memory_programs import PROGRAMS, check_peak


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[RealBench]:
    made = RealBench(tmp_path / "agent", lambda path: ProcessContainerizer(path, launcher_idle_s=5))
    yield made
    made.close()


@pytest.mark.parametrize("program", PROGRAMS)
def test_the_figures_are_what_the_program_holds(bench: RealBench, program: str) -> None:
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as data:  # /tmp may be in memory
        check_peak(bench, program, data.name, is_sampled=True)

    bench.send(ForgetContainer(own_id(program)))
    assert not list((bench.work_dir / "peaks").iterdir())


def test_a_spike_shows_without_any_sample(bench: RealBench) -> None:
    check_peak(bench, "spike-first", "data", is_sampled=False)


def test_the_launchers_memory_is_not_the_tasks(bench: RealBench) -> None:
    bench.send(LaunchContainer(own_id("echo"), FRAMEWORK, Command(("echo",), shell=True), Resources()))

    statistics = bench.expect(ContainerExited).statistics
    assert statistics is not None and statistics.memory_peak_bytes == 0
