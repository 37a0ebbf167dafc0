"""What keeps a team from a cloud's metadata service. Our own imitation of it stands in a network namespace that has no
way out."""

import io
import os
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement import namespaces
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.registry import RegistryOptions, look_up_image
from mesos_actor.isolation.network.metadata import METADATA_IPV4, METADATA_IPV6
from mesos_actor.isolation.network.metadata_filter import MetadataIsolator
from mesos_actor.isolation.pipeline.download_process import download
from mesos_actor.isolation.pipeline.helper_process import FetchError
from tests.isolation.network.network_bench import CGROUP_ROOT, of_team
from tests.patience import PATIENCE_S

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root makes a network namespace")

SERVICES = [str(address) for address in (*METADATA_IPV4, *METADATA_IPV6)]
OTHERS = ["169.254.169.253", "::ffff:169.254.169.253", "fd00:ec2::253", "fd01:ec2::254"]
CONNECT = """
import os, socket, sys
os.write(os.open(sys.argv[1] + "/cgroup.procs", os.O_WRONLY), b"0")
for host in sys.argv[4:]:
    family, *_, address = socket.getaddrinfo(host + "%lo" * host.startswith("fe80"), sys.argv[3])[0]
    made = socket.socket(family, socket.SOCK_DGRAM if sys.argv[2] == "udp" else socket.SOCK_STREAM)
    try:
        made.sendto(b"x", socket.MSG_FASTOPEN, address) if sys.argv[2] == "fast open" else made.connect(address)
    except PermissionError:
        print(host)
    except ConnectionRefusedError:
        pass  # it has arrived
"""

Inside = Callable[..., object]


@pytest.fixture
def inside() -> Iterator[Inside]:
    """Calls a function on a thread whose network has nothing but a loopback interface with all addresses."""

    def enter() -> None:
        namespaces.enter(["net"], {}, {})
        namespaces.loopback_up()
        # A route holds at once. The kernel sets up an IPv6 address later, in the background.
        lines = "".join(f"route add local {host} dev lo\n" for host in (*SERVICES, *OTHERS) if "ffff" not in host)
        subprocess.run(["ip", "-batch", "-"], input=lines, text=True, check=True)

    with ThreadPoolExecutor(1) as thread:
        thread.submit(enter).result()
        yield lambda work, *arguments: thread.submit(work, *arguments).result()


@pytest.mark.skipif(not CGROUP_ROOT, reason="needs cgroup v2")
@pytest.mark.parametrize(
    ("fields", "way", "port", "expected"),
    [
        ({}, "tcp", 80, SERVICES),
        ({}, "tcp", 32_526, SERVICES),
        ({}, "fast open", 80, SERVICES),
        ({}, "tcp", 53, []),
        ({}, "udp", 123, []),
        ({"may_reach_metadata": True}, "tcp", 80, []),
        ({"team_name": ""}, "tcp", 80, []),
    ],
)
def test_which_connections_of_a_task_are_refused(inside: Inside, fields, way, port, expected) -> None:
    cgroup = tempfile.mkdtemp(dir=CGROUP_ROOT)
    try:
        MetadataIsolator(lambda _: cgroup).prepare(replace(of_team("a", "ads"), **fields), "")
        command = [sys.executable, "-S", "-c", CONNECT, cgroup, way, str(port), *SERVICES, *OTHERS]
        assert inside(partial(subprocess.check_output, command, text=True)).split() == expected
    finally:
        Path(cgroup).rmdir()


@pytest.fixture
def asked(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """The addresses at which a server was asked, which sends everybody on to the metadata service."""
    for name in ("http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY"):
        monkeypatch.delenv(name, raising=False)
    addresses: list[str] = []

    class Redirect(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            addresses.append(self.connection.getsockname()[0])
            self.send_response(302)
            self.send_header("Location", f"http://{SERVICES[0]}/latest/user-data")
            self.end_headers()

        do_HEAD = do_GET

    with inside(HTTPServer, ("", 80), Redirect) as server:
        serving = threading.Thread(target=server.serve_forever, args=(0.01,))
        serving.start()
        yield addresses
        server.shutdown()
        serving.join()


@pytest.mark.parametrize("connect", [None, socket.create_connection], ids=["from the host", "from a team's network"])
@pytest.mark.parametrize("host", ["127.0.0.1", SERVICES[0], f"[::ffff:{SERVICES[0]}]", "2852039166"])
def test_a_download_asks_it_nothing(inside: Inside, asked: list[str], host: str, connect) -> None:
    with pytest.raises(FetchError, match="is a cloud's metadata service"):
        inside(download, f"http://{host}/latest/user-data", io.BytesIO(), 1_000, PATIENCE_S, None, connect)
    assert SERVICES[0] not in asked


@pytest.mark.parametrize("host", [SERVICES[0], f"[::ffff:{SERVICES[0]}]", "2852039166"])
def test_a_download_does_not_have_a_proxy_ask_it(inside: Inside, asked: list[str], host: str, monkeypatch) -> None:
    monkeypatch.setenv("http_proxy", "127.0.0.1:80")
    monkeypatch.setenv("no_proxy", "")
    with pytest.raises(FetchError, match="is a cloud's metadata service"):
        inside(download, f"http://{host}/latest/user-data", io.BytesIO(), 1_000, PATIENCE_S)
    assert asked == []


@pytest.mark.parametrize("connect", [None, socket.create_connection], ids=["from the host", "from a team's network"])
def test_a_name_does_not_lead_a_download_to_it(inside: Inside, asked: list[str], connect, monkeypatch) -> None:
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _host, *rest: resolve(SERVICES[0], *rest))
    with pytest.raises(FetchError, match="is a cloud's metadata service"):
        inside(download, "http://data.invalid/latest/user-data", io.BytesIO(), 1_000, PATIENCE_S, None, connect)
    assert asked == []


def test_a_registry_cannot_lead_a_pull_to_it(inside: Inside, asked: list[str]) -> None:
    with pytest.raises(ImageError, match="is a cloud's metadata service"):
        inside(look_up_image, "localhost/x", RegistryOptions(), None, "")
    assert set(asked) == {"127.0.0.1"}
