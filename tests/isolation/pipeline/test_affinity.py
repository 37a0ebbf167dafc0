"""Bound commands get processors of their own while there are any."""

import os
from collections import Counter
from pathlib import Path

import pytest

from mesos_actor.isolation.cgroups.cpu_sets import Processor
from mesos_actor.isolation.pipeline.affinity import choose_least_held, choose_processors
from mesos_actor.isolation.pipeline.container_table import Container
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ContainerExited
from mesos_actor.protocol.resources.bundle import Resources

TWO_NODES = [Processor(number, node=number // 4, core=number) for number in range(8)]


@pytest.mark.parametrize(
    ("held", "count", "chosen"),
    [([], 2, [0, 1]), ([0, 1], 2, [2, 3]), ([0, 1], 3, [4, 5, 6]), ([0, 0, 1, 2, 3, 4, 5, 6], 2, [1, 7])],
)
def test_the_least_held_processors_are_chosen_close_together(held: list[int], count: int, chosen: list[int]) -> None:
    assert choose_least_held(TWO_NODES, Counter(held), count) == chosen


def test_pinned_processors_and_those_of_live_jobs_are_avoided(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", {0: {0, 1, 2, 3, 4}, 77: {1}}.get)
    (tmp_path / "cpuset.cpus.effective").write_text("1-4\n")
    recovered = Container(None, pid=77)
    starting = Container(None, processors=[3])
    ended = Container(None, processors=[2, 4], exit=ContainerExited(ContainerId("c")))

    assert choose_processors(Resources.of(cpus=2), str(tmp_path), [recovered, starting, ended]) == [2, 4]
