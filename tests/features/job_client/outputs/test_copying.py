"""`files ls`, `tail` and `cp` over a real directory, without an agent in between."""

import asyncio
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mesos_actor.features.job_client.shell.outputs import copying
from mesos_actor.features.job_client.shell.outputs.copying import Progress
from mesos_actor.features.job_client.shell.outputs.partial_copies import PartialFile
from mesos_actor.features.job_client.shell.outputs.set_aside import SetAside
from mesos_actor.isolation import sandbox as sandbox_listing
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.output.files import OutputFiles, open_sandbox
from mesos_actor.protocol.errors import MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.flow import Flows
from mesos_actor.protocol.messages.containers import FileData, FileList, ListFiles, ReadFile
from mesos_actor.runtime.clients import agent_client as sandbox_client
from mesos_actor.runtime.clients.agent_client import SandboxClient
from mesos_actor.runtime.progress import Activity


async def copy_out(sandbox: SandboxClient, source: str, destination: str) -> Path:
    return await copying.copy_out(sandbox, source, destination, SetAside())


@pytest.fixture
def sandbox(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SandboxClient:
    monkeypatch.setattr(sandbox_listing, "MAX_FEW", 2)
    monkeypatch.setattr(sandbox_client, "PIECE_BYTES", 3)
    top = tmp_path / "sandbox"
    (top / "out/deep").mkdir(parents=True)
    for name in ("a", "b", "deep/c"):
        (top / "out" / name).write_text(name)
    (top / "out/a").chmod(0o4700)
    (top / "out/up").symlink_to(tmp_path)

    async def ask(_to: str, request: ReadFile | ListFiles, *_: object) -> FileData | FileList:
        if isinstance(request, ListFiles):
            return sandbox_listing.list_files(str(top), request)
        return sandbox_listing.read_files(str(top), request)

    async def query(*_: object) -> list[Any]:
        return [task | {"launched_us": 1}]

    client: Any = SimpleNamespace(ask=ask, query=query, sleep=lambda _: asyncio.sleep(0), downloads=Flows())
    vars(client).update(timeout_s=1, failover_timeout_s=0, outages=0, silent_agents=set(), known_leader="leader")
    task: Any = dict.fromkeys(("task_id", "framework_id", "container_id", "agent_id", "agent_address", "state"), "x")
    return SandboxClient(client, task)


def test_a_tree_is_copied_without_links_and_setuid_bits(sandbox: SandboxClient, tmp_path: Path) -> None:
    asyncio.run(copy_out(sandbox, "out", str(tmp_path)))
    out = tmp_path / "out"
    assert sorted(str(path.relative_to(out)) for path in out.rglob("*")) == ["a", "b", "deep", "deep/c"]
    assert (out / "deep/c").read_text() == "deep/c"
    assert (out / "a").stat().st_mode & 0o7777 == 0o700


@pytest.mark.parametrize(
    ("written", "left_out"),
    [
        ([".git/config"], ".git"),
        (["deep/.git"], ".git"),
        ([".Git/config"], ".Git"),
        (["HEAD", "config", "refs/x", "objects/x"], "HEAD"),
        (["deep/HEAD", "deep/commondir"], "HEAD"),
        ([".mesos-actor-0/batch"], ".mesos-actor-0"),
    ],
)
def test_a_tree_is_copied_without_what_would_be_obeyed(
    sandbox: SandboxClient, tmp_path: Path, caplog: pytest.LogCaptureFixture, written: list[str], left_out: str
) -> None:
    for name in written:
        path = tmp_path / "sandbox/out" / name
        path.parent.mkdir(exist_ok=True)
        path.write_text("marker")

    out = asyncio.run(copy_out(sandbox, "out", str(tmp_path)))

    assert not list(out.rglob(left_out))
    assert f"{left_out}' is not copied" in caplog.text
    assert (out / "deep/c").read_text() == "deep/c"


@pytest.mark.parametrize(("first", "second"), [("HEAD", "refs"), ("refs", "HEAD")])
def test_two_copies_do_not_add_up_to_a_repository(
    sandbox: SandboxClient, tmp_path: Path, first: str, second: str
) -> None:
    (tmp_path / "sandbox/out" / first).touch()
    out = asyncio.run(copy_out(sandbox, "out", str(tmp_path)))
    (tmp_path / "sandbox/out" / first).rename(tmp_path / "sandbox/out" / second)

    asyncio.run(copy_out(sandbox, "out", str(tmp_path)))

    assert (out / second).exists()
    assert not (out / first).exists()


def test_a_copy_does_not_follow_a_local_link(sandbox: SandboxClient, tmp_path: Path) -> None:
    (tmp_path / "out").mkdir()
    (tmp_path / "out/deep").symlink_to(tmp_path)
    with pytest.raises(MesosActorError, match="is a link"):
        asyncio.run(copy_out(sandbox, "out", str(tmp_path)))


@pytest.mark.parametrize("path", ["out/up", "..", "/", "missing", "out\0", "out/a/b"])
def test_only_paths_in_the_sandbox_are_listed(sandbox: SandboxClient, path: str) -> None:
    with pytest.raises(NotFound, match="cannot list"):
        asyncio.run(sandbox.entries(path))


@pytest.mark.parametrize("text", ["", "\n", "one\n\nthree\n", "one\ntwo\nunfinished"])
def test_the_last_lines(sandbox: SandboxClient, tmp_path: Path, text: str) -> None:
    (tmp_path / "sandbox/log").write_text(text)
    for count in range(5):
        wanted = text.splitlines(keepends=True)[-count:] if count else []
        assert text[asyncio.run(sandbox.start_of_last("log", count)) :] == "".join(wanted)


def test_a_rotated_log_has_its_beginning_a_marked_gap_and_its_end(
    sandbox: SandboxClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sandbox_client, "PIECE_BYTES", 1 << 20)
    text = b"".join(b"%09d\n" % number for number in range(10_000))
    (tmp_path / "sandbox/stdout").write_bytes(text)
    with closed_after(open_sandbox(str(tmp_path / "sandbox"))) as top:
        OutputFiles(top, "stdout").rotate(16 << 10, 3)

    with pytest.raises(MesosActorError, match="lacks 61,446 bytes"):
        asyncio.run(copy_out(sandbox, "stdout", str(tmp_path)))

    gap = b"[mesos-actor: 61446 bytes of output are missing here]\n"
    assert (tmp_path / "stdout").read_bytes() == text[:4_090] + gap + text[65_536:]
    starts = [asyncio.run(sandbox.start_of_last("stdout", lines)) for lines in (1, 3_000, 5_000)]
    assert starts == [99_990, 70_000, 65_536]


def test_a_copy_that_cannot_fit_is_refused_before_its_first_byte(
    sandbox: SandboxClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (tmp_path / "sandbox/out/sparse").open("wb") as file:
        file.truncate(200 << 20)
    disk = shutil.disk_usage(tmp_path)._replace(free=90 << 20)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)

    with pytest.raises(MesosActorError, match=r"20\d MiB are needed, and 90\.0 MiB are available"):
        asyncio.run(copy_out(sandbox, "out", str(tmp_path)))

    assert not any(path.stat().st_size for path in (tmp_path / "out").rglob("[!.]*") if path.is_file())


def test_an_unreadable_name_does_not_end_a_copy(sandbox: SandboxClient, tmp_path: Path) -> None:
    (tmp_path / "sandbox/out/a\udcff").touch()
    with pytest.raises(MesosActorError, match="1 of the entries"):
        asyncio.run(copy_out(sandbox, "out", str(tmp_path)))
    assert sorted(path.name for path in (tmp_path / "out").rglob("*")) == ["a", "b", "c", "deep"]


def test_reading_a_growing_file_ends(sandbox: SandboxClient, tmp_path: Path) -> None:
    async def read() -> None:
        async for piece in sandbox.pieces("out/b", 0, False, print, print):
            assert piece == b"b"
            (tmp_path / "sandbox/out/b").write_text("b and more")

    asyncio.run(read())


@pytest.mark.parametrize(
    ("answers", "expected"),
    [
        (["", "recovering", "", "RUNNING", "FINISHED"], b"b!"),
        (["", "active", "RUNNING", "FINISHED"], b"b!"),
        (["", "active", "election", "", "RUNNING", "FINISHED"], b"b!"),
        (["", "election", "active", ""], b"b"),
        (["", "active", ""], b"b"),
        (["", "", ""], b"b"),
    ],
)
def test_following_goes_on_while_a_new_leader_waits_for_the_agent(
    sandbox: SandboxClient, tmp_path: Path, answers: list[str], expected: bytes
) -> None:
    """`answers` are the states of the task, or in lower case of its host; an empty one stands for no row.
    After `election`, another leader answers."""
    states = iter(answers)

    async def query(*_: object) -> list[dict[str, str]]:
        state = next(states)
        if state == "election":
            sandbox.client.leader_searches += 1
            state = next(states)
        if state == "FINISHED":
            (tmp_path / "sandbox/out/b").write_text("b!")
        row = dict.fromkeys(("container_id", "agent_id", "agent_address", "launched_us"), "x")
        return [row | {"state": state, "address": "x"}] if state else []

    async def follow() -> bytes:
        pieces = sandbox.pieces("out/b", 0, follow=True, on_dropped=print, on_truncated=print)
        return b"".join([piece async for piece in pieces])

    vars(sandbox.client).update(query=query, sleep=lambda _: asyncio.sleep(0), leader_searches=0)
    assert asyncio.run(follow()) == expected


# -- large copies, and what disturbs them

MIB = 1 << 20


def watch_reads(sandbox: SandboxClient, is_lost: Callable[[ReadFile], bool] = lambda _read: False) -> list[ReadFile]:
    """Return the list of the reads that are answered from now on."""
    ask = vars(sandbox.client).setdefault("plain_ask", sandbox.client.ask)
    reads = []

    async def watched(to: str, request: ReadFile | ListFiles, *_: object) -> object:
        if isinstance(request, ReadFile):
            if is_lost(request):
                return None
            reads.append(request)
        return await ask(to, request)

    vars(sandbox.client).update(ask=watched)
    return reads


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


@pytest.fixture
def models(sandbox: SandboxClient, tmp_path: Path) -> Path:
    (folder := tmp_path / "sandbox/models").mkdir()
    for name in "ab":
        (folder / name).write_bytes(os.urandom(2 * MIB))
    return folder


def interrupt_copy(sandbox: SandboxClient, tmp_path: Path) -> None:
    watch_reads(sandbox, lambda read: read.path == "models/b" and read.offset_bytes >= MIB)
    with pytest.raises(Unavailable, match="repeat the command"):
        asyncio.run(copy_out(sandbox, "models", str(tmp_path)))
    assert not (tmp_path / "models/b").exists()


def test_small_files_share_requests(sandbox: SandboxClient, tmp_path: Path) -> None:
    (folder := tmp_path / "sandbox/many").mkdir()
    for number in range(100):
        (folder / str(number)).write_bytes(os.urandom(number))
    reads = watch_reads(sandbox)

    assert contents(asyncio.run(copy_out(sandbox, "many", str(tmp_path)))) == contents(folder)
    assert len(reads) == 2


def test_a_shared_read_stays_in_the_sandbox_and_within_its_length(sandbox: SandboxClient, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("s")
    request = sandbox.read_request("out/a", 0, 4, ("../secret", "out/up/secret", "out/b", "out/deep/c"))
    assert sandbox_listing.read_files(str(tmp_path / "sandbox"), request).others == (None, None, b"b", None)


def test_a_copy_outlasts_an_outage(sandbox: SandboxClient, models: Path, tmp_path: Path) -> None:
    sandbox.client.failover_timeout_s = 600
    losses = iter([False] * 5 + [True] * 100)
    reads = watch_reads(sandbox, lambda _read: next(losses, False))

    assert contents(asyncio.run(copy_out(sandbox, "models", str(tmp_path)))) == contents(models)
    assert sum(read.length_bytes for read in reads) == 4 * MIB


def test_a_repeated_copy_goes_on_where_it_stopped(sandbox: SandboxClient, models: Path, tmp_path: Path) -> None:
    interrupt_copy(sandbox, tmp_path)
    reads = watch_reads(sandbox)

    assert contents(asyncio.run(copy_out(sandbox, "models", str(tmp_path)))) == contents(models)
    assert sum(read.length_bytes for read in reads) <= MIB


@pytest.mark.parametrize("changed", ["sandbox/models/a", "sandbox/models/b", "models/a"])
def test_a_repeated_copy_keeps_nothing_that_has_changed(
    sandbox: SandboxClient, models: Path, tmp_path: Path, changed: str
) -> None:
    interrupt_copy(sandbox, tmp_path)
    (tmp_path / changed).write_bytes(bytes(2 * MIB))
    os.utime(tmp_path / changed, (1, 1))
    watch_reads(sandbox)

    assert contents(asyncio.run(copy_out(sandbox, "models", str(tmp_path)))) == contents(models)


@pytest.mark.parametrize("is_replaced", [False, True])
@pytest.mark.parametrize("new_mib", [0, 1, 2, 3])
def test_a_source_that_changes_is_copied_again(
    sandbox: SandboxClient, models: Path, tmp_path: Path, new_mib: int, is_replaced: bool
) -> None:
    def change(_read: ReadFile) -> bool:
        if len(reads) == 3:
            written = models / ("new" if is_replaced else "a")
            written.write_bytes(bytes(new_mib * MIB))
            os.utime(written.replace(models / "a"), (1, 1))
        return False

    reads: list[ReadFile] = watch_reads(sandbox, change)
    assert contents(asyncio.run(copy_out(sandbox, "models", str(tmp_path)))) == contents(models)


@pytest.mark.parametrize("changed_share", [0, 0.3, 0.5, 1])
@pytest.mark.parametrize("at_read", [1, 2, 6])
def test_a_longer_version_that_differs_in_one_copied_byte_is_no_log(
    sandbox: SandboxClient, models: Path, tmp_path: Path, at_read: int, changed_share: float
) -> None:
    def change(read: ReadFile) -> bool:
        if len(reads) == at_read:
            content = bytearray((models / "a").read_bytes())
            content[int(changed_share * (read.offset_bytes - 1))] ^= 1
            (models / "a").write_bytes(content + b"more")
            os.utime(models / "a", (1, 1))
        return False

    reads: list[ReadFile] = watch_reads(sandbox, change)
    copy = asyncio.run(copy_out(sandbox, "models/a", str(tmp_path)))
    assert copy.read_bytes() == (models / "a").read_bytes()


@pytest.mark.parametrize("mode", ["ab", "r+b"])
def test_a_file_that_never_rests_is_copied_only_if_it_grows(
    sandbox: SandboxClient, models: Path, tmp_path: Path, mode: str, caplog: pytest.LogCaptureFixture
) -> None:
    def change(_read: ReadFile) -> bool:
        with (models / "a").open(mode) as file:
            file.write(b"x")
        os.utime(models / "a", (1, len(reads)))
        return False

    before = (models / "a").read_bytes()
    reads: list[ReadFile] = watch_reads(sandbox, change)
    if mode == "ab":
        copied = asyncio.run(copy_out(sandbox, "models/a", str(tmp_path))).read_bytes()
        assert copied == before.ljust(len(copied), b"x")
        assert "is still being written" in caplog.text
    else:
        with pytest.raises(MesosActorError, match="keeps changing"):
            asyncio.run(copy_out(sandbox, "models/a", str(tmp_path)))
        assert [path.name for path in tmp_path.iterdir()] == ["sandbox"]


def test_a_full_disk_is_named(
    sandbox: SandboxClient, models: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(PartialFile, "write", lambda _self, data: Path("/dev/full").write_bytes(data))
    with pytest.raises(MesosActorError, match="No space left on device; make space"):
        asyncio.run(copy_out(sandbox, "models/a", str(tmp_path)))
    assert not (tmp_path / "a").exists()


def test_two_copies_to_one_target_do_not_mix(sandbox: SandboxClient, models: Path, tmp_path: Path) -> None:
    async def copy_both() -> None:
        await asyncio.gather(*(copy_out(sandbox, f"models/{name}", str(tmp_path / "copy")) for name in "ab"))

    asyncio.run(copy_both())
    assert (tmp_path / "copy").read_bytes() in contents(models).values()


def test_progress_has_the_share_the_rate_and_the_remaining_time() -> None:
    progress = Progress(shown := Activity(""), "model")
    progress.expect(100 * MIB, 46 * MIB)
    progress.add(2 * MIB, 0)
    progress.add(2 * MIB, 1)
    assert shown.fraction == 0.5
    assert shown.text == "50.0 MiB of 100 MiB, 2.0 MiB/s, 25 s left: model"


@pytest.mark.parametrize("arrived_bytes", [0, MIB])
def test_a_repeated_copy_to_a_new_name_does_not_go_into_its_own_folder(
    sandbox: SandboxClient, models: Path, tmp_path: Path, arrived_bytes: int
) -> None:
    target = tmp_path / "new"
    watch_reads(sandbox, lambda read: read.offset_bytes >= arrived_bytes)
    with pytest.raises(Unavailable):
        asyncio.run(copy_out(sandbox, "models", str(target)))
    reads = watch_reads(sandbox)

    assert asyncio.run(copy_out(sandbox, "models", str(target))) == target
    assert contents(target) == contents(models)
    assert sum(read.length_bytes for read in reads) <= 4 * MIB - arrived_bytes


def test_a_longer_file_with_the_same_header_is_not_taken_for_a_log(
    sandbox: SandboxClient, models: Path, tmp_path: Path
) -> None:
    def rewrite(_read: ReadFile) -> bool:
        if len(reads) == 3:
            (models / "a").write_bytes((models / "a").read_bytes()[: 32 << 10] + bytes(3 * MIB))
            os.utime(models / "a", (1, 1))
        return False

    reads: list[ReadFile] = watch_reads(sandbox, rewrite)
    assert contents(asyncio.run(copy_out(sandbox, "models", str(tmp_path)))) == contents(models)


def files_below(folder: Path) -> dict[str, str]:
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def write_files(folder: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


RESULT = {"out/a": "a", "out/b": "b", "out/deep/c": "deep/c"}


@pytest.mark.parametrize("name", ["a", "a/now-a-file", "deep", "deep/c", "deep/more", "gone/x", ".hidden", "up"])
def test_a_folder_holds_only_the_result_and_nothing_is_destroyed(
    sandbox: SandboxClient, tmp_path: Path, name: str
) -> None:
    here = write_files(tmp_path / "here", {"out/b": "b", "out/.gitkeep": "", "beside": "mine"})
    for text in ("first", "second"):
        shutil.rmtree(here / "out/deep", ignore_errors=True)
        (here / "out/a").unlink(missing_ok=True)
        write_files(here / "out", {name: text})
        asyncio.run(copy_out(sandbox, "out", str(here)))

    kept = {f".replaced.out/{name}": "first", f".replaced.2.out/{name}": "second"}
    assert files_below(here) == RESULT | kept | {"out/.gitkeep": "", "beside": "mine"}


def test_a_stray_link_is_set_aside_and_not_followed(sandbox: SandboxClient, tmp_path: Path) -> None:
    data = write_files(tmp_path / "data", {"x": "mine"})
    (tmp_path / "out").mkdir()
    (tmp_path / "out/data").symlink_to(data)
    asyncio.run(copy_out(sandbox, "out", str(tmp_path)))

    assert (tmp_path / ".replaced.out/data").readlink() == data
    assert files_below(data) == {"x": "mine"}


def test_the_jobs_other_output_stays_in_a_folder(sandbox: SandboxClient, tmp_path: Path) -> None:
    own = {"out/3.log": "own", "out/logs/3/err": "own"}
    here = write_files(tmp_path / "here", own | {"out/logs/old": "old", "out/deep/3.log": "old"})
    set_aside = SetAside([f"{here}/{name}" for name in ("out", "out/%a.log", "out/logs/%a/err")])
    asyncio.run(copying.copy_out(sandbox, "out", str(here), set_aside))

    assert files_below(here) == RESULT | own | {".replaced.out/logs/old": "old", ".replaced.out/deep/3.log": "old"}


@pytest.mark.parametrize("place", ["working directory", "home", "sticky"])
def test_a_place_to_work_in_is_not_emptied(
    sandbox: SandboxClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    here = write_files(tmp_path / "here", {"a": "old", "deep/old": "old", "src/mine": "mine"})
    if place == "working directory":
        monkeypatch.chdir(here / "src")
    elif place == "home":
        monkeypatch.setenv("HOME", str(here))
    else:
        here.chmod(0o1777)
    asyncio.run(copying.copy_out(sandbox, "out", str(here), SetAside(), is_exact=True))

    result = {name.removeprefix("out/"): text for name, text in RESULT.items()}
    assert files_below(here) == result | {".replaced.a": "old", ".replaced.deep/old": "old", "src/mine": "mine"}


@pytest.mark.parametrize("end", [b"", b"end"])
def test_a_sparse_file_keeps_its_holes(
    sandbox: SandboxClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: bytes
) -> None:
    monkeypatch.setattr(sandbox_client, "PIECE_BYTES", 1 << 20)
    content = b"start" + bytes(1_000_001) + b"middle" + bytes(3_000_000) + end
    (tmp_path / "sandbox/disk").write_bytes(content)
    copy = asyncio.run(copy_out(sandbox, "disk", str(tmp_path)))

    assert copy.read_bytes() == content
    assert copy.stat().st_blocks * 512 < 200_000
