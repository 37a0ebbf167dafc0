"""Manages the actors of one process: calls their handlers, applies their effects, and restarts them.

Pure and abstract: `Runtime` (asyncio, a real disk) and the simulator's host (virtual time) implement routing,
persistence and timers. The guarantees for actors are therefore defined once, here:

- A handler that raises has no effect. The supervisor restarts the actor from its persisted records. Its mailbox is
  preserved, the failing message is dropped, and its timers are cancelled.
- A Send waits until every earlier Persist of its actor, in this or an earlier handler, is synced. Later Sends wait
  behind it, so one actor's messages stay in order.
- The Persists of one handler are atomic.
- After Stop the actor receives nothing, and later effects of the same handler are discarded.
- All actors of the process are notified of a lost link, in start order.
"""

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from mesos_actor.actors.actor import (
    ActorLike,
    CancelTimer,
    Context,
    Effect,
    Log,
    Persist,
    Send,
    SendAtOnce,
    SetTimer,
    Spawn,
    Stop,
    WatchLink,
)
from mesos_actor.actors.wall_clock import WallClock
from mesos_actor.protocol.errors import ConfigError, InternalError, LocalError, MesosActorError, StorageError
from mesos_actor.protocol.ids import Address, Node, local
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.http import ActorFailed
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.senders import UserBacklog
from mesos_actor.runtime.supervisor import RestartType, Supervisor

Factory = Callable[[], ActorLike]
type Write = tuple[str, str, Record | None]


class Spec(msgspec.Struct, frozen=True):
    """The specification from which the runtime creates an actor. `factory` is called at each restart and must return a
    new instance.
    """

    name: str
    factory: Factory
    durable: bool
    """Whether it may persist; its records are kept under its name."""
    restart: RestartType
    parent: str = ""
    """The actor that started this one and is notified when it fails; empty: none."""


class Cell:
    """The runtime state of one actor, across its restarts."""

    __slots__ = ("actor", "address", "ctx", "holding", "incarnation", "is_over", "spec", "timers")

    def __init__(self, spec: Spec, ctx: Context) -> None:
        self.spec = spec
        self.address = local(spec.name)
        self.ctx = ctx
        self.actor: ActorLike | None = None
        """None: not started yet, or ended."""
        self.is_over = False
        """Whether it has ended and is not restarted, which frees its name."""
        self.incarnation = 0
        #: name of an armed timer -> the mark of its latest arming
        self.timers: dict[str, int] = {}
        self.holding = False
        """Whether the actor has an unsynced Persist, so that its Sends must wait."""


class ActorSystem(ABC):
    """The abstract base of the real and the simulated runtime, which manages the actors of one process. The module
    docstring lists the guarantees.
    """

    def __init__(self, supervisor: Supervisor) -> None:
        self.supervisor = supervisor
        #: name -> the actor's cell, in start order, ended ones included
        self.cells: dict[str, Cell] = {}
        self._running = False
        self._ending = False

    def spawn(self, name: str, factory: Factory, *, durable: bool = False, restart: RestartType = "transient") -> None:
        """Add the actor `name`: it starts with the process, after those added before, or now if the process runs.

        Raises ConfigError for a name that is taken or cannot be part of an address."""
        self._spawn(Spec(name, factory, durable, restart))

    def _spawn(self, spec: Spec) -> None:
        name = spec.name
        self._check_name(name)
        cell = self.cells[name] = Cell(spec, Context(name, Node(""), 0, self._rng(name, 0)))
        self._added(cell)
        if self._running:
            self._start(cell)

    def alive(self) -> list[str]:
        """The names of the actors that have not ended, in start order."""
        return [name for name, cell in self.cells.items() if cell.actor is not None]

    # -- implemented by the runtime and the simulator -------------------------------------------------------------

    @abstractmethod
    def _node(self) -> Node: ...

    def wall_clock(self) -> WallClock:
        """Return the process's view of the wall clock; see Context.wall_clock."""
        return WallClock()

    def _origin_of(self, node: Node) -> str:
        """Return the IP address from which a node is connected; see Context.origin_of."""
        return ""

    def _backlog_us(self) -> int:
        """Return how long received messages may have waited; see Context.backlog_us."""
        return 0

    def _user_backlog(self) -> UserBacklog:
        """Return the backlog of clients' messages; see Context.user_backlog."""
        return UserBacklog()

    @abstractmethod
    def _now_us(self) -> int: ...

    @abstractmethod
    def _rng(self, name: str, incarnation: int) -> random.Random: ...

    @abstractmethod
    def _sometimes(self, name: str) -> Callable[[str], bool]: ...

    @abstractmethod
    def _load(self, name: str) -> Mapping[str, Record]:
        """Return the actor's persisted records, including unsynced ones."""

    @abstractmethod
    def _persist(self, cell: Cell, writes: list[Write]) -> None:
        """Persist `writes` and set `cell.holding` until they are synced, or raise LocalError and persist nothing."""

    @abstractmethod
    def _hold(self, cell: Cell, cause: str, to: Address, message: Message) -> None:
        """Send `message` once all the actor's earlier Persists are synced."""

    @abstractmethod
    def _route(self, cell: Cell, cause: str, to: Address, message: Message) -> None:
        """Send `message` now."""

    @abstractmethod
    def _arm(self, cell: Cell, name: str, delay_us: int) -> None:
        """Set `cell.timers[name]` to a unique mark, and call `_fire` with it after `delay_us`."""

    @abstractmethod
    def _watch(self, node: Node) -> None: ...

    @abstractmethod
    def _log(self, level: str, event: str, fields: Mapping[str, Any], actor: str, cause: str) -> None: ...

    def _on_crash(self, cell: Cell, error: Exception) -> None:  # noqa: B027
        """Called when a handler has raised, before the supervisor decides."""

    @abstractmethod
    def _fail(self, error: MesosActorError) -> None:
        """Terminate the process with `error`, as when the supervisor gave up or persisted records are unreadable."""

    @abstractmethod
    def _added(self, cell: Cell) -> None:
        """Start accepting messages for the actor."""

    @abstractmethod
    def _ended(self, cell: Cell) -> None:
        """The actor has terminated permanently; its timers and address are gone."""

    # -- calling handlers -----------------------------------------------------------------------------------------

    def _call(self, cell: Cell, cause: str, handler: Callable[..., None], *args: Any) -> None:
        """Call a bound handler with the cell's context and apply its effects."""
        ctx = cell.ctx
        ctx.cause = cause
        ctx.now_us = self._now_us()
        try:
            handler(ctx, *args)
            if ctx.effects:
                self._apply_effects(cell, ctx.effects)
                ctx.effects.clear()
        except Exception as error:  # noqa: BLE001 whatever it was, it is the actor's failure and the supervisor's case
            self._crashed(cell, error)

    def _fire(self, cell: Cell, name: str, mark: int) -> bool:
        """Call `on_timer` unless the timer was cancelled or re-armed. Returns whether it was called."""
        if cell.actor is None or cell.timers.get(name) != mark:
            return False
        del cell.timers[name]
        cell.ctx.principal = LOCAL
        self._call(cell, f"timer {name}", cell.actor.on_timer, name)
        return True

    def _lose_link(self, cell: Cell, node: Node) -> None:
        if cell.actor is not None:
            cell.ctx.principal = LOCAL
            self._call(cell, f"link lost {node}", cell.actor.on_link_lost, node)

    def _apply_effects(self, cell: Cell, effects: list[Effect]) -> None:
        kept = False
        cause = cell.ctx.cause
        for effect in effects:
            if type(effect) is Send:
                if cell.holding:
                    self._hold(cell, cause, effect.to, effect.message)
                else:
                    self._route(cell, cause, effect.to, effect.message)
            elif type(effect) is Persist:
                if not kept:
                    self._persist(cell, _writes(cell, effects))
                    kept = True
            elif type(effect) is Stop:
                self._log("info", "actor_stopped", {"reason": effect.reason}, cell.spec.name, cause)
                self._discard(cell)
                self._supervise(cell, normally=True)
                return
            else:
                self._apply_rare_effect(cell, cause, effect)

    def _apply_rare_effect(self, cell: Cell, cause: str, effect: Effect) -> None:
        if type(effect) is SendAtOnce:
            self._route(cell, cause, effect.to, effect.message)
        elif type(effect) is SetTimer:
            self._arm(cell, effect.name, max(0, effect.delay_us))
        elif type(effect) is CancelTimer:
            cell.timers.pop(effect.name, None)
        elif type(effect) is Log:
            self._log(effect.level, effect.event, effect.fields, cell.spec.name, cause)
        elif type(effect) is WatchLink:
            self._watch(effect.node)
        elif type(effect) is Spawn:
            self._spawn(Spec(effect.name, effect.make, durable=False, restart="temporary", parent=cell.spec.name))
        else:
            raise LocalError(f"effect {effect!r}: no such effect; use the methods of Context")

    # -- starting, failing, ending --------------------------------------------------------------------------------

    def _start_all(self) -> None:
        self._running = True
        for cell in list(self.cells.values()):
            if self._running:
                self._start(cell)

    def _start(self, cell: Cell) -> None:
        """Start a new instance of the actor from its persisted records."""
        spec = cell.spec
        cell.incarnation += 1
        cell.timers.clear()
        try:
            recovered = self._load(spec.name) if spec.durable else {}
        except StorageError as error:
            self._fail(error)
            return
        rng = self._rng(spec.name, cell.incarnation)
        cell.ctx = Context(spec.name, self._node(), self._now_us(), rng, recovered, self._sometimes(spec.name))
        cell.ctx.origin_of = self._origin_of
        cell.ctx.backlog_us = self._backlog_us
        cell.ctx.user_backlog = self._user_backlog
        cell.ctx.wall_clock = self.wall_clock
        try:
            cell.actor = spec.factory()
        except Exception as error:  # noqa: BLE001 as in _call
            self._crashed(cell, error)
            return
        self._call(cell, "start", cell.actor.on_start)

    def _stop(self, cell: Cell) -> None:
        """Stop the actor gracefully: call `on_stop` and apply its effects."""
        self._ending = True
        if cell.actor is not None:
            cell.ctx.principal = LOCAL
            self._call(cell, "stop", cell.actor.on_stop)
            self._discard(cell)
            self._ended(cell)

    def _discard(self, cell: Cell) -> None:
        """Discard the actor's current instance."""
        cell.ctx.effects = []
        cell.actor = None
        cell.timers.clear()

    def _crashed(self, cell: Cell, error: Exception) -> None:
        self._log("error", "actor_failed", {"error": error}, cell.spec.name, cell.ctx.cause)
        self._discard(cell)
        self._on_crash(cell, error)
        if cell.spec.parent:
            self._route(cell, cell.ctx.cause, local(cell.spec.parent), ActorFailed(cell.spec.name))
        self._supervise(cell, normally=False)

    def _supervise(self, cell: Cell, normally: bool) -> None:
        """Restart an actor that has ended, or leave it terminated. Then a child actor's cell is removed, because there
        may be many in succession. Top-level cells remain, and the process exits when all of them have terminated."""
        if self._ending:
            return
        spec = cell.spec
        try:
            restarts = self.supervisor.restarts(spec.name, spec.restart, normally, self._now_us())
        except InternalError as error:
            self._running = False
            self._fail(error)
            return
        if not restarts:
            cell.is_over = True
            self._ended(cell)
            if spec.parent:
                del self.cells[spec.name]
        elif self._running:
            self._log("warning", "actor_restarted", {}, spec.name, "")
            self._start(cell)

    def _check_name(self, name: str) -> None:
        if not name or "/" in name or not name.isprintable():
            raise ConfigError(f"actor name {name!r}: must be printable, not empty and without '/'")
        if name in self.cells and not self.cells[name].is_over:
            raise ConfigError(f"actor {name!r}: this name is taken in this process; choose another")


def _writes(cell: Cell, effects: list[Effect]) -> list[Write]:
    """The Persist effects that precede any Stop."""
    if not cell.spec.durable:
        raise LocalError(f"actor {cell.spec.name!r} persists, but was not spawned with durable=True")
    writes: list[Write] = []
    for effect in effects:
        if type(effect) is Persist:
            writes.append((cell.spec.name, effect.key, effect.record))
        elif type(effect) is Stop:
            break
    return writes
