"""The token of an invitation, and the key directory of a host that has joined with one.

A joined directory holds its own key, `cluster.pub`, and the file `invitation` with the id of the invitation that
admitted the key. Its `cluster.pub` and `agents.key` follow the leader's. Every function raises SecurityError.
"""

import base64
import os
import time
from _blake2 import blake2b  # hashlib's, without loading OpenSSL
from collections.abc import Sequence
from pathlib import Path

import msgspec
import zmq
from zmq.utils import z85

from mesos_actor.protocol.errors import SecurityError
from mesos_actor.transport.security import (
    KEY_FILES,
    Keys,
    MasterKey,
    load_keys,
    make_private_directory,
    read_or_create_secret,
    replace_file,
)
lazy from mesos_actor.protocol.keys import key_id
lazy from mesos_actor.protocol.messages.access import PublishedKeys

PREFIX = "ma1"
"""The first characters of an invitation's token."""
INVITATION_FILE = "invitation"
"""The file in a key directory with the id of the invitation that admitted its key."""
RENEW_AFTER_S = 60
"""The age from which a joined user's `cluster.pub` is fetched again."""
_CHECK_BYTES = 4


class Token(msgspec.Struct, frozen=True, array_like=True):
    """An invitation's token: all that a host or user needs in order to join a cluster. Keys are 32 bytes."""

    user: str
    """The invited user's name; empty for an agent."""
    secret: bytes
    """The invitation's own key."""
    listeners: tuple[bytes, ...]
    """The public keys of which a master must prove one: the cluster's first."""
    first_public: bytes
    """The cluster's first public key; empty before the first rotation."""
    masters: str

    @classmethod
    def new(cls, user: str, keys: Keys, masters: Sequence[str]) -> Token:
        """Return a token with a new secret, for the cluster of `keys`."""
        publics = filter(None, (keys.server_public, keys.previous_public, *(master.public for master in keys.masters)))
        secret = z85.decode(zmq.curve_keypair()[1])
        first = z85.decode(keys.first_public or b"")
        return cls(user, secret, tuple(map(z85.decode, publics)), first, ",".join(masters))

    @classmethod
    def parse(cls, text: str) -> Token:
        """Return the token that `str` has written."""
        digits = text.strip().removeprefix(PREFIX)
        try:
            data = base64.b32decode(digits + "=" * (-len(digits) % 8), casefold=True)
            token = msgspec.msgpack.decode(data[:-_CHECK_BYTES], type=cls)
            sizes = {len(key) for key in (token.secret, *token.listeners, token.first_public or token.secret)}
            if str(token) == text.strip() and token.listeners and sizes == {32}:
                return token
        except ValueError, msgspec.DecodeError:
            pass
        raise SecurityError("this token is mistyped or cut short; copy the whole command that `invite` printed")

    def __str__(self) -> str:
        data = msgspec.msgpack.encode(self)
        checked = data + blake2b(data, digest_size=_CHECK_BYTES).digest()
        return PREFIX + base64.b32encode(checked).decode().lower().rstrip("=")

    @property
    def keys(self) -> Keys:
        """The keys with which its holder connects."""
        secret = z85.encode(self.secret)
        (cluster, *others) = map(z85.encode, self.listeners)
        first = z85.encode(self.first_public) or None
        masters = tuple(MasterKey("", other, b"") for other in others)
        return Keys(cluster, zmq.curve_public(secret), secret, first_public=first, masters=masters)


class Joining:
    """The files of one attempt to join. The new key waits under another name until the cluster has registered it, so a
    working key is not lost to a failure, and an attempt whose answer was lost is repeated with the same key."""

    def __init__(self, token: Token, directory: Path) -> None:
        """Changes nothing. Refuses a directory with a key of another kind or cluster."""
        self._directory = directory
        self._id = key_id(token.keys.public.decode())
        self._final = directory / ("client.key" if token.user else "agent.key")
        self._draft = directory / f"{self._id}.joining"
        elsewhere = "name another --context or --key-dir" if token.user else "name another --work-dir or --key-dir"
        if directory == Path(os.environ.get("MESOS_ACTOR_KEY_DIR", "")):
            elsewhere = "unset MESOS_ACTOR_KEY_DIR"
        for path in (directory / name for name in KEY_FILES if os.path.lexists(directory / name)):
            if path != self._final:
                raise SecurityError(f"{directory} holds {path.name} already; {elsewhere}")
            if (directory / "cluster.pub").exists() and load_keys(directory).fingerprint != token.keys.fingerprint:
                raise SecurityError(f"{directory} belongs to another cluster than this token; {elsewhere}")

    def earlier_key(self) -> str:
        """Return the public key of an earlier attempt with this token; empty if there was none."""
        if os.path.lexists(self._draft):
            return _public(self._draft)
        return _public(self._final) if _joined_by(self._directory) == self._id and self._final.exists() else ""

    def new_key(self) -> str:
        """Make a key, and return its public half. A key from another invitation may have been revoked as stolen."""
        make_private_directory(self._directory)
        return _public(self._draft)

    def abandon(self) -> None:
        """Delete the new key, which the cluster has refused."""
        self._draft.unlink(missing_ok=True)

    def complete(self, published: PublishedKeys) -> None:
        """Make the new key the directory's."""
        store_published(self._directory, published)
        replace_file(self._directory / INVITATION_FILE, self._id.encode(), 0o644)
        if self._draft.exists():
            replace_file(self._final, read_or_create_secret(self._draft), 0o600)
            self._draft.unlink()


def _public(path: Path) -> str:
    return zmq.curve_public(read_or_create_secret(path)).decode()


def _joined_by(directory: Path) -> str:
    return _content(directory / INVITATION_FILE).decode(errors="replace")


def _content(path: Path) -> bytes:
    try:
        return path.read_bytes().strip()
    except OSError:
        return b""


def has_joined(directory: Path) -> bool:
    """Whether the directory's key was admitted by an invitation."""
    return bool(_joined_by(directory))


def is_renewal_due(keys: Keys) -> bool:
    """Whether a user should ask the leader for `cluster.pub`: it has joined, or its copy lacks the agents' key."""
    directory = keys.directory
    if directory is None or keys.listener_secret is not None or not os.access(directory, os.W_OK):
        return False
    try:
        age_s = time.time() - (directory / "cluster.pub").stat().st_mtime
    except OSError:
        return False
    return keys.agents_public is None or (has_joined(directory) and not 0 <= age_s < RENEW_AFTER_S)


def store_published(directory: Path, published: PublishedKeys) -> None:
    """Write `agents.key`, if it is given, and `cluster.pub`, unless they have this content."""
    for name, text, mode in (("agents.key", published.agents_secret, 0o600), ("cluster.pub", published.text, 0o644)):
        if text and _content(directory / name) != text.encode():
            replace_file(directory / name, text.encode(), mode)
