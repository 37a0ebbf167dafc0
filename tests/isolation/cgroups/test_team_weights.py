"""The CPU weight of a team's cgroup, with plain files for the cgroups."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest

from mesos_actor.isolation.cgroups.limits import weight_of
from mesos_actor.isolation.cgroups.team_weights import TeamWeightsIsolator
from mesos_actor.isolation.cgroups.tree import CgroupTree, team_key, tree_of
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.cgroups.plain_tree import launch_of, plain_tree, put


class Host:
    def __init__(self, tree: CgroupTree) -> None:
        self.tree, self.isolator = tree, TeamWeightsIsolator(tree)
        self.isolator.start(Mock())

    def run(self, name: str, team: str, cpus: float) -> None:
        launch = launch_of(name, team, Resources.of(cpus=cpus))
        put(self.tree.create(name, team=team), {"cpu.weight": weight_of(launch.resources.millicpus())})
        Path(self.tree.of_team(team).directory, "cpu.weight").touch()
        self.isolator.prepare(launch, "")

    def weights(self) -> list[int]:
        return [self.tree.of_team(team).node.cpu.weight for team in ("ads", "lab")]


def test_a_teams_weight_follows_its_requests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run() -> None:
        host = Host(plain_tree(tmp_path, monkeypatch))
        host.run("a", "ads", 0.9)
        for number in range(40):
            host.run(f"tiny{number}", "lab", 0.001)
        assert host.weights() == [90, 4]

        host.isolator.update(ContainerId("a"), launch_of("a", "ads", Resources.of(cpus=50)))
        host.run("large", "lab", 199.96)
        assert host.weights() == [2_500, 10_000]
        host.isolator.ended(ContainerId("large"))
        assert host.weights() == [5_000, 4]

    asyncio.run(run())


def test_a_restarted_agent_finds_the_teams_and_their_requests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run() -> None:
        before = Host(plain_tree(tmp_path, monkeypatch))
        before.run("cpu.1", "ads", 2)
        before.run("b", "lab", 1)
        before.tree.create("_team.lab")
        (tmp_path / "_team.gone").mkdir()

        host = Host(CgroupTree(str(tmp_path), ()))
        assert host.tree.names() == ("_team.lab", "b", "cpu.1") and not (tmp_path / "_team.gone").exists()
        assert [host.tree.team_of(name) for name in host.tree.names()] == ["", "lab", "ads"]
        assert {tree_of(host.tree.of(name).directory) for name in host.tree.names()} == {str(tmp_path)}
        host.isolator.started(ContainerId("cpu.1"), 1)
        host.run("c", "ads", 1)
        assert host.weights() == [300, 100]

    asyncio.run(run())


def test_any_team_can_name_a_directory() -> None:
    keys = {team_key(name) for name in ("a/b", "a%2Fb", "..", "x" * 999, "x" * 1_000)}

    assert len(keys) == 5 and all("/" not in key and len(key) < 250 for key in keys)
