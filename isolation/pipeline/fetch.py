"""The fetcher: copies, downloads or unpacks files into a task's sandbox before the task starts.

An agent thread copies files, and reads those of the host through a helper (host_paths/). A process running as the
task's user unpacks archives (fetch_target.py). Nothing is written through a symlink, outside the sandbox or beyond the
limits. A file whose size is known, and which would fill the disk, is refused before it is written.

A download goes to a file without a name, and the cache keeps that file open. So no task can find or change an entry,
and nothing is left after the agent's exit. Mesos too starts with an empty cache.
"""

import contextlib
import hashlib
import io
import os
import shutil
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from io import BufferedRandom, BufferedReader
from pathlib import Path
from typing import IO, NamedTuple
from urllib.parse import unquote, urlsplit
from weakref import WeakValueDictionary
lazy import tempfile

from msgspec.structs import replace

from mesos_actor.isolation.disk.fullness import marks, spare_bytes
from mesos_actor.isolation.disk.space import space_of
from mesos_actor.isolation.host_paths.files import HostFile
from mesos_actor.isolation.host_paths.processes import cancelled_by
from mesos_actor.isolation.host_paths.rights import Hidden, Reader, ReadRules
from mesos_actor.isolation.images.errors import FULL_ERRNOS
from mesos_actor.isolation.launcher.output_note import add_warning
from mesos_actor.isolation.outlet import Outlet
from mesos_actor.isolation.pipeline.fetch_context import current_context
from mesos_actor.isolation.pipeline.fetch_target import (
    ArchiveRequest,
    FetchTarget,
    Unpacked,
    is_archive,
    is_zip,
    relative_parts,
    sample_links,
    unpack_in_helper,
)
from mesos_actor.isolation.pipeline.helper_process import (
    COPIES_OF_DOWNLOAD,
    MAX_FETCHED_BYTES,
    FetchError,
    NoSpace,
    SourceAway,
    check_fit,
    run_in_helper,
    zygote_with,
)
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.fetching import READ_TIMEOUT_S, Progress
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Uri
from mesos_actor.protocol.messages.values.commands import WORKDIR_SCHEME
from mesos_actor.protocol.resources.text import size_text
from mesos_actor.protocol.space import UNLIMITED_BYTES
from mesos_actor.protocol.validation.uris import public_name
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.runtime.system.portable_calls import memfd_create

MAX_ENTRIES = 128
"""Limit on cached files; each holds a descriptor."""
LARGE_BYTES = 256 << 20
"""The size of a download from which on a task is warned if the next task on its host would download the file again."""
DISK_SHARE = 20
"""The divisor of its file system's size that limits the download cache."""
VARIABLES = ("http_proxy", "https_proxy", "no_proxy", "ssl_cert_file", "ssl_cert_dir")
"""The agent's environment variables that apply to downloads, in either case."""
_POLL_S = 0.1
_CHUNK_BYTES = 1 << 20
_PROGRAM = "from mesos_actor.isolation.pipeline.download_process import main; main()"
_ZYGOTE = zygote_with("mesos_actor.isolation.pipeline.download_process")

type Opened = BufferedReader | BufferedRandom
type Key = tuple[str, str, str]
type User = tuple[int, int, list[int]] | None
"""User id, group id and groups; None for the agent's own."""


def verify(source: Opened | io.BytesIO, sha256: str) -> None:
    """Raise FetchError if `sha256` is given and is not the file's digest. Rewinds the file."""
    if sha256 and (digest := hashlib.file_digest(source, "sha256").hexdigest()) != sha256:
        raise FetchError(f"the file has unexpected content: its sha256 is {digest}, not {sha256}")
    source.seek(0)


class Downloads:
    """The downloader of one agent, with its cache of downloaded files. Thread-safe. Without `settings`, nothing is
    cached.
    """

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
        spare: Callable[[], int] = lambda: UNLIMITED_BYTES,
    ) -> Opened:
        """Return the verified content of `uri`, from the cache or downloaded to the file system of `sandbox`. Blocks.
        Concurrent requests for a cacheable file share one download, which connects as `user`, from the network that
        `outlet` then returns, and with `avoids_loopback` not to the host's loopback. `spare` returns how much the
        disk can take. Raises FetchError, OSError."""

        def download() -> Opened:
            access = {"user": user, "avoids_loopback": avoids_loopback, "outlet": outlet(), "spare_bytes": spare()}
            return self._download(uri, sandbox, max_bytes, cancelled, access)

        file = self.open_cached(uri, sandbox, cancelled, principal, download) if uri.cache else download()
        if why := self._why_not_kept(uri, sandbox, os.fstat(file.fileno()).st_size):
            with contextlib.suppress(OSError):  # a full disk must not fail the task for the sake of this advice
                add_warning(str(sandbox), f"every task downloads {public_name(uri)} anew, because {why}")
        return file

    def _why_not_kept(self, uri: Uri, sandbox: Path, size_bytes: int) -> str:
        """Say why a download is not in the cache; empty if it is, or if it is small and nobody has asked for that."""
        limit_bytes = self._limit_bytes(sandbox)
        if size_bytes > limit_bytes and (uri.cache or size_bytes >= LARGE_BYTES):
            return (
                f"the host's cache holds only {size_text(limit_bytes)}; copy the file to the hosts, or ask an operator "
                "to raise fetcher_cache_bytes"
            )
        if not uri.cache and size_bytes >= LARGE_BYTES:
            return "it was not to be cached; to download it once for each host, add #cache to its URL"
        return ""

    def _limit_bytes(self, sandbox: Path) -> int:
        disk_bytes = shutil.disk_usage(sandbox.parent).total  # the sandbox itself would report its project quota
        return min(self.settings.fetcher_cache_bytes, disk_bytes // DISK_SHARE)

    def open_cached(
        self, uri: Uri, sandbox: Path, cancelled: threading.Event, principal: str, download: Callable[[], Opened]
    ) -> Opened:
        """Return the content of `uri` from the cache, or else call `download`, which must verify what it returns."""
        key = (principal, uri.path, uri.sha256)  # or one client could make an outdated file another client's input
        limit_bytes = self._limit_bytes(sandbox)
        with self._claim(key, cancelled):
            with self._changed:
                self.shrink(limit_bytes)  # a reload may have lowered the limit
                if key in self._entries:
                    self._entries[key] = self._entries.pop(key)
                    return reopened(self._entries[key][0])
            file = download()
            if (size_bytes := os.fstat(file.fileno()).st_size) <= limit_bytes:
                with self._changed:
                    self._entries[key] = os.dup(file.fileno()), size_bytes
                    self.shrink(limit_bytes)
            return file

    def free(self, missing_bytes: int) -> bool:
        """Evict files of this size in all, or else every file. Returns whether any was cached."""
        with self._changed:
            cached_bytes = sum(size for _, size in self._entries.values())
            self.shrink(max(0, cached_bytes - missing_bytes))
        return cached_bytes > 0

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
        with current_context().standing_aside(), self._changed:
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
        context = current_context()
        request = {
            "url": uri.path,
            "max_bytes": max_bytes,
            **access,
            "stall_s": min(READ_TIMEOUT_S, self.settings.fetcher_stall_timeout_ms / 1_000),
            "environment": {name: value for name, value in os.environ.items() if name.lower() in VARIABLES},
        }
        with tempfile.TemporaryFile(dir=sandbox.parent) as file:
            self._in_use[sandbox] = file
            with context.fetching(f"downloading {public_name(uri)}") as progress:
                context.retry(partial(_attempt_download, request, file, cancelled, progress))
            with reopened(file.fileno()) as content:
                verify(content, uri.sha256)
            self._in_use[sandbox] = content = reopened(file.fileno())
            return content


def _attempt_download(request: object, file: IO[bytes], cancelled: threading.Event, progress: Progress) -> None:
    def has_advanced() -> bool:
        return progress.count(os.fstat(file.fileno()).st_size)

    try:
        run_in_helper(_PROGRAM, request, file, "/", cancelled, is_file=True, zygote=_ZYGOTE, has_advanced=has_advanced)
    except SourceAway:
        has_advanced()
        file.truncate(0)  # the next attempt begins again, and many launches may wait for theirs
        raise
    has_advanced()


def reopened(descriptor: int) -> BufferedReader:
    """Open the file again: read-only, and with a position of its own."""
    return open(f"/proc/self/fd/{descriptor}", "rb")


MAX_MEMBERS = 200_000
"""The most files, directories and links in one archive."""
ENTRY_BYTES = 4_096
"""The least size that a team's fetched file or directory counts towards its disk limit. Its project quota applies only
after the fetch.
"""


def _refuse_workdir(_uri: Uri, _framework_id: FrameworkId, _directory: Path, _cancelled: threading.Event) -> Opened:
    raise FetchError("this containerizer has no connection to the masters")


class Sources(NamedTuple):
    """An agent's configuration for fetching a task's files: its download cache, and the rules for which files and
    networks may be used.
    """

    downloads: Downloads = Downloads()
    shared_roots: tuple[str, ...] | None = None
    """Set if all tasks are confined. Outside these directories only world-readable files are fetched then: other
    sandboxes and the agent's keys are hidden from a task with an image, and must not be copied in for it."""
    hidden: tuple[Hidden, ...] = ()
    """The key directory and the work directory."""
    private: bool = False
    """Whether `hidden` applies: see LaunchContainer."""
    is_of_a_team: bool = False
    """Whether each fetched entry counts at least ENTRY_BYTES."""
    connects_as_user: bool = False
    """Whether downloads connect as the task's user, so that the host's firewall can tell teams apart."""
    avoids_loopback: bool = False
    """Whether downloads may not connect to the host's loopback, which the task itself cannot reach."""
    outlet: Callable[[], Outlet | None] = lambda: None
    """Returns the network from which downloads connect; None for the host's. Not called for a cached file."""
    download_workdir: Callable[[Uri, FrameworkId, Path, threading.Event], Opened] = _refuse_workdir
    """Returns a job's verified archive from the masters, as a file without a name in the directory."""
    framework_id: FrameworkId = FrameworkId("")
    note_inputs: Callable[[str, tuple[str, ...]], None] = lambda _sandbox, _results: None
    """Gets a sandbox whose fetch has ended, and `results`."""
    low_bytes: Callable[[], int] = lambda: 0
    """Returns the agent's `disk_low_bytes`."""
    results: tuple[str, ...] = ()
    """The paths that the task declares as its results."""

    def of(self, launch: LaunchContainer) -> Sources:
        """Return these sources with the rules for the launch's privacy and connections."""
        as_user = bool(launch.team_name)
        return self._replace(
            private=launch.private,
            connects_as_user=as_user,
            avoids_loopback=launch.avoids_loopback,
            framework_id=launch.framework_id,
            results=launch.command.results,
        )

    def rules_for(self, reader: Reader | None) -> ReadRules:
        """Return what a launch with these sources may read of the host, as `reader`."""
        return ReadRules(reader, self.hidden if self.private else None, self.shared_roots)


DEFAULT_SOURCES = Sources()
"""The sources of a fetch whose caller names none."""


def source_of(uri: Uri) -> Path:
    """The file that `uri` names. Raises FetchError when it names none on this host."""
    text = uri.path
    if text.startswith("file:"):
        parts = urlsplit(text)
        if parts.netloc not in ("", "localhost"):
            raise FetchError(f"uri {text!r}: the host of a file:// URL must be empty or 'localhost'")
        text = unquote(parts.path)
    elif "://" in text:
        raise FetchError(f"uri {text!r}: only absolute paths and file://, http:// and https:// URLs can be fetched")
    if not text.startswith("/") or "\0" in text:
        raise FetchError(f"uri {uri.path!r}: expected an absolute path or a file:// URL")
    return Path(text)


def fetch(
    uris: Iterable[Uri],
    sandbox: str,
    cancelled: threading.Event,
    owner: tuple[int, int, Reader] | None = None,
    disk_bytes: int = 0,
    sources: Sources = DEFAULT_SOURCES,
    principal: str = "",
) -> None:
    """Fetch `uris` into the sandbox, in order. `owner` is the (uid, gid, reader) of a task that runs as another user,
    who then owns the sandbox and its contents. `disk_bytes`, the task's disk request, limits the bytes written unless
    it is 0. Only tasks of one `principal` share cached files.

    Raises FetchError for the first URI that fails.
    """

    def check() -> None:
        if cancelled.is_set():
            raise FetchError("cancelled")

    directory = Path(sandbox).parent  # the sandbox itself would report its project quota

    def spare() -> int:
        return spare_bytes(space_of(directory), sources.low_bytes())

    def download_workdir(uri: Uri) -> Opened:
        if name := WorkdirName.parse(uri.path.removeprefix(WORKDIR_SCHEME)):
            check_fit(COPIES_OF_DOWNLOAD * name.size_bytes, spare())
        return sources.download_workdir(uri, sources.framework_id, directory, cancelled)

    ids, reader = (None, None) if owner is None else (owner[:2], owner[2])
    user = None if owner is None else (*owner[:2], sorted(owner[2].groups))
    access = user if sources.connects_as_user else None, sources.avoids_loopback, sources.outlet
    max_bytes = min(MAX_FETCHED_BYTES, disk_bytes or MAX_FETCHED_BYTES)
    with FetchTarget(sandbox, max_bytes, check, ids, ENTRY_BYTES if sources.is_of_a_team else 0) as target:
        target.give_top()
        for uri in uris:
            check()
            earlier_bytes = max_bytes - target.left_bytes
            with _naming(uri), _counting(earlier_bytes, directory, sources), cancelled_by(cancelled):
                if uri.is_download:
                    name = Path(unquote(urlsplit(uri.path).path)).name
                    source = sources.downloads.open(
                        uri, Path(sandbox), target.left_bytes, cancelled, principal, *access, spare
                    )
                elif uri.is_workdir:
                    name = "workdir.tar.gz"
                    download = partial(download_workdir, uri)
                    source = sources.downloads.open_cached(uri, Path(sandbox), cancelled, principal, download)
                else:
                    name, source = _open_local(uri, sources.rules_for(reader))
                arrived_bytes = _size_of(source) if uri.is_download or uri.is_workdir else 0
                with source, _adding(arrived_bytes):
                    _store(uri, name, source, sandbox, target, user, cancelled, spare)
    current_context().required_links = sample_links(target.required_links)
    sources.note_inputs(sandbox, sources.results)


def write_carried(uris: Iterable[Uri], sandbox: str, owner: tuple[int, int] | None, disk_bytes: int) -> None:
    """Like `fetch` for files that came with the launch, and need no unpacking. Only the files are
    given to `owner`, a uid and gid."""
    with FetchTarget(sandbox, disk_bytes or MAX_FETCHED_BYTES, lambda: None, owner) as target:
        for uri in uris:
            assert uri.data is not None
            with _naming(uri):
                source = io.BytesIO(uri.data)
                verify(source, uri.sha256)
                parts = relative_parts(uri.output_file, "output_file")
                parts = parts or relative_parts(Path(uri.path).name, "the file's name")
                target.write(parts, source, 0o755 if uri.executable else 0o644)


@contextlib.contextmanager
def _adding(written_bytes: int) -> Iterator[None]:
    """Add to both numbers of a NoSpace what the fetch has written before, and a next launch would write again."""
    try:
        yield
    except NoSpace as error:
        raise NoSpace(error.needed_bytes + written_bytes, error.available_bytes + written_bytes) from None


@contextlib.contextmanager
def _counting(written_bytes: int, directory: Path, sources: Sources) -> Iterator[None]:
    """Turn a NoSpace into a FetchError that says how much must be free, unless no deletion could ever help."""
    try:
        with _adding(written_bytes):
            yield
    except NoSpace as error:
        space = space_of(directory)
        wanted_bytes = error.needed_bytes + marks(space, sources.low_bytes())[0]
        raise FetchError(str(error), wanted_bytes <= space.size_bytes, wanted_bytes) from None


def _size_of(source: Opened) -> int:
    size_bytes = source.seek(0, os.SEEK_END)
    source.seek(0)
    return size_bytes


@contextlib.contextmanager
def _naming(uri: Uri) -> Iterator[None]:
    """Turn errors into a FetchError that names `uri`."""
    try:
        yield
    except FetchError as error:
        text = str(error)
        text = text if text.startswith("uri ") else f"uri {public_name(uri)!r}: {text}"
        raise FetchError(text, error.full, error.wanted_bytes) from None
    except OSError as error:
        full = error.errno in FULL_ERRNOS
        where = " on the agent's host" if uri.data is None and isinstance(error, FileNotFoundError) else ""
        raise FetchError(f"uri {public_name(uri)!r}: {error.strerror or error}{where}", full) from None


def _open_local(uri: Uri, rules: ReadRules) -> tuple[str, Opened]:
    """The name and the content of a file that needs no download."""
    if uri.data is not None:
        carried = os.fdopen(memfd_create("uri"), "w+b")
        carried.write(uri.data)
        carried.seek(0)
        return Path(uri.path).name, carried
    path = source_of(uri)
    return path.name, HostFile(str(path), rules)


def _store(
    uri: Uri,
    name: str,
    source: Opened,
    sandbox: str,
    target: FetchTarget,
    user: User,
    cancelled: threading.Event,
    spare: Callable[[], int],
) -> None:
    if not uri.is_download:  # a download is verified before it is cached
        verify(source, uri.sha256)
    below = relative_parts(uri.output_file, "output_file")
    if not uri.extract:
        of_file = source.permissions if isinstance(source, HostFile) else 0
        parts = below or relative_parts(name, "the file's name")
        mode = of_file & 0o755 | 0o644 | (0o111 if uri.executable else 0)
        size_bytes = _size_of(source)
        target.check_budget(size_bytes)
        check_fit(size_bytes, spare())
        target.write(parts, source, mode)
        name = parts[-1]
        below = ()
        if not (uri.auto_extract and is_archive(name)):
            return
    request = ArchiveRequest(
        name=name.encode(errors="replace").decode(),
        below=below,
        max_bytes=target.left_bytes,
        max_members=MAX_MEMBERS,
        entry_bytes=target.entry_bytes,
        user=user,
        spare_bytes=spare(),
    )
    if isinstance(source, HostFile):
        unpacked = _unpack_host_file(source, request, sandbox, cancelled)
    else:
        os.lseek(source.fileno(), 0, os.SEEK_SET)  # the helper shares the descriptor's position, not the buffer's
        unpacked = unpack_in_helper(source, request, sandbox, cancelled)
    target.left_bytes -= unpacked.size_bytes
    target.required_links += [(os.fsdecode(name), os.fsdecode(to)) for name, to in unpacked.required_links]


def _unpack_host_file(source: HostFile, request: ArchiveRequest, sandbox: str, cancelled: threading.Event) -> Unpacked:
    """A tar archive is piped to its unpacker. A zip is read from its end, so it is first copied, like a download."""
    source.seek(0)
    is_a_zip = is_zip(request.name, source.read(4))
    source.seek(0)
    if not is_a_zip:
        return unpack_in_helper(source, request, sandbox, cancelled, is_file=False)

    max_bytes = 2 * request.max_bytes + _CHUNK_BYTES  # a zip of small files is larger than they are
    copy_bytes = _size_of(source)
    check_fit(COPIES_OF_DOWNLOAD * copy_bytes, request.spare_bytes)
    request = replace(request, spare_bytes=request.spare_bytes - copy_bytes)
    with tempfile.TemporaryFile(dir=Path(sandbox).parent) as copy, _adding(copy_bytes):
        while chunk := source.read(_CHUNK_BYTES):
            if copy.tell() + len(chunk) > max_bytes:
                raise FetchError(f"more than {request.max_bytes} bytes, the bound for what is fetched here")
            copy.write(chunk)
        copy.seek(0)
        return unpack_in_helper(copy, request, sandbox, cancelled)
