"""SASL CRAM-MD5 (RFC 2195), with which Mesos' native scheduler driver proves its credential.

    driver                                 gateway
    AuthenticateMessage               ──▶
                                      ◀──  AuthenticationMechanismsMessage
    AuthenticationStartMessage        ──▶
                                      ◀──  AuthenticationStepMessage(challenge)
    AuthenticationStepMessage(digest) ──▶
                                      ◀──  AuthenticationCompletedMessage, or AuthenticationFailedMessage

Success authenticates the TCP connection that carried the exchange; the driver sends its calls on the same connection.
When that connection closes, as after a revocation, the driver's framework is disconnected.
Source: Mesos src/authentication/cram_md5/authenticatee.cpp.
"""

import hmac
import re
import secrets
from collections import Counter
from collections.abc import Mapping

import msgspec

from mesos_actor.features.gateway.answers import HTTP, CallError
from mesos_actor.features.gateway.shell.credentials import PROXY_HEADERS, Credentials
from mesos_actor.features.gateway.shell.driver_marks import DriverMarks
from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.http_connection import HttpConnection
from mesos_actor.features.gateway.shell.http_exchange import Exchange
from mesos_actor.features.gateway.shell.http_server import HttpServer
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import read_protobuf, write_protobuf
from mesos_actor.features.mesos_api.scheduler.event_channels import LIBPROCESS
from mesos_actor.features.mesos_api.scheduler.native_drivers import PEER as DRIVER
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.http import ClosePeer, HttpResponse, PeerGone, PeerMessage
from mesos_actor.protocol.validation.network import MAX_PORT
from mesos_actor.transport.security import ANONYMOUS

PREFIX = "/master/mesos.internal.Authenticat"
"""The start of the paths of a driver's authentication messages."""
MECHANISM = "CRAM-MD5"
"""The only SASL mechanism that the gateway offers."""
MAX_MESSAGE_BYTES = 1 << 10
"""The most bytes that are read of an authentication message."""
MAX_DRIVERS = 64
"""Limit on the drivers of one connection. The one that has been silent longest is disconnected."""
MAX_ATTEMPTS = 100
"""Limit on the attempts to authenticate from one IP address between two reviews (REVIEW_S). Each makes the gateway
connect to the driver. Above it, each connection still has one, because other teams' tasks share a driver's address and
can claim its name.
"""
PEER = re.compile(r"crammd5[-_]authenticatee\([0-9]{1,10}\)@([0-9a-fA-F.:\[\]]{2,45}):([0-9]{1,5})")
"""The pattern of the pid from which a driver authenticates."""


class _Attempt(msgspec.Struct):
    peer: str
    challenge: bytes = b""


class SaslServer(HttpServer):
    """The HTTP server of a master's gateway. It serves SASL itself, so that no actor sees a secret."""

    def __init__(self, credentials: Credentials, queue: FairQueue | None = None) -> None:
        super().__init__("", 0, self._principal_of, queue or FairQueue())
        self._secrets = credentials
        self.marks = DriverMarks()
        #: At most one for each connection, so the limits on connections also bound the connections to drivers.
        self._pending: dict[HttpConnection, _Attempt] = {}
        #: The principal and the secret that each connection has proved.
        self._proved: dict[HttpConnection, tuple[Principal, bytes]] = {}
        #: The drivers of each such connection, as the messages that disconnect them; and each driver's connection.
        self._drivers: dict[HttpConnection, dict[PeerGone, None]] = {}
        self._connection_of: dict[PeerGone, HttpConnection] = {}
        #: Refusals since the last review, by text. A driver discards responses, so only the log can show them.
        self._refusals: Counter[str] = Counter()
        self._attempts: Counter[str] = Counter()
        #: The open connections that have made an attempt since the last review.
        self._attempted: set[HttpConnection] = set()

    def _review(self) -> None:
        self._attempts.clear()
        self._attempted.clear()
        while self._refusals:
            text, count = self._refusals.popitem()
            self._outlet.log("sasl_refused", "warning", text=text, count=count)
        super()._review()

    def _principal_of(self, headers: Mapping[str, str], connection: HttpConnection) -> Principal:
        if connection not in self._proved:
            return self._secrets(headers, connection)
        name, secret = self._proved[connection]
        return name if self._secrets.sasl_secret(name) == secret else Principal("")

    def identify(self, exchange: Exchange) -> Principal:
        if exchange.path.startswith(PREFIX):
            exchange.unauthenticated_body_bytes = MAX_MESSAGE_BYTES
        return super().identify(exchange)

    def closed(self, connection: HttpConnection) -> None:
        super().closed(connection)
        self._proved.pop(connection, None)
        self._attempted.discard(connection)
        self._finish(connection)
        self._disconnect_drivers(connection)

    def _disconnect_drivers(self, connection: HttpConnection, keep: int = 0) -> None:
        drivers = self._drivers[connection] if keep else self._drivers.pop(connection, {})
        while len(drivers) > keep:
            gone = next(iter(drivers))
            del drivers[gone], self._connection_of[gone]
            self._outlet.send(self.actor, gone)

    def _note_driver(self, connection: HttpConnection, gone: PeerGone) -> None:
        if gone in self._connection_of:
            del self._drivers[self._connection_of[gone]][gone]
        self._connection_of[gone] = connection
        self._drivers.setdefault(connection, {})[gone] = None
        self._disconnect_drivers(connection, keep=MAX_DRIVERS)

    def dispatch(self, exchange: Exchange) -> None:
        connection = exchange.connection
        if not exchange.path.startswith(PREFIX):
            if exchange.principal and DRIVER.fullmatch(driver := exchange.headers.get("libprocess-from", "")):
                self.marks.note(connection, driver)
                if connection in self._proved:
                    self._note_driver(connection, PeerGone(driver, exchange.principal))
            super().dispatch(exchange)
            return
        if not self._secrets.is_ready:  # a driver tries again after silence, but gives up after a refusal
            self._outlet.send(HTTP, HttpResponse(exchange.id, 503))
            return
        try:
            self._step(connection, exchange)
            response = HttpResponse(exchange.id, 202)
        except CallError as error:
            self._post(connection, "Failed")
            self._finish(connection)
            self._refusals[str(error)] += 1
            response = HttpResponse(exchange.id, 403, body=str(error).encode())
        self._outlet.send(HTTP, response)

    def _step(self, connection: HttpConnection, exchange: Exchange) -> None:
        """Answer one message. Raises CallError, whose text holds nothing that the client has chosen."""
        kind = exchange.path.removeprefix("/master/")
        pending = self._pending.get(connection)
        if kind == "mesos.internal.AuthenticateMessage":
            self._finish(connection)
            self._attempts[connection.peer[0]] += 1
            if self._attempts[connection.peer[0]] > MAX_ATTEMPTS and connection in self._attempted:
                raise CallError(403, "Too many SASL attempts came from this address; retry in a few seconds")
            self._attempted.add(connection)
            driver = self._peer_of(connection, exchange)
            self.marks.note(connection, driver)
            self._pending[connection] = _Attempt(driver)
            self._post(connection, "Mechanisms", {"mechanisms": [MECHANISM]})
        elif pending is None:
            raise CallError(403, "SASL did not begin on this connection; restart the scheduler while its master runs")
        elif kind == "mesos.internal.AuthenticationStartMessage" and not pending.challenge:
            if read_protobuf(kind, bytes(exchange.body[:MAX_MESSAGE_BYTES]))["mechanism"] != MECHANISM:
                raise CallError(403, f"The only SASL mechanism is {MECHANISM}")
            pending.challenge = f"<{secrets.token_hex(16)}@mesos-actor>".encode()
            self._post(connection, "Step", {"data": pending.challenge})
        elif kind == "mesos.internal.AuthenticationStepMessage" and pending.challenge:
            if exchange.principal != ANONYMOUS:
                response = read_protobuf(kind, bytes(exchange.body[:MAX_MESSAGE_BYTES]))["data"]
                proof = self._verified(pending.challenge, response)
                if self._proved.get(connection) != proof:
                    self._disconnect_drivers(connection)  # the earlier secret is no longer reviewed
                self._proved[connection] = proof
            self._post(connection, "Completed")
            self._finish(connection, has_succeeded=True)
        else:
            raise CallError(403, "The SASL messages are out of order")

    def _peer_of(self, connection: HttpConnection, exchange: Exchange) -> str:
        if exchange.principal != ANONYMOUS and not self._secrets.has_sasl():
            raise CallError(403, "No principal has a SASL secret; create one with `mesos-actor init --sasl NAME`")
        # Other clients may share a proxy's connection. A driver sends an empty Host, which no browser can do.
        if exchange.headers.get("host") or not PROXY_HEADERS.isdisjoint(exchange.headers):
            raise CallError(403, "SASL needs a direct connection from a native driver")
        found = PEER.fullmatch(exchange.headers.get("libprocess-from", ""))
        if found is None or found[1].strip("[]") != connection.peer[0] or not 0 < int(found[2]) <= MAX_PORT:
            raise CallError(403, "Libprocess-From is not an authenticatee at the client's address; set LIBPROCESS_IP")
        return found[0]

    def _verified(self, challenge: bytes, response: bytes) -> tuple[Principal, bytes]:
        user, _, digest = response.rpartition(b" ")
        name = Principal(user.decode("ascii", "replace"))
        secret = self._secrets.sasl_secret(name)
        if not hmac.compare_digest(hmac.new(secret, challenge, "md5").hexdigest().encode(), digest) or not secret:
            raise CallError(403, "The principal or the secret is wrong; use one of `mesos-actor init --sasl NAME`")
        return name, secret

    def _post(self, connection: HttpConnection, step: str, body: Json | None = None) -> None:
        if connection in self._pending:
            name = f"mesos.internal.Authentication{step}Message"
            peer = self._pending[connection].peer
            data = b"" if body is None else write_protobuf(name, body)
            self._outlet.send(LIBPROCESS, PeerMessage(peer, f"master@{connection.here}", name, data))

    def _finish(self, connection: HttpConnection, has_succeeded: bool = False) -> None:
        if connection in self._pending:
            # Otherwise a flood of attempts would use up this host's ephemeral ports.
            reset = not has_succeeded and self._attempts[connection.peer[0]] > MAX_ATTEMPTS
            self._outlet.send(LIBPROCESS, ClosePeer(self._pending.pop(connection).peer, reset))
