"""The keys that a process trusts now. They follow its key directory, so a rotation needs no restart."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import zmq

from mesos_actor.protocol.errors import SecurityError
from mesos_actor.protocol.ids import Address, Node, Principal, host_of
from mesos_actor.protocol.ownership import AGENT_PRINCIPAL
from mesos_actor.transport.security import CLUSTER, Keys, load_keys, with_published

_FILES = ("cluster.pub", "cluster.key", "previous.key", "master.key", "agent.key", "agents.key", "client.key")


class Handshake(NamedTuple):
    """The keys for one attempt at a CURVE handshake: the key that the peer must prove, who the peer is then, and our
    own key pair.
    """

    server_public: bytes
    principal: Principal
    public: bytes
    secret: bytes


def agent_at(node: Node) -> Principal:
    """The principal of an agent with its own key that has this node name."""
    return Principal(AGENT_PRINCIPAL + host_of(Address(f"{node}/")))


class KeyRing:
    """The keys that a process trusts, reloaded when its key directory changes. `keys` are the latest that
    were loaded.
    """

    def __init__(self, keys: Keys, report_bad: Callable[[SecurityError], None]) -> None:
        self.keys = keys
        self._report_bad = report_bad
        self._stamp: list[object] = []
        #: The cluster's key with which a peer was seen to listen.
        self._in_use = b""
        if keys.published is not None:
            self.refresh()

    def refresh(self) -> bool:
        """Load the directory again if its files have changed, and return whether the keys have. While it is unusable,
        as in the middle of a copy, the old keys stay."""
        before = self.keys
        directory = before.directory
        published = before.published
        if directory:
            files = [directory / name for name in _FILES]
        elif published:
            files = [published]
        else:
            files = []
        if (stamp := _stamp(files)) != self._stamp:
            self._stamp = stamp
            try:
                if directory is not None and (any(stamp) or not before.is_stand_in):
                    self.keys = load_keys(directory)
                elif published is not None and any(stamp):
                    self.keys = with_published(before, published)
            except SecurityError as error:
                self._report_bad(error)
            self.note_listener(self._in_use)
        return self.keys != before

    def note_listener(self, public_key: bytes) -> bool:
        """Learn from the key that a dialled peer has proved, and return whether the keys have changed. A peer listens
        with the cluster's new key only after the previous one was retired, so that ends the rotation here too."""
        if public_key != self.keys.server_public or self.keys.previous_public is None:
            return False
        self._in_use = public_key
        self.keys = self.keys.without_previous()
        return True

    def is_cluster(self, public_key: bytes) -> bool:
        """Whether this is a valid key of the cluster or of a master."""
        keys = self.keys
        return public_key in (keys.server_public, keys.previous_public, *(master.public for master in keys.masters))

    def handshakes(self, node: Node, may_be_agent: bool) -> list[Handshake]:
        """The ways to connect to `node`, in the order in which they are tried."""
        keys = self.keys
        masters = [
            (master.host, Handshake(master.public, CLUSTER, keys.public, keys.secret)) for master in keys.masters
        ]
        host = host_of(Address(f"{node}/"))
        found = [way for listed, way in masters if listed == host]
        found.append(Handshake(keys.server_public, CLUSTER, keys.public, keys.secret))
        if keys.previous_public is not None:
            # A peer that listens with the previous key may not know the new one yet.
            secret = keys.previous_secret or keys.secret
            found.append(Handshake(keys.previous_public, CLUSTER, zmq.curve_public(secret), secret))
        for public in filter(None, (keys.agents_public, keys.previous_agents_public) if may_be_agent else ()):
            found.append(Handshake(public, agent_at(node), keys.public, keys.secret))
        return found + [way for listed, way in masters if listed != host]  # a host may have several names


def _stamp(files: list[Path]) -> list[object]:
    """Return a value that changes with the key files."""
    stamps: list[object] = []
    for path in files:
        try:
            found = path.stat()
            stamps.append((found.st_ino, found.st_ctime_ns))
        except OSError:
            stamps.append(None)
    return stamps
