"""Pulls manifests and layers from a registry over HTTPS. Downloads are bounded, verified by digest, and resumable.

A team's pull is kept away from addresses that the team itself cannot reach. The agent pulls as root, which reaches
every port of every container. A team's own registry could send it there by a redirect or a login, and would learn the
answer.

Source: OCI distribution-spec ("Pull"); distribution's docs/spec/auth/token.md for bearer tokens; RFC 7235 for
challenges. urllib3 does the HTTP.
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import io
import ipaddress
import math
import re
import socket
import ssl
import time
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from typing import cast
from urllib.parse import urlencode, urljoin, urlsplit

import msgspec
import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import NewConnectionError

from ...protocol.fetching import READ_TIMEOUT_S
from ...protocol.validation.image_reference import (
    DEFAULT_REGISTRY,
    ImageReference,
    ImageSummary,
    is_digest,
    parse_image_reference,
)
from ..outlet import Connect
from ..pipeline.fetch_context import current_context
from ..pipeline.helper_process import TEMPORARY_STATUSES, SourceAway
from .blob import digest_of, verified
from .errors import ImageDenied, ImageError, from_os_error
from .logins import Login, login_advice
from .manifest import (
    INDEXES,
    MANIFESTS,
    MAX_INDEX_DEPTH,
    MAX_JSON_BYTES,
    Descriptor,
    Manifest,
    choose,
    decoded,
    own_platform,
    parse_document,
)
from .source import LayerBlob, Resolved, resolved
from .tar import ByteSource

MAX_HEAD_BYTES = 32 << 10
"""Limit on a response's status lines and headers. http.client allows 6 MiB, which take it minutes to parse."""


class _Head:
    """A response's file while its head is read."""

    def __init__(self, file: io.BufferedReader) -> None:
        self._file = file
        self._left_bytes = MAX_HEAD_BYTES

    def readline(self, size: int) -> bytes:
        line = self._file.readline(min(size, self._left_bytes + 1))
        self._left_bytes -= len(line)
        if self._left_bytes < 0:
            raise ImageError(f"the registry's answer has more than {MAX_HEAD_BYTES} bytes of headers")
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


def restrict(pool: urllib3.PoolManager, closed_subnet: str, loopback_port: int | None) -> None:
    """Make the pool's requests raise ImageError before they send anything to `closed_subnet` or, unless `loopback_port`
    is None, to another port of the loopback. It checks the connected address, so names and redirects are covered."""
    closed = ipaddress.ip_network(closed_subnet)

    class Checked(HTTPConnection):
        def _new_conn(self) -> socket.socket:
            connected = super()._new_conn()
            try:
                host, port, *_ = connected.getpeername()
                address = ipaddress.ip_address(host)
                address = getattr(address, "ipv4_mapped", None) or address
                if address in closed or (address.is_loopback and loopback_port not in (None, port)):
                    raise ImageError(f"a team's pull may not connect to {host}, port {port}; use a published port")
            except (ImageError, OSError):
                connected.close()
                raise
            return connected

    _use(pool, Checked)


def divert(pool: urllib3.PoolManager, connect: Connect) -> None:
    """Make the pool open all its connections with `connect`, also those to a proxy."""

    class Diverted(HTTPConnection):
        def _new_conn(self) -> socket.socket:
            try:
                return connect((self.host, self.port), urllib3.Timeout.resolve_default_timeout(self.timeout))
            except OSError as error:
                raise NewConnectionError(self, f"no connection from the team's network: {error}") from None

    _use(pool, Diverted)


def _use(pool: urllib3.PoolManager, plain: type[HTTPConnection]) -> None:
    plain.response_class = _Response
    tls = type("Tls", cast("tuple[type, ...]", (plain, HTTPSConnection)), {})
    pool.pool_classes_by_scheme = {
        "http": type("Pool", (urllib3.HTTPConnectionPool,), {"ConnectionCls": plain}),
        "https": type("TlsPool", (urllib3.HTTPSConnectionPool,), {"ConnectionCls": tls}),
    }


DOCKER_HUB = "registry-1.docker.io"
CONNECT_TIMEOUT_S = 10.0
LOOKUP_TIMEOUT_S = 10.0
LOOKUP_CONNECT_TIMEOUT_S = 3.0
"""Somebody waits for a lookup, and can do without it."""
MAX_REDIRECTS = 5
MAX_TOKEN_BYTES = 1 << 20
LOOPBACK = ("localhost", "127.0.0.1", "[::1]")
"""Hosts that need no TLS, as in Docker."""

_REDIRECTS = (301, 302, 303, 307, 308)
_PARAMETER = re.compile(r'\b(\w+)=(?:"([^"]*)"|([^\s,"]+))').finditer
_NO_TLS = re.compile("WRONG_VERSION_NUMBER|record layer failure").search
"""What OpenSSL says to an answer in plain HTTP."""
_ACCEPT = ", ".join((*MANIFESTS, *INDEXES))


class RegistryOptions(msgspec.Struct, frozen=True):
    """Connection options for registries."""

    insecure: tuple[str, ...] = ()
    """HOST or HOST:PORT of registries that may answer without TLS."""
    ca_file: Path | None = None
    """Certificates that are trusted in addition to the host's."""
    timeout_s: float = math.inf
    """For all requests together. Only a lookup has such a limit."""
    closed_subnet: str = ""
    """The pull may not use an address of this subnet."""
    avoids_loopback: bool = False
    """Whether the pull may use the host's loopback only at the registry's own port."""
    connect: Connect | None = None
    """Opens the connections from a team's network, whose rules then replace the two above."""
    connect_timeout_s: float = CONNECT_TIMEOUT_S


class _Token(msgspec.Struct, frozen=True):
    token: str = ""
    access_token: str = ""


class _Problem(msgspec.Struct, frozen=True):
    code: str = ""
    message: str = ""


class _Problems(msgspec.Struct, frozen=True):
    errors: list[_Problem] = []


class RegistrySource:
    """One image of a registry. After `resolve`, several threads may read layers. Nothing is repeated here: a temporary
    error raises SourceAway, after which the same call can be made again."""

    def __init__(
        self, reference: ImageReference, options: RegistryOptions | None = None, login: Login | None = None
    ) -> None:
        self._reference = reference
        self._options = options or RegistryOptions()
        self._login = login
        self._what = f"image {str(reference)!r}"
        host = reference.registry
        name = host.rpartition(":")[0] if re.search(r":\d+$", host) else host
        self._plain = host in self._options.insecure or name in LOOPBACK
        self._host = DOCKER_HUB if host == DEFAULT_REGISTRY else host
        self._base = f"https://{self._host}/v2/{reference.repository}"
        self._authorization = ""
        self._deadline_s = time.monotonic() + self._options.timeout_s
        self._pool = _pool(self._base, self._options)

    def close(self) -> None:
        self._pool.clear()

    # -- the image --------------------------------------------------------------------------------------------------

    def _choose_scheme(self) -> None:
        """Go on with plain HTTP if that is allowed and the registry has no TLS. Raises ImageError."""
        if not self._plain:
            return
        self.check()
        self._use_scheme("https")  # an earlier attempt may have taken an outage for a lack of TLS
        try:
            self._request(f"https://{self._host}/v2/", {}).close()
            self._plain = False
        except urllib3.exceptions.HTTPError:
            self._use_scheme("http")

    def _use_scheme(self, scheme: str) -> None:
        base = urlsplit(self._base)._replace(scheme=scheme).geturl()
        if base != self._base:
            self._pool.clear()
            self._base = base
            self._pool = _pool(base, self._options)

    def resolve(self) -> Resolved:
        self._choose_scheme()
        name = self._reference.digest or self._reference.tag
        for _ in range(MAX_INDEX_DEPTH):
            document = parse_document(self._manifest(name), self._what)
            if isinstance(document, Manifest):
                return resolved(self._config(document.config), document.layers, self._what)
            name = choose(document, own_platform(), self._what).digest
        raise ImageError(f"{self._what}: more than {MAX_INDEX_DEPTH} indexes inside each other")

    def digest(self) -> str:
        """The digest that the tag names: that of the index, if the image has several platforms."""
        self._choose_scheme()
        url = f"{self._base}/manifests/{self._reference.tag}"
        told = ""
        # Docker Hub counts a GET as a pull. But if the registry refuses, only a GET has the reason.
        with contextlib.suppress(ImageError), contextlib.closing(self.get(url, {"Accept": _ACCEPT}, "HEAD")) as answer:
            told = answer.headers.get("Docker-Content-Digest", "")
        if is_digest(told):
            return told

        manifest = self._manifest(self._reference.tag)
        parse_document(manifest, self._what)  # a proxy's page has a digest too
        return digest_of(manifest)

    def _manifest(self, name: str) -> bytes:
        with self._get(f"{self._base}/manifests/{name}", {"Accept": _ACCEPT}) as answer:
            data = self._body(answer, MAX_JSON_BYTES)
            digest = name if is_digest(name) else answer.headers.get("Docker-Content-Digest", "")
        return verified(data, digest, self._what) if digest else data

    def _config(self, descriptor: Descriptor) -> bytes:
        with self._get(f"{self._base}/blobs/{descriptor.digest}") as answer:
            data = self._body(answer, descriptor.size)
        return verified(data, descriptor.digest, f"{self._what}: configuration")

    def open(self, layer: LayerBlob) -> contextlib.AbstractContextManager[ByteSource]:
        return contextlib.closing(_BlobStream(self, f"{self._base}/blobs/{layer.digest}"))

    def _body(self, answer: urllib3.BaseHTTPResponse, max_bytes: int) -> bytes:
        """Read a whole response body of at most `max_bytes`. Raises ImageError."""
        try:
            data = b""
            while len(data) <= max_bytes and (piece := answer.read(max_bytes + 1 - len(data), decode_content=False)):
                data += piece
        except urllib3.exceptions.HTTPError as error:
            raise self.broken(error) from None
        if len(data) > max_bytes:
            raise ImageError(f"{self._what}: {self._host} sends more than the {max_bytes} bytes expected")
        return data

    # -- requests ---------------------------------------------------------------------------------------------------

    def _get(self, url: str, headers: Mapping[str, str] | None = None) -> contextlib.closing[urllib3.BaseHTTPResponse]:
        return contextlib.closing(self.get(url, headers or {}))

    def get(self, url: str, headers: Mapping[str, str], method: str = "GET") -> urllib3.BaseHTTPResponse:
        """GET `url`, with a token if required. Returns a 200 or 206 response, body unread. Raises ImageError."""
        answer = self._follow(url, headers, method)
        if answer.status == 401:
            challenge = answer.headers.get("WWW-Authenticate", "")
            answer.close()
            self._authorization = self._authorize(challenge)
            answer = self._follow(url, headers, method)
        if answer.status not in (200, 206):
            raise self._refusal(answer)
        return answer

    def check(self) -> None:
        if time.monotonic() > self._deadline_s:
            raise ImageError(f"{self._what}: {self._host} takes more than {self._options.timeout_s:g} s for it")

    def broken(self, error: Exception) -> ImageError | SourceAway:
        cause = getattr(error.__cause__, "strerror", "") or error
        text = f"{self._host} cannot be reached or breaks off: {cause}"
        if _NO_TLS(str(error)):
            return ImageError(f"{self._what}: {text}; for plain HTTP, the agent needs --insecure-registries")
        return SourceAway(text)

    def _follow(self, url: str, headers: Mapping[str, str], method: str) -> urllib3.BaseHTTPResponse:
        """Send a request and follow redirects; only the registry gets the token."""
        sent = dict(headers)
        if self._authorization:
            sent["Authorization"] = self._authorization
        for _ in range(MAX_REDIRECTS + 1):
            self.check()
            try:
                answer = self._request(url, sent, method)
            except urllib3.exceptions.HTTPError as error:
                raise self.broken(error) from None
            if answer.status == 401 and self._login and urlsplit(url).netloc != self._host:
                raise self._refusal(answer)  # its challenge could lead the password anywhere
            location = answer.headers.get("Location", "")
            if answer.status not in _REDIRECTS or not location:
                return answer
            answer.close()
            url = urljoin(url, location)
            parts = urlsplit(url)
            if parts.scheme != "https" and not (self._plain and parts.scheme == "http"):
                raise ImageError(f"{self._what}: {self._host} redirects to {url[:200]!r}, which is not https")
            if parts.netloc != urlsplit(self._base).netloc:
                sent.pop("Authorization", None)
        raise ImageError(f"{self._what}: {self._host} redirects more than {MAX_REDIRECTS} times")

    def _request(self, url: str, headers: Mapping[str, str], method: str = "GET") -> urllib3.BaseHTTPResponse:
        try:
            return self._pool.request(
                method,
                url,
                headers=headers,
                redirect=False,
                retries=False,
                preload_content=False,
                decode_content=False,
                timeout=urllib3.Timeout(connect=self._options.connect_timeout_s, read=READ_TIMEOUT_S),
            )
        except urllib3.exceptions.SSLError as error:
            if isinstance(cause := error.args[0], ssl.SSLCertVerificationError):
                text = f"the certificate of {urlsplit(url).netloc[:200]} is not trusted: {cause}"
                raise ImageError(f"{self._what}: {text}; an agent takes further CAs with --registry-ca") from None
            raise

    def _refusal(self, answer: urllib3.BaseHTTPResponse) -> ImageError | SourceAway:
        status = answer.status
        text = ""
        with contextlib.suppress(ImageError, SourceAway), contextlib.closing(answer):
            problems = decoded(self._body(answer, 1 << 16), _Problems, "").errors
            text = "; ".join(problem.message or problem.code for problem in problems)[:500]
        if status in (401, 403):
            text = f"{text or 'not allowed'}; {login_advice(self._login)}"
        text = f"{self._host} answers {status}: {text or answer.reason or 'no reason given'}"
        if status in TEMPORARY_STATUSES:
            asked_s = answer.headers.get("Retry-After", "")
            return SourceAway(text, int(asked_s[:9]) if asked_s.isdecimal() else 0)

        text = f"{self._what}: {text}"
        return ImageDenied(text, status) if status in (401, 403, 404) else ImageError(text)

    def _authorize(self, challenge: str) -> str:
        """Answer the challenge and return the Authorization header for further requests. Raises ImageError."""
        scheme, _, rest = challenge.partition(" ")
        basic = ""
        if login := self._login:
            basic = "Basic " + base64.b64encode(f"{login.user}:{login.password}".encode()).decode()
        if scheme.lower() == "basic":
            if not basic:
                raise ImageDenied(f"{self._what}: {self._host} wants a user and a password; {login_advice(None)}", 401)
            return basic
        parameters = {match[1].lower(): match[2] or match[3] or "" for match in _PARAMETER(rest[:10_000])}
        realm = urlsplit(parameters.get("realm", ""))
        if scheme.lower() != "bearer" or realm.scheme not in ("https", "http") or not realm.netloc:
            raise ImageError(f"{self._what}: {self._host} wants an unknown kind of login: {challenge[:200]!r}")
        if realm.scheme != "https" and not self._plain:
            raise ImageError(f"{self._what}: {self._host} wants us to log in without TLS, at {realm.netloc[:200]!r}")
        scope = parameters.get("scope") or f"repository:{self._reference.repository}:pull"
        query = urlencode({"service": parameters.get("service", ""), "scope": scope})
        url = realm._replace(query="&".join(filter(None, (realm.query, query)))).geturl()
        try:
            answer = self._request(url, {"Authorization": basic} if basic else {})
        except urllib3.exceptions.HTTPError as error:
            raise self.broken(error) from None
        if answer.status != 200:
            raise self._refusal(answer)
        with contextlib.closing(answer):
            told = decoded(self._body(answer, MAX_TOKEN_BYTES), _Token, f"{self._what}: token of {realm.netloc}")
        token = told.token or told.access_token
        if not token or not token.isascii() or not token.isprintable() or " " in token:
            raise ImageError(f"{self._what}: {realm.netloc[:200]} gives no token that could be used")
        return f"Bearer {token}"


def look_up_image(image: str, options: RegistryOptions, login: Login | None) -> ImageSummary:
    """Ask the registry once for the digest of the image's tag or, if the image names its digest, for its VOLUME paths.
    Raises ImageError, InvalidInput."""
    options = msgspec.structs.replace(options, timeout_s=LOOKUP_TIMEOUT_S, connect_timeout_s=LOOKUP_CONNECT_TIMEOUT_S)
    reference = parse_image_reference(image)
    with contextlib.closing(RegistrySource(reference, options, login)) as source:
        try:
            if reference.digest:
                return ImageSummary(reference.digest, source.resolve().config.data_paths)
            return ImageSummary(source.digest())
        except SourceAway as error:
            raise ImageError(f"image {str(reference)!r}: {error}") from None


class _BlobStream:
    """A layer download. After SourceAway, the next `read` resumes it. The digest is verified at the end."""

    def __init__(self, registry: RegistrySource, url: str) -> None:
        self._registry = registry
        self._url = url
        self._answer: urllib3.BaseHTTPResponse | None = None
        self._offset = 0

    def close(self) -> None:
        if self._answer is not None:
            self._answer.close()
            self._answer = None

    def read(self, size: int, /) -> bytes:
        try:
            answer = self._answer or self._begin()
            data = answer.read(size, decode_content=False)
        except urllib3.exceptions.HTTPError as error:
            self.close()
            raise self._registry.broken(error) from None
        self._offset += len(data)
        return data

    def _begin(self) -> urllib3.BaseHTTPResponse:
        headers = {"Range": f"bytes={self._offset}-"} if self._offset else {}
        answer = self._answer = self._registry.get(self._url, headers)
        if self._offset and answer.status == 200:  # no range support: skip the bytes already read
            left = self._offset
            while left and (data := answer.read(min(left, 1 << 20), decode_content=False)):
                current_context().check()
                left -= len(data)
        return answer


def _pool(url: str, options: RegistryOptions) -> urllib3.PoolManager:
    """A connection pool for the registry, using the proxy set in the environment."""
    parts = urlsplit(url)
    proxy = urllib.request.getproxies().get(parts.scheme)
    if proxy and urllib.request.proxy_bypass(parts.netloc):
        proxy = None
    context = None
    if options.ca_file is not None:
        context = ssl.create_default_context()
        try:
            context.load_verify_locations(options.ca_file)
        except OSError as error:
            raise from_os_error(f"the agent's --registry-ca {options.ca_file}", error) from None
    pool = urllib3.ProxyManager(proxy, ssl_context=context) if proxy else urllib3.PoolManager(ssl_context=context)
    if options.connect is not None:
        divert(pool, options.connect)
    elif options.closed_subnet and not proxy:
        own_port = parts.port or (443 if parts.scheme == "https" else 80)
        restrict(pool, options.closed_subnet, own_port if options.avoids_loopback else None)
    return pool
