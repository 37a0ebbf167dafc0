"""Syncs the registry's log in the background on a slow disk, so that the master keeps relaying offers and updates.

Nothing else touches the replica meanwhile: its messages wait here, and its timers are ignored. To the replica this is
the same as a blocking sync, so the order of its steps (node.py) is unchanged.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from typing import Any

from mesos_actor.protocol.errors import DiskFull
from mesos_actor.protocol.ids import Address, Node, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.raft import slow_disks
from mesos_actor.raft.node import RegistryPort

SLOW_SYNC_US = 2_000
"""The duration of a sync from which on the next sync runs in the background. A quicker one is not worth two
more wakes.
"""
MAX_BACKGROUND_US = 200_000
"""The longest time that a sync runs in the background before the whole process waits for it. A master must not act as
the leader for longer than an election takes while its replica cannot learn of one.
"""
MAX_WAITING = 10_000
"""The most messages that queue for the replica during a background sync. Then the whole process waits for the sync."""

type Action = Callable[[], object]
type Background = Callable[[Action, Action], Action]
"""`(work, on_done)`: starts `work`, and calls `on_done` on the loop when it has ended. Returns a function that waits
for that end, and raises what `work` raised."""


class BackgroundSyncPort(RegistryPort):
    """A registry port that runs slow syncs of the Raft log in the background, through the function `background`."""

    def __init__(self, background: Background, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._background = background
        #: Waits for the sync in the background; None if there is none.
        self._wait: Action | None = None
        #: Messages and lost links that came during that sync.
        self._waiting: list[Action] = []
        self._last_sync_us = 0
        #: The number of syncs that began in the background.
        self.background_syncs = 0

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self._after_sync(partial(super().on_message, sender, cause, principal, message))

    def on_link_lost(self, node: Node) -> None:
        self._after_sync(partial(super().on_link_lost, node))

    def on_flush(self) -> None:
        if self._wait is None:
            super().on_flush()

    def close(self) -> None:
        wait, self._wait = self._wait, None
        if wait is not None:
            with contextlib.suppress(DiskFull):  # `close` syncs again, and logs the failure
                wait()
            self._catch_up()
        super().close()

    def _after_sync(self, action: Action) -> None:
        if self._wait is None:
            action()
            return
        self._waiting.append(action)
        if len(self._waiting) == MAX_WAITING:
            self._outlet.call_later(0, partial(self._resume, self.background_syncs))

    def _on_timer(self) -> None:
        if self._wait is None:
            super()._on_timer()
        else:
            self._timer = None  # the turn after the sync sets it again

    def _sync(self) -> None:
        if self.replica.journal.dirty:
            started_us = self._outlet.now_us()
            super()._sync()
            self._last_sync_us = self._outlet.now_us() - started_us

    def _settle(self) -> None:
        if self._wait is not None:
            return
        is_usual = not (self._closed or self.disk_status.blocked_since_us or self.replica.members.unsaved)
        is_slow = self._last_sync_us >= SLOW_SYNC_US
        if not (is_usual and self.replica.journal.dirty and is_slow) or self._needs_exact_time():
            super()._settle()
            return
        self.background_syncs += 1
        resume = partial(self._resume, self.background_syncs)
        self._wait = self._background(self._sync, partial(self._outlet.call_later, 0, resume))
        self._outlet.call_later(MAX_BACKGROUND_US, resume)

    def _needs_exact_time(self) -> bool:
        """Whether the next sync could make this disk count as slow. On a thread its time would include the wait for
        Python's lock, and so a busy leader would seem to have a slow disk."""
        return self._last_sync_us >= slow_disks.SLOW_US and self.disk_status.syncs.is_due(self._now_s())

    def _resume(self, number: int) -> None:
        """Wait for the sync with this number, finish its turn, and handle what came meanwhile."""
        if self._wait is None or number != self.background_syncs:
            return
        wait = self._wait
        self._wait = None
        self._settling = False
        if self._guarded(wait):
            super()._settle()
        if self._waiting:
            self._catch_up()
            self.on_flush()

    def _catch_up(self) -> None:
        waiting, self._waiting = self._waiting, []
        for action in waiting:
            action()
