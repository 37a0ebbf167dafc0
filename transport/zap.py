"""Authenticates connections with ZAP, ZeroMQ's authentication protocol (rfc.zeromq.org/spec/27), on our own loop.

Default deny: ZeroMQ refuses a connection with an unknown key before we see any of its frames. Each transport has its
own ZeroMQ context, and so its own list of keys.
"""

import asyncio
import os
from collections import Counter
from collections.abc import Callable, Mapping
from pathlib import Path

import zmq
from zmq.utils import z85

from mesos_actor.protocol.errors import SecurityError
from mesos_actor.protocol.ids import ContainerId, Principal
from mesos_actor.protocol.ownership import BANNED
from mesos_actor.protocol.validation.network import unmapped
from mesos_actor.transport.key_ring import KeyRing
from mesos_actor.transport.security import AGENT_SUFFIX, CLUSTER, Keys, executor_keys, read_authorized

MAX_UNKNOWN_KEYS = 1_000
"""Each refused key is logged once. Beyond this many keys, refusals are only counted."""

KEY_CHARS = 40
"""The length of a CURVE key in Z85."""
ZAP_ADDRESS = "inproc://zeromq.zap.01"
"""The endpoint to which ZeroMQ sends its authentication requests."""
_UNIX = b"localhost:"  # followed by the relaying process's user, group and pid; other addresses are numeric
_PARTS = 8  # routing id, empty, version, request id, domain, address, identity, mechanism; then the credentials
_TURN = 64  # handshakes answered before yielding to the loop; each costs the peer a Curve25519 exchange
_CHECK_S = 1.0  # a revoked key is detected on open connections within this time
_PAUSE_AFTER_SCAN = 9  # times the scan's duration: limits scanning to 10% of a CPU with many keys and handshakes

Report = Callable[[str, Mapping[str, object]], None]
"""A callback `(event, fields)` for events that an operator should know of."""


class Authenticator:
    """Maps public keys to principals and answers the ZAP request for each connection."""

    def __init__(
        self,
        context: zmq.Context[zmq.Socket[bytes]],
        ring: KeyRing,
        max_executors: int,
        counters: Counter[str],
        report: Report,
        on_changed: Callable[[], None],
    ) -> None:
        """`on_changed` is called when keys may have been revoked."""
        self._ring = ring
        keys = ring.keys
        self._directory = keys.authorized
        self._max_executors = max_executors
        self._counters = counters
        self._report = report
        self._on_changed = on_changed
        #: Public key -> container, and the other way round.
        self._executors: dict[bytes, ContainerId] = {}
        self._public_keys: dict[ContainerId, set[bytes]] = {}
        #: Those that are derived from the process's own key.
        self._unseeded: set[bytes] = set()
        #: Public key -> client, as the directory was at `_authorized_stamp`.
        self._authorized: dict[bytes, Principal] = {}
        self.on_authorized: Callable[[], None] = lambda: None
        """Is called when the files under `authorized` have changed."""
        #: Public key -> principal, from the registry.
        self._registered: Mapping[bytes, Principal] = {}
        self._authorized_stamp = 0
        self._next_scan_s = 0.0
        #: Public key -> principal, for the scheduler processes of a master.
        self.temporary: dict[bytes, Principal] = {}
        #: Refused keys that were logged.
        self._unknown: set[bytes] = set()
        if keys.authorized is not None:
            self._authorized_stamp = _stamp(keys.authorized)
            self._authorized = read_authorized(keys.authorized, self._report_bad)
        self._admitted = set(self._authorized.values())
        self._loop = asyncio.get_running_loop()
        self._socket = context.socket(zmq.ROUTER)
        self._socket.linger = 0
        self._socket.bind(ZAP_ADDRESS)
        self._descriptor = self._socket.fileno()
        self._loop.add_reader(self._descriptor, self._drain)
        self._loop.call_soon(self._drain)
        self._check = self._loop.call_later(_CHECK_S, self._check_authorized)

    def authorize_executor(self, container_id: ContainerId, seed: bytes) -> Keys:
        """Let the executor of `container_id` connect, as principal `executor:<container_id>`; returns its keys, which
        `executor_keys` derives from `seed`. Raises SecurityError past the bound."""
        keys = executor_keys(self._ring.keys, container_id, seed)
        if container_id not in self._public_keys and len(self._public_keys) >= self._max_executors:
            raise SecurityError(f"{len(self._public_keys)} executors hold a key already (max_executor_keys)")
        self._executors[keys.public] = container_id
        self._public_keys.setdefault(container_id, set()).add(keys.public)
        if not seed:
            self._unseeded.add(keys.public)
        return keys

    def revoke_executor(self, container_id: ContainerId) -> bool:
        """Refuse the executor of `container_id` from now on. False: it had no key."""
        publics = self._public_keys.pop(container_id, set())
        for public in publics:
            self._executors.pop(public, None)
        self._unseeded -= publics
        return bool(publics)

    def revoke_unseeded(self) -> None:
        """Refuse the executors' keys that a holder of this process's former key could derive."""
        while self._unseeded:
            del self._executors[self._unseeded.pop()]

    def principal_of(self, public_key: bytes) -> Principal | None:
        """The principal of this key (Z85); None if unknown."""
        if self._ring.is_cluster(public_key):
            return CLUSTER
        container_id = self._executors.get(public_key)
        if container_id is not None:
            return Principal(f"executor:{container_id}")
        if self._registered.get(public_key) == BANNED:
            return None
        return self.temporary.get(public_key) or self._authorized.get(public_key) or self._registered.get(public_key)

    @property
    def authorized(self) -> Mapping[bytes, Principal]:
        """The keys in the files under `authorized`."""
        return self._authorized

    def use_registered(self, principals: Mapping[bytes, Principal]) -> None:
        """Admit these keys of the registry in place of the earlier ones, and end the connections of the others."""
        self._registered = principals
        self._on_changed()

    def close(self) -> None:
        self._check.cancel()
        self._loop.remove_reader(self._descriptor)
        self._socket.close()

    def _check_authorized(self) -> None:
        self._check = self._loop.call_later(_CHECK_S, self._check_authorized)
        self._reload()

    def is_admitted(self, principal: Principal) -> bool:
        """Whether a file under `authorized` admits this principal."""
        return principal in self._admitted

    def _reload(self) -> None:
        """Reload the key directory if it has changed."""
        directory = self._directory
        began_s = self._loop.time()
        if directory is None or began_s < self._next_scan_s:
            return
        stamp = _stamp(directory)
        self._next_scan_s = began_s + (1 + _PAUSE_AFTER_SCAN) * (self._loop.time() - began_s)
        if self._ring.refresh():
            self._on_changed()
        if stamp == self._authorized_stamp:
            return
        self._authorized_stamp = stamp
        try:
            self._authorized = read_authorized(directory, self._report_bad)
        except (SecurityError, OSError) as error:  # too many files, or an operator is editing them
            self._report_bad(error)
        self._admitted = set(self._authorized.values())
        self._on_changed()
        self.on_authorized()

    def _report_bad(self, error: Exception) -> None:
        self._report("authorized_key_unusable", {"error": str(error)})

    def _drain(self) -> None:
        for _ in range(_TURN):
            if self._socket.closed:
                return
            try:
                parts = self._socket.recv_multipart(zmq.NOBLOCK)
            except zmq.Again:
                return
            self._answer(parts)
        # The descriptor is edge-triggered and more requests may be waiting: yield, then continue.
        self._loop.call_soon(self._drain)

    def _answer(self, parts: list[bytes]) -> None:
        if len(parts) < _PARTS:  # only ZeroMQ itself can reach this socket
            self._report("authentication_malformed", {"parts": len(parts)})
            return
        routing_id, empty, version, request_id, _domain, where, _identity, mechanism, *credentials = parts
        principal = None
        key = b""
        if mechanism == b"CURVE" and len(credentials) == 1 and len(credentials[0]) == 32:
            key = z85.encode(credentials[0])
            if not self._ring.is_cluster(key):
                self._reload()
            principal = self.principal_of(key)
            if principal is None:
                self._refused(key, where)
        status, text = (b"400", b"unknown key") if principal is None else (b"200", b"OK")
        user = b"" if principal is None else principal.encode() + key
        self._socket.send_multipart([routing_id, empty, version, request_id, status, text, user, b""], zmq.NOBLOCK)

    def _refused(self, key: bytes, where: bytes) -> None:
        self._counters["refused.unknown-key"] += 1
        if key not in self._unknown and len(self._unknown) < MAX_UNKNOWN_KEYS:
            self._unknown.add(key)
            fields = {"key": key.decode()}
            if not where.startswith(_UNIX):
                fields["address"] = unmapped(where.decode(errors="replace"))
            self._report("unknown_key", fields)


def read_user_id(user_id: str) -> tuple[Principal, bytes]:
    """Split the user id that `Authenticator` gives a connection into its principal and its public key."""
    return Principal(user_id[:-KEY_CHARS]), user_id[-KEY_CHARS:].encode()


def _stamp(directory: Path) -> int:
    """Return a value that changes with every key file that is added, removed, replaced or edited in place."""
    try:
        suffixes = (".pub", AGENT_SUFFIX)
        entries = [entry for entry in os.scandir(directory) if entry.name.endswith(suffixes)]
        # A broken link must not hide the changes of other files.
        files = [(entry.name, entry.stat(follow_symlinks=os.path.exists(entry))) for entry in entries]  # noqa: PTH110
    except OSError:
        return 0
    return hash(tuple(sorted((name, stat.st_mtime_ns, stat.st_size, stat.st_ino) for name, stat in files)))
