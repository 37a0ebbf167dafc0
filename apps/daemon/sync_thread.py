"""The thread on which a master syncs its registry's log when the disk is slow."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

from ...raft.background_sync import Action


class SyncThread:
    """One thread, which is created by its first work."""

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(1, "registry")

    def start(self, work: Action, on_done: Action) -> Action:
        """See background_sync.Background. Call it on the running loop."""
        loop = asyncio.get_running_loop()

        def run() -> None:
            try:
                work()
            finally:
                loop.call_soon_threadsafe(on_done)

        return self._pool.submit(run).result
