"""The image stores of one agent: one for each team, and one for all work without a team.

Teams share no store. A layer is found by its digest alone, so a team could name another's private layer in an image of
its own; and a store has one lock for unpacking, which a slow registry holds for as long as it likes.
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Callable
from pathlib import Path

from .garbage import fair_level
from .store import Collected, ImageStore

_TEAMS = "teams"


class ImageCaches:
    """The stores `root` and `root/teams/DIGEST`, which `make` constructs. Thread-safe. Methods may block on the disk,
    and raise ImageError or OSError."""

    def __init__(self, root: Path, make: Callable[[Path], ImageStore]) -> None:
        self._root = root
        self._make = make
        self._lock = threading.Lock()
        self._stores: dict[Path, ImageStore] = {}
        #: The size of each store at its latest collection.
        self._sizes_bytes: dict[ImageStore, int] = {}

    def open(self) -> None:
        """Open the existing stores."""
        for path in (self._root, *(self._root / _TEAMS).glob("*")):
            self._at(path)

    def of(self, team_name: str) -> ImageStore:
        """Return the team's store, after creating it if needed. An empty name means no team."""
        digest = hashlib.sha256(team_name.encode(errors="replace")).hexdigest()[:32]
        return self._at(self._root / _TEAMS / digest if team_name else self._root)

    def _at(self, path: Path) -> ImageStore:
        with self._lock:
            if path not in self._stores:
                store = self._make(path)
                store.open()
                self._stores[path] = store
            return self._stores[path]

    def all(self) -> list[ImageStore]:
        """The open stores."""
        with self._lock:
            return list(self._stores.values())

    def collect(self, used: ImageStore, max_bytes: int) -> list[Collected]:
        """Evict unused images until all stores together have at most `max_bytes`, from the largest stores. No store
        loses an image while it has at most an equal part. `used` is the store that may have grown."""
        stores, results = self.all(), []

        def collect(store: ImageStore, most_bytes: int) -> None:
            results.append(collected := store.collect(most_bytes))
            self._sizes_bytes[store] = collected.left_bytes

        for store in stores:
            if store is used or store not in self._sizes_bytes:
                collect(store, max_bytes)
        level_bytes = fair_level([self._sizes_bytes[store] for store in stores], max_bytes)
        for store in stores:
            if len(stores) > 1 and self._sizes_bytes[store] > level_bytes:
                collect(store, level_bytes)
        return results
