"""Simulated clients other than frameworks: the operator, registry users and hostile clients."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from ...actors.actor import Actor, Context, handles
from ...protocol.ids import Address, OperationId
from ...protocol.messages.base import Message
from ...protocol.messages.raft import TransferLeadership
from ...protocol.messages.scheduler import OperationResult, Refused
from ...protocol.validation.hosts import NOT_CORDONED
from ..world.world import World
from .intruder import INTRUDER, Intruder
from .masters import SimMaster
from .registry_clients import History, RegistryUser, registry_of

ASK_AGAIN_US = 500_000
OPERATOR = "operator"


class Operator(Actor):
    """Retries each request at one master after another until it gets a final reply."""

    def __init__(self, masters: Iterable[Address]) -> None:
        self._masters = list(masters)
        self._at = 0
        #: pending requests, rebuilt for each attempt because ids may not be known yet
        self.open: dict[OperationId, Callable[[OperationId], Message | None]] = {}
        self.answers: dict[OperationId, OperationResult] = {}

    def on_start(self, ctx: Context) -> None:
        ctx.set_timer("ask", ASK_AGAIN_US)

    def on_timer(self, ctx: Context, name: str) -> None:
        self._at = (self._at + 1) % len(self._masters)
        for operation_id in self.open:
            self._ask(ctx, operation_id)
        ctx.set_timer("ask", ASK_AGAIN_US)

    def _ask(self, ctx: Context, operation_id: OperationId) -> None:
        message, master = self.open[operation_id](operation_id), self._masters[self._at]
        if message is not None:
            ctx.send(registry_of(master) if isinstance(message, TransferLeadership) else master, message)

    @handles(OperationResult)
    def on_result(self, ctx: Context, sender: Address, message: OperationResult) -> None:
        if message.ok or message.reason not in ("unavailable", "unknown-framework"):
            self.open.pop(message.operation_id, None)
            self.answers.setdefault(message.operation_id, message)

    @handles(Refused)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        """Retry at the leader that the refusal names. An agent that is already uncordoned is a final reply."""
        if message.text == NOT_CORDONED:
            self.on_result(ctx, sender, OperationResult(message.operation_id, False, message.reason, message.text))
        elif message.leader in self._masters and message.leader != sender and message.operation_id in self.open:
            self._at = self._masters.index(message.leader)
            self._ask(ctx, message.operation_id)


class Clients:
    """Starts clients, each on its own host. Clients started after faults have ended stay idle."""

    def __init__(self, world: World, masters: Sequence[SimMaster]) -> None:
        self.asked = History()
        """The requests of registry users and their results."""
        self.intruders = 0
        """How many hostile clients there have been."""
        self._world = world
        self._masters = masters
        self._users = 0
        self._operator: Operator | None = None
        self._operations = 0

    def ask(self, question: Callable[[OperationId], Message | None]) -> OperationId:
        """Send an operator request and retry it until it gets a final reply. `question` builds the request for each
        attempt, and returns None while the ids that it needs are unknown. Returns the request's id."""
        operator = self._operator = self._operator or self._begin_operator()
        self._operations += 1
        operation_id = OperationId(f"operator-{self._operations}")
        operator.open[operation_id] = question
        return operation_id

    def answer(self, operation_id: OperationId) -> OperationResult | None:
        """Return the final reply to a request of `ask`; None while there is none."""
        return None if self._operator is None else self._operator.answers.get(operation_id)

    def use_registry(self, users: int, pace_us: int, patience_us: int) -> list[RegistryUser]:
        """Start `users` clients that write and read role weights (see RegistryUser)."""
        masters, begun = tuple(master.address for master in self._masters), []
        for _ in range(users):
            user = RegistryUser(self.asked, masters, pace_us, patience_us)
            user.resting = self._world.plan.calm
            host = self._world.add_host(f"user{self._users}")
            self._users += 1
            host.spawn("user", lambda user=user: user).start()  # type: ignore[misc]
            host.restartable = False
            begun.append(user)
        return begun

    def intrude(self, pace_us: int) -> Intruder:
        """Start a hostile client."""
        intruder = Intruder(self._world, self._masters, pace_us)
        intruder.resting = self._world.plan.calm
        host = self._world.add_host(f"{INTRUDER}{self.intruders}", principal=INTRUDER)
        self.intruders += 1
        host.add_port("client", lambda: intruder).start()
        host.restartable = False
        return intruder

    def _begin_operator(self) -> Operator:
        operator = Operator(master.address for master in self._masters)
        host = self._world.add_host(OPERATOR, node="tcp://10.0.9.9:1")
        host.spawn("operator", lambda: operator).start()
        host.restartable = False
        return operator
