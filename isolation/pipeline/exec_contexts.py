"""Stores the environment and confinement that isolators gave a container, so that exec sessions get the same.

Each context is the file `<work_dir>/exec/<container>`, written before the launch. Most containers have an empty
context, and no file. Files are not synced, because no container survives a crash of its host.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

import msgspec

from ...protocol.errors import InvalidInput, StorageError
from ...protocol.ids import ContainerId
from ...runtime.checksummed import Unusable, seal, unseal
from .paths import directory_name

_MAGIC = b"mactexe\n"
_VERSION = 1


class ExecContext(msgspec.Struct, frozen=True):
    """The parts of a Contribution (isolator.py) that apply to every process of the container."""

    defaults: Mapping[str, str] = {}
    env: Mapping[str, str] = {}
    sandbox: str = ""
    confine: Mapping[str, Any] = {}
    limits: Mapping[str, Any] = {}


_EMPTY = ExecContext()


class ExecContexts:
    """The contexts of one agent. Thread-safe. Every method raises OSError."""

    def __init__(self, work_dir: Path) -> None:
        self._directory = work_dir / "exec"

    def write(self, container_id: ContainerId, context: ExecContext) -> None:
        """Store the context, unless it is empty."""
        if context != _EMPTY:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            self._path(container_id).write_bytes(seal(_MAGIC, _VERSION, msgspec.msgpack.encode(context)))

    def read(self, container_id: ContainerId) -> ExecContext:
        """Return the context; an empty one if none is stored. Raises StorageError if the file is damaged."""
        path = self._path(container_id)
        try:
            return msgspec.msgpack.decode(unseal(_MAGIC, _VERSION, path.read_bytes()), type=ExecContext)
        except FileNotFoundError:
            return _EMPTY
        except (Unusable, msgspec.DecodeError) as error:
            raise StorageError(f"{path}: is damaged: {error}; launch the task again") from None

    def remove(self, container_id: ContainerId) -> None:
        """Remove the context, if one is stored."""
        with contextlib.suppress(InvalidInput):  # an invalid id has no file
            self._path(container_id).unlink(missing_ok=True)

    def others(self, kept: Collection[ContainerId]) -> list[ContainerId]:
        """Return the containers that have a context and are not in `kept`."""
        names = {directory_name("container_id", container_id) for container_id in kept}
        return [ContainerId(path.name) for path in self._directory.glob("*") if path.name not in names]

    def _path(self, container_id: ContainerId) -> Path:
        return self._directory / directory_name("container_id", container_id)
