"""Memory that outlives a team's container, with plain files for the cgroups."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from mesos_actor.isolation.cgroups import leftover_memory
from mesos_actor.isolation.cgroups.cgroup import Cgroup, CgroupTree
from mesos_actor.isolation.cgroups.leftover_memory import LeftoverMemoryWatch, held_bytes
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources


class Host:
    """`lab` runs `sibling` and `other`, in two frameworks, with 100 MiB unused in all. `ads` runs one container."""

    def __init__(self, top: Path, grace_s: float = 0) -> None:
        self.top, self.tree = top, CgroupTree(str(top), ())
        self.watch = LeftoverMemoryWatch(self.tree, grace_s)
        for name, team, framework_id in (("sibling", "lab", "f"), ("other", "lab", "g"), ("theirs", "ads", "h")):
            self.run(name, team, framework_id, 50)

    def run(self, name: str, team: str, framework_id: str, held_mib: int) -> None:
        (self.top / name).mkdir()
        (self.top / name / "memory.max").write_text(f"{100 << 20}\n")
        self.hold(name, held_mib)
        launch = LaunchContainer(ContainerId(name), FrameworkId(framework_id), Command(()), Resources(), team_name=team)
        self.watch.prepare(launch, "")

    def hold(self, name: str, held_mib: int) -> None:
        (self.top / name / "memory.stat").write_text(f"inactive_anon {held_mib << 20}\ninactive_file {1 << 40}\n")

    def leave(self, name: str, held_mib: int, team: str = "lab") -> bool:
        self.run(name, team, "f", held_mib)
        return self.watch.keeps(self.tree.of(name))

    def terminated(self) -> list[str]:
        context = Mock()
        for action in self.watch.look():
            action(context)
        return sorted(call.args[0] for call in context.limit.call_args_list)


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    monkeypatch.setattr(Cgroup, "destroy", lambda cgroup, _timeout_s: shutil.rmtree(cgroup.directory))
    return Host(tmp_path)


def test_leftovers_must_fit_into_what_the_team_does_not_use(host: Host) -> None:
    assert host.leave("first", 90) and host.leave("second", 42)
    assert host.terminated() == []

    host.hold("other", 51)
    assert [host.terminated(), host.terminated()] == [["sibling"], ["other", "sibling"]]


def test_the_kernel_has_time_to_free_the_memory(tmp_path: Path) -> None:
    host = Host(tmp_path, grace_s=3_600)
    assert host.leave("ended", 1_000) and host.terminated() == []


def test_only_a_teams_cgroup_with_memory_is_kept_and_only_while_it_may_be_held(host: Host) -> None:
    assert [host.leave("empty", 0), host.leave("plain", 90, team="")] == [False, False]
    assert host.leave("freed", 90) and host.leave("held", 90) and host.leave("alone", 900, team="web")

    host.hold("freed", 0)
    assert host.terminated() == []
    assert [(host.top / name).exists() for name in ("freed", "held", "alone")] == [False, True, False]


def test_many_small_leftovers_count_as_too_much(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leftover_memory, "MAX_KEPT", 2)
    assert host.leave("first", 1) and host.terminated() == []
    assert host.leave("second", 1) and host.terminated() == ["sibling"]


def test_a_restarted_agent_knows_the_owners(host: Host) -> None:
    async def restart() -> None:
        host.watch = LeftoverMemoryWatch(host.tree, 0)
        host.watch.start(Mock())
        host.watch.close()

    host.leave("ended", 200)
    asyncio.run(restart())

    assert host.watch.keeps(host.tree.of("ended")) and host.terminated() == ["sibling"]


def test_the_pages_of_pipes_count_but_not_the_caches_of_the_file_system() -> None:
    assert held_bytes({"active_anon": 1, "sock": 2, "kernel": 60, "slab": 40, "percpu": 16, "file": 99}) == 7
    assert held_bytes({"active_anon": 1, "slab": 40}) == 1
