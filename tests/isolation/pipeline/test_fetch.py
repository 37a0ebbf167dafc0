"""Files reach the sandbox whole, and nothing else is ever written."""

from __future__ import annotations

import ctypes
import gzip
import hashlib
import os
import select
import stat
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.images.disk import open_regular
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.pipeline import archive_process
from mesos_actor.isolation.pipeline import helper_process as apart
from mesos_actor.isolation.pipeline.fetch import Reader, Sources, fetch
from mesos_actor.isolation.pipeline.fetch_target import FetchError
from mesos_actor.protocol.messages.values import Uri
from tests.isolation.images.image_files import archive, link, member


@pytest.fixture
def sandbox(tmp_path: Path) -> Path:
    path = tmp_path / "sandbox"
    path.mkdir()
    return path


@pytest.fixture
def source(tmp_path: Path) -> Path:
    path = tmp_path / "in put.txt"
    path.write_text("content")
    path.chmod(0o640)
    return path


@pytest.fixture
def open_to_all() -> Iterator[Path]:
    """pytest's own directories are closed to other users."""
    with tempfile.TemporaryDirectory() as path:
        Path(path).chmod(0o755)
        yield Path(path)


def get(sandbox: Path, *uris: Uri) -> None:
    fetch(uris, str(sandbox), threading.Event())


@pytest.mark.parametrize("form", ["{}", "file://{}", "file://localhost{}"])
def test_file_is_copied(sandbox: Path, source: Path, form: str) -> None:
    path = str(source) if form == "{}" else str(source).replace(" ", "%20")
    get(sandbox, Uri(form.format(path)))

    assert (sandbox / "in put.txt").read_text() == "content"
    assert stat.S_IMODE((sandbox / "in put.txt").stat().st_mode) == 0o644


def test_file_that_travels_with_the_task_is_written_and_compared(sandbox: Path) -> None:
    digest = hashlib.sha256(b"content").hexdigest()
    get(sandbox, Uri("run.sh", executable=True, data=b"content", sha256=digest), Uri("empty", data=b""))

    assert (sandbox / "run.sh").read_text() == "content"
    assert stat.S_IMODE((sandbox / "run.sh").stat().st_mode) == 0o755
    assert (sandbox / "empty").read_bytes() == b""
    assert stat.S_IMODE((sandbox / "empty").stat().st_mode) == 0o644
    with pytest.raises(FetchError, match=f"uri 'other': its content is another one: its sha256 is {digest}"):
        get(sandbox, Uri("other", data=b"content", sha256="0" * 64))
    assert not (sandbox / "other").exists()


def test_name_and_mode_can_be_chosen(sandbox: Path, source: Path) -> None:
    get(sandbox, Uri(str(source), output_file="deep/down/tool", executable=True))

    assert stat.S_IMODE((sandbox / "deep/down/tool").stat().st_mode) == 0o755


@pytest.mark.parametrize(
    ("uri", "text"),
    [
        (Uri("relative"), "expected an absolute path"),
        (Uri(""), "expected an absolute path"),
        (Uri("ftp://x/y"), "only absolute paths and file://, http:// and https:// URLs"),
        (Uri("file://elsewhere/y"), "'localhost'"),
        (Uri("/no/such/file"), "No such file or directory on the agent's host"),
        (Uri("/dev/null"), "not a regular file"),
        (Uri("/etc"), "not a regular file"),
        (Uri("/etc/hostname", output_file="../x"), "without '..'"),
        (Uri("/etc/hostname", output_file="/x"), "relative path"),
        (Uri("/etc/hostname", output_file="stdout"), "not a name for a file of yours"),
        (Uri("/etc/hostname", extract=True), "must end in one of .tar"),
    ],
)
def test_what_cannot_be_had_is_told_by_name(sandbox: Path, uri: Uri, text: str) -> None:
    with pytest.raises(FetchError, match=text) as caught:
        get(sandbox, uri)

    assert repr(uri.path) in str(caught.value)
    assert list(sandbox.iterdir()) == []


def test_an_archive_is_unpacked_by_a_process_of_its_own_with_the_rights_of_the_tasks_user(
    sandbox: Path, open_to_all: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = open_to_all / "a.tar"
    path.write_bytes(archive(member("d", mode=0o700), member("d/tool", b"#!", mode=0o755), link("d/link", "tool")))
    uris = [Uri("/etc/hostname", output_file="d/here"), Uri(str(path), extract=True, output_file="below")]
    nobody = (65_534, 65_534) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
    started: list[int] = []
    popen = subprocess.Popen

    def start(*args: Any, **kwargs: Any) -> Any:
        process = popen(*args, **kwargs)
        started.append(process.pid)
        return process

    monkeypatch.setattr(subprocess, "Popen", start)
    fetch(uris, str(sandbox), threading.Event(), (nobody[0], nobody[1], Reader(nobody[0], [nobody[1]])))

    assert len(started) == 1
    assert (sandbox / "below/d/link").read_bytes() == b"#!"
    assert {(path.lstat().st_uid, path.lstat().st_gid) for path in (sandbox, *sandbox.rglob("*"))} == {nobody}


def test_a_file_that_its_user_may_not_read_is_no_archive_for_him(sandbox: Path, tmp_path: Path) -> None:
    path = tmp_path / "a.tar"
    path.write_bytes(archive(member("f", b"x")))
    path.chmod(0o600)

    with pytest.raises(FetchError, match="the task's user may not read it"):
        fetch([Uri(str(path), extract=True)], str(sandbox), threading.Event(), (1, 1, Reader(1, [1])))


def test_disk_that_was_asked_for_bounds_all_that_is_fetched(sandbox: Path, source: Path, tmp_path: Path) -> None:
    path = tmp_path / "a.tar.gz"
    path.write_bytes(gzip.compress(archive(member("zeros", bytes(1 << 20)))))
    for uris in ([Uri(str(source)), Uri(str(path), extract=True)], [Uri(str(source)), Uri(str(source))]):
        with pytest.raises(FetchError, match=r"more than \d+ bytes, the bound") as caught:
            fetch(uris, str(sandbox), threading.Event(), disk_bytes=10)
        assert repr(uris[1].path) in str(caught.value)


def test_a_teams_empty_files_and_directories_count_towards_its_disk(sandbox: Path) -> None:
    uri = Uri("a.tar", data=archive(member("a/b/empty", b""), member("a/small", b"x")), extract=True)

    with pytest.raises(FetchError, match=r"more than \d+ bytes, the bound"):
        fetch([uri], str(sandbox), threading.Event(), disk_bytes=4 * 4_096 - 1, sources=Sources(is_of_a_team=True))
    (other := sandbox / "other").mkdir()
    fetch([uri], str(other), threading.Event(), disk_bytes=4 * 4_096, sources=Sources(is_of_a_team=True))


def test_memory_time_and_the_end_of_the_process_are_told(
    sandbox: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "a.tar"
    path.write_bytes(archive(member("f", b"x")))
    uri = Uri(str(path), extract=True)
    monkeypatch.setattr(archive_process, "_PROGRAM", "import time; time.sleep(600)")
    monkeypatch.setattr(apart, "MAX_SECONDS", 0)
    with pytest.raises(FetchError, match="takes more than 0 s"):
        get(sandbox, uri)
    monkeypatch.setattr(apart, "MAX_SECONDS", 60)
    monkeypatch.setattr(archive_process, "_PROGRAM", "raise SystemExit('no such thing')")
    with pytest.raises(FetchError, match="ended with status 1: no such thing"):
        get(sandbox, uri)
    program = "from mesos_actor.isolation.pipeline import archive, archive_process; "
    program += "archive.unpack = lambda *_: bytes(1 << 29); archive_process.main()"
    monkeypatch.setattr(archive_process, "_PROGRAM", program)
    with pytest.raises(FetchError, match="more than 256 MiB of memory"):
        get(sandbox, uri)


def test_cancelled_fetch_stops(sandbox: Path, source: Path) -> None:
    cancelled = threading.Event()
    cancelled.set()

    with pytest.raises(FetchError, match="cancelled"):
        fetch([Uri(str(source))], str(sandbox), cancelled)


def test_reader_has_the_rights_of_its_user_only(tmp_path: Path, source: Path) -> None:
    nobody = Reader(65_534, [65_534])
    tmp_path.chmod(0o700)
    source.chmod(0o644)

    def may(reader: Reader, path: Path) -> bool:
        with path.open("rb") as opened:
            return reader.may_read(opened.fileno())

    assert not may(nobody, source)
    assert may(Reader(os.getuid(), [os.getgid()]), source)
    assert may(nobody, Path("/etc/passwd"))
    assert not may(nobody, Path("/etc/shadow"))


def test_a_special_file_is_refused_without_being_opened(sandbox: Path) -> None:
    fifo, libc, in_open = sandbox / "fifo", ctypes.CDLL(None), 0x20
    os.mkfifo(fifo)
    with os.fdopen(libc.inotify_init(), "rb") as events:
        assert libc.inotify_add_watch(events.fileno(), bytes(fifo), in_open) > 0
        os.close(os.open(fifo, os.O_PATH))
        if select.select([events], [], [], 0)[0]:
            pytest.skip("this kernel reports O_PATH as an open")

        with pytest.raises(FetchError, match="not a regular file"):
            fetch([Uri(str(fifo))], str(sandbox), threading.Event())
        for path in (str(fifo), "fifo"):
            with pytest.raises(ImageError, match="not a regular file"):
                open_regular(path, None, str(sandbox))

        assert not select.select([events], [], [], 0)[0]


def test_an_image_without_a_name_on_the_host_is_not_read_for_another_user() -> None:
    with os.fdopen(os.memfd_create("image"), "rb") as file, pytest.raises(ImageError, match="may not read"):
        open_regular(f"/proc/self/fd/{file.fileno()}", Reader(65_534, ()))
