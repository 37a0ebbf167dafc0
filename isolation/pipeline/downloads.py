"""Downloads files for the fetcher, and caches them. (Mesos: the fetcher cache)

A download goes to a file without a name, and the cache keeps that file open. So no task can find or change an entry,
and nothing is left after the agent's exit. Mesos too starts with an empty cache."""

from __future__ import annotations

import contextlib
import hashlib
import os
import shutil
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from io import BufferedRandom, BufferedReader
from pathlib import Path
from weakref import WeakValueDictionary

from ...protocol.container_settings import ContainerSettings
from ...protocol.messages.values import Uri
from ..outlet import Outlet
from .fetch_target import FetchError
from .helper_process import Failed, run_apart

MAX_ENTRIES = 128
"""Limit on cached files; each holds a descriptor."""
DISK_SHARE = 20
"""The cache takes at most one part in this many of its file system."""
VARIABLES = ("http_proxy", "https_proxy", "no_proxy", "ssl_cert_file", "ssl_cert_dir")
"""The agent's environment variables that apply to downloads, in either case."""
_POLL_S = 0.1
_PROGRAM = "from mesos_actor.isolation.pipeline.download_process import main; main()"

Opened = BufferedReader | BufferedRandom
Key = tuple[str, str, str]
User = tuple[int, int, list[int]] | None
"""User id, group id and groups; None for the agent's own."""


def verify(source: Opened, sha256: str) -> None:
    """Raise FetchError if `sha256` is given and is not the file's digest. Rewinds the file."""
    if sha256 and (digest := hashlib.file_digest(source, "sha256").hexdigest()) != sha256:
        raise FetchError(f"its content is another one: its sha256 is {digest}, not {sha256}")
    source.seek(0)


class Downloads:
    """The downloads of one agent. Thread-safe. Without `settings`, nothing is cached."""

    def __init__(self, settings: ContainerSettings | None = None) -> None:
        self.settings = settings or ContainerSettings(fetcher_cache_bytes=0)
        self._changed = threading.Condition()
        #: (principal, URL, checksum) -> (descriptor, size in bytes), least recently used first
        self._entries: dict[Key, tuple[int, int]] = {}
        self._claimed: set[Key] = set()
        #: The latest download of each sandbox, while its fetch uses it.
        self._in_use: WeakValueDictionary[Path, Opened] = WeakValueDictionary()

    def size_bytes(self, sandbox: Path) -> int:
        """The size of the file that is being downloaded for `sandbox` or copied into it, outside its quota."""
        file = self._in_use.get(sandbox)
        with contextlib.suppress(ValueError, OSError):  # the fetch has closed it
            return 0 if file is None else os.fstat(file.fileno()).st_size
        return 0

    def open(
        self,
        uri: Uri,
        sandbox: Path,
        max_bytes: int,
        cancelled: threading.Event,
        principal: str = "",
        user: User = None,
        avoids_loopback: bool = False,
        outlet: Callable[[], Outlet | None] = lambda: None,
    ) -> Opened:
        """Return the verified content of `uri`, from the cache or downloaded to the file system of `sandbox`. Blocks.
        Concurrent requests for a cacheable file share one download, which connects as `user`, from the network that
        `outlet` then returns, and with `avoids_loopback` not to the host's loopback. Raises FetchError, OSError."""

        def download() -> Opened:
            access = {"user": user, "avoids_loopback": avoids_loopback, "outlet": outlet()}
            return self._download(uri, sandbox, max_bytes, cancelled, access)

        if not uri.cache:
            return download()
        key = (principal, uri.path, uri.sha256)  # or one client could make an outdated file another client's input
        disk_bytes = shutil.disk_usage(sandbox.parent).total  # the sandbox itself would report its project quota
        limit_bytes = min(self.settings.fetcher_cache_bytes, disk_bytes // DISK_SHARE)
        with self._claim(key, cancelled):
            with self._changed:
                self.shrink(limit_bytes)  # a reload may have lowered the limit
                if key in self._entries:
                    self._entries[key] = self._entries.pop(key)
                    return _reopened(self._entries[key][0])
            file = download()
            if (size_bytes := os.fstat(file.fileno()).st_size) <= limit_bytes:
                with self._changed:
                    self._entries[key] = os.dup(file.fileno()), size_bytes
                    self.shrink(limit_bytes)
            return file

    def shrink(self, limit_bytes: int) -> None:
        """Evict files above the limit, each time the least recently used one of the principal that has most. A file
        that is being copied stays readable."""
        with self._changed:
            while len(self._entries) > MAX_ENTRIES or sum(size for _, size in self._entries.values()) > limit_bytes:
                used: Counter[str] = Counter()
                for (principal, _, _), (_, size_bytes) in self._entries.items():
                    used[principal] += 1 if len(self._entries) > MAX_ENTRIES else size_bytes
                os.close(self._entries.pop(max(self._entries, key=lambda key: used[key[0]]))[0])

    @contextlib.contextmanager
    def _claim(self, key: Key, cancelled: threading.Event) -> Iterator[None]:
        with self._changed:
            while not self._changed.wait_for(lambda: key not in self._claimed, _POLL_S):
                if cancelled.is_set():
                    raise FetchError("cancelled")
            self._claimed.add(key)
        try:
            yield
        finally:
            with self._changed:
                self._claimed.remove(key)
                self._changed.notify_all()

    def _download(
        self, uri: Uri, sandbox: Path, max_bytes: int, cancelled: threading.Event, access: Mapping[str, object]
    ) -> Opened:
        import tempfile  # most agents never download

        order = {
            "url": uri.path,
            "max_bytes": max_bytes,
            **access,
            "stall_s": self.settings.fetcher_stall_timeout_ms / 1_000,
            "environment": {name: value for name, value in os.environ.items() if name.lower() in VARIABLES},
        }
        with tempfile.TemporaryFile(dir=sandbox.parent) as file:
            self._in_use[sandbox] = file
            try:
                run_apart(_PROGRAM, order, file, "/", cancelled, is_file=True)
            except Failed as error:
                raise FetchError(str(error), error.full) from None
            with _reopened(file.fileno()) as content:
                verify(content, uri.sha256)
            self._in_use[sandbox] = content = _reopened(file.fileno())
            return content


def _reopened(descriptor: int) -> BufferedReader:
    """Open the file again: read-only, and with a position of its own."""
    return open(f"/proc/self/fd/{descriptor}", "rb")
