"""The helper process that downloads one URL into the file that is its descriptor 0.

A process, unlike a thread, can be ended while a server or a name lookup hangs, and keeps TLS out of the agent's memory.
"""

import http.client
import ipaddress
import os
import re
import ssl
import sys
import threading
import urllib.request
from contextlib import closing, nullcontext
from functools import partial
from typing import IO, Any

import urllib3
from urllib3.exceptions import HTTPError, IncompleteRead, ProxyError, ReadTimeoutError

from mesos_actor.isolation.outlet import Connect, Outlet, connecting_from
from mesos_actor.isolation.pipeline.helper_process import (
    COPIES_OF_DOWNLOAD,
    MAX_FETCHED_BYTES,
    TEMPORARY_STATUSES,
    FetchError,
    SourceAway,
    answer,
    check_fit,
    request_of,
)
from mesos_actor.isolation.urls import UntrustedCertificate, UrlError, UrlOpener, make_tls_context
from mesos_actor.protocol.space import UNLIMITED_BYTES

MAX_MEMORY_BYTES = 64 << 20
"""The data memory limit of the download helper."""
_MOST = f"{MAX_FETCHED_BYTES >> 30} GiB"
_COPY_IT = "copy it to the hosts, as with rsync, or to a shared file system, and let the task read it there"
_CHUNK_BYTES = _STACK_BYTES = 1 << 20


def refuse_loopback(proxy_ports: set[int], event: str, arguments: tuple[Any, ...]) -> None:
    """An audit hook (PEP 578) that raises FetchError before a connection to the host's loopback, except to a proxy's
    port. It sees the resolved address, so it also covers names and redirects."""
    if event == "socket.connect":
        host, port, *_ = arguments[1]
        address = ipaddress.ip_address(host)
        address = getattr(address, "ipv4_mapped", None) or address
        if (address.is_loopback or address.is_unspecified) and port not in proxy_ports:
            raise FetchError(
                f"{host} is the host's loopback, and the task is not on the host's network; use another address"
            )


def _proxy_ports() -> set[int]:
    urls = (url for scheme, url in urllib.request.getproxies().items() if scheme != "no")
    return {int(found[1]) for url in urls if (found := re.search(r":(\d+)/?$", url))}


def download(
    url: str,
    file: IO[bytes],
    max_bytes: int,
    stall_s: float,
    tls: ssl.SSLContext | None = None,
    connect: Connect | None = None,
    spare_bytes: int = UNLIMITED_BYTES,
) -> None:
    """Try once to replace the content of `file` with that of `url`. Raises SourceAway if a repeat may succeed, else
    FetchError, or OSError for the disk."""
    file.seek(0)
    file.truncate()
    opener = UrlOpener(urllib3.Timeout(connect=stall_s, read=stall_s), tls, connect)
    try:
        with closing(opener), closing(opener.open(url, {})) as response:
            _save(response, file, max_bytes, spare_bytes)
    except UntrustedCertificate as error:
        raise FetchError(f"{error}; see SSL_CERT_FILE of the agent") from None
    except UrlError as error:
        raise FetchError(str(error)) from None
    except ReadTimeoutError:
        raise SourceAway(f"the server sent nothing for {stall_s:g} s") from None
    except HTTPError as error:
        raise SourceAway(_describe_failure(error)) from None


def _save(response: urllib3.BaseHTTPResponse, file: IO[bytes], max_bytes: int, spare_bytes: int) -> None:
    if response.status != 200:  # the body of another 2xx is not the file, or not all of it
        kind = SourceAway if response.status in TEMPORARY_STATUSES else FetchError
        raise kind(f"the server answered {response.status} {http.client.responses.get(response.status, '')}")

    while chunk := response.read1(_CHUNK_BYTES):
        size_bytes = file.tell() + len(chunk) + (response.length_remaining or 0)
        if size_bytes > MAX_FETCHED_BYTES:
            raise FetchError(f"it has more than the {_MOST} that a task can fetch, whatever its disk; {_COPY_IT}")
        if size_bytes > max_bytes:
            raise FetchError(
                f"it has more than the {max_bytes} bytes left for the task's files; request more disk, but a task "
                f"can fetch at most {_MOST} in all"
            )
        if response.length_remaining is not None:
            check_fit(COPIES_OF_DOWNLOAD * size_bytes, spare_bytes)
        file.write(chunk)


def _describe_failure(error: HTTPError) -> str:
    """Name the first cause, without anything that the peer has sent: the peer may be no web server."""
    cause: BaseException = error
    while (earlier := cause.__cause__ or cause.__context__) is not None:
        cause = earlier

    if isinstance(cause, IncompleteRead):
        return f"the connection ended {cause.expected} bytes before the end of the file"
    place = " at the proxy" if isinstance(error, ProxyError) else ""
    return f"the download failed{place}: {getattr(cause, 'strerror', '') or type(cause).__name__}"


def main() -> None:
    """Entry point of the helper process."""
    request = request_of()
    threading.stack_size(_STACK_BYTES)  # by default `ulimit -s`, which counts towards MAX_MEMORY_BYTES
    os.environ.update(request["environment"])
    if request["avoids_loopback"]:
        sys.addaudithook(partial(refuse_loopback, _proxy_ports()))
    tls = None
    if request["user"] is not None:  # who may be unable to read the agent's modules and SSL_CERT_FILE
        "".encode("idna")
        tls = make_tls_context()

    with connecting_from(Outlet(*request["outlet"])) if request["outlet"] else nullcontext() as connect:

        def work(target: IO[bytes]) -> None:
            with open(target.fileno(), "wb", closefd=False) as file:
                download(
                    request["url"], file, request["max_bytes"], request["stall_s"], tls, connect, request["spare_bytes"]
                )

        answer(work, MAX_MEMORY_BYTES, request["user"])
