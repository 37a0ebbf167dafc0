"""The agent's copies of the access table and the users' keys. They are persisted, so they hold without a leader too."""

from collections.abc import Callable, Iterable

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import Address, Term, local
from mesos_actor.protocol.messages.access import AccessTable, HttpSecret
from mesos_actor.protocol.messages.agents import UpdateAccess, UpdateKeys
from mesos_actor.protocol.messages.registry import AccessRecord, ClientKeysRecord
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.ranges import Ranges, canonical
from mesos_actor.protocol.senders import Sender

ACCESS_KEY = "access"
"""The key of the agent's record that holds the access table."""
CLIENTS_KEY = "client-keys"
"""The key of the agent's record that holds the users' public keys."""
KEYS_PORT = local("keys")
"""The address of the port that admits users' keys."""
MIN_DEFAULT_DISK_MIB = 100
"""The least disk that a team's container gets if it requests none."""


def with_team_defaults(resources: Resources, owner: str, access: Access, settings: AgentSettings) -> Resources:
    """Return the resources of a container. A team's that requests no `disk` gets the same share of the agent's disk as
    it has of its memory, so that its quota also bounds what it writes. An executor without `cpus` gets the least."""
    total = settings.resources
    if not access.enforced or access.has(owner, "all"):
        return resources
    if not resources.millicpus():  # Docker Engine's default is the weight of a whole processor
        resources += Resources.of(cpus="0.001")
    if settings.isolation == "process" or resources.disk_bytes() or not (total.disk_bytes() and total.mem_bytes()):
        return resources
    return resources + Resources.of(disk=default_disk_mib(resources, total))


def default_disk_mib(resources: Resources, total: Resources) -> int:
    """Return the share of a container that requests no `disk`, on an agent that offers `total`."""
    share_mib = total.disk_bytes() * resources.mem_bytes() // max(1, total.mem_bytes()) >> 20
    return max(share_mib, MIN_DEFAULT_DISK_MIB)


def ports_of(tasks: Iterable[Task]) -> Ranges:
    """Return the ports in the resources of `tasks`."""
    return canonical(port_range for task in tasks for port_range in task.resources.ranges("ports"))


class AgentAccess:
    """A part of the agent that keeps `access` equal to the leader's. `on_change` is called after each change."""

    def __init__(self, access: Access, on_change: Callable[[Context], None]) -> None:
        self._access = access
        self._on_change = on_change

    def restore(self, record: object) -> None:
        """Load the agent's record under ACCESS_KEY, if it has one."""
        if isinstance(record, AccessRecord):
            self._access.load(record.table)

    def use(self, ctx: Context, table: AccessTable) -> None:
        """Enforce and persist `table`."""
        if table != self._access.table:
            self._access.load(table)
            ctx.persist(ACCESS_KEY, AccessRecord(table) if table.enforced else None)
            ctx.log("access_table_changed", enforced=table.enforced, rules=len(table.rules))
            self._on_change(ctx)

    @handles(UpdateAccess, sender=Sender.LEADER)
    def on_update_access(self, ctx: Context, _sender: Address, message: UpdateAccess) -> None:
        self.use(ctx, message.table)


class AgentKeys:
    """A part of the agent that passes the leader's keys to the port `keys`, if the process has one."""

    def __init__(self, has_port: bool) -> None:
        self.digest = "unknown" if has_port else ""
        """The digest of the keys that were passed on. It is not persisted: after a restart the leader repeats what the
        port may have failed to write.
        """
        self._record = ClientKeysRecord(())

    @property
    def http_secrets(self) -> tuple[HttpSecret, ...]:
        """The secrets that the agent's HTTP API admits."""
        return self._record.http_secrets

    def restore(self, ctx: Context, record: object) -> None:
        """Admit the users of the agent's record under CLIENTS_KEY, if it has one."""
        if self.digest and isinstance(record, ClientKeysRecord):
            self._record = record
            ctx.send(KEYS_PORT, UpdateKeys(Term(0), "", record.clients, http_secrets=record.http_secrets))

    @handles(UpdateKeys, sender=Sender.LEADER)
    def on_update_keys(self, ctx: Context, _sender: Address, message: UpdateKeys) -> None:
        self.digest = message.digest
        record = ClientKeysRecord(message.clients, message.http_secrets)
        if record != self._record:
            self._record = record
            ctx.persist(CLIENTS_KEY, self._record)
        ctx.send_at_once(KEYS_PORT, message)  # a revocation must not wait for a faulty disk
