"""Job credentials: the keys with which tasks act on the cluster, one for each framework that asks.

The secret half is derived from the cluster's key, so it is stored nowhere. The public half is a KeyRecord like a
user's, so masters and agents admit and revoke it in the same way.
"""

import hashlib

lazy from nacl.public import PrivateKey

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.registry_client import RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.environment import GANG_HOSTS, GANG_PORTS
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.job_keys import GANG_SECRET, SECRET_PREFIX
from mesos_actor.protocol.keys import key_id
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.history import DAY_US
from mesos_actor.protocol.messages.registry import AddJobKey, KeyRecord, RemoveKeys
from mesos_actor.protocol.messages.values import Command

CHECK_US = SECOND_US
"""The interval between checks for job keys that must be added to the registry or removed."""
EXPIRY_GRACE_US = 14 * DAY_US
"""How long a job's key outlasts the last key of its owner, if that has only expired."""
MAX_WRITES = 64
"""The most registry writes that one check of the job keys proposes."""
_Z85 = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#"


class JobKeys(TermPart):
    """The leader's part that issues jobs' keys. It keeps a key in the registry for as long as the key's framework
    exists and its owner is not revoked.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient) -> None:
        super().__init__(tables)
        self.table = tables.cluster.keys
        self.registry = registry
        #: By their ids, the keys that were handed out and may not be in the registry yet.
        self._wanted: dict[str, AddJobKey] = {}

    def issue(self, ctx: Context, framework: FrameworkEntry) -> tuple[SecretValue, ...]:
        """Return the files of the framework's key directory, and have its key admitted. A cluster without keys needs
        none."""
        if not (keys := self.cluster.secrets.keys()):
            return ()

        seed, public = self._derive(framework, keys[0])
        if (name := key_id(public)) not in self.table.keys and name not in self._wanted:
            self._wanted[name] = AddJobKey(framework.framework_id, public, ctx.now_us)
            self.timers.reset(ctx, "job-keys", 0)
        files = {"client.key": _z85(seed), "cluster.pub": self.table.files.published.text}
        return tuple(SecretValue(SECRET_PREFIX + file, text.encode()) for file, text in files.items())

    def _derive(self, framework: FrameworkEntry, cluster_key: bytes) -> tuple[bytes, str]:
        """Return the secret and the public half of the framework's first key that has not been revoked."""
        subject: str = framework.framework_id
        if framework.job is not None and not framework.operation_id:  # taken over: a former owner knows the old key
            subject += f" {framework.info.principal}"

        seed = subject.encode()
        while True:  # each further round needs a record in the registry
            seed = hashlib.blake2b(seed, digest_size=32, key=cluster_key, person=b"job key").digest()
            public = public_key_of(seed)
            record = self.table.keys.get(key_id(public))
            if record is None or not record.is_expired:
                return seed, public

    def issue_for_gang(self, framework: FrameworkEntry, rank: Command) -> SecretValue:
        """Return the secret by which the ranks of a gang know each other. It gives no rights in the cluster."""
        cluster_key = next(iter(self.cluster.secrets.keys()), b"")
        gang = (framework.framework_id, framework.info.principal, rank.env.get(GANG_HOSTS), rank.env.get(GANG_PORTS))
        digits = hashlib.blake2b(repr(gang).encode(), digest_size=48, key=cluster_key, person=b"gang key").hexdigest()
        return SecretValue(GANG_SECRET, f"{digits[:32]}:{digits[32:]}".encode())

    def watch(self, ctx: Context) -> None:
        """Check the keys from now on, until none is left."""
        self.timers.arm(ctx, "job-keys", CHECK_US)

    @timer("job-keys")
    def check(self, ctx: Context, _rest: str) -> None:
        """Add and remove keys. A write that fails is repeated by the next check."""
        keys = self.table.keys
        # A job must not fail because its owner's key expires overnight.
        in_grace = (key for key in keys.values() if key.is_expired and ctx.now_us < key.expires_us + EXPIRY_GRACE_US)
        admitted = self.table.key_holders() | {key.user for key in in_grace}

        def is_valid(framework_id: str) -> bool:
            framework = self.cluster.frameworks.get(FrameworkId(framework_id))
            return framework is not None and framework.info.principal in admitted

        self._wanted = {
            name: request
            for name, request in self._wanted.items()
            if name not in keys and is_valid(request.framework_id)
        }
        held = [key for key in keys.values() if key.framework_id]
        writes: list[AddJobKey | RemoveKeys] = []
        for key in held:
            if key.is_expired and key.framework_id in self.cluster.frameworks:
                continue
            if not is_valid(key.framework_id) or self._is_of_former_owner(key):
                writes.append(RemoveKeys(key.key_id))
        writes += self._wanted.values()
        for command in writes[:MAX_WRITES]:
            if self.registry.pending.about(command) is None:
                self.registry.propose(ctx, command, command)
        if held or self._wanted:
            self.watch(ctx)

    def _is_of_former_owner(self, key: KeyRecord) -> bool:
        return key.invited_by != self.cluster.frameworks[FrameworkId(key.framework_id)].info.principal


def public_key_of(secret: bytes) -> str:
    """Return the public half of a key of 32 bytes, as the registry holds it."""
    return _z85(bytes(PrivateKey(secret).public_key))


def _z85(data: bytes) -> str:
    """ZeroMQ's text form of a key (RFC 32). Actors cannot import zmq."""
    words = (int.from_bytes(data[start : start + 4], "big") for start in range(0, len(data), 4))
    return "".join(_Z85[word // 85**power % 85] for word in words for power in range(4, -1, -1))
