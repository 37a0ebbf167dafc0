"""Pulls manifests and layers from a registry over HTTPS. Downloads are bounded, verified by digest, and resumable.

A team's pull is kept away from addresses that the team itself cannot reach. The agent pulls as root, which reaches
every port of every container. A team's own registry could send it there by a redirect or a login, and would learn the
answer.

Source: OCI distribution-spec ("Pull"); distribution's docs/spec/auth/token.md for bearer tokens; RFC 7235 for
challenges.
"""

import base64
import contextlib
import ipaddress
import math
import re
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from urllib.parse import urlencode, urlsplit

import msgspec
import urllib3
from msgspec.structs import replace

from mesos_actor.isolation.images.blob import digest_of, verified
from mesos_actor.isolation.images.challenges import parse_challenges
from mesos_actor.isolation.images.errors import ImageDenied, ImageError, from_os_error
from mesos_actor.isolation.images.logins import Login, login_advice
from mesos_actor.isolation.images.manifest import (
    INDEXES,
    MANIFESTS,
    MAX_INDEX_DEPTH,
    MAX_JSON_BYTES,
    Descriptor,
    Manifest,
    Platform,
    choose,
    decoded,
    own_platform,
    parse_document,
)
from mesos_actor.isolation.images.source import LayerBlob, Resolved, resolved
from mesos_actor.isolation.images.tar import ByteSource
from mesos_actor.isolation.outlet import Connect
from mesos_actor.isolation.pipeline.fetch_context import current_context
from mesos_actor.isolation.pipeline.helper_process import TEMPORARY_STATUSES, SourceAway
from mesos_actor.isolation.urls import (
    CheckPeer,
    IpAddress,
    ProxyRefusal,
    UntrustedCertificate,
    UrlError,
    UrlOpener,
    make_tls_context,
    origin_of,
)
from mesos_actor.protocol.fetching import READ_TIMEOUT_S
from mesos_actor.protocol.validation.image_reference import (
    DEFAULT_REGISTRY,
    ImageReference,
    ImageSummary,
    is_digest,
    parse_image_reference,
)
from mesos_actor.protocol.validation.network import is_loopback

DOCKER_HUB = "registry-1.docker.io"
"""The host that serves Docker Hub's registry API."""
CONNECT_TIMEOUT_S = 10.0
"""The timeout for connecting to a registry during a pull."""
LOOKUP_TIMEOUT_S = 10.0
"""The timeout for all HTTP requests of one image lookup together."""
LOOKUP_CONNECT_TIMEOUT_S = 3.0
"""The timeout for connecting to a registry during a lookup. Somebody waits for a lookup, and can do without it."""
MAX_TOKEN_BYTES = 1 << 20
"""The largest response with a bearer token that is accepted."""
LOOPBACK = ("localhost", "127.0.0.1", "[::1]")
"""Hosts that need no TLS, as in Docker."""

_NO_TLS = re.compile("WRONG_VERSION_NUMBER|record layer failure").search
"""A pattern for OpenSSL's errors about an answer in plain HTTP."""
_ACCEPT = ", ".join((*MANIFESTS, *INDEXES))


class RegistryOptions(msgspec.Struct, frozen=True):
    """The options for connecting to image registries."""

    insecure: tuple[str, ...] = ()
    """HOST or HOST:PORT of registries that may answer without TLS."""
    ca_file: Path | None = None
    """Certificates that are trusted in addition to the host's."""
    mirrors: Mapping[str, str] = {}
    """For a registry, the HOST[:PORT][/PATH] that is asked first."""
    timeout_s: float = math.inf
    """The timeout for all HTTP requests together. Only a lookup has such a limit."""
    closed_subnet: str = ""
    """The pull may not use an address of this subnet."""
    avoids_loopback: bool = False
    """Whether the pull may use the host's loopback only at the registry's own port."""
    connect: Connect | None = None
    """Opens the connections from a team's network, whose rules then replace the two above."""
    connect_timeout_s: float = CONNECT_TIMEOUT_S
    read_timeout_s: float = READ_TIMEOUT_S


class _Token(msgspec.Struct, frozen=True):
    token: str = ""
    access_token: str = ""


class _Problem(msgspec.Struct, frozen=True):
    code: str = ""
    message: str = ""


class _Problems(msgspec.Struct, frozen=True):
    errors: list[_Problem] = []


class RegistrySource:
    """A client that reads one image from an image registry. After `resolve`, several threads may read layers. Nothing
    is repeated here: a temporary error raises SourceAway, after which the same call can be made again.
    """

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
        self._opener = _make_opener(self._options, self._check_peer)
        current_context().on_cancel(self._opener.abort)
        self._mirror = _find_mirror(reference, self._options)
        self._uses_mirror = False

    def close(self) -> None:
        self._opener.close()
        if self._mirror is not None:
            self._mirror.close()

    # -- the image --------------------------------------------------------------------------------------------------

    def _choose_scheme(self) -> None:
        """Go on with plain HTTP if that is allowed and the registry has no TLS. Raises ImageError."""
        if not self._plain:
            return
        self.check()
        try:
            self._opener.open(f"https://{self._host}/v2/", {}, follows_redirects=False).close()
            self._use_scheme("https")  # an earlier attempt may have taken an outage for a lack of TLS
            self._plain = False
        except urllib3.exceptions.HTTPError, ProxyRefusal:  # many proxies tunnel only to port 443
            self._use_scheme("http")
        except UrlError as error:
            raise self.broken(error) from None

    def _use_scheme(self, scheme: str) -> None:
        self._base = urlsplit(self._base)._replace(scheme=scheme).geturl()

    def _ask[T](self, question: Callable[[RegistrySource], T]) -> T:
        """Return the mirror's answer or, without one, the registry's."""
        mirror_error: ImageError | SourceAway | None = None
        if self._mirror is not None:
            self._uses_mirror = True
            try:
                return question(self._mirror)
            except (ImageError, SourceAway) as error:
                mirror_error = error

        self._uses_mirror = False
        try:
            return question(self)
        except (ImageError, SourceAway) as error:
            if mirror_error is not None:
                error.args = (f"{error}; its mirror: {mirror_error}",)
            # Where only the mirror may be reached, the registry's error says nothing about the image.
            if isinstance(mirror_error, SourceAway) and not isinstance(error, ImageDenied | SourceAway):
                raise SourceAway(str(error).removeprefix(f"{self._what}: "), mirror_error.retry_after_s) from None
            raise

    def resolve(self) -> Resolved:
        return self._ask(RegistrySource._resolve)

    def _resolve(self) -> Resolved:
        self._choose_scheme()
        name = self._reference.digest or self._reference.tag
        for _ in range(MAX_INDEX_DEPTH):
            document = parse_document(self._manifest(name), self._what)
            if isinstance(document, Manifest):
                return resolved(self._config(document.config), document.layers, self._what)
            name = choose(document, own_platform(), self._what).digest
        raise ImageError(f"{self._what}: more than {MAX_INDEX_DEPTH} indexes inside each other")

    def digest(self, known_digest: str = "") -> str:
        """The digest that the tag names: that of the index, if the image has one. Returns `known_digest` instead if the
        registry still has that, with the same images: BuildKit puts a new attestation into every build's index."""
        return self._ask(partial(RegistrySource._choose_digest, known_digest=known_digest))

    def _choose_digest(self, known_digest: str) -> str:
        digest = self._tag_digest()
        if not is_digest(known_digest) or digest == known_digest:
            return digest
        try:
            return known_digest if self._images_of(known_digest) == self._images_of(digest) else digest
        except ImageError, SourceAway:  # the tag's own digest is never wrong
            return digest

    def _images_of(self, digest: str) -> set[tuple[str, Platform | None]]:
        document = parse_document(self._manifest(digest), self._what)
        if isinstance(document, Manifest):
            return {(digest, None)}
        return {(entry.digest, entry.platform) for entry in document if not entry.is_attestation}

    def _tag_digest(self) -> str:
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
        servers = [self._mirror, self] if self._mirror is not None and self._uses_mirror else [self]
        return contextlib.closing(_BlobStream(servers, layer.digest))

    def get_blob(self, digest: str, offset_bytes: int) -> urllib3.BaseHTTPResponse:
        """Like `get`, for a blob from this offset on. With the status 200, the server sends the whole blob."""
        if self._uses_mirror:  # so `resolve` has not asked this server
            self._choose_scheme()
        return self.get(f"{self._base}/blobs/{digest}", {"Range": f"bytes={offset_bytes}-"} if offset_bytes else {})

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
        if isinstance(error, UntrustedCertificate):
            return ImageError(f"{self._what}: {error}; an agent takes further CAs with --registry-ca")
        if isinstance(error, UrlError):
            return ImageError(f"{self._what}: {error}")

        cause = getattr(error.__cause__, "strerror", "") or error
        text = f"{self._host} cannot be reached or breaks off: {cause}"
        if _NO_TLS(str(error)):
            return ImageError(f"{self._what}: {text}; for plain HTTP, the agent needs --insecure-registries")
        return SourceAway(text)

    def _follow(self, url: str, headers: Mapping[str, str], method: str) -> urllib3.BaseHTTPResponse:
        """Send a request with the token, which only the registry gets."""
        sent = dict(headers)
        if self._authorization:
            sent["Authorization"] = self._authorization

        answer = self._request(url, sent, method)
        if answer.status == 401 and self._login and origin_of(answer.url or "") != origin_of(self._base):
            raise self._refusal(answer)  # its challenge could lead the password anywhere
        return answer

    def _request(self, url: str, headers: Mapping[str, str], method: str = "GET") -> urllib3.BaseHTTPResponse:
        self.check()
        try:
            return self._opener.open(url, headers, method)
        except (urllib3.exceptions.HTTPError, UrlError) as error:
            raise self.broken(error) from None

    def _check_peer(self, address: IpAddress, port: int) -> None:
        """Keep a team's pull from the containers' subnet and, if asked, from the loopback's other ports."""
        is_closed = address in ipaddress.ip_network(self._options.closed_subnet)
        if is_closed or (self._options.avoids_loopback and address.is_loopback and port != origin_of(self._base).port):
            raise UrlError(f"a team's pull may not connect to {address}, port {port}; use a published port")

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
        offered = parse_challenges(challenge)
        basic = ""
        if login := self._login:
            basic = "Basic " + base64.b64encode(f"{login.user}:{login.password}".encode()).decode()
        if "basic" in offered and "bearer" not in offered:
            if not basic:
                raise ImageDenied(f"{self._what}: {self._host} wants a user and a password; {login_advice(None)}", 401)
            return basic
        parameters = offered.get("bearer", {})
        realm = urlsplit(parameters.get("realm", ""))
        if realm.scheme not in ("https", "http") or not realm.netloc:
            raise ImageError(f"{self._what}: {self._host} wants an unknown kind of login: {challenge[:200]!r}")
        # A registry on loopback needs no consent for plain HTTP, so it must not lead the login onto a network.
        is_allowed = self._reference.registry in self._options.insecure or realm.netloc in self._options.insecure
        if realm.scheme != "https" and not (self._plain and (is_allowed or is_loopback(realm.hostname or ""))):
            raise ImageError(f"{self._what}: {self._host} wants us to log in without TLS, at {realm.netloc[:200]!r}")
        scope = parameters.get("scope") or f"repository:{self._reference.repository}:pull"
        query = urlencode({"service": parameters.get("service", ""), "scope": scope})
        url = realm._replace(query="&".join(filter(None, (realm.query, query)))).geturl()
        answer = self._request(url, {"Authorization": basic} if basic else {})
        if answer.status != 200:
            raise self._refusal(answer)
        with contextlib.closing(answer):
            told = decoded(self._body(answer, MAX_TOKEN_BYTES), _Token, f"{self._what}: token of {realm.netloc}")
        token = told.token or told.access_token
        if not token or not token.isascii() or not token.isprintable() or " " in token:
            raise ImageError(f"{self._what}: {realm.netloc[:200]} gives no token that could be used")
        return f"Bearer {token}"


def look_up_image(image: str, options: RegistryOptions, login: Login | None, known_digest: str = "") -> ImageSummary:
    """Ask the registry once for the digest of the image's tag or, if the image names its digest, for its VOLUME paths.
    `known_digest` is as in `RegistrySource.digest`. Raises ImageError, InvalidInput."""
    options = replace(
        options, timeout_s=LOOKUP_TIMEOUT_S, connect_timeout_s=LOOKUP_CONNECT_TIMEOUT_S, read_timeout_s=LOOKUP_TIMEOUT_S
    )
    reference = parse_image_reference(image)
    with contextlib.closing(RegistrySource(reference, options, login)) as source:
        try:
            if reference.digest:
                return ImageSummary(reference.digest, source.resolve().config.data_paths)
            return ImageSummary(source.digest(known_digest))
        except SourceAway as error:
            raise ImageError(f"image {str(reference)!r}: {error}") from None


class _BlobStream:
    """A layer download. After SourceAway, the next `read` resumes it. The digest is verified at the end.

    When one of `servers` fails, the next one goes on at the same byte.
    """

    def __init__(self, servers: Sequence[RegistrySource], digest: str) -> None:
        self._servers = deque(servers)
        self._digest = digest
        self._answer: urllib3.BaseHTTPResponse | None = None
        self._offset = 0

    def close(self) -> None:
        if self._answer is not None:
            self._answer.close()
            self._answer = None

    def read(self, size: int, /) -> bytes:
        errors: list[ImageError | SourceAway] = []
        while len(errors) < len(self._servers):
            try:
                return self._read_from(self._servers[0], size)
            except (ImageError, SourceAway) as error:
                errors.append(error)
                self._servers.rotate(-1)

        most_hopeful = next((error for error in errors if isinstance(error, SourceAway)), errors[-1])
        most_hopeful.args = ("; ".join(map(str, errors)),)
        raise most_hopeful

    def _read_from(self, server: RegistrySource, size: int) -> bytes:
        try:
            answer = self._answer or self._begin(server)
            data = answer.read(size, decode_content=False)
        except urllib3.exceptions.HTTPError as error:
            self.close()
            raise server.broken(error) from None
        self._offset += len(data)
        return data

    def _begin(self, server: RegistrySource) -> urllib3.BaseHTTPResponse:
        answer = self._answer = server.get_blob(self._digest, self._offset)
        if self._offset and answer.status == 200:  # no range support: skip the bytes already read
            left = self._offset
            while left and (data := answer.read(min(left, 1 << 20), decode_content=False)):
                current_context().check()
                left -= len(data)
        return answer


def _make_opener(options: RegistryOptions, check_peer: CheckPeer) -> UrlOpener:
    """Return a URL opener for these options. Raises ImageError."""
    try:
        tls = make_tls_context(options.ca_file) if options.ca_file is not None else None
    except OSError as error:
        raise from_os_error(f"the agent's --registry-ca {options.ca_file}", error) from None

    timeout = urllib3.Timeout(connect=options.connect_timeout_s, read=options.read_timeout_s)
    return UrlOpener(timeout, tls, options.connect, check_peer if options.closed_subnet else None)


def _find_mirror(reference: ImageReference, options: RegistryOptions) -> RegistrySource | None:
    """Return the same image at its registry's mirror. The registry's login is not meant for the mirror."""
    mirror = options.mirrors.get(reference.registry)
    if mirror is None:
        return None

    host, _, repository = f"{mirror}/{reference.repository}".partition("/")
    mirrored = replace(reference, registry=host, repository=repository)
    # A silent mirror must leave the registry some of a lookup's time.
    read_timeout_s = min(options.read_timeout_s, options.timeout_s / 2)
    return RegistrySource(mirrored, replace(options, mirrors={}, read_timeout_s=read_timeout_s))
