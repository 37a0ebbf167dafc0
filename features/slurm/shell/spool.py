"""Sorts the lines of a long listing by job, in a temporary file once they outgrow a little memory.

The history gives its jobs by their ends, and `sacct` prints them by their numbers. A job may also come twice, as when
it was requeued, and then only its newest row counts.
"""

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from typing import NamedTuple

from mesos_actor.protocol.errors import StorageError


class Place(NamedTuple):
    """Where a text stands in the listing."""

    number: int
    """Its job's id."""
    version: int
    """Of one job's texts, only those with the highest version are listed."""
    position: int


class Spool:
    """Texts by their places."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        key = "number, version, position"
        db.execute(f"CREATE TABLE texts ({key}, text, PRIMARY KEY ({key})) WITHOUT ROWID")

    def add(self, texts: Iterable[tuple[Place, str]]) -> None:
        """Store texts. An empty one still hides the older versions of its job."""
        rows = ((*place, text.encode(errors="surrogatepass")) for place, text in texts)
        self._db.executemany("INSERT OR REPLACE INTO texts VALUES (?, ?, ?, ?)", rows)

    def is_newest(self, place: Place) -> bool:
        (version,) = self._db.execute("SELECT max(version) FROM texts WHERE number = ?", (place.number,)).fetchone()
        return bool(version == place.version)

    def texts(self) -> Iterator[str]:
        """Yield the texts in their order."""
        newest = "SELECT max(version) FROM texts WHERE number = listed.number"
        select = f"SELECT text FROM texts AS listed WHERE version = ({newest}) ORDER BY number, version, position"
        return (text.decode(errors="surrogatepass") for (text,) in self._db.execute(select))


@contextmanager
def open_spool() -> Iterator[Spool]:
    """Yield an empty spool, which leaves no file behind. Raises StorageError."""
    try:
        # With an empty name, SQLite makes a private file, and only when its cache is full. A client may read its pages
        # in another thread, but never in two at once.
        with closing(sqlite3.connect("", check_same_thread=False)) as db:
            yield Spool(db)
    except sqlite3.Error as error:
        raise StorageError(f"the listing cannot be sorted in a temporary file: {error}; set TMPDIR") from None
