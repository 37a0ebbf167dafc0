"""Fair queuing of received messages that the process cannot take yet, with one queue per account.

An **account** is the unit of fairness: a client's or executor's principal with all its connections, or one
node that holds the cluster's key.

Accounts are served round-robin, so a heavy sender delays only itself. While handling is slow, a user's next chunk
also waits until the previous one has been handled, so that daemons and other users never stand behind more.
A frame's cost is its size plus `MESSAGE_COST_BYTES` per message. Pure: no socket, no clock.
"""

from collections import OrderedDict, deque
from collections.abc import Iterator, Sequence
from itertools import islice

import msgspec

from mesos_actor.protocol.ids import Node, Principal
from mesos_actor.protocol.ownership import AGENT_PRINCIPAL, SCHEDULERS_PRINCIPAL
from mesos_actor.protocol.senders import UserBacklog
from mesos_actor.transport.codec import Envelope
from mesos_actor.transport.security import ANONYMOUS, CLUSTER

MESSAGE_COST_BYTES = 96
"""The approximate memory overhead of a queued, undecoded message."""

CHUNK = 8
"""The most messages delivered for one client's account in a round; fewer while handling is slow."""
TRUSTED_CHUNK = 64
"""The most messages delivered in a round for a holder of the cluster's key."""

SCHEDULERS_CHUNKS = 8
"""The share of a scheduler process in each round, in clients' chunks. It answers what all agents send, and would fall
behind them.
"""

LONG_PARCEL_BYTES = 2 << 20
"""The size above which a client's parcel is delivered one message at a time, because each may take long to decode."""

MAX_WAITING = 16
"""The inbox length, including a client's new frame, up to which that frame bypasses the intake."""

TRUSTED_MAX_WAITING = 1_024
"""The inbox length up to which frames from holders of the cluster's key bypass the intake: masters and agents send the
most, and queuing costs time.
"""


def is_trusted(principal: Principal) -> bool:
    """Whether this is the principal of masters and agents. Without security, every peer is trusted."""
    return principal in (CLUSTER, ANONYMOUS) or principal.startswith(AGENT_PRINCIPAL)


def is_daemon(principal: Principal) -> bool:
    """Whether this is the principal of a master, an agent or a scheduler process, whose programs are no user's."""
    return is_trusted(principal) or principal.startswith(SCHEDULERS_PRINCIPAL)


def max_waiting_for(principal: Principal) -> int:
    """Return the inbox length up to which the principal's frames bypass the intake."""
    return TRUSTED_MAX_WAITING if is_trusted(principal) else MAX_WAITING


class Parcel:
    """The undelivered part of a frame from `node`. A parcel created without envelopes is a link-loss event."""

    __slots__ = ("_rest", "cost_bytes", "is_link_loss", "left", "node", "principal", "queued_us")

    def __init__(
        self, node: Node, principal: Principal, envelopes: Sequence[Envelope | msgspec.Raw] = (), size_bytes: int = 0
    ) -> None:
        self.node = node
        self.principal = principal
        self.queued_us = 0
        self.left = len(envelopes)
        self.is_link_loss = not envelopes
        self.cost_bytes = size_bytes + MESSAGE_COST_BYTES * self.left
        self._rest: Iterator[Envelope | msgspec.Raw] = iter(envelopes)

    def pop(self, count: int) -> list[Envelope | msgspec.Raw]:
        """The next `count` envelopes, or what is left."""
        taken = list(islice(self._rest, count))
        self.left -= len(taken)
        return taken


class Account(msgspec.Struct, eq=False):
    """The queues of one account's received messages, one per node. These are also served round-robin, so a flooding
    client delays its user's other clients no more than any other client does.
    """

    name: str
    is_client: bool
    nodes: dict[Node, deque[Parcel]] = {}
    """Each node's queue, oldest parcel first. The first node is served next."""
    costs_bytes: dict[Node, int] = {}
    """The queued cost of each node."""
    messages: int = 0
    cost_bytes: int = 0
    resume_at: int = 0
    """The account is passed over until the process has handled this many messages in all."""

    def largest_sender(self) -> Node:
        """The node with the highest queued cost."""
        return max(self.costs_bytes, key=self.costs_bytes.__getitem__)


class Intake:
    """A fair queue of received messages, which serves the senders' accounts round-robin."""

    def __init__(self) -> None:
        #: Accounts with queued parcels, in serving order. Empty if nothing can be taken.
        self.turns: deque[Account] = deque()
        self.cost_bytes = 0
        #: The part of `cost_bytes` that clients and executors have sent.
        self.clients_bytes = 0
        self._accounts: dict[str, Account] = {}
        #: Each account of a daemon -> since when it has had parcels queued, the earliest first.
        self._daemons_since_us: OrderedDict[str, int] = OrderedDict()
        #: Since when some other account has had parcels queued without a break.
        self._users_since_us = 0

    @property
    def daemons_since_us(self) -> int | None:
        """Since when some daemon has had parcels queued without a break; None if none has any."""
        return next(iter(self._daemons_since_us.values()), None)

    @property
    def messages(self) -> int:
        """The number of queued messages."""
        return sum(account.messages for account in self._accounts.values())

    def user_backlog(self, now_us: int) -> UserBacklog:
        """Sum up the queues of all who are no daemons. This visits each of their connections."""
        users = [account for account in self.turns if account.name not in self._daemons_since_us]
        if not users:
            return UserBacklog()

        oldest_us = min(parcels[0].queued_us for account in users for parcels in account.nodes.values())
        messages = sum(account.messages for account in users)
        heaviest = max(users, key=lambda account: account.messages)
        lasting_us = now_us - self._users_since_us
        return UserBacklog(lasting_us, now_us - oldest_us, messages, heaviest.name, heaviest.messages)

    def get(self, name: str) -> Account | None:
        """The named account; None if it has nothing queued."""
        return self._accounts.get(name)

    def largest(self, only_clients: bool = False) -> Account:
        """Return the account with the highest queued cost. There must be one."""
        accounts = (account for account in self._accounts.values() if account.is_client or not only_clients)
        return max(accounts, key=lambda account: account.cost_bytes)

    def add(self, name: str, parcel: Parcel, now_us: int = 0) -> Account:
        """Append `parcel` to its node's queue."""
        account = self._accounts.get(name)
        if account is None:
            account = self._accounts[name] = Account(name, not is_trusted(parcel.principal))
            self.turns.append(account)
            if is_daemon(parcel.principal):
                self._daemons_since_us[name] = now_us
            elif len(self._accounts) == len(self._daemons_since_us) + 1:
                self._users_since_us = now_us
        parcel.queued_us = now_us
        account.nodes.setdefault(parcel.node, deque()).append(parcel)
        account.messages += parcel.left
        account.costs_bytes[parcel.node] = account.costs_bytes.get(parcel.node, 0) + parcel.cost_bytes
        account.cost_bytes += parcel.cost_bytes
        self.cost_bytes += parcel.cost_bytes
        if account.is_client:
            self.clients_bytes += parcel.cost_bytes
        return account

    def pop(self, chunk: int = CHUNK) -> tuple[Parcel, list[Envelope | msgspec.Raw]]:
        """Take messages from the next account: at most `chunk` for a client. The intake must not be empty."""
        account = self.turns.popleft()
        node = next(iter(account.nodes))
        parcels = account.nodes.pop(node)
        parcel = parcels[0]
        if parcel.principal.startswith(SCHEDULERS_PRINCIPAL):
            chunk *= SCHEDULERS_CHUNKS
        chunk = 1 if parcel.cost_bytes > LONG_PARCEL_BYTES else chunk
        envelopes = parcel.pop(TRUSTED_CHUNK if is_trusted(parcel.principal) else chunk)
        account.messages -= len(envelopes)
        if not parcel.left:
            parcels.popleft()
            self._deduct(account, parcel)
        if parcels:
            account.nodes[node] = parcels
        else:
            del account.costs_bytes[node]
        if account.nodes:
            self.turns.append(account)
        else:
            self._close(account.name)
        return parcel, envelopes

    def holds(self, name: str, node: Node) -> bool:
        """Whether `node` has anything queued in account `name`."""
        account = self._accounts.get(name)
        return account is not None and node in account.nodes

    def drop(self, name: str, node: Node) -> int:
        """Drop the messages of `node` in account `name` and return their number. Link-loss events stay queued."""
        account = self._accounts.get(name)
        if account is None or node not in account.nodes:
            return 0
        dropped = 0
        parcels = account.nodes.pop(node)
        for parcel in parcels:
            dropped += parcel.left
            if not parcel.is_link_loss:
                self._deduct(account, parcel)
        account.messages -= dropped
        if losses := deque(parcel for parcel in parcels if parcel.is_link_loss):
            account.nodes[node] = losses
            return dropped
        del account.costs_bytes[node]
        if not account.nodes:
            self.turns.remove(account)
            self._close(name)
        return dropped

    def _close(self, name: str) -> None:
        del self._accounts[name]
        self._daemons_since_us.pop(name, None)

    def _deduct(self, account: Account, parcel: Parcel) -> None:
        account.costs_bytes[parcel.node] -= parcel.cost_bytes
        account.cost_bytes -= parcel.cost_bytes
        self.cost_bytes -= parcel.cost_bytes
        if account.is_client:
            self.clients_bytes -= parcel.cost_bytes
