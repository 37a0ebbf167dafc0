"""What a launch asks for, as the kernel is asked for it; and what is refused before a cgroup is made."""

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.cgroups.isolator import CgroupIsolator, TeamWeightsIsolator, limits_of
from mesos_actor.isolation.cgroups.limits import Write, weight_of, writes_of
from mesos_actor.isolation.cgroups.tree import CgroupTree, team_key, tree_of
from mesos_actor.isolation.disk.block_device import Disk, NoDisk
from mesos_actor.isolation.pipeline.isolator import IsolatorError
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import UNLIMITED, Command, HugePages, TaskLimits
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.cgroups.plain_tree import launch_of, plain_tree, put

# The CPU weight of a team's cgroup, with plain files for the cgroups.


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


MIB = 1 << 20


def launch(limits: TaskLimits) -> LaunchContainer:
    return LaunchContainer(ContainerId("a"), FrameworkId("f"), Command(("true",)), Resources(), limits=limits)


def test_disk_swap_and_pages_are_written_as_asked() -> None:
    pages = HugePages(2 * MIB, 4 * MIB)
    asked = TaskLimits(io_read_bytes=5, io_writes=6, mem_swap_bytes=MIB, hugetlb=(pages,))

    writes = writes_of(limits_of(launch(asked), disk=Disk(8, 16, "/dev/sdb")))

    assert Write("io", "io.max", "8:16 rbps=5 wbps=max riops=max wiops=6") in writes
    assert Write("memory", "memory.swap.max", str(MIB)) in writes
    assert Write("hugetlb", "hugetlb.2MB.max", str(4 * MIB)) in writes
    assert Write("hugetlb", "hugetlb.2MB.rsvd.max", str(4 * MIB)) in writes


@pytest.mark.parametrize(("swap", "written"), [(None, "0"), (0, "0"), (UNLIMITED, "max")])
def test_swap_is_none_unless_asked_for(swap: int | None, written: str) -> None:
    assert Write("memory", "memory.swap.max", written) in writes_of(limits_of(launch(TaskLimits(mem_swap_bytes=swap))))


def test_rate_on_no_disk_fails_the_launch(tmp_path: Path) -> None:
    def find(path: str) -> Disk:
        raise NoDisk(f"{path} is on a tape")

    isolator = CgroupIsolator(CgroupTree(str(tmp_path), ("io",)), find_disk=find)

    with pytest.raises(
        IsolatorError, match="limits: io_reads: /box is on a tape; leave it out, or use an agent with a"
    ):
        isolator.prepare(launch(TaskLimits(io_reads=1)), "/box")
    assert list(tmp_path.iterdir()) == []


def test_rate_without_the_controller_fails_the_launch(tmp_path: Path) -> None:
    isolator = CgroupIsolator(CgroupTree(str(tmp_path), ("cpu", "memory", "pids")), find_disk=lambda _: Disk(8, 0, ""))

    with pytest.raises(IsolatorError, match="limits: the cgroup controllers io are not available on this agent"):
        isolator.prepare(launch(TaskLimits(io_reads=1)), "/box")


@pytest.mark.parametrize(("team", "mem", "pids"), [("", 32, 4_096), ("lab", 32, 128), ("lab", 8_192, 4_096)])
def test_a_teams_process_ids_follow_its_memory(team: str, mem: int, pids: int) -> None:
    asked = replace(launch(TaskLimits()), resources=Resources.of(mem=mem), team_name=team)

    assert limits_of(asked, 4_096).pids_limit == pids
