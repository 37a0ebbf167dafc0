"""Reading, writing and watching a cgroup's files, on plain directories with the same files. What only a kernel can show
is in tests/cgroup."""

import os
import select
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.isolation.cgroups.cgroup import Cgroup, CgroupError
from mesos_actor.isolation.cgroups.events import (
    CgroupEvents,
    ForkRefused,
    OomKilled,
)
from mesos_actor.isolation.cgroups.files import CgroupNode, CgroupTotals
from mesos_actor.isolation.cgroups.limits import Write
from mesos_actor.isolation.cgroups.tree import CgroupTree
from mesos_actor.protocol.errors import InvalidInput

CPU_STAT = "usage_usec 5000\nuser_usec 3000\nsystem_usec 2000\nnr_periods 7\nnr_throttled 3\nthrottled_usec 900\n"
PRESSURE = "some avg10=12.50 avg60=0.00 avg300=0.00 total=4000\nfull avg10=1.25 avg60=0.00 avg300=0.00 total=1000\n"
FILES = {
    "cgroup.events": "populated 1\nfrozen 0\n",
    "cgroup.procs": "10\n11\n",
    "cgroup.freeze": "0\n",
    "cpu.stat": CPU_STAT,
    "cpu.max": "max 100000\n",
    "cpu.weight": "100\n",
    "cpu.pressure": PRESSURE,
    "cpuset.cpus": "0-2,5\n",
    "cpuset.cpus.effective": "0-2,5\n",
    "memory.current": "4796\n",
    "memory.stat": "shmem 96\ninactive_file 100\nactive_file 200\nslab_reclaimable 400\n",
    "memory.max": "max\n",
    "memory.events": "low 0\nhigh 1\nmax 2\noom 0\noom_kill 0\noom_group_kill 0\n",
    "pids.current": "2\n",
    "pids.max": "max\n",
    "pids.events": "max 0\n",
    "io.stat": "8:0 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=0 dios=0\n7:0 \n",
    "io.max": "8:0 rbps=max wbps=1048576 riops=max wiops=max\n",
    "hugetlb.2MB.max": "max\n",
}


@pytest.fixture
def cgroup(tmp_path: Path) -> Cgroup:
    return make(tmp_path / "task")


def make(directory: Path) -> Cgroup:
    directory.mkdir()
    for name, content in FILES.items():
        (directory / name).write_text(content)
    return Cgroup(directory.name, str(directory))


def put(cgroup: Cgroup, file: str, content: str) -> None:
    """Write over a file in place, as the kernel would."""
    with Path(cgroup.directory, file).open("r+") as opened:
        opened.write(content)
        opened.truncate()


# -- files ----------------------------------------------------------------------------------------------------------


def test_each_format_is_read(cgroup: Cgroup) -> None:
    node = cgroup.node

    assert node.core.procs == [10, 11]
    assert node.read("cpu.max") == "max 100000"
    assert node.cpu.weight == 100
    assert node.cpuset.cpus_effective == {0, 1, 2, 5}
    assert node.pids.max is None
    assert node.core.events["populated"] == 1


def test_each_format_is_written(cgroup: Cgroup) -> None:
    node = cgroup.node
    node.core.procs = [4_711]

    assert node.read("cgroup.procs").startswith("4711")


def test_read_only_files_are_not_written(cgroup: Cgroup) -> None:
    with pytest.raises(RuntimeError, match="readonly"):
        cgroup.node.core.events = {}


@pytest.mark.parametrize("content", ["", "\n", "populated\n", "x y z\n"])
def test_damaged_counters_are_no_error(cgroup: Cgroup, content: str) -> None:
    put(cgroup, "cgroup.events", content)

    assert cgroup.node.core.events == {}
    assert not cgroup.is_populated()


def test_writing_makes_no_file_that_the_kernel_has_not(cgroup: Cgroup) -> None:
    with pytest.raises(FileNotFoundError):
        cgroup.node.write("memory.peak", "0")


def test_usage_is_what_the_files_say(cgroup: Cgroup) -> None:
    usage = cgroup.usage()

    assert usage is not None
    assert usage.memory_bytes == 4_096
    assert usage.memory_peak_bytes == 0
    assert usage.cpu_us == 5_000
    assert usage.throttled_us == 900
    assert usage.memory_max_events == 2
    assert usage.pids == 2
    assert usage.read_bytes == 1
    assert usage.write_bytes == 2
    assert usage.cpu_stall_us == 4_000
    assert usage.io_stall_us == 0
    assert Cgroup("gone", f"{cgroup.directory}/gone").usage() is None


# -- limits ---------------------------------------------------------------------------------------------------------


def test_limits_are_written(cgroup: Cgroup) -> None:
    cgroup.apply((Write("cpu", "cpu.weight", "200"), Write("memory", "memory.swap.max", "0")))

    assert cgroup.node.cpu.weight == 200


def test_a_refused_write_rolls_back_the_other_limits(cgroup: Cgroup) -> None:
    device = "8:0 rbps=1 wbps=max riops=max wiops=max"
    writes = (
        Write("cpu", "cpu.weight", "900"),
        Write("io", "io.max", device),
        Write("io", "io.max", "8:16 rbps=1 wbps=max riops=max wiops=max"),
        Write("memory", "memory.high", "1"),
    )

    with pytest.raises(CgroupError) as caught:
        cgroup.apply(writes)
    path = f"{cgroup.directory}/memory.high"
    assert str(caught.value) == f"{path}: this kernel has no such file, or controller memory is not enabled"
    assert cgroup.node.cpu.weight == 100
    # Each device gets its own former line, last first; a plain file keeps only the last of them.
    assert cgroup.node.read("io.max") == FILES["io.max"].strip()


def test_a_failed_rollback_is_reported(cgroup: Cgroup, monkeypatch: pytest.MonkeyPatch) -> None:
    write = CgroupNode.write

    def refusing(self: CgroupNode, file: str, content: str) -> None:
        if content in ("100", "bad"):
            raise OSError(22, "Invalid argument")
        write(self, file, content)

    monkeypatch.setattr(CgroupNode, "write", refusing)
    with pytest.raises(CgroupError, match=r"refused 'bad' Invalid argument; and these stay changed: cpu\.weight \(Inv"):
        cgroup.apply((Write("cpu", "cpu.weight", "300"), Write("pids", "pids.max", "bad")))


def test_a_list_that_cannot_be_emptied_takes_the_parents_value(cgroup: Cgroup, monkeypatch: pytest.MonkeyPatch) -> None:
    Path(cgroup.directory).parent.joinpath("cpuset.cpus.effective").write_text("0-7\n")
    write = CgroupNode.write

    def refusing(self: CgroupNode, file: str, content: str) -> None:
        if content == "\n":
            raise OSError(28, "No space left on device")
        write(self, file, content)

    monkeypatch.setattr(CgroupNode, "write", refusing)
    cgroup.apply((Write("cpuset", "cpuset.cpus", "\n"),))
    assert cgroup.node.read("cpuset.cpus") == "0-7"


def test_default_values_are_not_written_to_a_new_cgroup(cgroup: Cgroup) -> None:
    cgroup.apply_fresh((Write("cpu", "cpu.max.burst", "0"), Write("cpu", "cpu.weight", "7")))

    assert cgroup.node.cpu.weight == 7
    assert not Path(cgroup.directory, "cpu.max.burst").exists()
    with pytest.raises(CgroupError, match="no such file"):
        cgroup.apply_fresh((Write("cpu", "cpu.max.burst", "1"),))


# -- names ----------------------------------------------------------------------------------------------------------

NAMES = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="/\0\n"), min_size=1, max_size=300)


@given(st.sets(NAMES.filter(lambda name: name not in (".", "..")), min_size=2, max_size=4))
def test_two_ids_are_two_directories_and_none_is_a_file_of_the_kernel(names: set[str]) -> None:
    tree = CgroupTree("/nowhere", ())
    directories = {Path(tree.of(name).directory).name for name in names}

    assert len(directories) == len(names)
    assert all(len(name.encode()) <= 255 for name in directories)
    assert not directories & set(FILES)


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", "a\nb", "a\0b"])
def test_id_that_leads_elsewhere_is_refused(name: str) -> None:
    with pytest.raises(InvalidInput, match="container_id: "):
        CgroupTree("/nowhere", ()).of(name)


def test_directory_names_decode_to_container_ids(tmp_path: Path) -> None:
    tree = CgroupTree(str(tmp_path), ())
    ids = ("_x", "a.1", "cpu.max", "memory")
    for name in ids:
        Path(tree.of(name).directory).mkdir()
    (tmp_path / "cgroup.procs").touch()

    assert tree.names() == ids
    with pytest.raises(CgroupError, match="No such file"):
        CgroupTree(f"{tmp_path}/gone", ()).names()


# -- events ---------------------------------------------------------------------------------------------------------


@pytest.fixture
def events() -> Iterator[CgroupEvents]:
    watcher = CgroupEvents()
    yield watcher
    watcher.close()


def read(events: CgroupEvents) -> list[object]:
    return list(events.read()) if select.select([events], [], [], 5)[0] else []


def test_events_before_the_watch_are_not_reported(cgroup: Cgroup, events: CgroupEvents) -> None:
    put(cgroup, "memory.events", "oom_kill 4\noom_group_kill 1\n")

    events.watch(cgroup)
    put(cgroup, "memory.events", "oom_kill 4\noom_group_kill 2\n")
    assert events.read() == []


def test_a_counter_change_is_reported_once(cgroup: Cgroup, events: CgroupEvents) -> None:
    events.watch(cgroup)
    put(cgroup, "pids.events", "max 1\n")
    assert read(events) == [ForkRefused("task", 1)]
    put(cgroup, "pids.events", "max 5\n")

    assert read(events) == [ForkRefused("task", 4)]


def test_an_event_queue_overflow_rescans_all_cgroups(cgroup: Cgroup, tmp_path: Path, events: CgroupEvents) -> None:
    other = make(tmp_path / "other")
    events.watch(cgroup)
    events.watch(other)
    put(cgroup, "pids.events", "max 1\n")
    files = [os.open(f"{other.directory}/{file}", os.O_WRONLY) for file in ("memory.events", "pids.events")]
    for _ in range(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())):
        for file in files:
            os.pwrite(file, b" ", 200)  # one by one in turn: the kernel merges equal ones
    for file in files:
        os.close(file)
    put(cgroup, "memory.events", "oom_kill 1\n")

    told = read(events)
    while more := read_now(events):
        told += more
    assert set(told) == {ForkRefused("task", 1), OomKilled("task", 1)}


def read_now(events: CgroupEvents) -> list[object]:
    return list(events.read()) if select.select([events], [], [], 0)[0] else []


def test_a_forgotten_cgroup_reports_no_events(cgroup: Cgroup, events: CgroupEvents) -> None:
    events.watch(cgroup)
    put(cgroup, "pids.events", "max 1\n")
    events.unwatch("task")
    events.unwatch("task")
    put(cgroup, "memory.events", "oom_kill 1\n")

    assert events.read() == []


def test_controller_that_is_not_enabled_is_not_watched(cgroup: Cgroup, events: CgroupEvents) -> None:
    Path(cgroup.directory, "pids.events").unlink()
    events.watch(cgroup)
    put(cgroup, "memory.events", "oom_kill 1\n")

    assert read(events) == [OomKilled("task", 1)]


def test_a_missing_cgroup_cannot_be_watched(tmp_path: Path, events: CgroupEvents) -> None:
    with pytest.raises(CgroupError, match=r"memory\.events: cannot be watched: No such file"):
        events.watch(Cgroup("gone", f"{tmp_path}/gone"))


def test_closing_a_watcher_twice_is_harmless() -> None:
    watcher = CgroupEvents()
    watcher.close()
    watcher.close()

    assert watcher.fileno() == -1


def test_totals_are_read_from_what_is_there(cgroup: Cgroup) -> None:
    directory = Path(cgroup.directory)
    for path in directory.iterdir():
        path.unlink()
    (directory / "cpu.stat").write_text("usage_usec 31\nuser_usec 1\nnr_periods 2\nthrottled_usec 7\n")

    assert cgroup.totals() == CgroupTotals(
        cpu_us=31,
        throttled_us=7,
        memory_peak_bytes=0,
        memory_max_events=0,
        oom_kills=0,
        pids_max_events=0,
        read_bytes=0,
        write_bytes=0,
    )
    (directory / "memory.events").write_text("low 0\nhigh 3\nmax 4\noom 1\noom_kill 2\noom_group_kill 1\n")
    (directory / "memory.peak").write_text("4096\n")
    (directory / "pids.events").write_text("max 6\n")
    (directory / "io.stat").write_text(
        "8:0 rbytes=10 wbytes=20 rios=1 wios=1 dbytes=0 dios=0\n8:16 rbytes=1 wbytes=2\n"
    )

    totals = cgroup.totals()
    assert totals is not None
    assert totals.memory_peak_bytes == 4_096
    assert totals.memory_max_events == 4
    assert totals.oom_kills == 2
    assert totals.pids_max_events == 6
    assert totals.read_bytes == 11
    assert totals.write_bytes == 22
    shutil.rmtree(directory)
    assert cgroup.totals() is None
