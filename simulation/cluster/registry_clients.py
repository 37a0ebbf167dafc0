"""Simulated registry clients that use role weights as registers and record the history of their calls.

The strong reads and acknowledged writes of all clients must be linearizable for each role, even when masters crash, are
partitioned or pause.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from ...actors.actor import Actor, Context
from ...protocol.ids import Address, OperationId, Role
from ...protocol.messages.base import Message
from ...protocol.messages.clients import SetRoleWeight
from ...protocol.messages.raft import ReadRegistry, RegistryPiece
from ...protocol.messages.registry import WeightRecord
from ...protocol.messages.scheduler import OperationResult, Refused
from ...raft.backup import decode_backup
from ..linearizability import Call, contradiction

ROLES = tuple(Role(name) for name in ("red", "green", "blue"))
INITIAL = 0
"""A role's weight before the first write."""
PATIENCE_US = (150_000, 500_000, 2_000_000)
"""Timeouts after which a call's outcome is unknown. Clients with a short timeout find a new leader while the others
still wait for the old one."""
PACE_US = (10_000, 40_000, 150_000)
"""The usual pause between two calls."""


@dataclass
class Asked:
    """A call of a user. `outcome`: `ok`, `failed` (it changed nothing, for certain) or `unknown`."""

    operation_id: OperationId
    who: str
    role: Role | None
    """None: a read, of all roles."""
    value: int
    began_us: int
    ended_us: int = 0
    outcome: str = "unknown"
    read: dict[Role, int] = field(default_factory=dict)


class History:
    """The calls of all clients and their results, timed by the true clock."""

    def __init__(self) -> None:
        self.asked: list[Asked] = []
        self.next_value = INITIAL

    def begin(self, who: str, role: Role | None, now_us: int) -> Asked:
        self.next_value += 1
        asked = Asked(OperationId(f"{who}-{self.next_value}"), who, role, self.next_value, now_us)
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


def registry_of(master: Address) -> Address:
    """The replica of the registry beside a master."""
    return Address(master.removesuffix("/master") + "/registry")


class RegistryUser(Actor):
    """Sends one call at a time to the presumed leader: a write of a unique weight, or a read."""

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
        self._asked.outcome, self._asked.ended_us = outcome, ctx.now_us
        self._asked = None
        ctx.set_timer("next", 1 + int(self._pace_us * ctx.rng.uniform(0.2, 1.8)))
