"""Watchers: clients that replicate the cluster state receive its changes in batches.

A watcher has one request pending at a time, so a slow watcher gets larger batches and is never overloaded. The pause
between two replies grows with the batch size: a busy master spends little of its time on watchers, and an idle master
replies at once.
"""

from __future__ import annotations

from msgspec.structs import replace

from ....protocol.ids import Address, FrameworkId, OperationId
from ....protocol.messages.scheduler import Refused
from ....protocol.messages.watching import Changes, Watch
from ....protocol.ownership import TRUSTED
from ....protocol.senders import Sender
from ...access.client_changes import for_client
from ...actor import SECOND_US, Context, handles
from ...composition import timer
from ..operators import Operators
from ..tables.term_tables import TermTables
from .change_log import Changed
from .change_rows import Rows

MAX_WATCHERS = 100
"""Enough for the gateway of each master, and for some watchers of operators."""
MAX_CLIENT_WATCHERS, MAX_PER_CLIENT = 50, 4
"""Of those, the ones with a client's key, and with the same key. A further one replaces that key's least recent."""
MAX_NOTES = 100_000
"""Limit on changes buffered for a watcher. A watcher that lags further starts again with a snapshot."""
MAX_PAST_FRAMEWORKS = 1_000
"""A client's watcher starts again once it has been sent this many more frameworks than the leader has."""
NOTES_PER_MESSAGE = 4_000
"""Limit on log entries read for one message."""
AWAY_US = 60 * SECOND_US
"""A watcher that sends no request for this long is dropped."""
MIN_PAUSE_US, MAX_PAUSE_US = 1_000, 50_000
PAUSE_PER_NOTE_US = 100
"""Pause between two messages, per change in the previous message."""


class _Watcher:
    __slots__ = ("access_digest", "asked", "client", "copy", "heard_us", "position", "principal", "shown")

    def __init__(self, position: int, client: str, access_digest: str) -> None:
        self.client, self.access_digest = client, access_digest
        """The principal, unless it has the cluster's key; and the access table by which its copy was filtered."""
        self.position = position
        """Once the watcher has received `copy`, it has all changes before this position."""
        self.copy: list[Changed] = []
        """The keys of the initial snapshot, until it has been sent."""
        self.principal = ""
        """That of the latest request."""
        self.asked = OperationId("")
        """The id of the latest request."""
        self.heard_us = 0
        """The time of the latest request or reply."""
        self.shown: set[FrameworkId] = set()
        """The frameworks that it has been sent, if it does not see all."""


class Watchers:
    """Replies to each Watch when there are changes to send."""

    def __init__(self, tables: TermTables, operators: Operators) -> None:
        self.term = tables.term
        self.cluster = tables.cluster
        self.log = tables.changes
        self.timers = tables.timers
        self.replies = tables.replies
        self.rows = Rows(tables, operators.conditions)
        self.watchers: dict[Address, _Watcher] = {}
        #: watchers with a pending request
        self._waiting: dict[Address, _Watcher] = {}
        self._next_us = 0
        """No changes are sent before this time."""

    @handles(Watch, sender=Sender.ANYBODY)
    def on_watch(self, ctx: Context, sender: Address, message: Watch) -> None:
        """Resume from the watcher's position, or start with a snapshot."""
        client, digest = "" if ctx.principal in TRUSTED else ctx.principal, self.cluster.access.digest
        if not self._admits(ctx, sender, message, client):
            return
        watcher = self.watchers.get(sender)
        restarted = message.term != self.term.number or not self.log.covers(message.position)
        if client and (watcher is None or watcher.access_digest != digest or self._has_long_past(watcher)):
            restarted = True
        if client and watcher is not None and self.log.end - min(message.position, watcher.position) > MAX_NOTES:
            restarted = True
        if message.copied and not restarted:
            here = watcher is not None and watcher.position == message.position
            restarted = watcher is None or not here or not message.copied <= len(watcher.copy)
        if watcher is None or restarted:
            self.log.begin()
            position = self.log.end if restarted else message.position
            watcher = self.watchers[sender] = _Watcher(position, client, digest)
            watcher.copy = self.rows.everything() if restarted else []
        again = sender in self._waiting and watcher.asked == message.operation_id
        watcher.asked, watcher.heard_us, watcher.principal = message.operation_id, ctx.now_us, ctx.principal
        self._waiting[sender] = watcher
        if restarted or message.copied:
            self._copy(ctx, sender, watcher, message.copied if not restarted else 0)
            return
        watcher.copy, watcher.position = [], message.position
        self._drop()
        if again:
            self._answer(ctx, sender, watcher)
        elif self.log.end > watcher.position:
            self.timers.reset(ctx, "changes", max(0, self._next_us - ctx.now_us))

    def _has_long_past(self, watcher: _Watcher) -> bool:
        return len(watcher.shown) > len(self.cluster.frameworks) + len(self.cluster.completed) + MAX_PAST_FRAMEWORKS

    def _admits(self, ctx: Context, sender: Address, message: Watch, client: str) -> bool:
        """Whether the sender may watch, and there is room for it. Otherwise it is sent a refusal."""
        if client and (not message.as_client or client.startswith("executor:")):
            return self.replies.key_holder(ctx, sender, message) is not None
        if sender in self.watchers and self.watchers[sender].client == client:
            return True
        own = sorted((one.heard_us, where) for where, one in self.watchers.items() if client and one.client == client)
        for where in (sender, *(where for _, where in own[: max(0, len(own) + 1 - MAX_PER_CLIENT)])):
            self.watchers.pop(where, None)
            self._waiting.pop(where, None)
        most = MAX_CLIENT_WATCHERS if client else MAX_WATCHERS
        others = [one for one in self.watchers.values() if one.client or not client]
        if len(others) < most:
            return True
        text = f"{len(others)} watch this master already, and leave no place for this key; ask again later"
        self.replies.refuse(ctx, sender, message, "full", text)
        return False

    def _send(self, ctx: Context, to: Address, watcher: _Watcher, changes: Changes) -> None:
        if changes.master is not None:
            changes = replace(changes, watcher=watcher.principal)
        ctx.send(to, for_client(changes, self.cluster, watcher.client, watcher.shown) if watcher.client else changes)

    def _copy(self, ctx: Context, to: Address, watcher: _Watcher, at: int) -> None:
        """Send the next page of the initial snapshot."""
        fields, told = self.rows.page(watcher.copy[at : at + NOTES_PER_MESSAGE])
        copied = at + told if at + told < len(watcher.copy) else 0
        del self._waiting[to]
        answer = Changes(watcher.asked, self.term.number, watcher.position, copied, restarted=at == 0, **fields)
        self._send(ctx, to, watcher, answer)

    def _answer(self, ctx: Context, to: Address, watcher: _Watcher) -> int:
        """Send the changes since the watcher's last request. Returns the number of log entries covered."""
        changed = self.log.since(watcher.position, NOTES_PER_MESSAGE)
        fields, told = self.rows.page(changed)
        watcher.heard_us = ctx.now_us
        del self._waiting[to]
        self._send(ctx, to, watcher, Changes(watcher.asked, self.term.number, watcher.position + told, **fields))
        return told

    def wake(self, ctx: Context) -> None:
        """There are new changes: schedule replies to the waiting watchers for the end of the pause."""
        if self._waiting:
            self.timers.arm(ctx, "changes", max(0, self._next_us - ctx.now_us))
        else:
            self.timers.arm(ctx, "watchers", SECOND_US)

    @timer("changes")
    def tell(self, ctx: Context, _rest: str) -> None:
        """Reply to the waiting watchers."""
        told = 0
        for where, watcher in list(self._waiting.items()):
            if self.log.end > watcher.position:
                told += self._answer(ctx, where, watcher)
        self._next_us = ctx.now_us + min(MAX_PAUSE_US, MIN_PAUSE_US + PAUSE_PER_NOTE_US * told)

    @timer("watchers")
    def give_up(self, ctx: Context, _rest: str) -> None:
        """Drop watchers that have timed out or lag too far."""
        for where, watcher in list(self.watchers.items()):
            late = ctx.now_us - watcher.heard_us > AWAY_US or self.log.end - watcher.position > MAX_NOTES
            if late and where not in self._waiting:
                del self.watchers[where]
        self._drop()

    def _drop(self) -> None:
        """Drop the entries that all watchers have received; without watchers, drop all."""
        if self.watchers:
            self.log.drop(min(watcher.position for watcher in self.watchers.values()))
        else:
            self.log.stop()

    def end(self, ctx: Context, refused: Refused) -> None:
        """Leadership is lost: refuse the pending requests, so that watchers ask the next leader."""
        for where, watcher in self._waiting.items():
            ctx.send(where, replace(refused, operation_id=watcher.asked))
