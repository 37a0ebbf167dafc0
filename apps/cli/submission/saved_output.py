"""Saves task output to local files."""

from __future__ import annotations

from pathlib import Path

from ....runtime.standard_streams import complain


class SavedOutput:
    """Writes output files and creates their directories. Reports a write error once per file; tasks continue."""

    def __init__(self) -> None:
        #: Files that are incomplete because a write failed.
        self.refused: set[str] = set()

    def save(self, name: str, data: bytes, new: bool) -> None:
        """Append `data` to the file, truncating it first if `new`."""
        if name in self.refused and not new:
            return
        try:
            if new:
                Path(name).parent.mkdir(parents=True, exist_ok=True)
            with Path(name).open("wb" if new else "ab") as file:
                file.write(data)
        except OSError as error:
            self.refused.add(name)
            complain(f"mesos-actor: {name}: {error.strerror}; the task's output is not saved there: mesos-actor logs")
        else:
            self.refused.discard(name)
