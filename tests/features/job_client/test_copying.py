"""`files ls`, `tail` and `cp` over a real directory, without an agent in between."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mesos_actor.features.job_client.shell.copying import copy_out
from mesos_actor.isolation import sandbox as sandbox_listing
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.output.files import OutputFiles, open_sandbox
from mesos_actor.isolation.sandbox import ReadError, read_piece
from mesos_actor.protocol.errors import MesosActorError, NotFound
from mesos_actor.protocol.messages.containers import FileData, FileList, ListFiles, ReadFile
from mesos_actor.runtime import agent_client as sandbox_client
from mesos_actor.runtime.agent_client import SandboxClient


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
        try:
            piece = read_piece(str(top), request.path, request.offset_bytes, request.length_bytes)
        except ReadError as error:
            return FileData(request.operation_id, 0, 0, b"", error=str(error))
        return FileData(request.operation_id, *piece)

    client: Any = SimpleNamespace(ask=ask, timeout_s=1, silent_agents=set())
    task: Any = dict.fromkeys(("task_id", "framework_id", "container_id", "agent_id", "agent_address", "state"), "x")
    return SandboxClient(client, task)


def test_a_tree_is_copied_without_links_and_setuid_bits(sandbox: SandboxClient, tmp_path: Path) -> None:
    asyncio.run(copy_out(sandbox, "out", str(tmp_path)))
    out = tmp_path / "out"
    assert sorted(str(path.relative_to(out)) for path in out.rglob("*")) == ["a", "b", "deep", "deep/c"]
    assert ((out / "deep/c").read_text(), (out / "a").stat().st_mode & 0o7777) == ("deep/c", 0o700)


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

    asyncio.run(copy_out(sandbox, "stdout", str(tmp_path)))

    gap = b"[mesos-actor: 61446 bytes of output are missing here]\n"
    assert (tmp_path / "stdout").read_bytes() == text[:4_090] + gap + text[65_536:]
    starts = [asyncio.run(sandbox.start_of_last("stdout", lines)) for lines in (1, 3_000, 5_000)]
    assert starts == [99_990, 70_000, 65_536]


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
        (["", "active", ""], b"b"),
        (["", "", ""], b"b"),
    ],
)
def test_following_goes_on_while_a_new_leader_waits_for_the_agent(
    sandbox: SandboxClient, tmp_path: Path, answers: list[str], expected: bytes
) -> None:
    """`answers` are the states of the task, or in lower case of its host; an empty one stands for no row."""
    states = iter(answers)

    async def query(*_: object) -> list[dict[str, str]]:
        state = next(states)
        if state == "FINISHED":
            (tmp_path / "sandbox/out/b").write_text("b!")
        row = dict.fromkeys(("container_id", "agent_id", "agent_address", "launched_us"), "x")
        return [row | {"state": state}] if state else []

    async def follow() -> bytes:
        pieces = sandbox.pieces("out/b", 0, follow=True, on_dropped=print, on_truncated=print)
        return b"".join([piece async for piece in pieces])

    vars(sandbox.client).update(query=query, sleep=lambda _: asyncio.sleep(0))
    assert asyncio.run(follow()) == expected
