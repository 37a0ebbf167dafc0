"""Memory that a team holds beyond its requests, with plain files for the cgroups."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from mesos_actor.isolation.cgroups import team_memory
from mesos_actor.isolation.cgroups.team_memory import TeamMemoryIsolator
from mesos_actor.isolation.cgroups.tree import CgroupTree
from mesos_actor.isolation.cgroups.usage import held_bytes, pinned_bytes
from mesos_actor.isolation.pipeline.isolator import Wait
from mesos_actor.isolation.pipeline.periodic import PeriodicIsolator
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.cgroups.plain_tree import launch_of, plain_tree, put

CAPACITY_MIB = 1_000


class Host:
    """`lab` runs `sibling` and `other`, in two frameworks, with 100 MiB unused in all. `ads` runs one container."""

    def __init__(self, tree: CgroupTree) -> None:
        self.tree, self.context = tree, Mock()
        self.held_mib: dict[str, dict[str, int]] = {}
        self.restart()
        for name, team, framework_id in (("sibling", "lab", "f"), ("other", "lab", "g"), ("theirs", "ads", "h")):
            self.run(name, team, 50, framework_id=framework_id)

    def restart(self) -> None:
        self.isolator = TeamMemoryIsolator(self.tree, CAPACITY_MIB << 20)
        self.isolator.start(self.context)
        for name in self.tree.names():
            self.isolator.started(ContainerId(name), 1)

    def admit(self, name: str, team: str, mem: int, framework_id: str = "f") -> Wait | None:
        return self.isolator.admit(launch_of(name, team, Resources.of(mem=mem), framework_id), "")

    def run(self, name: str, team: str, held_mib: int, mem: int = 100, framework_id: str = "f") -> None:
        assert not team or self.admit(name, team, mem, framework_id) is None
        put(self.tree.create(name, team=team), {"memory.max": mem << 20, "memory.low": mem << 20, "cgroup.freeze": 0})
        self.hold(name, held_mib, team)
        self.isolator.prepare(launch_of(name, team, Resources.of(mem=mem), framework_id), "")
        self.isolator.started(ContainerId(name), 1)

    def hold(self, name: str, held_mib: int, team: str = "lab") -> None:
        """Without a cgroup of that name, the memory is in a removed one."""
        held = self.held_mib.setdefault(team, {})
        held[name] = held_mib
        for cgroup, size_mib in ((self.tree.of(name), held_mib), (self.tree.of_team(team), sum(held.values()))):
            if cgroup.exists():
                stat = f"inactive_anon {size_mib << 20}\ninactive_file {1 << 40}"
                put(cgroup, {"memory.stat": stat, "memory.current": size_mib << 20})

    def leave(self, name: str, held_mib: int, team: str = "lab") -> bool:
        self.run(name, team, held_mib)
        return self.isolator.keeps(ContainerId(name))

    def resize(self, name: str, mem: int) -> bool:
        put(self.tree.of(name), {"memory.low": mem << 20})
        return self.isolator.resize(launch_of(name, "", Resources.of(mem=mem)))

    def limit_of(self, name: str) -> tuple[int, bool]:
        """Its limit in MiB, and whether it is frozen."""
        node = self.tree.of(name).node
        return (node.memory.max or 0) >> 20, node.core.freeze

    def terminated(self, after_s: float = team_memory.GRACE_S) -> list[str]:
        CLOCK.return_value += after_s
        self.context.limit.reset_mock()
        for action in self.isolator.look():
            action(self.context)
        return sorted(call.args[0] for call in self.context.limit.call_args_list)


CLOCK, LOOP = Mock(return_value=1.0), Mock()


def is_over(wait: Wait | None) -> bool:
    """Whether the wait ends without asking for its cancellation."""
    assert wait is not None
    cancelled = Mock(spec=threading.Event)
    wait(cancelled)
    return not cancelled.is_set.called


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    """The tests call `look` and the timers themselves, and threads' work is done at once."""

    def run(work: Callable[[], bool], then: Callable[[bool], None], _queue: str) -> None:
        then(work())

    monkeypatch.setattr(PeriodicIsolator, "start", lambda one, _: setattr(one, "_threads", Mock(run=run)))
    monkeypatch.setattr(team_memory, "time", Mock(monotonic=CLOCK))
    monkeypatch.setattr(asyncio, "get_running_loop", lambda: LOOP)
    yield Host(plain_tree(tmp_path, monkeypatch))
    LOOP.reset_mock()


def test_leftovers_must_fit_into_what_the_team_does_not_use(host: Host) -> None:
    assert host.leave("first", 90) and host.leave("second", 42)
    assert host.terminated() == []

    host.hold("other", 51)
    assert [host.terminated(), host.terminated()] == [["sibling"], ["other", "sibling"]]


def test_the_kernel_has_time_to_free_the_memory(host: Host) -> None:
    assert host.leave("ended", 1_000) and host.terminated(after_s=1.9) == []


def test_only_a_teams_cgroup_with_memory_is_kept_and_only_while_it_may_be_held(host: Host) -> None:
    assert [host.leave("empty", 0), host.leave("plain", 90, team="")] == [False, False]
    assert host.leave("freed", 90) and host.leave("held", 90) and host.leave("alone", 200, team="web")

    host.hold("freed", 0)
    assert host.terminated() == []
    assert [host.tree.of(name).exists() for name in ("freed", "held", "alone")] == [False, True, False]


def test_many_small_leftovers_count_as_too_much(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(team_memory, "MAX_KEPT", 2)
    assert host.leave("first", 1) and host.terminated() == []
    assert host.leave("second", 1) and host.terminated() == ["sibling"]


def test_memory_in_removed_cgroups_counts_above_the_teams_limits(host: Host) -> None:
    host.hold("removed", 130)
    assert [host.terminated(), host.terminated()] == [[], []]

    host.hold("removed", 700)
    assert host.terminated() == ["other", "sibling"] and host.admit("new", "ads", 200) is not None


@pytest.mark.parametrize("team", ["lab", "ads"])
def test_a_launch_waits_for_leftovers_that_it_needs(host: Host, team: str) -> None:
    host.run("operators", "", 0, mem=100)
    assert host.leave("ended", 90) and host.admit("fits", team, 500) is None
    wait = host.admit("needs", team, 100)
    assert host.terminated(after_s=1) == [] and not is_over(wait)
    assert host.terminated(after_s=1) == ["sibling"] and not is_over(wait)

    host.hold("ended", 0)
    assert host.terminated() == [] and is_over(wait)


def test_an_ended_container_counts_with_its_limit_until_it_is_measured(host: Host) -> None:
    host.run("ended", "lab", 0, mem=700)
    host.isolator.ended(ContainerId("ended"))
    wait = host.admit("new", "ads", 700)

    assert not is_over(wait) and host.terminated(after_s=0) == [] and is_over(wait)


@pytest.mark.parametrize("grace_ms", [0, 1])
def test_a_container_that_is_killed_at_once_has_given_up_its_request(host: Host, grace_ms: int) -> None:
    host.run("lingering", "lab", 600, mem=700)
    host.isolator.killing(ContainerId("lingering"), grace_ms)
    host.resize("lingering", 700)

    assert (host.admit("new", "ads", 700) is None) == bool(grace_ms)


def test_a_wait_ends_when_removed_cgroups_hold_less(host: Host) -> None:
    host.hold("theirs", 0, "ads")
    assert not host.isolator.keeps(ContainerId("theirs"))
    host.hold("removed", 700)
    host.terminated(after_s=0)
    wait = host.admit("new", "lab", 400)
    assert not is_over(wait)

    host.hold("removed", 200)
    assert host.terminated(after_s=0) == [] and is_over(wait)


def test_a_wait_ends_with_its_container_or_its_time(host: Host) -> None:
    assert host.leave("ended", 90)
    killed, late = host.admit("killed", "ads", 700), host.admit("late", "ads", 700)
    host.isolator.ended(ContainerId("killed"))
    assert is_over(killed) and not is_over(late)

    for call in LOOP.call_later.call_args_list:
        call.args[1](*call.args[2:])
    assert is_over(late)
    host.context.log.assert_called_once_with("memory_overcommitted", level="warning", container="late", teams=["lab"])


@pytest.mark.parametrize(("held_mib", "terminated"), [(90, []), (400, ["executor"])])
def test_an_executor_must_shrink_when_a_launch_needs_its_memory(
    host: Host, held_mib: int, terminated: list[str]
) -> None:
    host.run("executor", "lab", 400, mem=700)
    assert host.resize("executor", 100) and host.terminated() == [] and host.limit_of("executor") == (700, False)
    wait = host.admit("new", "ads", 600)
    assert host.terminated(after_s=0) == [] and not is_over(wait)

    host.hold("executor", held_mib)
    assert host.terminated() == terminated and is_over(wait) == (not terminated)
    assert host.limit_of("executor") == (700 if terminated else 100, False)


def test_an_executor_that_delays_its_start_delays_no_launch(host: Host) -> None:
    assert host.admit("slow", "lab", 700) is None
    put(host.tree.create("slow", team="lab"), {"memory.max": 100 << 20})
    host.resize("slow", 100)
    wait = host.admit("new", "ads", 600)

    assert host.terminated(after_s=0) == [] and is_over(wait)


def test_executors_gain_no_time_by_taking_turns(host: Host) -> None:
    for name in "ab":
        host.run(name, "lab", 300, mem=350)
    host.resize("a", 50)
    host.admit("new", "ads", 300)
    seen = []
    for idle, busy in ("ab", "ba", "ab"):
        assert host.resize(idle, 50) and host.resize(busy, 350)
        seen.append(host.terminated(after_s=1))

    assert seen == [[], [], ["a"]]


@pytest.mark.parametrize("event", ["free", "crash", "stop"])
def test_an_executor_is_frozen_until_its_new_tasks_memory_is_free_or_the_agent_ends(host: Host, event: str) -> None:
    host.run("executor", "lab", 400, mem=700)
    host.resize("executor", 100)
    assert not host.resize("theirs", 700) and host.limit_of("theirs") == (100, True)
    assert host.isolator.is_paused(ContainerId("theirs"))

    if event == "crash":
        host.restart()
    elif event == "stop":
        host.isolator.close()
    else:
        host.hold("executor", 90)
        assert host.terminated(after_s=0) == []

    assert host.limit_of("theirs") == (700, False) and not host.isolator.is_paused(ContainerId("theirs"))


def test_a_restarted_agent_knows_the_owners(host: Host) -> None:
    host.leave("ended", 200)
    host.restart()

    assert host.isolator.keeps(ContainerId("ended")) and host.terminated() == ["sibling"]


def test_the_pages_of_pipes_count_but_not_the_caches_of_the_file_system() -> None:
    stat = {"active_anon": 1, "sock": 2, "kernel": 60, "slab": 40, "slab_reclaimable": 30, "percpu": 16, "file": 99}
    old = {"active_anon": 1, "slab": 40, "slab_unreclaimable": 10}

    assert [held_bytes(stat), held_bytes(old), pinned_bytes(stat), pinned_bytes(old)] == [7, 1, 17, 11]
