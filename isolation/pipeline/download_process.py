"""The helper process that downloads one URL into the file that is its descriptor 0.

A process, unlike a thread, can be ended while a server or a name lookup hangs, and keeps TLS out of the agent's memory.
"""

from __future__ import annotations

import http.client
import ipaddress
import os
import re
import socket
import ssl
import sys
import threading
import urllib.error
import urllib.request
from contextlib import ExitStack
from functools import partial
from typing import IO, Any

from ..outlet import Outlet, connecting_from
from .helper_process import TEMPORARY_STATUSES, FetchError, SourceAway, answer, order_of

MAX_MEMORY_BYTES = 64 << 20
_CHUNK_BYTES = _STACK_BYTES = 1 << 20


class _SchemeGuard(urllib.request.BaseHandler):
    """Refuses a redirect to another protocol, and from https to http."""

    def __init__(self) -> None:
        self._allowed = {"http", "https"}

    def default_open(self, request: urllib.request.Request) -> None:
        scheme = request.full_url.partition(":")[0].lower()
        if scheme not in self._allowed:
            raise FetchError(f"the server redirects to a less secure protocol, {scheme}; name the final URL")
        self._allowed = {scheme, "https"}


class _Redirects(urllib.request.HTTPRedirectHandler):
    """Follows a redirect without reading its body, which urllib would keep in memory whole."""

    def redirect_request(
        self, req: urllib.request.Request, fp: IO[bytes], *rest: Any, **named: Any
    ) -> urllib.request.Request | None:
        fp.close()
        return super().redirect_request(req, fp, *rest, **named)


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


def download(url: str, file: IO[bytes], max_bytes: int, stall_s: float, tls: ssl.SSLContext | None = None) -> None:
    """Try once to replace the content of `file` with that of `url`. Raises SourceAway if a repeat may succeed, else
    FetchError, or OSError for the disk."""
    file.seek(0)
    file.truncate()
    request = urllib.request.Request(url, headers={"User-Agent": "mesos-actor"})
    try:
        opener = urllib.request.build_opener(_SchemeGuard, _Redirects, urllib.request.HTTPSHandler(context=tls))
        with opener.open(request, timeout=stall_s) as response:
            while chunk := response.read1(_CHUNK_BYTES):
                if file.tell() + len(chunk) + (response.length or 0) > max_bytes:
                    text = f"it has more than the {max_bytes} bytes left for the task's files; request more disk"
                    raise FetchError(text)
                file.write(chunk)
            if response.length:
                raise SourceAway(f"the connection ended {response.length} bytes before the end of the file")
    except urllib.error.HTTPError as error:
        error.close()
        kind = SourceAway if error.code in TEMPORARY_STATUSES else FetchError
        raise kind(f"the server answered {error.code} {http.client.responses.get(error.code, '')}") from None
    except (urllib.error.URLError, http.client.HTTPException, ConnectionError, TimeoutError, ssl.SSLError) as error:
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        if isinstance(cause, TimeoutError):
            raise SourceAway(f"the server sent nothing for {stall_s:g} s") from None
        if isinstance(cause, ssl.SSLCertVerificationError):
            text = f"the server's certificate is not trusted ({cause.verify_message}); see SSL_CERT_FILE of the agent"
            raise FetchError(text) from None
        raise SourceAway(f"the download failed: {getattr(cause, 'strerror', '') or type(cause).__name__}") from None
    except (ValueError, OverflowError):
        raise FetchError("the URL, or the one to which the server redirects, is malformed") from None


def main() -> None:
    """Entry point of the helper process."""
    order = order_of()
    threading.stack_size(_STACK_BYTES)  # by default `ulimit -s`, which counts towards MAX_MEMORY_BYTES
    os.environ.update(order["environment"])
    if order["avoids_loopback"]:
        sys.addaudithook(partial(refuse_loopback, _proxy_ports()))
    tls = None
    if order["user"] is not None:  # who may be unable to read the agent's modules and SSL_CERT_FILE
        "".encode("idna")
        tls = ssl.create_default_context()

    def work(target: IO[bytes]) -> None:
        with open(target.fileno(), "wb", closefd=False) as file:
            download(order["url"], file, order["max_bytes"], order["stall_s"], tls)

    with ExitStack() as stack:
        if order["outlet"]:
            connect = stack.enter_context(connecting_from(Outlet(*order["outlet"])))
            # http.client opens all connections with this function, also those to a proxy.
            setattr(socket, "create_connection", lambda address, wait_s, _: connect(address, wait_s))  # noqa: B010
        answer(work, MAX_MEMORY_BYTES, order["user"])
