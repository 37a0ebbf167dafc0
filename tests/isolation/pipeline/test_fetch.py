"""Files reach the sandbox whole, and nothing else is ever written."""

import ctypes
import gzip
import hashlib
import io
import os
import select
import socket
import ssl
import stat
import tempfile
import threading
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from socketserver import StreamRequestHandler, TCPServer
from typing import Any
from unittest.mock import Mock, patch

import pytest

from mesos_actor.features.gateway.shell.origins import Origin, origin_of
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.features.mesos_api.conversion.translation import uri_of
from mesos_actor.isolation.disk.fullness import Space
from mesos_actor.isolation.host_paths.rights import Reader, ReadRules
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.source import open_regular
from mesos_actor.isolation.pipeline import download_process, fetch_context, fetch_target
from mesos_actor.isolation.pipeline import helper_process as apart
from mesos_actor.isolation.pipeline.fetch import Downloads, Sources, fetch
from mesos_actor.isolation.pipeline.helper_process import FetchError, SourceAway
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Uri
from mesos_actor.protocol.validation.uris import parse_uri
from mesos_actor.runtime.system.portable_calls import memfd_create
from tests.isolation.images.image_files import archive, link, member

# Downloads from a real HTTP server on loopback, and their cache.

OK = b"200 OK\r\n\r\n"
NEVER = threading.Event()
NO_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # the default one reads all certificates of the host


class Server(TCPServer):
    """Gives `responses` in order, and then the last one again. Real servers answer 202 while they prepare a file (RFC
    9110, section 15.3.3), 503 when busy (15.6.4), and 522 from a CDN (google/go-containerregistry#1707).
    """

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.responses = [OK + b"12345"]
        self.paths: list[str] = []


class Handler(StreamRequestHandler):
    def handle(self) -> None:
        assert isinstance(self.server, Server)
        request, *_ = iter(lambda: self.rfile.readline().strip(), b"")
        self.server.paths.append(request.split()[1].decode())
        self.wfile.write(b"HTTP/1.0 " + self.server.responses[: len(self.server.paths)][-1])


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(fetch_context, "FIRST_PAUSE_S", 0)
    with Server() as running:
        threading.Thread(target=running.serve_forever, args=(0.01,)).start()
        yield running
        running.shutdown()


@pytest.fixture
def on_a_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    """Download in this process, for tests that are about the cache and not about the helper."""

    def run(program: str, request: dict[str, Any], file: Any, *_: object, **_named: object) -> None:
        download_process.download(request["url"], file, request["max_bytes"], request["stall_s"], NO_TLS)
        file.flush()

    monkeypatch.setattr(f"{Downloads.__module__}.run_in_helper", run)


@pytest.mark.usefixtures("on_a_thread")
def test_the_cache_shares_downloads_and_evicts_the_least_recently_used(server: Server, tmp_path: Path) -> None:
    downloads = Downloads(ContainerSettings(fetcher_cache_bytes=10))

    def get(name: str) -> bytes:
        with downloads.open(parse_uri(f"{server.url}/{name}#cache"), tmp_path, 100, NEVER) as file:
            return file.read()

    with ThreadPoolExecutor(3) as pool:
        assert {*pool.map(get, "aaa"), *map(get, "bacab")} == {b"12345"}
    assert server.paths == ["/a", "/b", "/c", "/b"]
    assert list(tmp_path.iterdir()) == []
    downloads.shrink(0)


@pytest.mark.usefixtures("on_a_thread")
@pytest.mark.parametrize(
    ("option", "cache_bytes", "large_bytes", "remedy"),
    [
        ("#cache", 4, 100, "raise fetcher_cache_bytes"),
        ("", 4, 5, "raise fetcher_cache_bytes"),
        ("", 100, 5, "add #cache"),
        ("#cache", 100, 5, ""),
        ("", 4, 100, ""),
    ],
)
def test_a_task_is_told_why_the_next_one_downloads_again(
    server: Server, tmp_path: Path, option: str, cache_bytes: int, large_bytes: int, remedy: str
) -> None:
    downloads = Downloads(ContainerSettings(fetcher_cache_bytes=cache_bytes))
    with patch("mesos_actor.isolation.pipeline.fetch.LARGE_BYTES", large_bytes):
        downloads.open(parse_uri(f"{server.url}/a{option}"), tmp_path, 100, NEVER).close()

    told = [path.read_text() for path in tmp_path.iterdir()]
    assert [remedy in text for text in told] == ([True] if remedy else [])
    downloads.shrink(0)


@pytest.mark.usefixtures("on_a_thread")
@pytest.mark.parametrize(("size_bytes", "remedy"), [(1 << 30, "request more disk"), (20 << 30, "as with rsync")])
def test_a_download_that_is_too_large_names_what_helps(
    server: Server, tmp_path: Path, size_bytes: int, remedy: str
) -> None:
    server.responses = [b"200 OK\r\nContent-Length: %d\r\n\r\nbegins" % size_bytes]

    with pytest.raises(FetchError, match=remedy):
        Downloads().open(parse_uri(f"{server.url}/a"), tmp_path, 100, NEVER)


@pytest.mark.usefixtures("on_a_thread")
def test_a_principal_that_fills_the_cache_evicts_its_own_files(server: Server, tmp_path: Path) -> None:
    downloads = Downloads(ContainerSettings(fetcher_cache_bytes=1_000))
    with patch("mesos_actor.isolation.pipeline.fetch.MAX_ENTRIES", 2):
        for principal, name in (("ann", "a"), ("eve", "a"), ("eve", "b")):
            downloads.open(parse_uri(f"{server.url}/{name}#cache"), tmp_path, 100, NEVER, principal).close()

    assert [(principal, url[-1]) for principal, url, _ in downloads._entries] == [("ann", "a"), ("eve", "b")]
    downloads.shrink(0)


@pytest.mark.usefixtures("on_a_thread")
def test_the_small_quota_of_a_sandbox_does_not_empty_the_cache(server: Server, tmp_path: Path) -> None:
    """With project quotas, a sandbox reports its quota as the size of the file system."""
    downloads = Downloads(ContainerSettings(fetcher_cache_bytes=1_000))
    with patch("shutil.disk_usage", lambda path: Mock(total=20 if path.name == "small" else 1 << 30)):
        for sandbox, name in (("large", "a"), ("small", "b"), ("large", "a")):
            downloads.open(parse_uri(f"{server.url}/{name}#cache"), tmp_path / sandbox, 100, NEVER, sandbox).close()
    assert server.paths == ["/a", "/b"]
    downloads.shrink(0)


@pytest.mark.usefixtures("on_a_thread")
def test_a_lowered_limit_evicts_even_if_no_new_file_is_cached(server: Server, tmp_path: Path) -> None:
    downloads = Downloads()
    for limit_bytes in (10, 10, 1):
        downloads.settings = ContainerSettings(fetcher_cache_bytes=limit_bytes)
        downloads.open(parse_uri(f"{server.url}/a#cache"), tmp_path, 100, NEVER).close()
    assert server.paths == ["/a", "/a"]


@pytest.mark.usefixtures("on_a_thread")
def test_wrong_content_is_not_cached_and_a_query_is_not_shown(server: Server, tmp_path: Path) -> None:
    server.responses.append(OK + b"right")
    uri = parse_uri(f"{server.url}/a%20b?token=secret#sha256={hashlib.sha256(b'right').hexdigest()}")
    sources = Sources(Downloads(ContainerSettings()))
    with pytest.raises(FetchError, match="/a%20b': the file has unexpected content"):
        fetch([uri], str(tmp_path), NEVER, sources=sources)
    fetch([uri, uri], str(tmp_path), NEVER, sources=sources)
    assert (tmp_path / "a b").read_text() == "right"
    assert len(server.paths) == 2
    sources.downloads.shrink(0)


def test_mesos_uris_keep_an_archive_and_accept_other_files(server: Server, tmp_path: Path) -> None:
    with zipfile.ZipFile(packed := io.BytesIO(), "w") as archive:
        archive.writestr("inner", "x")
    server.responses = [OK + packed.getvalue()]
    uris = [{"value": f"{server.url}/get", "output_file": "a.zip"}, {"value": __file__}]
    fetch(map(uri_of, uris), str(tmp_path), NEVER)
    assert {path.name for path in tmp_path.iterdir()} == {"a.zip", "inner", Path(__file__).name}


@pytest.mark.parametrize(
    ("response", "text", "is_temporary"),
    [
        (b"404 X\r\n\r\n", "404 Not Found", False),
        (b"503 X\r\n\r\n", "503 Service", True),
        (b"522 X\r\n\r\n", "522", True),
        (b"501 X\r\n\r\n", "501 Not Implemented", False),
        (b"202 X\r\n\r\n", "202 Accepted", True),
        (b"204 X\r\n\r\n", "204 No Content", False),
        (b"206 X\r\n\r\npart", "206 Partial", False),
        (b"200 OK\r\nContent-Length: 9\r\n\r\n123", "6 bytes before the end", True),
        (OK + b"x" * 11, "more than the 10 bytes", False),
        (b"302 X\r\nLocation: ftp://127.0.0.1/a\r\n\r\n", "less secure protocol", False),
    ],
)
def test_failures(server: Server, response: bytes, text: str, is_temporary: bool) -> None:
    server.responses = [response]
    with pytest.raises(FetchError, match=text) as raised:
        download_process.download(server.url, io.BytesIO(), 10, 120)
    assert isinstance(raised.value, SourceAway) == is_temporary


def test_a_repeat_starts_from_an_empty_file_and_follows_redirects(server: Server, tmp_path: Path) -> None:
    server.responses[:0] = [b"200 OK\r\nContent-Length: 9\r\n\r\nabcdefg", b"302 X\r\nLocation: /b\r\n\r\n"]
    fetch([parse_uri(f"{server.url}/a")], str(tmp_path), NEVER)
    assert (tmp_path / "a").read_bytes() == b"12345"
    assert server.paths == ["/a", "/a", "/b"]


@pytest.mark.usefixtures("on_a_thread")
def test_a_server_that_is_away_is_asked_until_the_stall_timeout(server: Server, tmp_path: Path) -> None:
    server.responses[:0] = [b"503 X\r\n\r\n"] * 20
    uris = [parse_uri(f"{server.url}/a")]
    with fetch_context.FetchContext(0).entered(), pytest.raises(FetchError, match=r"503 .* gave up"):
        fetch(uris, str(tmp_path), NEVER)

    fetch(uris, str(tmp_path), NEVER)
    assert (tmp_path / "a").read_bytes() == b"12345"


def test_the_body_of_a_redirect_is_not_read(server: Server) -> None:
    server.responses[:0] = [b"302 X\r\nLocation: /b\r\nContent-Length: 9\r\n\r\nshort"]
    download_process.download(server.url, file := io.BytesIO(), 10, 120)
    assert file.getvalue() == b"12345"
    assert server.paths == ["/", "/b"]


@pytest.mark.usefixtures("server")
def test_a_silent_server_times_out() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(FetchError, match="sent nothing"):
        download_process.download(f"http://127.0.0.1:{silent.getsockname()[1]}/", io.BytesIO(), 10, 0.01)


def test_a_confined_task_gets_private_files_only_from_volume_roots(tmp_path: Path) -> None:
    (tmp_path / "key").touch(0o600)
    uris = [parse_uri(f"file://{tmp_path}/key#output=copy")]
    with pytest.raises(FetchError, match="readable by all users"):
        fetch(uris, str(tmp_path), NEVER, sources=Sources(shared_roots=()))
    fetch(uris, str(tmp_path), NEVER, sources=Sources(shared_roots=(str(tmp_path),)))
    assert (tmp_path / "copy").exists()


@pytest.mark.parametrize(
    ("url", "text"),
    [
        ("http://me:secret@h/a", "'http://h/a' must be .* without user"),
        ("http://h/a b", "percent-encoded"),
        ("http://h:70000/a", "PORT"),
        ("https://h/?a", "names no file"),
        ("ftp://h/a", "or https://"),
        ("http://h/a#md5=1", "'md5=1' is not an option"),
        ("http://h/a#sha256=1", "64 hexadecimal"),
        ("http://h/a#output=../a", "inside the sandbox"),
    ],
)
def test_bad_urls(url: str, text: str) -> None:
    with pytest.raises(InvalidInput, match=f"service.uris: .*{text}"):
        service_spec({"name": "web", "shell": "true", "uris": [url]})


def test_a_confined_task_gets_nothing_of_the_agents_process(tmp_path: Path) -> None:
    with os.fdopen(memfd_create("secret")) as memory:
        for path in ("/proc/self/maps", f"/proc/{os.getpid()}/fd/{memory.fileno()}"):
            with pytest.raises(FetchError, match="through /proc"):
                fetch([parse_uri(path)], str(tmp_path), NEVER, sources=Sources(shared_roots=()))


@pytest.mark.usefixtures("on_a_thread")
def test_principals_share_no_cached_file(server: Server, tmp_path: Path) -> None:
    server.responses.append(OK + b"newer")
    sources = Sources(Downloads(ContainerSettings()))
    for principal in ("eve", "ann", "ann"):
        fetch([parse_uri(f"{server.url}/a#cache")], str(tmp_path), NEVER, sources=sources, principal=principal)
    sources.downloads.shrink(0)
    assert (tmp_path / "a").read_text() == "newer"
    assert len(server.paths) == 2


def test_a_malformed_redirect_is_explained(server: Server) -> None:
    server.responses = [b"302 X\r\nLocation: http://[x/\r\n\r\n"]
    with pytest.raises(FetchError, match="is malformed"):
        download_process.download(server.url, io.BytesIO(), 10, 120)


def test_a_download_counts_for_its_sandbox_from_its_start_until_it_is_closed(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    downloads, early_bytes = Downloads(), list[int]()
    monkeypatch.setattr(f"{Downloads.__module__}.verify", lambda *_: early_bytes.append(downloads.size_bytes(tmp_path)))

    with downloads.open(parse_uri(f"{server.url}/a"), tmp_path, 100, NEVER) as file:
        assert early_bytes == [5]
        assert downloads.size_bytes(tmp_path) == 5
        assert downloads.size_bytes(tmp_path / "other") == 0
    assert file.closed is True
    assert downloads.size_bytes(tmp_path) == 0


@pytest.mark.usefixtures("on_a_thread")
def test_a_cached_file_needs_no_network(server: Server, tmp_path: Path) -> None:
    sources = Sources(Downloads(ContainerSettings()), outlet=(outlet := Mock(return_value=None)))
    for _ in range(2):
        fetch([parse_uri(f"{server.url}/a#cache")], str(tmp_path), NEVER, sources=sources)
    sources.downloads.shrink(0)
    assert outlet.call_count == 1


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to change the user")
@pytest.mark.parametrize(("connects_as_user", "user_id"), [(False, 0), (True, 65_534)])
def test_a_teams_download_connects_as_the_tasks_user(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, connects_as_user: bool, user_id: int
) -> None:
    origins, owner = list[Origin](), (65_534, 65_534, Reader(65_534, ()))

    def note(accepted: socket.socket, _address: object) -> bool:
        origins.append(origin_of(accepted))
        return True

    monkeypatch.setattr(server, "verify_request", note)

    fetch(
        [parse_uri(f"{server.url}/a")], str(tmp_path), NEVER, owner, sources=Sources(connects_as_user=connects_as_user)
    )

    assert origins == [user_id]
    assert (tmp_path / "a").read_bytes() == b"12345"


def test_a_task_off_the_hosts_network_reaches_only_a_proxy_on_its_loopback(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for host in ("127.0.0.1", "127.8.0.1", "0.0.0.0", "::1", "::", "::ffff:127.0.0.1"):
        with pytest.raises(FetchError, match="loopback"):
            download_process.refuse_loopback({3_128}, "socket.connect", (None, (host, 80)))
    download_process.refuse_loopback(set(), "socket.connect", (None, ("192.0.2.1", 80)))

    monkeypatch.setenv("http_proxy", server.url)
    monkeypatch.setenv("no_proxy", "localhost")
    server.responses = [b"302 Found\r\nLocation: http://localhost:1/b\r\n\r\n"]
    with pytest.raises(FetchError, match="is the host's loopback"):
        fetch([parse_uri("http://example.invalid/a")], str(tmp_path), NEVER, sources=Sources(avoids_loopback=True))
    assert server.paths == ["http://example.invalid/a"]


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
    with pytest.raises(FetchError, match=f"uri 'other': the file has unexpected content: its sha256 is {digest}"):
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
        (Uri("/etc/hostname", extract=True), "the archive"),
    ],
)
def test_a_file_that_cannot_be_fetched_is_named(sandbox: Path, uri: Uri, text: str) -> None:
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
    owner = (nobody[0], nobody[1], Reader(nobody[0], [nobody[1]])) if os.geteuid() == 0 else None
    report = "import os; open('process', 'w').write(f'{os.getpid()} {os.getuid()}')"
    monkeypatch.setattr(fetch_target, "_PROGRAM", f"{fetch_target._PROGRAM}; {report}")

    fetch(uris, str(sandbox), threading.Event(), owner)

    pid, uid = map(int, (sandbox / "process").read_text().split())
    assert pid != os.getpid()
    assert uid == nobody[0]
    assert (sandbox / "below/d/link").read_bytes() == b"#!"
    assert {(path.lstat().st_uid, path.lstat().st_gid) for path in (sandbox, *sandbox.rglob("*"))} == {nobody}


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to change the user")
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


def test_memory_time_and_the_end_of_the_process_are_reported(
    sandbox: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "a.tar"
    path.write_bytes(archive(member("f", b"x")))
    uri = Uri(str(path), extract=True)
    monkeypatch.setattr(fetch_target, "_PROGRAM", "import time; time.sleep(600)")
    monkeypatch.setattr(apart, "MAX_SECONDS", 0)
    with pytest.raises(FetchError, match="takes more than 0 s"):
        get(sandbox, uri)
    monkeypatch.setattr(apart, "MAX_SECONDS", 60)
    monkeypatch.setattr(fetch_target, "_PROGRAM", "raise SystemExit('no such thing')")
    with pytest.raises(FetchError, match="ended with status 1: no such thing"):
        get(sandbox, uri)
    program = "from mesos_actor.isolation.pipeline import archive; "
    program += "archive.unpack = lambda *_: bytes(1 << 29); archive.main()"
    monkeypatch.setattr(fetch_target, "_PROGRAM", program)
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
    assert os.geteuid() != 0 or not may(nobody, Path("/etc/shadow"))  # only root can open it


def test_a_special_file_is_refused_without_being_opened(sandbox: Path) -> None:
    fifo, libc, in_open = sandbox / "fifo", ctypes.CDLL(None), 0x20
    os.mkfifo(fifo)
    with os.fdopen(libc.inotify_init(), "rb") as events:
        assert libc.inotify_add_watch(events.fileno(), bytes(fifo), in_open) > 0
        os.close(os.open(fifo, os.O_PATH))
        if select.select([events], [], [], 0)[0]:
            pytest.skip("not applicable: this kernel reports O_PATH as an open")

        with pytest.raises(FetchError, match="not a regular file"):
            fetch([Uri(str(fifo))], str(sandbox), threading.Event())
        for path in (str(fifo), "fifo"):
            with pytest.raises(ImageError, match="not a regular file"):
                open_regular(path, ReadRules(), str(sandbox))

        assert not select.select([events], [], [], 0)[0]


def test_an_image_without_a_name_on_the_host_is_not_read_for_another_user() -> None:
    with os.fdopen(memfd_create("image"), "rb") as file, pytest.raises(ImageError, match="may not read"):
        open_regular(f"/proc/{os.getpid()}/fd/{file.fileno()}", ReadRules(Reader(65_534, ())))


# Files whose sizes are known, on a small disk.

MIB = 1 << 20


@pytest.mark.parametrize("kind", ["file", "tar", "zip", "download"])
@pytest.mark.parametrize(("disk_mib", "could_fit"), [(100, True), (5, False)])
def test_what_cannot_fit_is_refused_with_both_numbers_before_it_fills_the_disk(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, disk_mib: int, could_fit: bool
) -> None:
    monkeypatch.setattr("mesos_actor.isolation.pipeline.fetch.space_of", lambda _: Space(disk_mib * MIB, 3 * MIB))
    source = tmp_path / f"data.{kind}"
    text = f"{source}#extract"
    if kind == "tar":
        source.write_bytes(gzip.compress(archive(*(member(f"part{n}", bytes(MIB)) for n in range(6)))))
    elif kind == "zip":
        with zipfile.ZipFile(source, "w", zipfile.ZIP_DEFLATED) as packed:
            packed.writestr("data", bytes(6 * MIB))
    elif kind == "file":
        source.write_bytes(bytes(6 * MIB))
        text = str(source)
    else:  # it is on the disk twice for a moment
        server.responses = [b"200 OK\r\nContent-Length: %d\r\n\r\nbegin" % (3 * MIB)]
        text = f"{server.url}/data"
    sandbox = tmp_path / "sandbox"
    sandbox.mkdir()

    with pytest.raises(FetchError, match=r"6\.0 MiB are needed, and 2\.9 MiB are available") as raised:
        fetch([parse_uri(text)], str(sandbox), NEVER, sources=Sources(low_bytes=lambda: 100 << 10))

    assert raised.value.full == could_fit
    assert raised.value.wanted_bytes >= 6 * MIB + (100 << 10)
    assert sum(path.stat().st_size for path in sandbox.iterdir()) <= 2 * MIB
