"""Limits hold: each is written, run into, and seen in what the kernel counts."""

import os
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.cgroups.cgroup import Cgroup, CgroupError
from mesos_actor.isolation.cgroups.events import CgroupEvents, ForkRefused, OomKilled
from mesos_actor.isolation.cgroups.limits import DeviceLimit, Limits, Write, writes_of
from mesos_actor.isolation.cgroups.tree import CgroupTree
from mesos_actor.protocol.messages.values import HugePages

type Kit = Any
type Run = Any

pytestmark = pytest.mark.cgroup
MIB = 1 << 20
HOG = "while :; do :; done"
GROW = "head -c 400M /dev/zero | tail >/dev/null"
"""Grows until it holds 400 MB: tail keeps a line in memory until it ends."""


def test_hog_under_a_fifth_of_a_cpu_gets_a_fifth(tree: CgroupTree, run: Run, kit: Kit) -> None:
    hog = tree.create("hog", writes_of(Limits(cpus_request_milli=200, cpus_limit_milli=200)))
    run(hog, HOG)
    kit.until(lambda: kit.usage(hog).throttled_us, "a first throttling")

    # A window in which the host stalls the machine is accounted wrongly, so the measurement is repeated.
    kit.until(lambda: 0.19 <= kit.cpu_share(5, hog)[0] <= 0.21, "a fifth of a processor for 5 s")
    usage = hog.usage()
    assert usage is not None
    assert usage.throttled_us > 0


@pytest.mark.whole_kernel
def test_two_hogs_share_one_processor_as_one_to_three(tree: CgroupTree, run: Run, kit: Kit) -> None:
    one = tree.create("one", writes_of(Limits(cpus_request_milli=1_000)), "lab")
    three = tree.create("three", writes_of(Limits(cpus_request_milli=3_000)), "lab")
    tree.of_team("lab").apply((Write("cpuset", "cpuset.cpus", "0"),))
    assert three.node.cpuset.cpus_effective == {0}
    run(one, HOG)
    run(three, HOG)
    kit.until(lambda: min(kit.usage(one).cpu_us, kit.usage(three).cpu_us) > 100_000, "both run")

    def is_fair() -> bool:
        small, large = kit.cpu_share(3, one, three)
        print("shares:", small, large)
        return bool(large == pytest.approx(3 * small, rel=0.05) and 0 < small + large <= 1.02)

    kit.until(is_fair, "one to three for 3 s")  # a stall of the host is charged to the hog that was running
    stall = three.usage()
    assert stall is not None
    assert stall.cpu_stall_us > 0


def test_memory_hog_is_killed_as_a_whole_and_told(tree: CgroupTree, run: Run, events: CgroupEvents, kit: Kit) -> None:
    hog = tree.create("hog", writes_of(Limits(mem_request_bytes=64 * MIB)))
    neighbour = tree.create("neighbour", writes_of(Limits(mem_request_bytes=64 * MIB)))
    events.watch(hog)
    events.watch(neighbour)
    quiet = run(neighbour, "exec sleep 1000")
    process = run(hog, f"sleep 1000 & {GROW}")

    told: list[object] = []
    kit.wait_for(events, OomKilled, "hog", told)
    assert hog.wait_empty(kit.patience_s)
    usage = hog.usage()
    assert process.wait(kit.patience_s) == -9  # the shell, which had not grown
    assert usage is not None
    assert 60 * MIB <= usage.memory_peak_bytes <= 65 * MIB
    assert "oom_group_kill 1" in hog.node.read("memory.events") and usage.memory_bytes is not None

    def killed() -> int:
        told.extend(events.read())
        return sum(event.processes for event in told if isinstance(event, OomKilled))

    assert usage.oom_kills >= 4
    kit.until(lambda: killed() == usage.oom_kills, "all kills are reported")
    assert {getattr(event, "container_id", "") for event in told} == {"hog"}
    assert quiet.poll() is None


def test_memory_is_resized_live(tree: CgroupTree, run: Run, kit: Kit) -> None:
    """A growing limit lets it grow; the write that shrinks it below what is used kills it."""
    cgroup = tree.create("resized", writes_of(Limits(mem_request_bytes=256 * MIB)))
    process = run(cgroup, "(head -c 60M /dev/zero; sleep 1000) | tail >/dev/null")
    kit.until(lambda: kit.usage(cgroup).memory_bytes > 50 * MIB, "50 MB")
    cgroup.apply(writes_of(Limits(mem_request_bytes=300 * MIB)))
    assert int(cgroup.node.read("memory.max")) == 300 * MIB
    assert process.poll() is None

    cgroup.apply(writes_of(Limits(mem_request_bytes=32 * MIB)))

    assert process.wait(kit.patience_s) == -9


def test_fork_bomb_stays_within_its_pids(tree: CgroupTree, run: Run, events: CgroupEvents, kit: Kit) -> None:
    bomb = tree.create("bomb", writes_of(Limits(pids_limit=20, cpus_limit_milli=500)))
    neighbour = tree.create("neighbour", writes_of(Limits(pids_limit=5)))
    events.watch(bomb)
    # A shell exits when its fork fails, so the bomb can die out. The sleep keeps the cgroup populated until the kill.
    run(bomb, "bomb() { while :; do bomb & done; }; bomb & exec sleep 1000", stdout=subprocess.DEVNULL)

    assert kit.wait_for(events, ForkRefused, "bomb").times >= 1
    bomb.node.write("cgroup.freeze", "1")  # cgroup.procs is no snapshot: it can list a process and its successor
    kit.until(lambda: bomb.node.core.events["frozen"], "it is frozen")
    assert len(bomb.pids()) <= 20
    bomb.node.write("cgroup.freeze", "0")
    assert run(neighbour, "/bin/true; exit 5").wait(kit.patience_s) == 5
    assert bomb.kill(kit.patience_s)
    assert bomb.pids() == ()
    assert kit.usage(bomb).pids_max_events >= 1


def test_writes_to_a_disk_are_throttled(tree: CgroupTree, run: Run, kit: Kit) -> None:
    """2 MB at 1 MB/s take more than a second; without a limit they take no time."""
    subprocess.run(["modprobe", "brd", "rd_nr=1", "rd_size=16384"], check=True)
    number = Path("/dev/ram0").stat().st_rdev
    device = DeviceLimit(major=os.major(number), minor=os.minor(number), write_bytes=MIB)
    slow = tree.create("slow", writes_of(Limits(device=device)))
    free = tree.create("free", writes_of(Limits()))
    copy = "exec dd if=/dev/zero of=/dev/ram0 bs=64k count=32 oflag=direct"

    def took_s(cgroup: Cgroup) -> float:
        start = time.monotonic()
        assert run(cgroup, copy).wait(kit.patience_s) == 0
        return time.monotonic() - start

    name = f"{device.major}:{device.minor}"
    took_s(free)  # loads dd
    slow_s = took_s(slow)
    assert slow_s > 1
    kit.until(lambda: slow_s - took_s(free) > 1, "a copy without a limit is a second faster")
    assert f"{name} rbps=max wbps={MIB} " in slow.node.read("io.max")


@pytest.mark.whole_kernel
def test_share_of_the_disk_is_written(tree: CgroupTree) -> None:
    cgroup = tree.create("weighty", writes_of(Limits(io_weight=50)))

    assert cgroup.node.read("io.weight") == "default 50"
    cgroup.apply(writes_of(Limits(io_weight=100)))
    assert cgroup.node.read("io.weight") == "default 100"


@pytest.mark.whole_kernel
def test_processors_are_pinned(tree: CgroupTree, run: Run, kit: Kit) -> None:
    pinned = tree.create("pinned", (Write("cpuset", "cpuset.cpus", "1"),))
    process = run(pinned, "exec sleep 1000")
    kit.until(lambda: process.pid in pinned.pids(), "it is in")

    assert os.sched_getaffinity(process.pid) == {1}
    pinned.apply((Write("cpuset", "cpuset.cpus", "\n"),))
    assert os.sched_getaffinity(process.pid) == {0, 1}


@pytest.mark.whole_kernel
def test_huge_pages_are_limited(tree: CgroupTree) -> None:
    limits = Limits(huge_pages=(HugePages(page_bytes=2 * MIB, limit_bytes=4 * MIB),))
    node = tree.create("huge", writes_of(limits)).node
    assert [int(node.read(f"hugetlb.2MB.{name}")) for name in ("max", "rsvd.max", "current")] == [4 * MIB, 4 * MIB, 0]


def test_refused_limit_leaves_all_as_they_were(tree: CgroupTree) -> None:
    before = Limits(cpus_request_milli=500, cpus_limit_milli=500, cpus_burst_us=10_000, mem_request_bytes=64 * MIB)
    cgroup = tree.create("kept", writes_of(before))
    files = ("cpu.weight", "cpu.max", "cpu.max.burst", "memory.max", "memory.oom.group", "pids.max")
    was = [cgroup.node.read(file) for file in files]
    after = writes_of(Limits(cpus_request_milli=2_000, mem_request_bytes=128 * MIB, pids_limit=9))

    with pytest.raises(CgroupError, match=r"pids\.max: refused 'many' Invalid argument$"):
        cgroup.apply((*after, Write("pids", "pids.max", "many")))
    assert [cgroup.node.read(file) for file in files] == was
    with pytest.raises(CgroupError, match=r"no such file, or controller rdma is not enabled$"):
        cgroup.apply((*after, Write("rdma", "rdma.max", "mlx4_0 hca_handle=2")))
    assert [cgroup.node.read(file) for file in files] == was


def test_container_whose_limits_are_refused_is_not_made(tree: CgroupTree) -> None:
    with pytest.raises(CgroupError, match="refused"):
        tree.create("half", (Write("memory", "memory.max", "much"),))

    assert tree.names() == ()


def test_every_limit_has_its_cgroup_file(tree: CgroupTree) -> None:
    """As read back: nothing was rounded or left out."""
    limits = Limits(
        cpus_request_milli=1, cpus_limit_milli=10, mem_request_bytes=64 * MIB, mem_high_bytes=64 * MIB, pids_limit=1
    )
    cgroup = tree.create("all", writes_of(limits))

    assert [write for write in writes_of(limits) if cgroup.node.read(write.file) != write.content] == []
    assert Path(cgroup.directory, "io.stat").exists()
