"""Downloads from a real HTTP server on loopback, and their cache."""

from __future__ import annotations

import hashlib
import io
import os
import socket
import threading
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from socketserver import StreamRequestHandler, TCPServer
from unittest.mock import Mock, patch

import pytest

from mesos_actor.features.gateway.shell.origins import Origin, origin_of
from mesos_actor.features.jobs.specs.jobs import service_spec
from mesos_actor.features.mesos_api.conversion.translation import uri_of
from mesos_actor.isolation.pipeline import download_process
from mesos_actor.isolation.pipeline.downloads import Downloads
from mesos_actor.isolation.pipeline.fetch import Reader, Sources, fetch
from mesos_actor.isolation.pipeline.fetch_target import FetchError
from mesos_actor.isolation.pipeline.helper_process import Failed
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.validation.uris import parse_uri

OK = b"200 OK\r\n\r\n"
NEVER = threading.Event()


class Server(TCPServer):
    """Gives `responses` in order, and then the last one again."""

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
    monkeypatch.setattr(download_process, "RETRY_PAUSES_S", (0, 0))
    with Server() as running:
        threading.Thread(target=running.serve_forever, args=(0.01,)).start()
        yield running
        running.shutdown()


def test_the_cache_shares_downloads_and_evicts_the_least_recently_used(server: Server, tmp_path: Path) -> None:
    downloads = Downloads(ContainerSettings(fetcher_cache_bytes=10))

    def get(name: str) -> bytes:
        with downloads.open(parse_uri(f"{server.url}/{name}#cache"), tmp_path, 100, NEVER) as file:
            return file.read()

    with ThreadPoolExecutor(3) as pool:
        assert {*pool.map(get, "aaa"), *map(get, "bacab")} == {b"12345"}
    assert (server.paths, list(tmp_path.iterdir())) == (["/a", "/b", "/c", "/b"], [])
    downloads.shrink(0)


def test_a_principal_that_fills_the_cache_evicts_its_own_files(server: Server, tmp_path: Path) -> None:
    downloads = Downloads(ContainerSettings(fetcher_cache_bytes=1_000))
    with patch("mesos_actor.isolation.pipeline.downloads.MAX_ENTRIES", 2):
        for principal, name in (("ann", "a"), ("eve", "a"), ("eve", "b")):
            downloads.open(parse_uri(f"{server.url}/{name}#cache"), tmp_path, 100, NEVER, principal).close()

    assert [(principal, url[-1]) for principal, url, _ in downloads._entries] == [("ann", "a"), ("eve", "b")]
    downloads.shrink(0)


def test_the_small_quota_of_a_sandbox_does_not_empty_the_cache(server: Server, tmp_path: Path) -> None:
    """With project quotas, a sandbox reports its quota as the size of the file system."""
    downloads = Downloads(ContainerSettings(fetcher_cache_bytes=1_000))
    with patch("shutil.disk_usage", lambda path: Mock(total=20 if path.name == "small" else 1 << 30)):
        for sandbox, name in (("large", "a"), ("small", "b"), ("large", "a")):
            downloads.open(parse_uri(f"{server.url}/{name}#cache"), tmp_path / sandbox, 100, NEVER, sandbox).close()
    assert server.paths == ["/a", "/b"]
    downloads.shrink(0)


def test_a_lowered_limit_evicts_even_if_no_new_file_is_cached(server: Server, tmp_path: Path) -> None:
    downloads = Downloads()
    for limit_bytes in (10, 10, 1):
        downloads.settings = ContainerSettings(fetcher_cache_bytes=limit_bytes)
        downloads.open(parse_uri(f"{server.url}/a#cache"), tmp_path, 100, NEVER).close()
    assert server.paths == ["/a", "/a"]


def test_wrong_content_is_not_cached_and_a_query_is_not_shown(server: Server, tmp_path: Path) -> None:
    server.responses.append(OK + b"right")
    uri = parse_uri(f"{server.url}/a%20b?token=secret#sha256={hashlib.sha256(b'right').hexdigest()}")
    sources = Sources(Downloads(ContainerSettings()))
    with pytest.raises(FetchError, match="/a%20b': its content is another one"):
        fetch([uri], str(tmp_path), NEVER, sources=sources)
    fetch([uri, uri], str(tmp_path), NEVER, sources=sources)
    assert ((tmp_path / "a b").read_text(), len(server.paths)) == ("right", 2)
    sources.downloads.shrink(0)


def test_mesos_uris_keep_an_archive_and_accept_other_files(server: Server, tmp_path: Path) -> None:
    with zipfile.ZipFile(packed := io.BytesIO(), "w") as archive:
        archive.writestr("inner", "x")
    server.responses = [OK + packed.getvalue()]
    uris = [{"value": f"{server.url}/get", "output_file": "a.zip"}, {"value": __file__}]
    fetch(map(uri_of, uris), str(tmp_path), NEVER)
    assert {path.name for path in tmp_path.iterdir()} == {"a.zip", "inner", Path(__file__).name}


@pytest.mark.parametrize(
    ("response", "text", "requests"),
    [
        (b"404 X\r\n\r\n", "404 Not Found", 1),
        (b"503 X\r\n\r\n", "503 Service", 3),
        (b"200 OK\r\nContent-Length: 9\r\n\r\n123", "6 bytes before the end", 3),
        (OK + b"x" * 11, "more than the 10 bytes", 1),
        (b"302 X\r\nLocation: ftp://127.0.0.1/a\r\n\r\n", "less secure protocol", 1),
    ],
)
def test_failures(server: Server, response: bytes, text: str, requests: int) -> None:
    server.responses = [response]
    with pytest.raises(Failed, match=text):
        download_process.download(server.url, io.BytesIO(), 10, 120)
    assert len(server.paths) == requests


def test_a_repeat_starts_from_an_empty_file_and_follows_redirects(server: Server) -> None:
    server.responses[:0] = [b"200 OK\r\nContent-Length: 9\r\n\r\nabcdefg", b"302 X\r\nLocation: /b\r\n\r\n"]
    download_process.download(server.url, file := io.BytesIO(), 10, 120)
    assert (file.getvalue(), server.paths) == (b"12345", ["/", "/", "/b"])


def test_the_body_of_a_redirect_is_not_read(server: Server) -> None:
    server.responses[:0] = [b"302 X\r\nLocation: /b\r\nContent-Length: 9\r\n\r\nshort"]
    download_process.download(server.url, file := io.BytesIO(), 10, 120)
    assert (file.getvalue(), server.paths) == (b"12345", ["/", "/b"])


@pytest.mark.usefixtures("server")
def test_a_silent_server_times_out() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(Failed, match="sent nothing"):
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
    with os.fdopen(os.memfd_create("secret")) as memory:
        for path in ("/proc/self/maps", f"/proc/self/fd/{memory.fileno()}"):
            with pytest.raises(FetchError, match="through /proc"):
                fetch([parse_uri(path)], str(tmp_path), NEVER, sources=Sources(shared_roots=()))


def test_principals_share_no_cached_file(server: Server, tmp_path: Path) -> None:
    server.responses.append(OK + b"newer")
    sources = Sources(Downloads(ContainerSettings()))
    for principal in ("eve", "ann", "ann"):
        fetch([parse_uri(f"{server.url}/a#cache")], str(tmp_path), NEVER, sources=sources, principal=principal)
    sources.downloads.shrink(0)
    assert ((tmp_path / "a").read_text(), len(server.paths)) == ("newer", 2)


def test_a_malformed_redirect_is_explained(server: Server) -> None:
    server.responses = [b"302 X\r\nLocation: http://[x/\r\n\r\n"]
    with pytest.raises(Failed, match="is malformed"):
        download_process.download(server.url, io.BytesIO(), 10, 120)


def test_a_download_counts_for_its_sandbox_from_its_start_until_it_is_closed(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    downloads, early_bytes = Downloads(), list[int]()
    monkeypatch.setattr(f"{Downloads.__module__}.verify", lambda *_: early_bytes.append(downloads.size_bytes(tmp_path)))

    with downloads.open(parse_uri(f"{server.url}/a"), tmp_path, 100, NEVER) as file:
        assert (early_bytes, downloads.size_bytes(tmp_path), downloads.size_bytes(tmp_path / "other")) == ([5], 5, 0)
    assert (file.closed, downloads.size_bytes(tmp_path)) == (True, 0)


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

    assert (origins, (tmp_path / "a").read_bytes()) == ([user_id], b"12345")


def test_a_task_off_the_hosts_network_reaches_only_a_proxy_on_its_loopback(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for host in ("127.0.0.1", "127.8.0.1", "0.0.0.0", "::1", "::", "::ffff:127.0.0.1"):
        with pytest.raises(Failed, match="loopback"):
            download_process.refuse_loopback({3_128}, "socket.connect", (None, (host, 80)))
    download_process.refuse_loopback(set(), "socket.connect", (None, ("192.0.2.1", 80)))

    monkeypatch.setenv("http_proxy", server.url)
    monkeypatch.setenv("no_proxy", "localhost")
    server.responses = [b"302 Found\r\nLocation: http://localhost:1/b\r\n\r\n"]
    with pytest.raises(FetchError, match="is the host's loopback"):
        fetch([parse_uri("http://example.invalid/a")], str(tmp_path), NEVER, sources=Sources(avoids_loopback=True))
    assert server.paths == ["http://example.invalid/a"]
