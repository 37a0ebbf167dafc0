"""An agent's table of **leftovers**: the files that a batch's tasks have left in their sandboxes, and not declared.

A drain saves these after the declared files. They expire like any sandbox, on their host and on the masters.
"""

from collections.abc import Collection, Mapping
from itertools import islice

from msgspec import Struct, msgpack
from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.features.results.upload import Sandbox
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.records import UserRecord

KEY_PREFIX = "leftovers/"
"""The prefix of the record key of a sandbox with leftovers."""
FORGOTTEN_KEY = "forgotten-leftovers"
"""The key of the record of `Leftovers.forgotten`."""
MAX_LEFTOVERS = 200_000
"""The most sandboxes with leftovers that are remembered. Beyond that, a drain cannot save the oldest, and says so."""


class LeftoverSandbox(Struct, frozen=True, array_like=True):
    """A record under KEY_PREFIX."""

    sandbox: Sandbox
    skipped: tuple[str, ...] = ()
    """The names at the sandbox's top that are no leftovers."""
    drain_since_us: int | None = None
    """The drain that has saved the files last."""


class Leftovers:
    """The sandboxes with leftovers on one host, oldest first."""

    def __init__(self) -> None:
        self.all: dict[ContainerId, LeftoverSandbox] = {}
        self.unsaved: dict[ContainerId, LeftoverSandbox] = {}
        self.forgotten: set[FrameworkId] = set()
        """The jobs that still have sandboxes here, and of which the table had no space for some."""
        self._drain_since_us: int | None = None

    def load(self, records: Mapping[str, Record]) -> None:
        for key, record in records.items():
            if key.startswith(KEY_PREFIX) and isinstance(record, UserRecord):
                self._note(msgpack.decode(record.data, type=LeftoverSandbox))
            elif key == FORGOTTEN_KEY and isinstance(record, UserRecord):
                self.forgotten = msgpack.decode(record.data, type=set[FrameworkId])

    def _note(self, leftover: LeftoverSandbox) -> None:
        name = leftover.sandbox.container_id
        self.all[name] = leftover
        if leftover.drain_since_us is None:
            self.unsaved[name] = leftover
        else:
            self.unsaved.pop(name, None)

    def put(self, ctx: Context, leftover: LeftoverSandbox) -> None:
        self._note(leftover)
        ctx.persist(KEY_PREFIX + leftover.sandbox.container_id, UserRecord(msgpack.encode(leftover)))
        if len(self.all) > MAX_LEFTOVERS:
            oldest = list(islice(self.all, 1 + MAX_LEFTOVERS // 100))
            self._set_forgotten(ctx, self.forgotten | {self.all[name].sandbox.framework_id for name in oldest})
            self.forget(ctx, oldest)

    def mark_saved(self, ctx: Context, name: ContainerId, drain_since_us: int) -> None:
        if name in self.all:
            self.put(ctx, replace(self.all[name], drain_since_us=drain_since_us))

    def requeue(self, drain_since_us: int) -> None:
        """Make what an earlier drain has saved due again, since the masters keep it only for a time."""
        if drain_since_us != self._drain_since_us:
            self._drain_since_us = drain_since_us
            self.unsaved = {name: left for name, left in self.all.items() if left.drain_since_us != drain_since_us}

    def forget(self, ctx: Context, containers: Collection[ContainerId]) -> None:
        for name in containers:
            self.unsaved.pop(name, None)
            if self.all.pop(name, None) is not None:
                ctx.persist(KEY_PREFIX + name, None)

    def forget_jobs(self, ctx: Context, jobs: Collection[FrameworkId]) -> None:
        """Forget that these jobs have sandboxes that are not in the table."""
        self._set_forgotten(ctx, self.forgotten.difference(jobs))

    def _set_forgotten(self, ctx: Context, jobs: set[FrameworkId]) -> None:
        if jobs != self.forgotten:
            self.forgotten = jobs
            ctx.persist(FORGOTTEN_KEY, UserRecord(msgpack.encode(sorted(jobs))) if jobs else None)
