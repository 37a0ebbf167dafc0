"""The `sync` port on a real file system that loses its power: a copy of its image has only what was written to disk."""

import asyncio
import contextlib
import errno
import fcntl
import os
import shutil
import struct
import subprocess
import threading
import time
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.disk import space, sync
from mesos_actor.isolation.disk.inputs import FetchedInputs
from mesos_actor.isolation.empty_sandboxes import find_tombstone, remove_empty
from mesos_actor.isolation.pipeline.volumes import directory_of
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import FilesSynced, SyncFiles, SyncOutput
from mesos_actor.protocol.messages.operations import VolumeDirectory
from mesos_actor.protocol.ports import Outlet
from mesos_actor.runtime.loop import Runtime
from tests.patience import PATIENCE_S

JOB = FrameworkId("job")
TASK = ContainerId("task")
VOLUME = VolumeDirectory("ads", "data", "1")
FIBMAP = 1
DATA = bytes(range(256)) * 100


class Agent:
    """The mailbox that asks the port."""

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._answers = asyncio.Queue[Message]()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self._answers.put_nowait(message)

    def close(self) -> None:
        """It holds nothing."""

    async def first_answer(
        self, work_dir: Path, requests: tuple[Message, ...], fetched: FetchedInputs | None
    ) -> Message:
        runtime = Runtime()
        runtime.add_port("sync", sync.SyncPort(work_dir, fetched))
        runtime.add_port("agent", self)
        async with runtime, asyncio.timeout(PATIENCE_S):
            for request in requests:
                self._outlet.send(local("sync"), request)
            return await self._answers.get()


def first_answer(work_dir: Path, *requests: Message, fetched: FetchedInputs | None = None) -> Message:
    return asyncio.run(Agent().first_answer(work_dir, requests, fetched))


def write(path: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(DATA)


@contextlib.contextmanager
def mounted(image: Path) -> Generator[Path]:
    directory = image.with_suffix("")
    directory.mkdir()
    done = subprocess.run(("mount", "-o", "loop", image, directory), capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"power cuts need root and a loop device: {done.stderr.strip()}")
    try:
        yield directory
    finally:
        subprocess.run(("umount", "--lazy", directory), check=True)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    subprocess.run(("/sbin/mkfs.ext4", "-q", tmp_path / "disk.img", "32M"), check=True, capture_output=True)
    with mounted(tmp_path / "disk.img") as directory:
        yield directory


def after_power_cut(disk: Path) -> contextlib.AbstractContextManager[Path]:
    image = disk.with_name("cut.img")
    subprocess.run(("cp", "--sparse=always", disk.with_suffix(".img"), image), check=True)
    return mounted(image)


def whole_after_power_cut(disk: Path) -> set[str]:
    """Return the paths of the files that have all of DATA when the power is back."""
    with after_power_cut(disk) as top:
        files = (path for path in top.rglob("*") if path.is_file() and not path.is_symlink())
        return {str(path.relative_to(top)) for path in files if path.read_bytes() == DATA}


@pytest.mark.slow
def test_a_tasks_files_outlive_a_power_cut_and_a_neighbours_are_not_waited_for(disk: Path) -> None:
    own = {f"sandboxes/job/task/{name}" for name in ("stdout", "out/deep/model", *range(3 * sync.MAX_OPEN_FILES))}
    own |= {"sandboxes/job/first/shared/file", str(directory_of(Path(), VOLUME) / "table")}
    for path in (*own, "sandboxes/job/neighbour/checkpoint"):
        write(disk / path)
    (disk / "sandboxes/job/task/link").symlink_to("../neighbour/checkpoint")
    os.mkfifo(disk / "sandboxes/job/task/pipe")

    answer = first_answer(disk, SyncFiles(1, JOB, TASK, ContainerId("first"), (VOLUME,)))

    assert answer == FilesSynced(1, TASK)
    assert whole_after_power_cut(disk) == own


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "results", "expected"),
    [
        ("true", (), set()),
        ("cat top >code/lib/new", (), {"code/lib/new"}),
        ("cat top >code/a", (), {"code/a"}),
        ("mv code/a code/c", (), {"code/c"}),
        ("mv code out; touch out/log", (), {"out/a", "out/lib/b"}),
        ("mv code/lib .", (), {"lib/b"}),
        ("true", ("code/lib", "t%a"), {"code/lib/b", "top"}),
        ("true", (".",), {"code/a", "code/lib/b", "top"}),
    ],
)
def test_of_the_inputs_only_those_are_synced_that_have_become_results(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, results: tuple[str, ...], expected: set[str]
) -> None:
    sandbox = tmp_path / "sandboxes/job/task"
    for name in ("code/a", "code/lib/b", "top"):
        write(sandbox / name)
    time.sleep(0.03)  # the clock of files ticks at least every 10 ms
    fetched = FetchedInputs()
    fetched.note(str(sandbox), results)
    subprocess.run(["sh", "-ec", script], cwd=sandbox, check=True)
    synced: set[Path] = set()
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.add(Path(f"/proc/self/fd/{descriptor}").readlink()))

    answer = first_answer(tmp_path, SyncFiles(1, JOB, TASK), fetched=fetched)

    assert answer == FilesSynced(1, TASK)
    assert {str(path.relative_to(sandbox)) for path in synced if path.is_file() and path.stat().st_size} == expected
    assert synced >= {sandbox / parent for name in expected for parent in Path(name).parents}


@pytest.mark.slow
@pytest.mark.parametrize("streams", [("stdout", "stderr"), ("stderr",)])
def test_a_failed_tasks_output_outlives_a_power_cut(
    disk: Path, monkeypatch: pytest.MonkeyPatch, streams: tuple[str, ...]
) -> None:
    output = {f"sandboxes/job/task/{stream}" for stream in streams}
    for path in (*output, "sandboxes/job/task/checkpoint"):
        write(disk / path)
    # On one thread, the answer to a later request shows that the output is done.
    monkeypatch.setattr(sync, "THREADS_PER_JOB", 1)
    monkeypatch.setattr(sync, "OUTPUT_QUEUE", JOB)

    first_answer(disk, SyncOutput(JOB, TASK), SyncFiles(1, JOB, ContainerId("absent")))

    assert whole_after_power_cut(disk) == output


@pytest.mark.slow
@pytest.mark.parametrize("bound", ["MAX_DEPTH", "MAX_SYNCED_FILES"])
def test_a_tree_beyond_a_bound_is_safe_too(disk: Path, monkeypatch: pytest.MonkeyPatch, bound: str) -> None:
    monkeypatch.setattr(sync, bound, 1)
    own = {"sandboxes/job/task/a/b/c/one", "sandboxes/job/task/a/b/c/two"}
    for path in own:
        write(disk / path)

    assert first_answer(disk, SyncFiles(1, JOB, TASK)) == FilesSynced(1, TASK)
    assert whole_after_power_cut(disk) == own


@pytest.mark.slow
def test_a_silent_task_is_known_as_such_after_a_power_cut(disk: Path) -> None:
    (disk / "sandboxes/job/task").mkdir(parents=True)

    assert remove_empty([f"{disk}/sandboxes/job/task"]) == []
    with after_power_cut(disk) as top:
        assert find_tombstone(f"{top}/sandboxes/job/task") is not None


def test_a_failing_disk_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    write(tmp_path / "sandboxes/job/task/stdout")
    monkeypatch.setattr(os, "fsync", fail)

    assert first_answer(tmp_path, SyncFiles(1, JOB, TASK)) == FilesSynced(1, TASK, "[Errno 5] Input/output error")


def test_a_slow_file_holds_up_no_other_task(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    is_written = threading.Event()

    def fsync(descriptor: int) -> None:
        if Path(f"/proc/self/fd/{descriptor}").readlink().name == "checkpoint":
            is_written.wait(2 * PATIENCE_S)

    write(tmp_path / "sandboxes/job/large/checkpoint")
    write(tmp_path / "sandboxes/job/task/stdout")
    monkeypatch.setattr(os, "fsync", fsync)

    earlier_threads = set(threading.enumerate())
    answer = first_answer(tmp_path, SyncFiles(1, JOB, ContainerId("large")), SyncFiles(2, JOB, TASK))
    is_written.set()
    for thread in set(threading.enumerate()) - earlier_threads:  # or the next test would count its remaining syncs
        thread.join(PATIENCE_S)

    assert answer == FilesSynced(2, TASK)


def short_tasks(work_dir: Path, count: int) -> list[SyncFiles]:
    """Return the requests of so many tasks with one file each. All but the last may wait for an hour."""
    for number in range(count):
        write(work_dir / f"sandboxes/job/t{number}/out")
    waits_us = [3_600_000_000] * (count - 1) + [0]
    return [
        SyncFiles(number, JOB, ContainerId(f"t{number}"), wait_us=wait_us) for number, wait_us in enumerate(waits_us)
    ]


def pretend_unwritten(patch: pytest.MonkeyPatch, size_kib: int) -> None:
    """Other tests write to this host's disks too."""
    patch.setattr(sync, "_unwritten_kib", lambda: size_kib)


@pytest.fixture
def quiet_host(disk: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Short tasks on `disk` share a syncfs."""
    if not sync._is_syncfs_safe(disk):
        pytest.skip("this kernel's syncfs hides errors")
    witnesses: dict[int, int] = {}
    monkeypatch.setattr(space, "_witnesses", witnesses)
    pretend_unwritten(monkeypatch, 0)
    yield
    for descriptor in witnesses.values():
        os.close(descriptor)


@pytest.mark.slow
def test_tasks_that_share_a_sync_outlive_a_power_cut_and_wait_for_no_busy_neighbour(
    disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pretend_unwritten(monkeypatch, sync.MAX_UNWRITTEN_KIB + 1)
    write(disk / "sandboxes/job/neighbour/checkpoint")
    empty = SyncFiles(99, JOB, TASK, wait_us=3_600_000_000)

    assert first_answer(disk, empty, *short_tasks(disk, 10)) == FilesSynced(99, TASK)
    assert whole_after_power_cut(disk) == {f"sandboxes/job/t{number}/out" for number in range(10)}


@pytest.mark.slow
@pytest.mark.usefixtures("quiet_host")
def test_on_a_quiet_host_short_tasks_outlive_a_power_cut_without_an_fsync_each(
    disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fsyncs: list[int] = []
    monkeypatch.setattr(os, "fsync", fsyncs.append)
    empty = SyncFiles(99, JOB, TASK, wait_us=3_600_000_000)

    assert first_answer(disk, empty, *short_tasks(disk, 10)) == FilesSynced(99, TASK)
    assert whole_after_power_cut(disk) == {f"sandboxes/job/t{number}/out" for number in range(10)}
    assert len(fsyncs) == 1


@contextlib.contextmanager
def disk_with_a_bad_block(tmp_path: Path, victim: str) -> Generator[Path]:
    """Yield a file system on which the next write to the file `victim` fails. Its block is a hole in a full tmpfs."""
    memory = tmp_path / "memory"
    memory.mkdir()
    subprocess.run(("mount", "-t", "tmpfs", "-o", "size=40M", "none", memory), check=True)
    try:
        image = memory / "bad.img"
        subprocess.run(("/sbin/mkfs.ext4", "-q", "-b4096", image, "32M"), check=True, capture_output=True)
        with mounted(image) as top:
            write(top / victim)
            with (top / victim).open("rb") as file:
                os.fsync(file.fileno())
                (block,) = struct.unpack("i", fcntl.ioctl(file, FIBMAP, struct.pack("i", 0)))
            subprocess.run(("fallocate", "--length", "32M", image), check=True)
            subprocess.run(("fallocate", "--punch-hole", f"--offset={block * 4096}", "-l4096", image), check=True)
            subprocess.run(("fallocate", "--length", str(shutil.disk_usage(memory).free), memory / "rest"), check=True)
            with (top / victim).open("r+b") as file:
                file.write(b"lost")
            yield top
    finally:
        subprocess.run(("umount", "--lazy", memory), check=True)


@pytest.mark.slow
@pytest.mark.usefixtures("quiet_host")
@pytest.mark.parametrize("is_told_to_another", [False, True])
def test_a_short_tasks_failed_write_is_reported(tmp_path: Path, is_told_to_another: bool) -> None:
    with disk_with_a_bad_block(tmp_path, "sandboxes/job/t1/result") as top:
        if is_told_to_another:
            with pytest.raises(OSError):
                space.sync_file_system(top)

        answer = first_answer(top, *short_tasks(top, 5))

    assert isinstance(answer, FilesSynced) and "Errno" in answer.error


@pytest.mark.slow
@pytest.mark.usefixtures("quiet_host")
def test_a_neighbours_failed_write_fails_no_short_task_and_is_kept_for_the_neighbour(tmp_path: Path) -> None:
    with disk_with_a_bad_block(tmp_path, "images/layer") as top:
        assert first_answer(top, *short_tasks(top, 5)) == FilesSynced(0, ContainerId("t0"))
        with pytest.raises(OSError):
            space.sync_file_system(top / "images")


def test_short_tasks_share_one_thread_and_the_syncs_of_their_parents(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pretend_unwritten(monkeypatch, sync.MAX_UNWRITTEN_KIB + 1)
    threads: list[int] = []
    monkeypatch.setattr(os, "fsync", lambda _: threads.append(threading.get_ident()))

    first_answer(tmp_path, *short_tasks(tmp_path, 10))

    assert threads == threads[:1] * (10 * 2 + 2)


def test_a_request_that_finds_no_company_is_answered(tmp_path: Path) -> None:
    assert first_answer(tmp_path, SyncFiles(1, JOB, TASK, wait_us=1_000)) == FilesSynced(1, TASK)
