"""Opening URLs, against a real server on loopback that also plays the proxy."""

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import closing
from socketserver import StreamRequestHandler, TCPServer

import pytest
import urllib3

from mesos_actor.isolation.urls import ProxyRefusal, UrlError, UrlOpener, find_proxy, make_tls_context, origin_of

LOGIN = "Proxy-Authorization: Basic YW5uOnNAY3JldA=="  # ann:s@cret


class Server(TCPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.heads: list[str] = []
        self.requests: list[list[str]] = []


class Handler(StreamRequestHandler):
    def handle(self) -> None:
        assert isinstance(self.server, Server)
        self.server.requests.append(list(iter(lambda: self.rfile.readline().decode().strip(), "")))
        self.wfile.write(f"HTTP/1.0 {self.server.heads.pop(0)}\r\n\r\n".encode())


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setenv("no_proxy", "")
    with Server() as running:
        threading.Thread(target=running.serve_forever, args=(0.01,)).start()
        yield running
        running.shutdown()


def visit(url: str) -> None:
    with closing(UrlOpener(urllib3.Timeout(120), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))) as opener:
        opener.open(url, {"Authorization": "token"}).close()


@pytest.mark.parametrize(
    ("no_proxy", "direct", "proxied"),
    [
        ("", "localhost:5000 127.0.0.2 [::1]", "lab"),
        ("*", "lab 10.0.0.1", ""),
        ("other, LAB", "lab a.Lab:5000", "gitlab"),
        (".lab", "a.lab", "lab"),
        ("*.lab", "a.b.lab", "lab gitlab"),
        ("lab:443", "lab", "lab:5000"),
        ("10.0.0.0/8,fd00::/8", "10.1.2.3:5000 [fd00::1]", "11.0.0.1 lab"),
        ("[fd00::1]:5000,10.0.0.1", "[fd00::1]:5000 10.0.0.1", "[fd00::1] 110.0.0.1"),
    ],
)
def test_no_proxy_is_read_as_by_docker(
    monkeypatch: pytest.MonkeyPatch, no_proxy: str, direct: str, proxied: str
) -> None:
    monkeypatch.setenv("https_proxy", "proxy:3128")
    monkeypatch.setenv("no_proxy", no_proxy)
    hosts = direct.split() + proxied.split()

    assert [host for host in hosts if find_proxy(origin_of(f"https://{host}/a"))] == proxied.split()


@pytest.mark.parametrize("prefix", ["http://ann:s%40cret", "ann:s@cret"])
def test_a_redirect_chooses_its_own_way_and_takes_no_login_along(
    server: Server, monkeypatch: pytest.MonkeyPatch, prefix: str
) -> None:
    monkeypatch.setenv("http_proxy", f"{prefix}@{server.address}")
    server.heads = [f"302 X\r\nLocation: http://{server.address}/ä b", "200 OK"]

    visit("http://far.invalid/a")

    proxied, direct = server.requests
    assert {"GET http://far.invalid/a HTTP/1.1", LOGIN, "Authorization: token"} <= set(proxied)
    assert direct[0] == "GET /%C3%A4%20b HTTP/1.1"
    assert "Authorization" not in str(direct)


@pytest.mark.parametrize(("scheme", "status"), [("http", 407), ("https", 407), ("https", 403)])
def test_a_proxys_refusal_is_final_and_shows_no_password(
    server: Server, monkeypatch: pytest.MonkeyPatch, scheme: str, status: int
) -> None:
    monkeypatch.setenv(f"{scheme}_proxy", f"ann:s%40cret@{server.address}")
    server.heads = [f"{status} No"]

    with pytest.raises(ProxyRefusal, match=f"the proxy http://{server.address} answers {status} for far"):
        visit(f"{scheme}://far.invalid/a")
    assert LOGIN in server.requests[0]


@pytest.mark.usefixtures("server")
@pytest.mark.parametrize("proxy", ["socks5://ann:secret@proxy:1080", "ann:secret@proxy:port", "ann:secret"])
def test_a_proxy_that_cannot_be_used_is_refused(monkeypatch: pytest.MonkeyPatch, proxy: str) -> None:
    monkeypatch.setenv("http_proxy", proxy)
    with pytest.raises(UrlError, match="the agent's http_proxy is not") as raised:
        visit("http://far.invalid/a")
    assert "secret" not in str(raised.value)


def test_certificates_are_verified_alike_whatever_pythons_default_is(monkeypatch: pytest.MonkeyPatch) -> None:
    strict = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(ssl, "create_default_context", lambda: strict)

    context = make_tls_context()

    assert ssl.VERIFY_X509_STRICT not in context.verify_flags
    assert context.verify_mode == ssl.CERT_REQUIRED
    assert context.check_hostname is True


@pytest.mark.parametrize("ending", ["aborted before the answer", "body unread", "body read"])
def test_a_closed_opener_leaves_no_socket_to_the_garbage_collector(ending: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        ours = socket.create_connection(listener.getsockname())
        theirs, _ = listener.accept()
    theirs.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx")

    def connect(*_: object) -> socket.socket:
        if ending == "aborted before the answer":
            opener.abort()
        return ours

    # The error and the response stay referenced, as they do in the traceback of a pull that has failed.
    with theirs, closing(opener := UrlOpener(urllib3.Timeout(120), connect=connect)):
        if ending == "aborted before the answer":
            with pytest.raises(UrlError, match="cancelled") as _error:
                opener.open("http://localhost/", {})
        else:
            with closing(opener.open("http://localhost/", {})) as response:
                response.read(1 if ending == "body read" else 0)

    assert ours.fileno() == -1
