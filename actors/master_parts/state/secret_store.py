"""The leader's store of secrets, which are encrypted with a key derived from the cluster's, and decrypted only for a
launch.
"""

import hashlib
from collections.abc import Callable, Sequence

lazy from nacl.exceptions import CryptoError
lazy from nacl.secret import Aead

from mesos_actor.protocol.access import DEFAULT_ROLE
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.registry import SecretRecord
from mesos_actor.protocol.ownership import may_act_for
from mesos_actor.protocol.passed_variables import PREFIX
from mesos_actor.protocol.suggestions import command

ClusterKeys = Callable[[], Sequence[bytes]]
"""A function that returns the valid keys for secrets, the current one first; none in a cluster without keys."""
MAX_LAUNCH_BYTES = 2 << 20
"""The most bytes of secrets for the tasks that are sent to an agent in one message."""
_ID_BYTES = 8


class SecretStore:
    """The leader's store of encrypted secrets, by `ROLE/NAME`."""

    def __init__(self, keys: ClusterKeys) -> None:
        self.keys = keys
        self.records: dict[str, SecretRecord] = {}

    def seal(self, path: str, data: bytes) -> bytes:
        """Encrypt the value of the secret `path` with the current key (XChaCha20-Poly1305). The nonce is a keyed hash
        of both, so it needs no randomness."""
        key = self.keys()[0]
        nonce = hashlib.blake2b(b"%b\0%b" % (path.encode(), data), digest_size=Aead.NONCE_SIZE, key=key).digest()
        return _key_id(key) + bytes(Aead(_derived(key)).encrypt(data, path.encode(), nonce))

    def key_of(self, record: SecretRecord) -> bytes | None:
        """The valid cluster key that has encrypted the record, or None."""
        return next((key for key in self.keys() if record.sealed.startswith(_key_id(key))), None)

    def unseal(self, record: SecretRecord) -> bytes | None:
        """Return the value; None if its key is no longer valid, or the record was tampered with."""
        key = self.key_of(record)
        try:
            return None if key is None else Aead(_derived(key)).decrypt(record.sealed[_ID_BYTES:], record.path.encode())
        except CryptoError:
            return None

    def row(self, record: SecretRecord) -> dict[str, object]:
        """Describe a secret for a query, without its value."""
        (role, _, name) = record.path.rpartition("/")
        key = self.key_of(record)
        if key is None:
            age = "lost"
        elif key == self.keys()[0]:
            age = "current"
        else:
            age = "previous"
        return {"role": role, "name": name, "principal": record.principal, "since_us": record.since_us, "key": age}

    def _find(self, role: str, name: str) -> SecretRecord | None:
        parts = role.split("/")
        paths = ("/".join((*parts[:depth], name)) for depth in range(len(parts), 0, -1))
        return next(filter(None, map(self.records.get, paths)), None)

    def owner_error(self, principal: Principal, role: str, names: Sequence[str]) -> str | None:
        """Why `principal` may neither use nor change these secrets, although it has the role; or None."""
        for name in names:
            record = self._find(role, name) if name.startswith(PREFIX) else None
            if record is not None and not may_act_for(Principal(record.principal), principal):
                return f"Secret {name!r} holds the variables of another user; pass on your own with --env"
        return None

    def resolve(self, role: str, names: Sequence[str], found: dict[str, SecretValue]) -> str | None:
        """Add the named secrets of `role`, or else of its nearest parent, to `found`. Returns why that failed."""
        for name in (name for name in names if name not in found):
            record = self._find(role, name)
            if record is None:
                return self._missing_text(role, name)
            if (data := self.unseal(record)) is None:
                return f"Secret {record.path!r} was encrypted with a key that this master does not have; set it again"
            if len(data) + sum(len(secret.data) for secret in found.values()) > MAX_LAUNCH_BYTES:
                return f"The tasks of this launch have over {MAX_LAUNCH_BYTES} bytes of secrets; launch fewer at once"
            found[name] = SecretValue(name, data)
        return None

    def _missing_text(self, role: str, name: str) -> str:
        cause = f"Role {role!r} has no secret {name!r}"
        if f"{DEFAULT_ROLE}/{name}" in self.records:  # everybody may list that role's secrets
            cause += f", and that of the role {DEFAULT_ROLE!r} serves only jobs in that role"
        return f"{cause}; create it: {command('secret', 'set', name, '--role', role)}"


def _derived(cluster_key: bytes) -> bytes:
    return hashlib.blake2b(digest_size=32, key=cluster_key, person=b"task secrets").digest()


def _key_id(cluster_key: bytes) -> bytes:
    return hashlib.blake2b(digest_size=_ID_BYTES, key=cluster_key, person=b"key id").digest()
