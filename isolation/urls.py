"""Opens URLs, for images and for downloads: proxies, certificates and redirects. urllib3 does the HTTP.

Source: Go's `httpproxy` package, through which Docker reads `http_proxy`, `https_proxy` and `no_proxy`.
"""

import base64
import contextlib
import http.client
import io
import ipaddress
import re
import socket
import ssl
import string
import threading
import urllib.request
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple, cast
from urllib.parse import quote, unquote_to_bytes, urljoin
from weakref import WeakSet

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import LocationValueError, NewConnectionError, ProxyError, SSLError
from urllib3.util import parse_url

from mesos_actor.isolation.network.metadata import is_metadata_service
from mesos_actor.isolation.outlet import Connect

MAX_HEAD_BYTES = 32 << 10
"""Limit on a response's status lines and headers. http.client allows 6 MiB, which take it minutes to parse."""
MAX_REDIRECTS = 10
"""The most redirects that one HTTP request follows."""
MAX_IDLE_CONNECTIONS = 8
"""The most idle connections that are kept to one server."""
_DEFAULT_PORTS = {"http": 80, "https": 443}
_MALFORMED = "the URL, or the one to which the server redirects, is malformed"
_REFUSED_TUNNEL = re.compile(r"Tunnel connection failed: (403|407)").search

IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address
type CheckPeer = Callable[[IpAddress, int], None]
"""A function that gets the address and port of a new connection, before anything is sent. Raises UrlError to refuse
them.
"""


class UrlError(Exception):
    """The error raised when a URL cannot be opened, and a repeat would not help."""


class UntrustedCertificate(UrlError):
    """The error raised when no trusted CA vouches for a server's certificate."""


class ProxyRefusal(UrlError):
    """The error raised when an HTTP proxy refuses the login or the destination."""


class Origin(NamedTuple):
    """The server that a URL names."""

    scheme: str
    host: str
    port: int


def origin_of(url: str) -> Origin:
    """Return the server of an HTTP or HTTPS URL. Raises UrlError for anything else."""
    try:
        parts = parse_url(url)
    except ValueError:
        raise UrlError(_MALFORMED) from None
    if parts.scheme is None or parts.scheme not in _DEFAULT_PORTS or not parts.host:
        raise UrlError(_MALFORMED)
    return Origin(parts.scheme, parts.host.strip("[]"), parts.port or _DEFAULT_PORTS[parts.scheme])


# -- proxies ----------------------------------------------------------------------------------------------------------


class Proxy(NamedTuple):
    """An HTTP proxy: its URL, and the authorization for it."""

    url: str
    """The proxy's URL without the login, so that errors may show it."""
    authorization: str = ""


def find_proxy(origin: Origin) -> Proxy | None:
    """Return the proxy that this process's environment names for `origin`. Raises UrlError if that is malformed."""
    settings = urllib.request.getproxies_environment()
    setting = settings.get(origin.scheme, "").strip()
    exemptions = settings.get("no", "").lower().replace(",", " ").split()
    if not setting or any(_is_exempt(origin, entry) for entry in ("localhost", "127.0.0.0/8", "::1", *exemptions)):
        return None

    scheme, _, rest = setting.rpartition("://")
    login, _, address = rest.rpartition("@")
    url = f"{scheme or 'http'}://{address}"
    try:
        origin_of(url)
    except UrlError:
        raise UrlError(f"the agent's {origin.scheme}_proxy is not [http://][USER:PASSWORD@]HOST:PORT") from None
    if not login:
        return Proxy(url)

    user, _, password = login.partition(":")
    return Proxy(url, "Basic " + base64.b64encode(unquote_to_bytes(f"{user}:{password}")).decode())


def _is_exempt(origin: Origin, entry: str) -> bool:
    """Whether an entry of `no_proxy` covers `origin`. Names are not resolved."""
    if with_port := re.fullmatch(r"(\[.*\]|[^:]*):([0-9]{1,5})", entry):
        entry = with_port[1]
        if int(with_port[2]) != origin.port:
            return False
    if entry == "*":
        return True

    try:
        return ipaddress.ip_address(origin.host) in ipaddress.ip_network(entry.strip("[]"), strict=False)
    except ValueError:  # one of the two is a name
        domain = entry.removeprefix("*").removeprefix(".")
        return origin.host == entry or origin.host.endswith(f".{domain}")


def _proxy_refusal(proxy: Proxy, origin: Origin, status: int) -> ProxyRefusal:
    remedy = f"put USER:PASSWORD@ into the agent's {origin.scheme}_proxy, or correct them"
    if status != http.client.PROXY_AUTHENTICATION_REQUIRED:
        remedy = "allow that host in the proxy, or add it to the agent's no_proxy"
    return ProxyRefusal(f"the proxy {proxy.url} answers {status} for {origin.host[:200]}; {remedy}")


# -- connections ------------------------------------------------------------------------------------------------------


def make_tls_context(ca_file: Path | None = None) -> ssl.SSLContext:
    """Return a context that trusts the host's certificates and those in `ca_file`. Raises OSError."""
    context = ssl.create_default_context()
    # Python 3.13 changed both flags. The strict one refuses a CA from a plain `openssl req -x509`, which has no key
    # usage, although curl and Docker accept such a CA.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if ca_file is not None:
        context.load_verify_locations(ca_file)
    return context


class _Head:
    """A response's file while its head is read."""

    def __init__(self, file: io.BufferedReader) -> None:
        self._file = file
        self._left_bytes = MAX_HEAD_BYTES

    def readline(self, size: int) -> bytes:
        line = self._file.readline(min(size, self._left_bytes + 1))
        self._left_bytes -= len(line)
        if self._left_bytes < 0:
            raise UrlError(f"the server's answer has more than {MAX_HEAD_BYTES} bytes of headers")
        return line

    def close(self) -> None:
        self._file.close()


class _Response(http.client.HTTPResponse):
    def begin(self) -> None:
        file = self.fp
        self.fp = head = cast(io.BufferedReader, _Head(file))
        try:
            super().begin()
        finally:
            if self.fp is head:  # otherwise it has been closed
                self.fp = file


class _Sockets:
    """The sockets from which an opener's threads may be reading. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._used: WeakSet[socket.socket] = WeakSet()
        self._is_aborted = False

    def check(self) -> None:
        if self._is_aborted:
            raise UrlError("cancelled")

    def add(self, used: socket.socket) -> None:
        with self._lock:
            self.check()
            self._used.add(used)

    def abort(self) -> None:
        with self._lock:
            self._is_aborted = True
            for used in self._used:
                with contextlib.suppress(OSError):  # it is closed already
                    # SSLSocket's own method would drop the TLS state under the reading thread.
                    socket.socket.shutdown(used, socket.SHUT_RDWR)


def _connection_class(connect: Connect | None, check_peer: CheckPeer | None, sockets: _Sockets) -> type[HTTPConnection]:
    class Response(_Response):
        """An HTTP response that registers its socket, so that `abort` can end a read."""

        def __init__(self, sock: socket.socket, debuglevel: int = 0, method: str | None = None) -> None:
            super().__init__(sock, debuglevel, method)
            try:
                sockets.add(getattr(sock, "socket", sock))  # TLS within a proxy's TLS has a wrapper around the socket
            except UrlError:
                self.close()  # nobody else gets this response, whose file keeps the socket open
                raise

    class Connection(HTTPConnection):
        """An HTTP connection that is opened by `connect`, or else checked by `check_peer`. Its peer is no metadata
        service.
        """

        response_class = Response

        def _new_conn(self) -> socket.socket:
            if connect is None:
                return _checked(super()._new_conn(), check_peer)
            try:
                return _checked(connect((self.host, self.port), urllib3.Timeout.resolve_default_timeout(self.timeout)))
            except OSError as error:
                raise NewConnectionError(self, f"no connection from the team's network: {error}") from None

    return Connection


def _refuse_metadata_service(host: str) -> None:
    """Raise UrlError if `host` is such an address, in any notation. Names are not resolved."""
    try:
        address = ipaddress.ip_address(host if ":" in host else socket.inet_aton(host))
    except OSError, ValueError:
        return
    if is_metadata_service(address):
        raise UrlError(f"{host} is a cloud's metadata service, which no download or pull may ask")


def _checked(connected: socket.socket, check_peer: CheckPeer | None = None) -> socket.socket:
    try:
        host, port, *_ = connected.getpeername()
        address = ipaddress.ip_address(host)
        _refuse_metadata_service(host)
        if check_peer is not None:
            check_peer(getattr(address, "ipv4_mapped", None) or address, port)
    except UrlError, OSError:
        connected.close()
        raise
    return connected


class UrlOpener:
    """An HTTP and HTTPS client for images and downloads, which several threads may share. `tls` is by default that of
    `make_tls_context`.

    `connect` opens all connections, also those to a proxy. Without it, `check_peer` sees those that pass no proxy.
    """

    def __init__(
        self,
        timeout: urllib3.Timeout,
        tls: ssl.SSLContext | None = None,
        connect: Connect | None = None,
        check_peer: CheckPeer | None = None,
    ) -> None:
        self._timeout = timeout
        self._tls = tls
        self._connect = connect
        self._check_peer = check_peer
        self._pools: dict[tuple[str, Proxy | None], urllib3.PoolManager] = {}
        self._sockets = _Sockets()

    def abort(self) -> None:
        """End every thread's wait for an answer or its body, and refuse further requests. Does not block."""
        self._sockets.abort()

    def close(self) -> None:
        """Close the idle connections."""
        while self._pools:
            _, manager = self._pools.popitem()
            # A manager's own `clear` leaves its connections open for as long as any response is referenced.
            servers = manager.pools.keys()
            for server in servers:
                manager.pools[server].close()

    def open(
        self, url: str, headers: Mapping[str, str], method: str = "GET", *, follows_redirects: bool = True
    ) -> urllib3.BaseHTTPResponse:
        """Return the last response, whatever its status, with its `url` set and its body unread. The caller closes it.

        A redirect never leads from HTTPS to HTTP, and takes no `Authorization` header to another server.
        Raises UrlError, or urllib3's HTTPError if the server cannot be reached.
        """
        sent = {"User-Agent": "mesos-actor", **headers}
        for _ in range(MAX_REDIRECTS + 1):
            response = self._request(url, sent, method)
            response.url = url
            location = response.get_redirect_location()
            if not location or not follows_redirects:
                return response

            response.close()
            target = _redirect_target(url, location)
            if origin_of(target) != origin_of(url):
                sent.pop("Authorization", None)
            url = target
        raise UrlError(f"the server redirects more than {MAX_REDIRECTS} times")

    def _request(self, url: str, headers: Mapping[str, str], method: str) -> urllib3.BaseHTTPResponse:
        self._sockets.check()
        origin = origin_of(url)
        # Through a proxy, the peer is another. From a team's network, the connection would only time out.
        _refuse_metadata_service(origin.host)
        proxy = find_proxy(origin)
        pool = self._pools.get((origin.scheme, proxy))
        if pool is None:
            pool = self._pools[origin.scheme, proxy] = self._make_pool(origin, proxy)

        try:
            response = pool.urlopen(
                method,
                url,
                headers=headers,
                redirect=False,
                retries=False,
                preload_content=False,
                decode_content=False,
                timeout=self._timeout,
            )
        except LocationValueError:
            raise UrlError(_MALFORMED) from None
        except (SSLError, ProxyError) as error:
            if isinstance(cause := error.args[0], ssl.SSLCertVerificationError):
                text = f"the certificate of {origin.host[:200]} is not trusted: {cause.verify_message}"
                raise UntrustedCertificate(text) from None
            if proxy is not None and (refused := _REFUSED_TUNNEL(str(error))):
                raise _proxy_refusal(proxy, origin, int(refused[1])) from None
            raise

        if proxy is not None and response.status == http.client.PROXY_AUTHENTICATION_REQUIRED:
            response.close()
            raise _proxy_refusal(proxy, origin, response.status)
        return response

    def _make_pool(self, origin: Origin, proxy: Proxy | None) -> urllib3.PoolManager:
        if self._tls is None and (origin.scheme == "https" or proxy is not None):
            self._tls = make_tls_context()  # only now, because it reads all of the host's certificates

        pool: urllib3.PoolManager
        if proxy is None:
            pool = urllib3.PoolManager(maxsize=MAX_IDLE_CONNECTIONS, ssl_context=self._tls)
        else:
            login = {"Proxy-Authorization": proxy.authorization} if proxy.authorization else {}
            pool = urllib3.ProxyManager(
                proxy.url,
                proxy_headers=login,
                maxsize=MAX_IDLE_CONNECTIONS,
                ssl_context=self._tls,
                proxy_ssl_context=self._tls,
            )

        plain = _connection_class(self._connect, None if proxy else self._check_peer, self._sockets)
        with_tls = type("Tls", cast("tuple[type, ...]", (plain, HTTPSConnection)), {})
        pool.pool_classes_by_scheme = {
            "http": type("Pool", (urllib3.HTTPConnectionPool,), {"ConnectionCls": plain}),
            "https": type("TlsPool", (urllib3.HTTPSConnectionPool,), {"ConnectionCls": with_tls}),
        }
        return pool


def _redirect_target(url: str, location: str) -> str:
    try:
        # http.client has decoded the header as Latin-1, whatever its bytes were.
        target = urljoin(url, quote(location, encoding="latin-1", safe=string.punctuation))
    except ValueError:
        raise UrlError(_MALFORMED) from None

    scheme = target.partition(":")[0].lower()
    if scheme not in ("https", origin_of(url).scheme):
        raise UrlError(f"the server redirects to a less secure protocol, {scheme[:20]}, which is not https")
    return target
