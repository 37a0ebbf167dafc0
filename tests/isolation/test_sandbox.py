"""Sandbox files are read and deleted, and no path leads out of a sandbox."""

import asyncio
import os
import shutil
import stat
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.isolation import empty_sandboxes
from mesos_actor.isolation.disk.fullness import Space
from mesos_actor.isolation.inside import remove_tree
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.isolation.pipeline.paths import directory_name, sandbox_of
from mesos_actor.isolation.retention import ages, collector, tombstones
from mesos_actor.isolation.sandbox import MAX_READ_BYTES, FileSandbox, list_files, read_files
from mesos_actor.isolation.sandbox_browser import inspect_path
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Node, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    REMOVED,
    CollectGarbage,
    FileChanged,
    FileData,
    FileList,
    FindRemovals,
    GarbageCollected,
    ListFiles,
    MakeRoom,
    ReadFile,
    Removal,
    RemovalsFound,
    RemoveSandboxes,
    RoomMade,
    SandboxesRemoved,
)
from mesos_actor.protocol.messages.http import InspectPath
from mesos_actor.runtime.clients.removal_text import removal_error
from tests.patience import PATIENCE_S

# Listing and reading a sandbox never leaves it, and never blocks.


def test_exact_names_reach_files_whose_names_are_not_utf_8_and_nothing_outside(tmp_path: Path) -> None:
    folder = tmp_path / "sandbox" / "é\udcff"
    folder.mkdir(parents=True)
    (tmp_path / "secret").write_text("secret")
    (folder / "\udce4.txt").write_text("a")
    (folder / "\udcf6.txt").write_text("o")
    sandbox = str(folder.parent)

    def names(path: str, exact_names: bool = True) -> list[str]:
        request = ListFiles(OperationId(""), FrameworkId("f"), ContainerId("c"), path, exact_names=exact_names)
        return [entry.name for entry in list_files(sandbox, request).entries]

    def read(path: str) -> FileData:
        return read_files(sandbox, ReadFile(ContainerId("c"), FrameworkId("f"), path, 0, 100))

    assert names("", exact_names=False) == ["é\ufffd"]
    (name,) = names("")
    assert [read(f"{name}/{file}").data for file in names(name)] == [b"a", b"o"]
    assert "is not the name of a file" in read("\x002e\x002e/secret").error


@pytest.mark.parametrize(
    ("path", "kind"),
    [
        *(("", "directory"), ("inner", "file"), ("nope", "missing"), ("a\0b", "missing")),
        *((path, "inaccessible") for path in ("..", "../../../secret", "out", "out/secret", "fifo", "/etc", "x" * 300)),
    ],
)
def test_paths(tmp_path: Path, path: str, kind: str) -> None:
    sandbox = tmp_path / "sandboxes/f/c"
    sandbox.mkdir(parents=True)
    (tmp_path / "secret").write_text("secret")
    (sandbox / "\udcff").write_text("own")
    (sandbox / "inner").symlink_to("\udcff")
    (sandbox / "out").symlink_to(tmp_path)
    os.mkfifo(sandbox / "fifo")

    found = inspect_path(tmp_path, InspectPath(1, FrameworkId("f"), ContainerId("c"), path, 0, 100))

    assert found.kind == kind
    assert found.data == (b"own" if kind == "file" else b"")
    assert [entry.name for entry in found.entries] == ([] if path else ["fifo", "inner", "out", "\ufffd"])


FRAMEWORK = FrameworkId("c1-0001")
A, B = ContainerId("a.000000000001"), ContainerId("b.000000000002")


class Files:
    """A FileSandbox, its pretended asker, and a loop."""

    name = "sandbox"
    node = Node("")

    def __init__(self, work_dir: Path) -> None:
        self.live: set[ContainerId] = set()
        self.caches: list[collector.ShrinkCache] = []
        self.answers: list[Message] = []
        self.work_dir = work_dir
        self.loop = asyncio.new_event_loop()
        self.start()

    def start(self) -> None:
        self.port = FileSandbox(self.work_dir, self.live.__contains__, self.caches)

        async def start() -> None:
            self.port.start(self)

        self.loop.run_until_complete(start())

    def send(self, to: Address, message: Message, cause: str = "") -> None:
        self.answers.append(message)

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self.answers.append(FileData(OperationId(event), 0, 0))

    def read(self, path: str, offset: int = 0, length: int = 1_000, container: str = A) -> FileData:
        message = ReadFile(ContainerId(container), FRAMEWORK, path, offset, length, OperationId("r"))
        self.port.on_message(Address("/agent"), "", Principal("local"), message)
        answer = self.answers.pop()
        assert isinstance(answer, FileData)
        return answer

    def collect(self, max_age_ms: int, *keep: ContainerId) -> set[str]:
        return self.carry_out(CollectGarbage(max_age_ms, tuple(keep)))

    def ask(self, message: Message) -> Message:
        async def until_told() -> Message:
            self.port.on_message(Address("/agent"), "", Principal("local"), message)
            while not self.answers:
                await asyncio.sleep(0.001)
            return self.answers.pop()

        return self.loop.run_until_complete(asyncio.wait_for(until_told(), PATIENCE_S))

    def carry_out(self, message: CollectGarbage | MakeRoom, overuse: int = 0) -> set[str]:
        """Do as the agent does, whose running tasks are `overuse` bytes above their shares."""
        answer = self.ask(message)
        assert isinstance(answer, GarbageCollected | RoomMade)
        removed = set(answer.removed)
        if isinstance(answer, GarbageCollected) and answer.headroom_bytes:
            message = MakeRoom(answer.headroom_bytes, unfetched=message.unfetched, is_for_headroom=True)
        elif not (isinstance(answer, RoomMade) and answer.needs_sizes):
            return removed
        sizes = ((ContainerId("running"), overuse),)
        return removed | self.carry_out(replace(message, excesses=sizes, overuses=sizes))

    def make(self, container: ContainerId, age_s: float = 0) -> Path:
        """Make a sandbox that was last written `age_s` ago. Unless its container is live, that ended then too."""
        sandbox = Path(sandbox_of(self.work_dir, FRAMEWORK, container))
        sandbox.mkdir(parents=True)
        then = time.time() - age_s
        (sandbox / "stdout").write_text("0123456789")
        for path in (sandbox / "stdout", sandbox):
            os.utime(path, (then, then))
        list(ages.SandboxAges(self.work_dir, pytest.fail).scan(then, 0, self.live.__contains__))
        return sandbox


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Files]:
    """The disk has plenty of space. If the real one had little, the collector would scan and delete more."""
    monkeypatch.setattr(collector, "space_of", lambda _: Space(1 << 40, 1 << 40))
    bench = Files(tmp_path / "work")
    yield bench
    bench.port.close()
    bench.loop.close()


@pytest.mark.parametrize("team", ["", "lab"])
@pytest.mark.parametrize("path", ["stdout", "out/log"])
def test_a_watched_file_reports_its_next_change(files: Files, tmp_path: Path, team: str, path: str) -> None:
    file = Path(sandbox_of(tmp_path / "work", FRAMEWORK, A), path)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(b"")

    async def until_answers(count: int) -> None:
        while len(files.answers) < count:
            await asyncio.sleep(0.001)

    async def play() -> None:
        for done in (0, 2):
            read = ReadFile(A, FRAMEWORK, path, 0, 0, team_name=team, wait_ms=1)
            files.port.on_message(Address("/agent"), "", Principal("local"), read)
            await until_answers(done + 1)
            file.write_bytes(b"line")
            await until_answers(done + 2)

    files.loop.run_until_complete(asyncio.wait_for(play(), PATIENCE_S))

    assert [answer.is_watched for answer in files.answers[::2]] == [True, True]
    assert files.answers[1::2] == [FileChanged(A, path)] * 2


def test_a_blocked_read_delays_only_its_team(files: Files, monkeypatch: pytest.MonkeyPatch) -> None:
    unlocked = threading.Event()

    def read_files(_sandbox: str, read: ReadFile) -> FileData:
        data = read.path.encode() if read.path == "ads" or unlocked.wait(PATIENCE_S) else b"too late"
        return FileData(read.operation_id, 0, 0, data)

    async def play() -> None:
        for team in ("lab", "ads"):
            files.port.on_message(
                Address("/agent"), "", Principal("local"), ReadFile(A, FRAMEWORK, team, 0, 1, team_name=team)
            )
        for count in (1, 2):
            while len(files.answers) < count:
                await asyncio.sleep(0.001)
            unlocked.set()

    monkeypatch.setattr("mesos_actor.isolation.sandbox.read_files", read_files)
    files.loop.run_until_complete(asyncio.wait_for(play(), PATIENCE_S))

    assert [one.data for one in files.answers if isinstance(one, FileData)] == [b"ads", b"lab"]


@pytest.mark.parametrize(
    ("offset", "length", "begin", "data"),
    [
        (0, 4, 0, b"0123"),
        (8, 99, 8, b"89"),
        (-3, 99, 7, b"789"),
        (-99, 2, 0, b"01"),
        (10, 5, 10, b""),
        (99, 5, 99, b""),
    ],
)
def test_piece_of_a_file(files: Files, offset: int, length: int, begin: int, data: bytes) -> None:
    files.make(A)

    answer = replace(files.read("stdout", offset, length), version="")
    assert answer == FileData(OperationId("r"), begin, 10, data, boot_id=boot_id(), mode=answer.mode)
    assert stat.S_ISREG(answer.mode)


def test_a_sandbox_that_was_removed_is_told_apart_from_a_file_that_never_was(files: Files) -> None:
    sandbox = files.make(A)
    assert "No such file" in files.read("other").error
    shutil.rmtree(sandbox)

    assert files.read("stdout").error == removal_error(Removal(A))


def test_only_the_agent_may_have_sandboxes_removed(files: Files) -> None:
    sandbox = files.make(A, age_s=1_000_000)

    files.port.on_message(Address("peer:1/framework"), "", Principal("cluster"), CollectGarbage(0, ()))

    assert [getattr(answer, "operation_id", "") for answer in files.answers] == ["unexpected_message"]
    assert sandbox.exists()


def test_no_more_than_the_bound_is_returned(files: Files) -> None:
    (files.make(A) / "big").write_bytes(b"x" * (MAX_READ_BYTES + 9))

    assert len(files.read("big", 0, 1 << 40).data) == MAX_READ_BYTES


@pytest.mark.parametrize(
    "path",
    [
        "",
        "..",
        "../b.000000000002/stdout",
        "/etc/passwd",
        "a/../../x",
        "out",
        "folder/x",
        "nope",
        "a\0b",
        "x" * 5_000,
        "pipe",
    ],
)
def test_what_is_not_a_file_of_the_sandbox_is_refused(files: Files, path: str) -> None:
    sandbox = files.make(A)
    files.make(B)
    (sandbox / "out").symlink_to(files.work_dir / "sandboxes" / FRAMEWORK / B / "stdout")
    (sandbox / "folder").symlink_to("/etc")
    os.mkfifo(sandbox / "pipe")

    answer = files.read(path)

    assert answer.error.startswith("path: ")
    assert answer.data == b""


def test_link_that_stays_inside_is_followed(files: Files) -> None:
    (files.make(A) / "latest").symlink_to("stdout")

    assert files.read("latest").size_bytes == 10


@pytest.mark.parametrize("container", ["..", ".", "", "a/b", "a\0"])
def test_container_that_is_no_name_is_refused(files: Files, container: str) -> None:
    assert files.read("stdout", container=container).error.startswith("container_id: ")


def test_an_unfetched_sandbox_is_reported_in_place_of_its_removal(files: Files) -> None:
    files.make(A, age_s=100)
    files.make(B, age_s=100)

    answer = files.ask(CollectGarbage(50_000, unfetched=(A,)))

    assert answer == GarbageCollected((B,), pending=1, overdue=(A,))
    assert files.collect(50_000) == {A}


def test_a_jobs_sandboxes_are_deleted_on_request_unless_they_are_in_use(files: Files) -> None:
    files.make(A)
    files.make(B)

    answer = files.ask(RemoveSandboxes(OperationId("d"), FRAMEWORK, keep=(B,)))

    assert answer == SandboxesRemoved(OperationId("d"), (A,), left=1)
    assert "has deleted the job's files" in files.read("stdout").error
    assert files.read("stdout", container=B).data


def test_a_launch_of_known_size_is_not_repeated_for_a_shrunk_cache_alone(files: Files) -> None:
    files.make(A)
    files.caches.append(lambda _missing_bytes: True)

    request = MakeRoom(1 << 60, is_for_launch=True, is_exact=True)

    assert files.ask(request) == RoomMade(needs_sizes=True)
    assert files.ask(replace(request, excesses=())) == RoomMade()


def test_old_sandboxes_go_and_the_others_stay(files: Files) -> None:
    old, kept, live, young = (ContainerId(f"{n}.000000000000") for n in ("old", "kept", "live", "young"))
    paths = {c: files.make(c, age_s=100) for c in (old, kept, live)} | {young: files.make(young, age_s=10)}
    files.live.add(live)

    assert files.collect(50_000, kept) == {old}
    assert {c for c, path in paths.items() if path.exists()} == {kept, live, young}


@pytest.mark.parametrize(("count", "paused_s"), [(3, 0.0003), (20, 0.001), (60, 0.001)])
def test_deletions_are_paced_but_a_backlog_takes_no_longer(
    files: Files, monkeypatch: pytest.MonkeyPatch, count: int, paused_s: float
) -> None:
    pauses: list[float] = []
    monkeypatch.setattr(collector, "MAX_PAUSES_S", 0.001)
    monkeypatch.setattr(collector, "DELETIONS_PER_S", 10_000)
    monkeypatch.setattr(files.port._collector.hurry, "wait", pauses.append)
    for number in range(count):
        files.make(ContainerId(f"old.{number:012}"), age_s=100)

    assert len(files.collect(50_000)) == count
    assert sum(pauses) == pytest.approx(paused_s)


@pytest.mark.parametrize("end", ["seen", "while the agent was down", "stamp lost"])
def test_age_counts_from_the_end_and_not_from_the_last_write(files: Files, end: str) -> None:
    files.live.add(A)
    files.make(A, age_s=1_000_000)
    if end != "while the agent was down":  # which is also how the sandboxes of an older release are found
        assert not files.collect(3_600_000)
    files.live.clear()
    if end == "stamp lost":
        files.collect(3_600_000)
        (files.work_dir / "sandbox-ends" / FRAMEWORK).write_bytes(b"")

    now_s = time.time()
    removed = []
    for later_s in (0, 3_599, 3_601):
        files.port.close()
        files.start()
        with mock.patch("time.time", return_value=now_s + later_s):
            removed.append(files.collect(3_600_000))

    assert removed == [set(), set(), {A}]


@pytest.mark.parametrize(
    ("message", "why"),
    [(CollectGarbage(0, (B,)), "(gc_delay) was over"), (MakeRoom(0, discard=((FRAMEWORK, A),)), "disk was full")],
)
def test_readers_learn_when_and_why_a_sandbox_went(files: Files, message: CollectGarbage | MakeRoom, why: str) -> None:
    files.make(A)
    files.make(B)
    with mock.patch("time.time", return_value=4_102_444_800):
        files.carry_out(message)
    files.port.close()
    files.start()

    error = files.read("stdout").error
    found = files.ask(FindRemovals(OperationId("f"), FRAMEWORK, (A, B)))

    assert "2100-01-01 00:00:00 UTC" in error
    assert why in error
    assert files.ask(ListFiles(OperationId("l"), FRAMEWORK, A)) == FileList(
        OperationId("l"), error=error, problem="removed"
    )
    assert isinstance(found, RemovalsFound)
    assert [removal_error(removal) for removal in found.removals] == [error]


@pytest.mark.parametrize("streams", [("stdout", "stderr"), ("stderr",), ()])
def test_no_reader_can_tell_that_an_empty_sandbox_has_gone(files: Files, streams: tuple[str, ...]) -> None:
    sandbox = Path(sandbox_of(files.work_dir, FRAMEWORK, A))
    sandbox.mkdir(parents=True)
    for name in streams:
        (sandbox / name).touch()
        os.utime(sandbox / name, (1_000, 1_000))

    def read_all() -> Iterator[Message]:
        for path in ("", ".", "stdout", "./stderr", "other"):
            yield files.ask(ListFiles(OperationId("l"), FRAMEWORK, A, path))
            yield inspect_path(files.work_dir, InspectPath(1, FRAMEWORK, A, path, 0, 100))
        for path in ("stdout", "./stderr", "other"):
            yield from (files.read(path, offset) for offset in (-5, 0, 5))

    before = list(read_all())
    assert empty_sandboxes.remove_empty([str(sandbox)]) == []

    assert not sandbox.exists()
    assert list(read_all()) == before
    assert files.read("stdout", container=B).error.startswith(REMOVED)


@pytest.mark.parametrize("left", ["nothing", "file", "link", "many"])
def test_mount_points_in_its_tmp_do_not_keep_a_sandbox(files: Files, left: str) -> None:
    sandbox = Path(sandbox_of(files.work_dir, FRAMEWORK, A))
    point = sandbox / ".var-tmp/work/agent/sandboxes"
    outside = files.work_dir / "outside/empty"
    for directory in (point, point.with_name("secrets"), outside):
        directory.mkdir(parents=True)
    if left == "file":
        (point / "file").touch()
    elif left == "link":
        (point / "link").symlink_to(outside.parent)
    elif left == "many":
        for number in range(empty_sandboxes.MAX_TEMPORARY_FOLDERS):
            (point / str(number)).mkdir()

    assert empty_sandboxes.remove_empty([str(sandbox)]) == []

    assert sandbox.exists() == (left != "nothing")
    assert outside.exists()


def test_the_oldest_tombstones_make_space(files: Files, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tombstones, "BUCKETS", 1)
    monkeypatch.setattr(tombstones, "MAX_BUCKET_BYTES", 64)
    for name in "abcde":
        sandbox = files.make(ContainerId(name))
        (sandbox / "stdout").write_text("")
        assert empty_sandboxes.remove_empty([str(sandbox)]) == []

    assert [files.read("stdout", container=name).error for name in "abcde"] == [removal_error(Removal(A))] * 2 + [
        ""
    ] * 3


@pytest.mark.parametrize("counts_inodes", [False, True])
@pytest.mark.parametrize(("cached", "removed"), [(0, {"50", "40", "30"}), (2, {"50"}), (3, set())])
def test_one_request_frees_what_is_missing_and_begins_with_the_caches(
    files: Files, monkeypatch: pytest.MonkeyPatch, counts_inodes: bool, cached: int, removed: set[str]
) -> None:
    sandboxes = [files.make(ContainerId(str(age_s)), age_s) for age_s in (10, 20, 30, 40, 50)]
    each = 2 if counts_inodes else sum(512 * path.stat().st_blocks for path in (sandboxes[0], sandboxes[0] / "stdout"))
    dropped: list[int] = []

    def shrink(_missing_bytes: int) -> bool:
        dropped[:] = [cached]
        return bool(cached)

    def space_of(_: Path) -> Space:
        free = each * (sum(dropped) + sum(not sandbox.exists() for sandbox in sandboxes))
        return Space(1 << 30, free, 1_000, free)

    files.caches.append(shrink)
    monkeypatch.setattr(collector, "space_of", space_of)

    assert files.carry_out(MakeRoom(3 * each, counts_inodes)) == removed


@pytest.fixture
def crowded(files: Files, monkeypatch: pytest.MonkeyPatch) -> Files:
    """More sandboxes than a scan remembers, named by their ages of 1 to 20 hours."""
    monkeypatch.setattr(ages, "SCANNED_PER_COLLECTION", 1)
    monkeypatch.setattr(ages, "MAX_REMEMBERED", 4)
    for hours in range(1, 21):
        files.make(ContainerId(str(hours)), hours * 3_600)
    assert not files.collect(10**9)
    return files


def test_sandboxes_that_are_not_due_are_seldom_examined(crowded: Files, monkeypatch: pytest.MonkeyPatch) -> None:
    read_stamps = mock.Mock(wraps=ages._read_stamps)
    monkeypatch.setattr(ages, "_read_stamps", read_stamps)
    for _ in range(20):
        assert crowded.ask(CollectGarbage(10**9)) == GarbageCollected((), pending=20)

    assert read_stamps.call_count == 1


def test_what_falls_due_between_scans_goes_unless_it_is_used_again(crowded: Files) -> None:
    crowded.live.update((ContainerId("19"), ContainerId("20")))

    assert [crowded.collect(14 * 3_600_000 + 1_800_000) for _ in range(3)] == [{"18", "17"}, {"16", "15"}, set()]


@pytest.mark.parametrize(
    ("missing", "overuse", "removed"),
    [(0, 0, set()), (1, 0, {"50"}), (5, 0, {"50", "30"}), (100, 0, set()), (5, 5, set()), (5, 4, {"50"})],
)
def test_day_old_sandboxes_make_way_before_the_disk_is_full(
    files: Files, monkeypatch: pytest.MonkeyPatch, missing: int, overuse: int, removed: set[str]
) -> None:
    sandboxes = [files.make(ContainerId(str(hours)), hours * 3_600) for hours in (10, 30, 50, 70)]
    each = sum(512 * path.stat().st_blocks for path in (sandboxes[0], sandboxes[0] / "stdout"))
    shrunk: list[int] = []

    def shrink(missing_bytes: int) -> bool:
        shrunk.append(missing_bytes)
        return False

    def space_of(_: Path) -> Space:
        gone = sum(not sandbox.exists() for sandbox in sandboxes)
        return Space(10_000 * each, (1_000 - missing + gone) * each)

    files.caches.append(shrink)
    monkeypatch.setattr(collector, "space_of", space_of)

    collection = CollectGarbage(7 * 24 * 3_600_000, unfetched=(ContainerId("70"),))
    assert files.carry_out(collection, overuse * each) == removed
    assert bool(shrunk) == bool(removed)


def test_a_sandbox_that_its_group_still_uses_ages_from_the_end_of_that_use(files: Files) -> None:
    files.make(A, age_s=100)

    assert files.collect(50_000, A) == set()
    assert files.collect(50_000) == set()


def test_a_full_disk_does_not_rely_on_an_earlier_scan(crowded: Files, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collector, "space_of", lambda _: Space(1_000, 0))
    for hours in range(17, 21):
        shutil.rmtree(sandbox_of(crowded.work_dir, FRAMEWORK, ContainerId(str(hours))))

    assert crowded.carry_out(MakeRoom(1)) == {"16"}


def test_links_are_removed_not_followed(files: Files, tmp_path: Path) -> None:
    (tmp_path / "precious").mkdir()
    (tmp_path / "precious" / "x").write_text("x")
    sandbox = files.make(A, age_s=100)
    (sandbox / "way").symlink_to(tmp_path / "precious")
    os.utime(sandbox, (0, 0))

    assert files.collect(50_000) == {A}
    assert (tmp_path / "precious" / "x").exists()


def test_no_sandbox_escapes_or_stops_the_collection(files: Files) -> None:
    os.utime(files.make(A), (0, time.time() + 10**9))
    here = os.open(files.make(B), os.O_RDONLY)
    for _ in range(sys.getrecursionlimit() + 10):
        os.mkdir("directory", dir_fd=here)
        above, here = here, os.open("directory", os.O_RDONLY, dir_fd=here)
        os.close(above)
    os.close(here)

    assert files.collect(0) == {A, B}


def test_closed_directories_are_removed(tmp_path: Path) -> None:
    tree = tmp_path / "t"
    (tree / "a" / "b").mkdir(parents=True)
    (tree / "a" / "b" / "f").write_text("x")
    (tree / "a" / "b").chmod(0)
    (tree / "a").chmod(0o500)

    assert remove_tree(tree)
    assert not tree.exists()


def test_empty_framework_directory_goes_at_the_next_collection(files: Files) -> None:
    sandbox = files.make(A, age_s=100)
    message = CollectGarbage(50_000, frameworks=(FRAMEWORK,))
    assert files.ask(message) == GarbageCollected((A,))
    os.utime(sandbox.parent, (0, 0))

    assert files.ask(message) == GarbageCollected((), vanished=(FRAMEWORK,))
    assert not sandbox.parent.exists()


@given(st.text(max_size=400))
def test_directory_name_never_leads_elsewhere(name: str) -> None:
    try:
        result = directory_name("id", name)
    except InvalidInput as error:
        assert "id: " in str(error)
    else:
        assert result not in (".", "..", "")
        assert "/" not in result
        assert len(result.encode()) <= 255


def test_long_names_stay_different() -> None:
    assert directory_name("id", "x" * 300 + "a") != directory_name("id", "x" * 300 + "b")
