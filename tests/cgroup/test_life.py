"""A container's cgroup from its making to its end, whatever its processes do; and the tree around it."""

import contextlib
import json
import os
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.cgroups.cgroup import Cgroup, CgroupError
from mesos_actor.isolation.cgroups.files import CgroupNode, counter, read_file
from mesos_actor.isolation.cgroups.host import SELF, find
from mesos_actor.isolation.cgroups.limits import Limits, writes_of
from mesos_actor.isolation.cgroups.tree import CgroupTree, Unusable, make_tree

type Kit = Any
type Run = Any

# The forked children take no lock that another thread could hold.
pytestmark = [pytest.mark.cgroup, pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")]
TOP = "/sys/fs/cgroup"
MIB = 1 << 20
NOBODY = 65_534
SLEEP = "exec sleep 1000"
HOG = "while :; do :; done"
FAMILY = """
(setsid sleep 1000 & exit 0)
(setsid sh -c 'trap "" TERM INT HUP; (setsid sleep 1000 & exit 0); while :; do sleep 1000; done' & exit 0)
"""
"""Double-forked, in sessions of their own, deaf to signals, orphans all."""


def sleeping(cgroup: Cgroup) -> int:
    """The number of `sleep` processes. FAMILY has finished forking when it has three."""
    count = 0
    for pid in cgroup.pids():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            count += Path(f"/proc/{pid}/comm").read_text() == "sleep\n"
    return count


def test_all_daemonized_descendants_are_killed(tree: CgroupTree, run: Run, kit: Kit) -> None:
    cgroup = tree.create("family")
    main = run(cgroup, FAMILY)
    assert main.wait(kit.patience_s) == 0
    kit.until(lambda: sleeping(cgroup) == 3 and len(cgroup.pids()) == 4, "four left behind")
    pids = cgroup.pids()

    assert cgroup.kill(kit.patience_s)

    assert cgroup.is_populated() is False
    assert cgroup.pids() == ()
    assert [pid for pid in pids if Path(f"/proc/{pid}/exe").exists()] == []


def test_a_wait_reports_its_timeout(tree: CgroupTree, run: Run, kit: Kit) -> None:
    cgroup = tree.create("busy")
    process = run(cgroup, SLEEP)
    kit.until(lambda: process.pid in cgroup.pids(), "it is in")
    start = time.monotonic()

    assert not cgroup.wait_empty(0.2)
    assert time.monotonic() - start >= 0.2


def test_ending_what_is_gone_is_no_error(tree: CgroupTree) -> None:
    cgroup = tree.create("gone")
    cgroup.destroy()

    cgroup.destroy()
    cgroup.signal_kill()
    assert cgroup.kill()
    assert cgroup.usage() is None
    assert cgroup.pids() == ()
    assert cgroup.is_populated() is False
    assert not cgroup.exists()


def test_an_existing_cgroup_is_not_taken_over(tree: CgroupTree) -> None:
    tree.create("twice")

    with pytest.raises(CgroupError, match="exists already: destroy it first"):
        tree.create("twice")


def test_cgroups_that_a_container_made_inside_go_with_it(tree: CgroupTree, run: Run, kit: Kit) -> None:
    """As root it may, and may sit in them."""
    cgroup = tree.create("nest")
    run(cgroup, f'd=$(dirname "$0"); mkdir -p "$d/a/b/c" "$d/a/d" && echo 0 >"$d/a/b/c/cgroup.procs" && {SLEEP}')
    deep = Cgroup("", f"{cgroup.directory}/a/b/c")
    kit.until(deep.pids, "deep down")

    cgroup.destroy(kit.patience_s)

    assert not cgroup.exists()


def test_cgroup_held_busy_by_newcomers_is_removed_in_the_end(tree: CgroupTree, run: Run, kit: Kit) -> None:
    """Somebody from outside moves processes in while it is being removed."""
    cgroup = tree.create("busy")
    stop = threading.Event()

    def disturb() -> None:
        while not stop.is_set():
            subprocess.run(["/bin/sh", "-c", 'echo 0 >"$0" && sleep 0.2', cgroup.procs_path], stderr=-3, check=False)

    disturber = threading.Thread(target=disturb, daemon=True)
    disturber.start()
    kit.until(cgroup.is_populated, "somebody is in")
    for _ in range(50):
        try:
            cgroup.destroy(1)
            break
        except CgroupError as error:
            assert "busy" in str(error) or "did not die within 1 s" in str(error)  # a newcomer came after the kill
    stop.set()
    disturber.join()

    assert not cgroup.exists()


def test_any_id_names_a_cgroup(tree: CgroupTree) -> None:
    for name in ("cpu.max", "cgroup.procs", "_x", "__", "memory", "x" * 300, "ä" * 242, "a b", "-", "%s"):
        cgroup = tree.create(name)
        (found,) = tree.names()
        assert found == name or len(name.encode()) > 255
        assert tree.of(found).directory == cgroup.directory
        tree.of(found).destroy()
        assert not cgroup.exists()


def test_leftovers_of_a_dead_agent_are_found_and_ended(tree: CgroupTree, run: Run, kit: Kit) -> None:
    kept, left, empty = tree.create("kept"), tree.create("left"), tree.create("empty")
    processes = [run(kept, SLEEP), run(left, FAMILY + SLEEP), run(left, HOG)]
    kit.until(lambda: kept.is_populated() and sleeping(left) == 4 and processes[2].pid in left.pids(), "they run")

    again = make_tree()  # the next agent

    assert again.names() == ("empty", "kept", "left")
    for name in ("empty", "left"):
        again.of(name).destroy(kit.patience_s)
    assert again.names() == ("kept",)
    assert not left.exists()
    assert not empty.exists()
    assert processes[0].poll() is None
    assert again.of("kept").pids() == (processes[0].pid,)


@pytest.mark.whole_kernel
def test_creating_and_removing_many_cgroups_leaves_nothing(tree: CgroupTree, kit: Kit) -> None:
    limits = Limits(cpus_request_milli=100, cpus_limit_milli=200, mem_request_bytes=32 * MIB, pids_limit=10)
    writes = writes_of(limits)
    before = CgroupNode(TOP).read("cgroup.stat").splitlines()[0]
    cgroups = [tree.create(f"many.{number:03}", writes) for number in range(40)]
    sleepers = [subprocess.Popen(["sleep", "1000"]) for _ in range(4)]
    for number, sleeper in enumerate(sleepers):
        cgroups[number * 10].node.core.procs = [sleeper.pid]

    for cgroup in cgroups:
        cgroup.destroy(kit.patience_s)
    assert tree.names() == ()
    assert CgroupNode(TOP).read("cgroup.stat").splitlines()[0] == before
    assert [sleeper.wait(60) for sleeper in sleepers] == [-9] * 4


# -- delegation -----------------------------------------------------------------------------------------------------


def as_user(directory: str, work: Callable[[], object]) -> dict[str, Any]:
    """What `work` returned, in a process of an ordinary user that is in this cgroup."""
    reader, writer = os.pipe()
    pid = os.fork()
    if pid == 0:
        try:
            CgroupNode(directory).core.procs = [os.getpid()]
            os.setgroups([])
            os.setresgid(NOBODY, NOBODY, NOBODY)
            os.setresuid(NOBODY, NOBODY, NOBODY)
            told = {"value": work()}
        except BaseException:  # noqa: BLE001 - told to the test
            told = {"error": traceback.format_exc()}
        os.write(writer, json.dumps(told).encode())
        os._exit(0)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        found: dict[str, Any] = json.loads(pipe.read())
    os.waitpid(pid, 0)
    return found


@pytest.fixture
def delegated(tree: CgroupTree) -> Any:
    """A cgroup handed over to an ordinary user, as the kernel's document says."""
    node = CgroupNode(f"{TOP}/user-of-the-test")
    Path(node.directory).mkdir()
    for file in ("", "cgroup.procs", "cgroup.subtree_control", "cgroup.threads"):
        os.chown(f"{node.directory}/{file}", NOBODY, NOBODY)
    yield node
    Cgroup("", node.directory).destroy()


def rootless() -> dict[str, Any]:
    """A rootless agent's life: a tree, a container that is limited, seen and ended."""
    tree = make_tree()
    writes = writes_of(Limits(cpus_limit_milli=500, mem_request_bytes=32 * MIB, pids_limit=16))
    cgroup = tree.create("task", writes)
    throttled = 'for i in $(seq 600); do grep -qx "throttled_usec 0" "${0%/*}/cpu.stat" || break; sleep 0.1; done'
    script = f'echo 0 >"$0"; ({HOG}) & {throttled}; kill $!; head -c 200M /dev/zero | tail'
    enter = ["/bin/sh", "-c", script, cgroup.procs_path]
    status = subprocess.Popen(enter, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL).wait()
    empty = cgroup.wait_empty(60)
    usage = cgroup.usage()
    assert usage is not None
    group_kills = counter(read_file(f"{cgroup.directory}/memory.events"), b"oom_group_kill")
    cgroup.destroy()
    return {
        "tree": tree.directory,
        "own": Path("/proc/self/cgroup").read_text().strip(),
        "controllers": tree.controllers,
        "status": status,
        "empty": empty,
        "oom_group_kills": group_kills,
        "throttled": usage.throttled_us > 0,
        "names": tree.names(),
        "again": make_tree().directory,
    }


@pytest.mark.whole_kernel
def test_ordinary_user_with_a_delegated_cgroup_has_limits(delegated: CgroupNode) -> None:
    told = as_user(delegated.directory, rootless)

    assert told == {
        "value": {
            "tree": f"{delegated.directory}/mesos-actor",
            "own": f"0::/user-of-the-test/{SELF}",
            "controllers": ["cpu", "memory", "pids", "cpuset", "io", "hugetlb"],
            "status": -9,
            "empty": True,
            "oom_group_kills": 1,
            "throttled": True,
            "names": [],
            "again": f"{delegated.directory}/mesos-actor",
        }
    }


def test_ordinary_user_without_delegation_is_told_what_to_do(tree: CgroupTree) -> None:
    Path(TOP, "not-handed-over").mkdir()

    def work() -> list[str]:
        try:
            make_tree()
        except Unusable as error:
            return [str(entry) for entry in error.missing]
        return []

    told = as_user(f"{TOP}/not-handed-over", work)
    Cgroup("", f"{TOP}/not-handed-over").destroy()

    (text,) = told["value"]
    assert text.startswith(
        f"{TOP}/not-handed-over cannot be written by user {NOBODY}: start the agent as root, or from"
    )
    assert "Delegate=yes" in text


def test_container_of_an_ordinary_user_cannot_leave_its_part(delegated: CgroupNode) -> None:
    def work() -> str:
        try:
            CgroupNode(TOP).core.procs = [os.getpid()]
        except OSError as error:
            return str(error.strerror)
        return "left"

    assert as_user(delegated.directory, work) == {"value": "Permission denied"}


@pytest.mark.whole_kernel
def test_root_of_the_machine_is_ours() -> None:
    found = find()

    assert found.own == TOP, "a test has moved this process away"
    assert found.missing == (), "a test has moved this process away"
    assert {"cpu", "memory", "pids", "io", "cpuset", "hugetlb"} <= set(found.controllers)


def test_given_root_with_processes_is_cleared_for_the_tree(tree: CgroupTree, run: Run, kit: Kit) -> None:
    """A unit with Delegate=yes whose own processes, the agent among them, are directly in it."""
    given = Cgroup("", f"{TOP}/given")
    Path(given.directory).mkdir()
    process = run(given, FAMILY + SLEEP)
    kit.until(lambda: sleeping(given) == 4, "they run")

    mine = make_tree(given.directory)
    cgroup = mine.create("task", writes_of(Limits(mem_request_bytes=64 * MIB)))

    assert given.pids() == ()
    assert process.pid in CgroupNode(f"{given.directory}/{SELF}").core.procs
    assert int(cgroup.node.read("memory.max")) == 64 * MIB
    given.destroy(kit.patience_s)
