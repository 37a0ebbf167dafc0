"""Authentication of HTTP clients, as the same principals that ZeroMQ clients have.

A secret has the form `NAME.RANDOM`, and `authorized/NAME.http` in the key directory holds its digest. A client sends
the secret as the password of NAME (Basic) or as a token (Bearer). A client without credentials is authenticated only
by a trust rule, which the operator must give. Loopback is not trusted by default: proxies, forwarded ports and confined
tasks also connect from there, often as root.
"""

from __future__ import annotations

import base64
import errno
import hashlib
import hmac
import ipaddress
import os
import re
import secrets
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from ....protocol.errors import ConfigError, SecurityError
from ....protocol.ids import Principal
from ....protocol.keys import PRINCIPAL_NAME
from ....transport.security import ANONYMOUS, CLUSTER, RESERVED_PRINCIPALS

if TYPE_CHECKING:
    from .http_connection import HttpConnection

Network = ipaddress.IPv4Network | ipaddress.IPv6Network

SUFFIX = ".http"
SASL_SUFFIX = ".sasl"
SECRET_BYTES = 32
MAX_DIGEST_BYTES = 256
NOBODY = Principal("")
NAME_ADVICE = "use letters, digits and . _ @ -, and neither 'local' nor 'anonymous'"
PROXY_HEADERS = frozenset({"forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-real-ip"})
"""Headers which show that the connection's source address is a proxy's and not the client's."""


def create_secret(authorized: Path, name: str, suffix: str = SUFFIX) -> str:
    """Create and return the secret of principal `name`, replacing its previous one. Only the digest is stored,
    except with SASL_SUFFIX: CRAM-MD5 needs the secret itself.

    Raises SecurityError for an invalid name, or if the file cannot be written.
    """
    if not _is_principal(name):
        raise SecurityError(f"{name!r} cannot be the name of a user: {NAME_ADVICE}")
    secret = f"{name}.{secrets.token_urlsafe(SECRET_BYTES)}"
    path = authorized / f"{name}{suffix}"
    try:
        authorized.mkdir(mode=0o700, exist_ok=True)
        if suffix == SASL_SUFFIX:
            path.unlink(missing_ok=True)
            path.touch(0o600, exist_ok=False)
        path.write_bytes((secret.encode() if suffix == SASL_SUFFIX else _digest(secret)) + b"\n")
    except OSError as error:
        raise SecurityError(f"{path} cannot be written: {error.strerror}") from error
    return secret


def parse_trust(where: str, rule: str) -> tuple[Principal, Network]:
    """Parse a trust rule, `NAME=NETWORK`. Raises ConfigError that names the setting `where`."""
    name, _, network = rule.partition("=")
    try:
        parsed = ipaddress.ip_network(network)
    except ValueError:
        raise ConfigError(
            f"{where}: {rule!r} is not NAME=NETWORK; write marathon=10.0.0.7 or spark=10.1.0.0/16"
        ) from None
    if not _is_principal(name):
        raise ConfigError(f"{where}: {name!r} cannot be the name of a user; {NAME_ADVICE}")
    return Principal(name), parsed


class Credentials:
    """Authenticates requests by the secrets in `authorized` and by the `trust` rules, of which the first match counts.

    With `authorized` None the cluster has no keys: clients on loopback are `anonymous`, and all others are refused.
    `hostnames` are the DNS names of this server.
    """

    def __init__(self, authorized: Path | None, trust: Iterable[str] = (), hostnames: Iterable[str] = ()) -> None:
        self._authorized = authorized
        #: The files as last read, used while a shortage of descriptors or memory prevents reading.
        self._digests: dict[str, bytes] = {}
        self._hostnames = {"", "localhost", *(name.lower() for name in hostnames)}
        self._trust = [parse_trust("http_trust", rule) for rule in trust]
        if authorized is None:
            self._trust = [(ANONYMOUS, ipaddress.ip_network(network)) for network in ("127.0.0.0/8", "::1")]

    def __call__(self, headers: Mapping[str, str], connection: HttpConnection) -> Principal:
        """Return the request's principal; empty if credentials are missing or wrong."""
        if self._authorized is None or "authorization" not in headers:
            return self._by_address(headers, connection.peer[0])
        secret = _secret_in(headers["authorization"])
        name = secret.rpartition(".")[0]
        return Principal(name) if hmac.compare_digest(self.stored(name, SUFFIX), _digest(secret)) else NOBODY

    def has_sasl(self) -> bool:
        """Return whether any principal has a SASL secret."""
        return self._authorized is not None and any(self._authorized.glob(f"*{SASL_SUFFIX}"))

    def stored(self, name: str, suffix: str) -> bytes:
        """Return the contents of the principal's file with this suffix; empty if there is none."""
        if self._authorized is None or not _is_principal(name):
            return b""
        name += suffix
        try:
            # Read every time, so that a new connection cannot use a replaced or deleted secret.
            descriptor = os.open(f"{self._authorized}/{name}", os.O_RDONLY)
            try:
                self._digests[name] = os.read(descriptor, MAX_DIGEST_BYTES).strip()
            finally:
                os.close(descriptor)
        except OSError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE, errno.ENOMEM):
                self._digests.pop(name, None)
        return self._digests.get(name, b"")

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


def _is_principal(name: str) -> bool:
    return PRINCIPAL_NAME.fullmatch(name) is not None and (name == CLUSTER or name not in RESERVED_PRINCIPALS)


def _digest(secret: str) -> bytes:
    """A secret has 256 random bits, so it needs neither a salt nor a slow hash."""
    return hashlib.sha256(secret.encode()).hexdigest().encode()


def _ip_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
