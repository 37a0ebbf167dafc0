"""Reads the history for a backup, from a master or from its disk, and restores it."""

import asyncio
import secrets
import sqlite3
import time
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path

from mesos_actor.features.history.shell.store import HistoryStore
from mesos_actor.protocol.errors import StorageError, Unavailable
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.history import ExportedHistory, ExportHistory, HistoryRows
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.runtime.client import ASK_AGAIN_S, Client, new_id

CATCH_UP_PAUSE_S = 0.1
"""The pause before a master whose history lags is asked again."""
_WITHOUT = "`mesos-actor registry export --no-history` saves the rest"


async def fetch_history(client: Client, master: str, take: Callable[[HistoryRows], None], stale: bool = False) -> None:
    """Pass the history of `master` (`host:port`) to `take`, page by page. Unless `stale`, that includes every row which
    the cluster has confirmed by now. Raises Unavailable."""
    mailbox = Address(f"tcp://{master}/history")
    request = ExportHistory(new_id())
    store = ""
    deadline_s = time.monotonic() + client.timeout_s
    while time.monotonic() < deadline_s:
        page = await client.ask(mailbox, request, request.operation_id, ASK_AGAIN_S)
        if isinstance(page, Refused):
            raise Unavailable(f"{master} cannot read its history ({page.text}); {_WITHOUT}")

        if isinstance(page, ExportedHistory):
            if store not in ("", page.store):
                raise Unavailable(f"the history of {master} was replaced during the backup; try again")
            store = page.store
            take(page.rows)
            request = ExportHistory(new_id(), page.position, page.pull)
            if page.more:
                deadline_s = time.monotonic() + client.timeout_s
                continue
            if page.has_caught_up or stale:
                return
        await asyncio.sleep(CATCH_UP_PAUSE_S)
    raise Unavailable(f"{master} has not sent its whole history after a wait of {client.timeout_s:g} s; {_WITHOUT}")


def read_history(path: Path, take: Callable[[HistoryRows], None]) -> None:
    """Pass the history in a stopped master's file, if there is one, to `take`. Raises StorageError."""
    if not path.exists():
        return

    try:
        # Opening a store writes to it, and this disk may be the last one. So read a temporary copy.
        with closing(sqlite3.connect("", isolation_level=None)) as copy:
            with closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as original:
                original.backup(copy)

            store = _open_store(copy)
            position = 0
            while position < store.position:
                rows, position = store.changes(position)
                take(rows)
    except sqlite3.Error as error:
        raise StorageError(f"{path} cannot be read ({error}); {_WITHOUT}") from None


def restore_history(path: Path, pages: Iterable[HistoryRows]) -> None:
    """Create a store with these rows in a new file. Raises StorageError."""
    try:
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            store = _open_store(database)
            for rows in pages:
                store.merge([rows])
    except sqlite3.Error as error:
        raise StorageError(f"{path} cannot be written ({error}); check that disk") from None


def _open_store(database: sqlite3.Connection) -> HistoryStore:
    return HistoryStore(database, secrets.token_hex(8), time.time_ns() // 1_000)
