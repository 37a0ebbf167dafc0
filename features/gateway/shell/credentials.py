"""Authentication of HTTP clients, as the same principals that ZeroMQ clients have.

A program's secret has the form `NAME.RANDOM`, and the registry holds its digest. A client sends the secret as the
password of NAME (Basic) or as a token (Bearer). A client without credentials is authenticated only
by a trust rule, which the operator must give. Loopback is not trusted by default: proxies, forwarded ports and confined
tasks also connect from there, often as root.
"""

import base64
import errno
import ipaddress
import os
import re
import secrets
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from mesos_actor.protocol.errors import ConfigError, SecurityError
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.keys import NAME_ADVICE, is_http_user, secret_digest
from mesos_actor.protocol.messages.access import HttpSecret
from mesos_actor.transport.security import ANONYMOUS
lazy from mesos_actor.features.gateway.shell.http_connection import HttpConnection

Network = ipaddress.IPv4Network | ipaddress.IPv6Network

SASL_SUFFIX = ".sasl"
"""The suffix of the file that holds a principal's SASL secret."""
SECRET_BYTES = 32
"""The number of random bytes in a new secret."""
MAX_SASL_FILE_BYTES = 256
"""The most bytes that are read of a SASL file."""
NOBODY = Principal("")
"""The principal of an unauthenticated client."""
PROXY_HEADERS = frozenset({"forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-real-ip"})
"""Headers which show that the connection's source address is a proxy's and not the client's."""


def new_secret(name: str) -> str:
    """Return a random secret that begins with `name`. It admits nobody until its digest is registered."""
    return f"{name}.{secrets.token_urlsafe(SECRET_BYTES)}"


def store_sasl_secret(authorized: Path, name: str, secret: str) -> None:
    """Write the file from which a gateway reads the secret itself, as CRAM-MD5 needs. Raises SecurityError."""
    path = authorized / f"{name}{SASL_SUFFIX}"
    try:
        authorized.mkdir(mode=0o700, exist_ok=True)
        path.unlink(missing_ok=True)
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            os.fchown(file.fileno(), authorized.stat().st_uid, -1)  # root may write for the masters' user
            file.write(f"{secret}\n")
    except OSError as error:
        raise SecurityError(f"{path} cannot be written: {error.strerror}") from error


def parse_trust(where: str, rule: str) -> tuple[Principal, Network]:
    """Parse a trust rule, `NAME=NETWORK`. Raises ConfigError that names the setting `where`."""
    name, _, network = rule.partition("=")
    try:
        parsed = ipaddress.ip_network(network)
    except ValueError:
        raise ConfigError(
            f"{where}: {rule!r} is not NAME=NETWORK; write marathon=10.0.0.7 or spark=10.1.0.0/16"
        ) from None
    if not is_http_user(name):
        raise ConfigError(f"{where}: {name!r} cannot be the name of a user; {NAME_ADVICE}")
    return Principal(name), parsed


class Credentials:
    """Authenticates HTTP requests by the `registered` secrets and by the `trust` rules, of which the first match
    counts.

    With `authorized` None the cluster has no keys: clients on loopback are `anonymous`, and all others are refused.
    `hostnames` are the DNS names of this server. `registered` returns None until the leader has been heard.
    """

    def __init__(
        self,
        authorized: Path | None,
        trust: Iterable[str] = (),
        hostnames: Iterable[str] = (),
        registered: Callable[[], tuple[HttpSecret, ...] | None] = lambda: (),
    ) -> None:
        self._registered = registered
        self._indexed: tuple[HttpSecret, ...] | None = None
        self._by_digest: dict[str, HttpSecret] = {}
        self._authorized = authorized
        #: The files as last read, used while a shortage of descriptors or memory prevents reading.
        self._contents: dict[str, bytes] = {}
        self._hostnames = {"", "localhost", *(name.lower() for name in hostnames)}
        self._trust = [parse_trust("http_trust", rule) for rule in trust]
        if authorized is None:
            self._trust = [(ANONYMOUS, ipaddress.ip_network(network)) for network in ("127.0.0.0/8", "::1")]

    def __call__(self, headers: Mapping[str, str], connection: HttpConnection) -> Principal:
        """Return the request's principal; empty if credentials are missing or wrong."""
        if self._authorized is None or "authorization" not in headers:
            return self._by_address(headers, connection.peer[0])
        secret = _secret_in(headers["authorization"])
        known = self._find(secret)
        if known is None:
            return NOBODY
        is_programs = known.kind == "http" and secret.rpartition(".")[0] == known.user
        return known.user if is_programs or known.kind == "session" else NOBODY

    @property
    def is_ready(self) -> bool:
        """Whether the registered secrets are known, so that any other secret is wrong."""
        return self._authorized is None or self._registered() is not None

    def _find(self, secret: str) -> HttpSecret | None:
        registered = self._registered()
        if registered is not self._indexed:
            self._indexed = registered
            self._by_digest = {known.digest: known for known in registered or ()}
        # A malformed header gives an empty secret, whose digest any user could register as a session.
        return self._by_digest.get(secret_digest(secret)) if secret else None

    def sasl_secret(self, name: str) -> bytes:
        """Return the principal's SASL secret; empty unless it is both in its file and registered."""
        secret = self._read_sasl_file(name)
        known = self._find(secret)
        return secret.encode() if known is not None and (known.user, known.kind) == (name, "sasl") else b""

    def has_sasl(self) -> bool:
        """Return whether any principal has a SASL secret."""
        return self._authorized is not None and any(self._authorized.glob(f"*{SASL_SUFFIX}"))

    def _read_sasl_file(self, name: str) -> str:
        """Return the contents of the principal's SASL file; empty if there is none."""
        if self._authorized is None or not is_http_user(name):
            return ""
        name += SASL_SUFFIX
        try:
            # Read every time, so that a new connection cannot use a replaced or deleted secret.
            descriptor = os.open(f"{self._authorized}/{name}", os.O_RDONLY)
            try:
                self._contents[name] = os.read(descriptor, MAX_SASL_FILE_BYTES).strip()
            finally:
                os.close(descriptor)
        except OSError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE, errno.ENOMEM):
                self._contents.pop(name, None)
        return self._contents.get(name, b"").decode(errors="replace")

    def _by_address(self, headers: Mapping[str, str], peer: str) -> Principal:
        source = _ip_address(peer)
        if source is None or not PROXY_HEADERS.isdisjoint(headers):
            return NOBODY
        # With DNS rebinding a browser sends another site's requests from a trusted address, under that site's name.
        host = re.sub(r":\d+$", "", headers.get("host", "")).strip("[]").lower()
        if host not in self._hostnames and _ip_address(host) is None:
            return NOBODY
        return next((name for name, network in self._trust if source in network), NOBODY)


def _secret_in(authorization: str) -> str:
    """Return the secret in an Authorization header; empty if the header is malformed or names another user."""
    scheme, _, value = authorization.partition(" ")
    if scheme.lower() != "basic":
        return value.strip() if scheme.lower() == "bearer" else ""
    try:
        user, _, secret = base64.b64decode(value).decode().partition(":")
    except ValueError:
        return ""
    return secret if secret.rpartition(".")[0] == user else ""


def _ip_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
