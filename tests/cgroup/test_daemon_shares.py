"""The values in the systemd units keep a host's tasks from starving its daemons.

The machine has no systemd, so the tests make the units' cgroups as systemd would.
"""

import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.cgroups.cgroup import Cgroup
from mesos_actor.isolation.cgroups.tree import CgroupTree
from tests.cgroup.conftest import PATIENCE_S, Run

pytestmark = pytest.mark.cgroup
UNITS = Path(__file__).resolve().parents[2] / "deploy" / "systemd"
FILES = {"CPUWeight": "cpu.weight", "MemoryMin": "memory.min"}
MIB = 1 << 20


def make_cgroup(directory: Path, unit: str) -> Cgroup:
    (directory.parent / "cgroup.subtree_control").write_text("+cpu +memory")
    directory.mkdir()
    for key, value in re.findall(r"^(\w+)=(\w+)$", (UNITS / unit).read_text(), re.MULTILINE):
        if key in FILES:
            (directory / FILES[key]).write_text(value)
    return Cgroup(directory.name, str(directory))


@pytest.fixture
def units(tree: CgroupTree) -> Iterator[dict[str, Cgroup]]:
    """The cgroups of master, agent and tasks. The tree stands for the whole host."""
    system = make_cgroup(Path(tree.directory, "system.slice"), "system.slice.d/mesos-actor.conf")
    names = ("master", "agent", "tasks")
    yield {name: make_cgroup(Path(system.directory, name), f"mesos-actor-{name}.service") for name in names}
    system.destroy()


def read_count(cgroup: Cgroup, file: str, key: str) -> int:
    lines = Path(cgroup.directory, file).read_text().splitlines()
    return int(dict(line.split() for line in lines)[key])


def test_busy_tasks_leave_the_processor_to_the_daemons(units: dict[str, Cgroup], run: Run) -> None:
    spin = "exec taskset -c 0 sh -c 'echo; while :; do :; done'"
    for name in ("tasks",) * 4 + ("agent", "master"):
        process = run(units[name], spin, stdout=subprocess.PIPE)
        assert process.stdout is not None and process.stdout.readline()
    before_us = {name: read_count(cgroup, "cpu.stat", "usage_usec") for name, cgroup in units.items()}

    used_us = dict.fromkeys(units, 0)
    while sum(used_us.values()) < 3_000_000:
        time.sleep(0.2)
        used_us = {name: read_count(units[name], "cpu.stat", "usage_usec") - before_us[name] for name in units}

    assert used_us["master"] > 2 * used_us["agent"] > 4 * used_us["tasks"] > 0


def test_a_shortage_of_memory_spares_the_daemons(tree: CgroupTree, units: dict[str, Cgroup], run: Run) -> None:
    Path("/proc/sys/vm/drop_caches").write_text("1")
    libraries = [path for path in Path("/usr/lib").glob("*/*.so*") if not path.is_symlink()]
    large = sorted(libraries, key=lambda path: path.stat().st_size)[-len(units) :]
    for cgroup, path in zip(units.values(), large, strict=True):
        assert run(cgroup, f"head -c {4 * MIB} {path} >/dev/null").wait(PATIENCE_S) == 0

    with pytest.raises(BlockingIOError):  # there is not that much to reclaim
        Path(tree.directory, "memory.reclaim").write_text("1G")

    cached_bytes = {name: read_count(cgroup, "memory.stat", "file") for name, cgroup in units.items()}
    assert min(cached_bytes["master"], cached_bytes["agent"]) > 2 * MIB > cached_bytes["tasks"]
