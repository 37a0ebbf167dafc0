"""Processors for one container alone: found in a pretended sysfs, chosen near each other, given to one at a time."""

import re
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, RuleBasedStateMachine, consumes, invariant, rule

from mesos_actor.isolation.cgroups.cpu_sets import (
    NotEnoughProcessors,
    Processor,
    ProcessorInventory,
    ProcessorsIsolator,
    choose,
    discover,
    numbers_of,
)
from mesos_actor.isolation.cgroups.limits import list_of
from mesos_actor.isolation.cgroups.tree import CgroupTree
from mesos_actor.isolation.pipeline.isolator import Ending, IsolatorError, Limitation
from mesos_actor.isolation.pipeline.records import Assigned, ContainerRecords
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, TaskLimits
from mesos_actor.protocol.resources.bundle import Resources

# Pinned containers and the others, on a pretended tree of cgroups: files that remember what was written.

A, B, C, D = (ContainerId(name) for name in "abcd")


class Host:
    """A tree in which containers have cgroups, and an agent that may start again."""

    def __init__(self, tmp_path: Path, cpus: str = "0-3") -> None:
        self.tree = CgroupTree(str(tmp_path / "tree"), ("cpu", "cpuset"))
        self.records = tmp_path / "processors"
        Path(self.tree.directory).mkdir()
        self.set_allowed(cpus)
        self.logged: list[tuple[str, dict[str, Any]]] = []
        self.restart()

    def set_allowed(self, cpus: str) -> None:
        (Path(self.tree.directory) / "cpuset.cpus.effective").write_text(f"{cpus}\n")

    def restart(self) -> None:
        def find(allowed: Iterable[int]) -> Sequence[Processor]:
            return tuple(map(Processor, sorted(allowed)))

        self.isolator = ProcessorsIsolator(self.tree, self.records, find)
        self.isolator.start(self)

    def limit(self, container_id: ContainerId, limitation: Limitation) -> None:
        raise AssertionError((container_id, limitation))

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self.logged.append((event, fields))

    def launch(self, container_id: ContainerId, pinned: int = 0) -> None:
        """As the isolator of cgroups goes before."""
        folder = Path(self.tree.of(container_id).directory)
        folder.mkdir(exist_ok=True)
        for name in ("cpuset.cpus", "cgroup.events"):
            (folder / name).touch()
        self.isolator.prepare(launch(container_id, pinned), "/box")

    def cpus(self, container_id: ContainerId) -> str:
        return (Path(self.tree.of(container_id).directory) / "cpuset.cpus").read_text().strip()

    def remembered(self) -> dict[str, str]:
        return {one.container_id: "\n".join(one.names) for one in ContainerRecords(self.records, Assigned).read()}


def launch(container_id: ContainerId, pinned: int = 0) -> LaunchContainer:
    limits = TaskLimits(pinned_cpus=pinned)
    return LaunchContainer(container_id, FrameworkId("f"), Command(("true",)), Resources(), limits=limits)


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_pinned_containers_get_distinct_processors_and_the_rest_is_shared(host: Host) -> None:
    host.launch(A)
    assert host.cpus(A) == ""
    host.launch(B, 1)
    host.launch(C, 2)
    host.launch(D)

    assert [host.cpus(name) for name in (A, B, C, D)] == ["3", "0", "1-2", "3"]
    assert host.remembered() == {"b": "0", "c": "1\n2"}


def test_the_last_processor_stays_for_unpinned_containers(host: Host) -> None:
    host.launch(A)

    with pytest.raises(
        IsolatorError, match="limits: pinned_cpus: 4 processors wanted, 3 of 4 can be had, for other"
    ) as e:
        host.launch(B, 4)
    assert e.value.reason == "processors"
    assert host.remembered() == {}
    host.isolator.ended(A)
    host.launch(B, 4)
    assert host.cpus(B) == "0-3"
    with pytest.raises(IsolatorError, match="other containers have all the processors of this agent for thems") as e:
        host.launch(C)
    assert e.value.reason == "processors"


def test_an_ended_container_frees_its_processors_for_the_others(host: Host) -> None:
    host.launch(A)
    host.launch(B, 3)
    assert host.isolator.ended(B) == Ending()
    host.launch(C, 3)
    host.isolator.cleanup(B)
    assert host.cpus(A) == "3"
    assert host.cpus(C) == "0-2"
    assert host.remembered() == {"c": "0\n1\n2"}

    host.isolator.ended(C)
    host.isolator.cleanup(C)
    host.isolator.cleanup(C)
    assert host.cpus(A) == ""
    assert host.remembered() == {}


def test_a_restarted_agent_recovers_the_pinned_processors(host: Host) -> None:
    host.launch(A)
    host.launch(B, 1)
    host.launch(C, 1)
    host.restart()
    host.isolator.started(A, 1)
    host.isolator.started(B, 2)

    assert host.isolator.recover((A, B)) == [C]
    with pytest.raises(IsolatorError, match="3 processors wanted, 1 of 4 can be had"):
        host.launch(D, 3)
    host.isolator.cleanup(C)
    assert host.cpus(A) == "1-3"
    assert host.cpus(B) == "0"
    host.launch(D, 2)
    assert host.cpus(D) == "1-2"
    assert host.cpus(A) == "3"


def test_processors_that_are_gone_after_a_restart_are_reported(host: Host) -> None:
    host.launch(A, 3)
    host.set_allowed("0-1")
    host.restart()

    assert host.logged == [("processors_lost", {"container": "a", "processors": "2"})]
    host.isolator.update(A, launch(A, 3))  # it is resized as it was launched, and goes on with those that are left
    with pytest.raises(IsolatorError, match="keeps its 3, 2 are wanted"):
        host.isolator.update(A, launch(A, 2))


def test_a_running_container_keeps_its_processors(host: Host) -> None:
    host.launch(A, 1)
    host.launch(B)

    host.isolator.update(A, launch(A, 1))
    host.isolator.update(B, launch(B))
    with pytest.raises(IsolatorError, match="pinned_cpus: a running container keeps its 1, 2 are wanted now"):
        host.isolator.update(A, launch(A, 2))


def test_a_repeated_preparation_gives_the_same_processors(host: Host) -> None:
    host.launch(A, 2)
    host.launch(A, 2)

    assert host.cpus(A) == "0-1"
    assert host.remembered() == {"a": "0\n1"}


def test_agent_without_the_controller_refuses(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.tree.controllers = ("cpu",)
    host.restart()
    host.launch(A)

    with pytest.raises(
        IsolatorError, match=re.escape("the cgroup controller cpuset is not available on this agent")
    ) as e:
        host.launch(B, 1)
    assert e.value.reason == "spawn"
    host.isolator.cleanup(B)
    assert host.cpus(A) == ""


def test_a_launch_fails_if_another_container_cannot_leave_its_processors(host: Host) -> None:
    host.launch(A)
    (Path(host.tree.of(A).directory) / "cpuset.cpus").unlink()

    with pytest.raises(IsolatorError, match=r"limits: pinned_cpus: .*/a/cpuset.cpus: this kernel has no such file"):
        host.launch(B, 1)
    (Path(host.tree.of(A).directory) / "cpuset.cpus").touch()
    host.isolator.cleanup(B)
    assert host.cpus(A) == ""
    assert host.remembered() == {}


def test_only_pinning_is_slow(host: Host) -> None:
    assert not host.isolator.slow(launch(A))
    assert host.isolator.slow(launch(A, 1))


def test_a_new_container_is_kept_off_pinned_processors(tmp_path: Path) -> None:
    """Launches on one thread, pinning on another, as in an agent: no two that live share a pinned processor."""
    host = Host(tmp_path, "0-63")
    plain = [ContainerId(f"p{number}") for number in range(40)]
    pinned = [ContainerId(f"x{number}") for number in range(20)]

    def pin() -> None:
        for container_id in pinned:
            host.launch(container_id, 2)
        for container_id in pinned[::2]:
            host.isolator.ended(container_id)
            host.isolator.cleanup(container_id)

    thread = threading.Thread(target=pin)
    thread.start()
    for container_id in plain:
        host.launch(container_id)
    thread.join()

    left = {host.cpus(container_id) for container_id in plain}
    held = [host.cpus(container_id) for container_id in pinned[1::2]]
    assert held == [f"{4 * number + 2}-{4 * number + 3}" for number in range(10)]
    assert left == {",".join([*(f"{4 * number}-{4 * number + 1}" for number in range(10)), "40-63"])}


def test_a_tree_without_the_controller_is_cleaned_up_while_others_run(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.tree = CgroupTree(host.tree.directory, ("cpu",))
    host.restart()
    Path(host.tree.of(A).directory).mkdir()
    host.isolator.started(A, 1)

    host.isolator.cleanup(B)
    assert list(Path(host.tree.of(A).directory).iterdir()) == []


TWO_NODES = tuple(Processor(number, number // 4, number // 2 * 2) for number in range(8))
"""Two nodes of two cores of two threads."""


def some(*numbers: int) -> list[Processor]:
    return [TWO_NODES[number] for number in numbers]


@pytest.mark.parametrize(
    ("free", "count", "chosen"),
    [
        (range(8), 2, (0, 1)),
        (range(8), 4, (0, 1, 2, 3)),
        (range(8), 5, (0, 1, 2, 3, 4)),
        ((1, 2, 3, 4, 5, 6, 7), 2, (2, 3)),
        ((1, 2, 3, 4, 5, 6, 7), 1, (1,)),
        ((1, 2, 3, 4, 5, 6, 7), 4, (4, 5, 6, 7)),
        ((0, 1, 2, 4, 5, 6, 7), 3, (0, 1, 2)),
        ((0, 2, 5, 7), 2, (0, 2)),
        ((0, 5, 6, 7), 1, (0,)),
        ((0, 5, 6, 7), 4, (0, 5, 6, 7)),
        ((0,), 2, None),
        ((), 0, ()),
    ],
)
def test_nearby_processors_are_chosen(
    free: range | tuple[int, ...], count: int, chosen: tuple[int, ...] | None
) -> None:
    """Of the node that is fullest of those with enough; whole cores, then halves of those that are halves already."""
    assert choose(some(*free), count) == chosen


PROCESSORS = st.builds(Processor, st.integers(0, 40), st.integers(0, 3), st.integers(0, 9))
HOSTS = st.lists(PROCESSORS, max_size=24, unique_by=lambda processor: processor.number)


@given(HOSTS, st.integers(0, 26))
def test_free_processors_are_chosen_from_the_fewest_numa_nodes(free: list[Processor], count: int) -> None:
    chosen = choose(free, count)

    if count > len(free):
        assert chosen is None
        return
    assert chosen is not None
    assert len(chosen) == count
    assert list(chosen) == sorted({*chosen})
    node_of = {processor.number: processor.node for processor in free}
    sizes = sorted((sum(p.node == node for p in free) for node in {p.node for p in free}), reverse=True)
    fewest = next(number for number in range(len(sizes) + 1) if sum(sizes[:number]) >= count)
    assert len({node_of[number] for number in chosen}) == fewest
    assert choose(list(reversed(free)), count) == chosen


class Pool(RuleBasedStateMachine):
    """Whatever is asked for, in whatever order: no processor has two owners, and a restart changes nothing."""

    owners = Bundle("owners")

    def __init__(self) -> None:
        super().__init__()
        self.pool = ProcessorInventory(TWO_NODES)
        self.model: dict[str, tuple[int, ...]] = {}

    @rule(target=owners, name=st.sampled_from("abcdefgh"))
    def name_one(self, name: str) -> str:
        return name

    @rule(owner=owners, count=st.integers(1, 9), keep=st.integers(0, 1))
    def assign(self, owner: str, count: int, keep: int) -> None:
        others = sum(len(held) for name, held in self.model.items() if name != owner)
        again = len(self.model.get(owner, ())) == count
        if count + others + keep <= 8 or again:
            given_now = self.pool.assign(owner, count, keep)
            assert len(given_now) == count
            assert not again or given_now == self.model[owner]
            self.model[owner] = given_now
        else:
            with pytest.raises(NotEnoughProcessors):
                self.pool.assign(owner, count, keep)

    @rule(owner=consumes(owners))
    def release(self, owner: str) -> None:
        assert self.pool.release(owner) == bool(self.model.pop(owner, ()))

    @rule()
    def restart(self) -> None:
        self.pool = ProcessorInventory(TWO_NODES)
        assert self.pool.recover(self.model) == {}

    @invariant()
    def everything_is_somebodys_or_shared(self) -> None:
        held = [number for numbers in self.model.values() for number in numbers]
        assert sorted([*held, *self.pool.unassigned]) == list(range(8))
        assert self.pool.is_whole == (not held)
        assert {name: self.pool.units_of(name) for name in self.model} == self.model


TestPool = Pool.TestCase


def test_refusal_counts_the_processors_and_names_no_container() -> None:
    pool = ProcessorInventory(TWO_NODES[:4])
    pool.assign("a", 2)

    with pytest.raises(NotEnoughProcessors, match=r"^3 processors wanted, 2 of 4 can be had$"):
        pool.assign("b", 3)
    with pytest.raises(
        NotEnoughProcessors, match=r"^2 processors wanted, 1 of 4 can be had, for other containers need 1$"
    ):
        pool.assign("b", 2, keep=1)
    with pytest.raises(NotEnoughProcessors, match=r"^1 processors wanted, 0 of 0 can be had$"):
        ProcessorInventory(()).assign("a", 1)
    assert pool.units_of("a") == (0, 1)
    assert pool.unassigned == (2, 3)


def test_processor_that_is_gone_or_anothers_is_lost() -> None:
    pool = ProcessorInventory(TWO_NODES[:2])

    assert pool.recover({"a": (0, 5), "b": (0, 1)}) == {"a": (5,), "b": (0,)}
    assert pool.units_of("a") == (0,)
    assert pool.units_of("b") == (1,)


@given(st.sets(st.integers(0, 600), min_size=1))
def test_kernels_lists_are_read_as_they_are_written(numbers: set[int]) -> None:
    assert numbers_of(list_of(numbers)) == tuple(sorted(numbers))


@pytest.mark.parametrize("text", ["", "\n", "a", "1-", "0,x", "-1"])
def test_a_malformed_processor_list_is_empty(text: str) -> None:
    assert numbers_of(text) == ()


def test_nodes_and_cores_are_read_from_sysfs(tmp_path: Path) -> None:
    node, cpu = tmp_path / "devices/system/node", tmp_path / "devices/system/cpu"
    for number, text in ((0, "0-1,4-5\n"), (1, "2-3,6-7\n")):
        (node / f"node{number}").mkdir(parents=True)
        (node / f"node{number}" / "cpulist").write_text(text)
    (node / "possible").write_text("0-1\n")
    for number in (2, 6):
        (cpu / f"cpu{number}/topology").mkdir(parents=True)
        (cpu / f"cpu{number}/topology/thread_siblings_list").write_text("2,6\n")

    assert discover({6, 2, 4}, str(tmp_path)) == (Processor(2, 1, 2), Processor(4, 0, 4), Processor(6, 1, 2))
    assert discover([3], str(tmp_path / "none")) == (Processor(3, 0, 3),)
