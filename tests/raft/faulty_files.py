"""An in-memory directory with the faults that the simulator does not draw."""

from collections.abc import Callable, Collection, Mapping

from mesos_actor.raft.memory_files import MemoryFiles, _File
from mesos_actor.runtime.file_names import checked_name

REPLACE_STEPS = ("begin", "written", "synced", "renamed", "done")
"""The steps after which `die_in_replace` can crash. The new file is durable only at `done`."""


class Died(Exception):
    """An injected process crash."""


class FaultyFiles(MemoryFiles):
    """Can also die at any step of `replace`, and lose changes of the directory that were not synced."""

    def __init__(self, on_sync: Callable[[], None] | None = None) -> None:
        super().__init__(on_sync)
        self.die_in_replace: str | None = None
        """One of REPLACE_STEPS: raise Died there."""
        #: (name, file) of removals that a crash may undo, in order
        self._removed: list[tuple[str, _File]] = []
        #: name -> the previous file (or None), for replacements whose rename is not durable yet
        self._renamed: dict[str, _File | None] = {}

    def sync(self) -> None:
        has_new_file = any(file.durable_bytes is None for file in self._files.values())
        super().sync()
        if has_new_file:  # so the directory is synced too
            self._removed.clear()
            self._renamed.clear()

    def replace(self, name: str, data: bytes) -> None:
        checked_name(name)
        if self.on_sync is not None:
            self.on_sync()
        self._maybe_die("begin")
        self._check_space(name)
        self._maybe_die("written")  # the temporary file is not modelled: opening the directory removes it
        self._maybe_die("synced")
        self._renamed[name] = self._files.get(name)
        self._files[name] = _File(bytearray(data), len(data))
        self._maybe_die("renamed")
        self._renamed.clear()
        self._removed.clear()
        self._maybe_die("done")

    def remove(self, name: str) -> None:
        file = self._files.get(name)
        super().remove(name)
        if file is not None and file.durable_bytes is not None:
            self._removed.append((name, file))

    def crash(
        self,
        keep_bytes: Mapping[str, int] | None = None,
        holes: Mapping[str, Collection[int]] | None = None,
        *,
        torn: Mapping[str, bytes] | None = None,
        undo_removals: int = 0,
    ) -> None:
        """`torn` is appended to what each file keeps: blocks that were allocated but never written. The last
        `undo_removals` removals are undone where possible."""
        for name, file in self._renamed.items():
            if file is None:
                del self._files[name]
            else:
                self._files[name] = file
        self._renamed.clear()
        for name, file in self._removed[len(self._removed) - undo_removals :] if undo_removals else ():
            self._files.setdefault(name, file)
        self._removed.clear()

        super().crash(keep_bytes, holes)
        for name, file in self._files.items():
            file.data += (torn or {}).get(name, b"")
            file.durable_bytes = len(file.data)

    def _maybe_die(self, step: str) -> None:
        if self.die_in_replace == step:
            raise Died(f"replace, {step}")
