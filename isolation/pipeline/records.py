"""Persists isolator state across agent restarts, in one small file per container that containers cannot reach.

Each file is `<directory>/<digest of the container's id>` and has a checksum. Files are not synced, because no container
survives a host crash, and a record is always written before its container is created. An unreadable record is therefore
obsolete if it predates the current boot, and damaged otherwise.

`<work_dir>/exec/<container>` has the environment and confinement that isolators gave a container, so that exec sessions
get the same. Most containers have none, and no file.
"""

import contextlib
import errno
import hashlib
import os
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from mesos_actor.isolation.pipeline.paths import directory_name
from mesos_actor.isolation.pipeline.submitters_shell import STUBS
from mesos_actor.protocol.errors import InvalidInput, StorageError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ImageFacts
from mesos_actor.runtime.file_names import naming
from mesos_actor.runtime.storage.checksummed import Unusable, seal, unseal

_CONTEXT_MAGIC = b"mactexe\n"
_CONTEXT_VERSION = 1


class ExecContext(msgspec.Struct, frozen=True):
    """The environment and confinement of a container that its exec sessions get too: a part of a Contribution
    (isolator.py).
    """

    defaults: Mapping[str, str] = {}
    env: Mapping[str, str] = {}
    sandbox: str = ""
    confine: Mapping[str, Any] = {}
    limits: Mapping[str, Any] = {}
    image: ImageFacts | None = None


_EMPTY = ExecContext()
_REPLACE = os.O_WRONLY | os.O_CREAT | os.O_TRUNC


class ExecContexts:
    """The files in which one agent stores its containers' environment and confinement for exec sessions. Thread-safe.
    Every method raises OSError.
    """

    def __init__(self, work_dir: Path) -> None:
        self._directory = f"{work_dir}/exec"  # no Path: it would cost each private task more than its file

    def write(self, container_id: ContainerId, context: ExecContext) -> None:
        """Store the context, unless it is empty or only names the directory of stubs (stubs.py). A session derives that
        directory again, and the file would add a tenth to the cost of a short typed command."""
        if context.env.keys() <= {STUBS} and msgspec.structs.replace(context, env={}) == _EMPTY:
            return

        path = self._path(container_id)
        content = seal(_CONTEXT_MAGIC, _CONTEXT_VERSION, msgspec.msgpack.encode(context))
        try:
            descriptor = os.open(path, _REPLACE, 0o600)
        except FileNotFoundError:
            Path(self._directory).mkdir(mode=0o700, exist_ok=True)
            descriptor = os.open(path, _REPLACE, 0o600)

        try:
            while content:
                content = content[os.write(descriptor, content) :]
        finally:
            os.close(descriptor)

    def read(self, container_id: ContainerId) -> ExecContext:
        """Return the context; an empty one if none is stored. Raises StorageError if the file is damaged."""
        path = Path(self._path(container_id))
        try:
            return msgspec.msgpack.decode(unseal(_CONTEXT_MAGIC, _CONTEXT_VERSION, path.read_bytes()), type=ExecContext)
        except FileNotFoundError:
            return _EMPTY
        except (Unusable, msgspec.DecodeError) as error:
            raise StorageError(f"{path}: is damaged: {error}; launch the task again") from None

    def has(self, container_id: ContainerId) -> bool:
        """Whether a context is stored."""
        return Path(self._path(container_id)).exists()

    def remove(self, container_id: ContainerId) -> None:
        """Remove the context, if one is stored."""
        with contextlib.suppress(InvalidInput, FileNotFoundError):  # an invalid id has no file
            os.unlink(self._path(container_id))  # noqa: PTH108

    def others(self, kept: Collection[ContainerId]) -> list[ContainerId]:
        """Return the containers that have a context and are not in `kept`."""
        names = {directory_name("container_id", container_id) for container_id in kept}
        return [ContainerId(path.name) for path in Path(self._directory).glob("*") if path.name not in names]

    def _path(self, container_id: ContainerId) -> str:
        return f"{self._directory}/{directory_name('container_id', container_id)}"


MAX_RECORD_BYTES = 1 << 20
"""The largest record of a container; larger ones are rejected."""
_DIGEST_CHARACTERS = 32
_NEW = ".new"
_MAGIC = b"mactcnt\n"
_VERSION = 1
_REPAIR = "remove it when its container has ended, as each has after a restart of the host, and start this agent again"


def _host_started_s() -> float:
    return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)


class Inventory[K: (int, str)]:
    """Tracks the exclusive owners of a host's `units`, such as processors or GPUs. Pure: its user persists them as
    `Assigned`, and `recover` restores them."""

    def __init__(self, units: Iterable[K]) -> None:
        self._units: list[K] = sorted(units)
        #: Only the assigned units, so that a launch without any costs nothing.
        self._owners: dict[K, str] = {}

    def units_of(self, owner: str) -> tuple[K, ...]:
        """The units of `owner`, sorted."""
        return tuple(sorted(unit for unit, other in self._owners.items() if other == owner))

    @property
    def unassigned(self) -> tuple[K, ...]:
        """The units without an owner, sorted."""
        return tuple(unit for unit in self._units if unit not in self._owners)

    def release(self, owner: str) -> bool:
        """Release the units of `owner`. Returns whether it had any."""
        held = self.units_of(owner)
        for unit in held:
            del self._owners[unit]
        return bool(held)

    def recover(self, assigned: Mapping[str, Iterable[K]]) -> dict[str, tuple[K, ...]]:
        """Restore the assignments (owner -> units) after a restart. Returns, by owner, the units that were not
        restored because they are no longer usable or are also recorded for another owner."""
        lost: dict[str, tuple[K, ...]] = {}
        for owner, units in assigned.items():
            if gone := [
                unit for unit in units if unit not in self._units or self._owners.setdefault(unit, owner) != owner
            ]:
                lost[owner] = tuple(gone)
        return lost


class Assigned(msgspec.Struct, frozen=True):
    """A stored record of the host resources that are assigned exclusively to a container, by their names."""

    container_id: ContainerId
    names: tuple[str, ...]


class ContainerRecords[R: msgspec.Struct]:
    """A store of one record of the type `kind` for each container, as files in `directory`, which `start` creates. Each
    record contains its container's id. `beside` lists the suffixes, including the dot, of companion files.
    """

    def __init__(self, directory: Path, kind: type[R], beside: tuple[str, ...] = ()) -> None:
        self._directory = str(directory)
        self._endings = (*(ending + new for ending in beside for new in (_NEW, "")), _NEW, "")
        self._decoder = msgspec.msgpack.Decoder(kind)

    def start(self) -> None:
        """Create the directory. Raises OSError."""
        Path(self._directory).mkdir(mode=0o700, parents=True, exist_ok=True)

    def read(self) -> Iterator[R]:
        """Read all records, removing those torn by a host crash. Raises StorageError for a damaged record and OSError
        for an unreadable one, because its resources may still exist."""
        for path in sorted(Path(self._directory).iterdir()):
            if path.suffix == _NEW:
                path.unlink()
            elif not path.suffix:
                try:
                    record = self._decoded(path.read_bytes())
                except (Unusable, msgspec.DecodeError) as error:
                    if path.stat().st_mtime >= _host_started_s():
                        raise StorageError(f"{path}: is damaged: {error}; {_REPAIR}") from None
                    path.unlink()
                else:
                    yield record

    def peek(self) -> Iterator[R]:
        """Yield the readable records. Unlike `read`, it changes nothing, and so may run beside their writer."""
        for path in Path(self._directory).glob("*"):
            if not path.suffix:
                with contextlib.suppress(OSError, Unusable, msgspec.DecodeError):  # `read` reports a damaged one
                    yield self._decoded(path.read_bytes())

    def of(self, container_id: ContainerId) -> R | None:
        """The container's record; None if it has no readable one."""
        try:
            return self._decoded(Path(self._path(container_id)).read_bytes())
        except OSError, Unusable, msgspec.DecodeError:
            return None

    def _decoded(self, data: bytes) -> R:
        return self._decoder.decode(unseal(_MAGIC, _VERSION, data))

    def write(self, container_id: ContainerId, record: R) -> None:
        """Write the record atomically. Raises OSError."""
        self._write(self._path(container_id), seal(_MAGIC, _VERSION, msgspec.msgpack.encode(record)), 0o600)

    def write_beside(self, container_id: ContainerId, ending: str, text: str) -> str:
        """Write a companion file that the container's users can read. Returns its path. Raises OSError."""
        path = f"{self._path(container_id)}{ending}"
        self._write(path, text.encode(), 0o644)
        return path

    @staticmethod
    def _write(path: str, content: bytes, mode: int) -> None:
        if len(content) > MAX_RECORD_BYTES:
            raise OSError(errno.EFBIG, f"{len(content)} bytes, {MAX_RECORD_BYTES} at most", path)
        new = path + _NEW
        descriptor = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, mode)
        with naming(new), open(descriptor, "wb") as file:
            file.write(content)
            os.fchmod(descriptor, mode)  # whatever our umask is
        os.replace(new, path)  # noqa: PTH105 - once for every task

    def remove(self, container_id: ContainerId) -> None:
        """Remove the companion files, then the record. Missing files are ignored. Raises OSError."""
        path = self._path(container_id)
        for ending in self._endings:
            Path(path + ending).unlink(missing_ok=True)

    def _path(self, container_id: ContainerId) -> str:
        digest = hashlib.sha256(container_id.encode(errors="surrogatepass")).hexdigest()
        return f"{self._directory}/{digest[:_DIGEST_CHARACTERS]}"
