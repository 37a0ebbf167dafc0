"""Simulated clients other than frameworks: the operator, registry users and hostile clients."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from mesos_actor.actors.actor import Actor, Context, handles
from mesos_actor.protocol.ids import Address, OperationId, Role
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import QueryResult, SetRoleWeight
from mesos_actor.protocol.messages.raft import ReadRegistry, RegistryPiece, TransferLeadership
from mesos_actor.protocol.messages.registry import WeightRecord
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.raft.backup import decode_backup
from mesos_actor.simulation.cluster.intruder import INTRUDER, Intruder
from mesos_actor.simulation.cluster.masters import SimMaster, registry_of
from mesos_actor.simulation.linearizability import Call, contradiction
from mesos_actor.simulation.world.world import World

ROLES = tuple(Role(name) for name in ("red", "green", "blue"))
"""The roles whose weights the registry's users write and read."""
INITIAL = 0
"""A role's weight before the first write."""
PATIENCE_US = (150_000, 500_000, 2_000_000)
"""Timeouts after which a call's outcome is unknown. Clients with a short timeout find a new leader while the others
still wait for the old one."""
PACE_US = (10_000, 40_000, 150_000)
"""The choices for a client's usual pause between two calls."""
ASK_AGAIN_US = 500_000
"""The time after which the simulated operator repeats an unanswered request."""
OPERATOR = "operator"
"""The name of the simulated operator's host."""
FINAL_REFUSALS = ("invalid", "unauthorized")
"""The reasons for a refusal after which a retry is pointless."""


# Simulated registry clients that use role weights as registers and record the history of their calls.
#
# The strong reads and acknowledged writes of all clients must be linearizable for each role, even when masters crash,
# are partitioned or pause.


@dataclass
class Asked:
    """One read or write of the registry by a simulated client. `outcome` is `ok`, `failed` (it certainly changed
    nothing) or `unknown`.
    """

    operation_id: OperationId
    who: str
    role: Role | None
    """The role whose weight is written. None: the call reads all roles."""
    value: int
    began_us: int
    ended_us: int = 0
    outcome: str = "unknown"
    read: dict[Role, int] = field(default_factory=dict)


class History:
    """The history of all clients' registry calls and their results, timed by the true clock, for the linearizability
    check.
    """

    def __init__(self) -> None:
        self.asked: list[Asked] = []

    def begin(self, who: str, role: Role | None, now_us: int) -> Asked:
        value = INITIAL + len(self.asked) + 1
        asked = Asked(OperationId(f"{who}-{value}"), who, role, value, now_us)
        self.asked.append(asked)
        return asked

    def count(self, outcome: str, reads: bool = False) -> int:
        return sum(asked.outcome == outcome and (asked.role is None) == reads for asked in self.asked)

    def calls(self, role: Role) -> list[Call]:
        """Return the calls that concern one role."""
        found = []
        for asked in self.asked:
            known = asked.ended_us if asked.outcome == "ok" else None
            if asked.role == role and asked.outcome != "failed":
                found.append(Call("write", asked.value, asked.began_us, known, asked.who))
            elif asked.role is None and known is not None:
                found.append(Call("read", asked.read.get(role, INITIAL), asked.began_us, known, asked.who))
        return found

    def contradiction(self) -> str:
        """Describe a linearizability violation, or return an empty string if there is none."""
        for role in ROLES:
            if problem := contradiction(self.calls(role), INITIAL):
                return f"{role}: {problem}"
        return ""


class RegistryUser(Actor):
    """A simulated client that sends one call at a time to the presumed leader: a write of a unique weight, or
    a read.
    """

    def __init__(self, history: History, masters: tuple[Address, ...], pace_us: int, patience_us: int) -> None:
        self._history = history
        self._masters = masters
        self._pace_us = pace_us
        self._patience_us = patience_us
        self._target = masters[0]
        self._asked: Asked | None = None
        self._serial = 0
        self.resting = False
        """If true, no new calls are made."""

    def on_start(self, ctx: Context) -> None:
        ctx.set_timer("next", self._pace_us)

    def on_timer(self, ctx: Context, name: str) -> None:
        if name == "next" and self._asked is None and not self.resting:
            self._ask(ctx)
        elif name == f"patience {self._serial}" and self._asked is not None:
            self._target = ctx.rng.choice(self._masters)
            self._end(ctx, "unknown")

    def _ask(self, ctx: Context) -> None:
        self._serial += 1
        if ctx.rng.random() < 0.1:
            self._target = ctx.rng.choice(self._masters)  # a former leader may still believe it leads
        if ctx.rng.random() < 0.6:
            role = ctx.rng.choice(ROLES)
            asked = self._asked = self._history.begin(ctx.node, role, ctx.now_us)
            ctx.send(self._target, SetRoleWeight(asked.operation_id, role, asked.value))
        else:
            asked = self._asked = self._history.begin(ctx.node, None, ctx.now_us)
            ctx.send(registry_of(self._target), ReadRegistry(asked.operation_id))
        ctx.set_timer(f"patience {self._serial}", self._patience_us)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        asked = self._asked
        if asked is None or getattr(message, "operation_id", "") != asked.operation_id:
            return  # a reply to a call that timed out
        if isinstance(message, OperationResult):
            self._end(ctx, "ok" if message.ok else "failed")
        elif isinstance(message, RegistryPiece):
            assert len(message.data) == message.total_bytes
            for record in decode_backup(message.data).records:
                if isinstance(record, WeightRecord):
                    asked.read[record.role] = record.weight_milli
            self._end(ctx, "ok")
        elif isinstance(message, Refused):
            self._target = message.leader or ctx.rng.choice(self._masters)
            unsure = message.reason in ("unavailable", "deposed")
            self._end(ctx, "unknown" if unsure else "failed")

    def _end(self, ctx: Context, outcome: str) -> None:
        assert self._asked is not None
        self._asked.outcome = outcome
        self._asked.ended_us = ctx.now_us
        self._asked = None
        ctx.set_timer("next", 1 + int(self._pace_us * ctx.rng.uniform(0.2, 1.8)))


class Operator(Actor):
    """A simulated operator, which retries each request at one master after another until it gets a final reply."""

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
        message = self.open[operation_id](operation_id)
        master = self._masters[self._at]
        if message is not None:
            ctx.send(registry_of(master) if isinstance(message, TransferLeadership) else master, message)

    @handles(OperationResult)
    def on_result(self, ctx: Context, sender: Address, message: OperationResult) -> None:
        if message.ok or message.reason not in ("unavailable", "unknown-framework"):
            self.open.pop(message.operation_id, None)
            self.answers.setdefault(message.operation_id, message)

    @handles(QueryResult)
    def on_rows(self, ctx: Context, sender: Address, message: QueryResult) -> None:
        self.on_result(ctx, sender, OperationResult(message.operation_id, ok=True))

    @handles(Refused)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        """Retry at the leader that the refusal names. An agent that is already uncordoned is a final reply."""
        if message.reason in FINAL_REFUSALS:
            self.on_result(
                ctx, sender, OperationResult(message.operation_id, ok=False, reason=message.reason, text=message.text)
            )
        elif message.leader in self._masters and message.leader != sender and message.operation_id in self.open:
            self._at = self._masters.index(message.leader)
            self._ask(ctx, message.operation_id)


class Clients:
    """The simulated clients of a cluster other than frameworks, each of which is started on its own host. Clients
    started after faults have ended stay idle.
    """

    def __init__(self, world: World, masters: Sequence[SimMaster]) -> None:
        self.asked = History()
        """The requests of registry users and their results."""
        self.intruders = 0
        """How many hostile clients there have been."""
        self._world = world
        self._masters = masters
        self._users = 0
        #: User -> the client with that user's key. The operator's name is empty.
        self._operators: dict[str, Operator] = {}
        self._operations = 0

    def ask(self, question: Callable[[OperationId], Message | None], user: str = "") -> OperationId:
        """Send a request as `user`, or else as the operator, and retry it until it gets a final reply. `question`
        builds the request for each attempt, and returns None while the ids that it needs are unknown. Returns the
        request's id."""
        if user not in self._operators:
            self._operators[user] = self._begin_operator(user)
        self._operations += 1
        operation_id = OperationId(f"operator-{self._operations}")
        self._operators[user].open[operation_id] = question
        return operation_id

    def answer(self, operation_id: OperationId) -> OperationResult | None:
        """Return the final reply to a request of `ask`; None while there is none."""
        answers = (operator.answers.get(operation_id) for operator in self._operators.values())
        return next(filter(None, answers), None)

    def use_registry(self, users: int, pace_us: int, patience_us: int) -> list[RegistryUser]:
        """Start `users` clients that write and read role weights (see RegistryUser)."""
        masters = tuple(master.address for master in self._masters)
        begun = []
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

    def _begin_operator(self, user: str) -> Operator:
        operator = Operator(master.address for master in self._masters)
        if user:
            host = self._world.add_host(f"laptop-of-{user}", principal=user)
        else:
            host = self._world.add_host(OPERATOR, node="tcp://10.0.9.9:1")
        host.spawn("operator", lambda: operator).start()
        host.restartable = False
        return operator
