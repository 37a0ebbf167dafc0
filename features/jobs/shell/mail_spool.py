"""The files of the mails in a master's outbox, from which the outbox is filled again after a restart.

They are not synced, so a power failure can lose the mails of its last seconds.
"""

from itertools import count
from pathlib import Path

import msgspec
from msgspec.structs import replace

from mesos_actor.features.jobs.hosting.outbox import Letter


class MailSpool:
    """A directory with one file for each undelivered mail. Every method raises OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._numbers = count()

    def store(self, letter: Letter, now_us: int) -> Letter:
        """Write the mail's file, and return the mail with that file's name."""
        name = f"{now_us:020}-{next(self._numbers):012}"
        self._directory.mkdir(mode=0o700, exist_ok=True)
        (self._directory / name).write_bytes(msgspec.json.encode((letter, now_us)))
        return replace(letter, file_name=name)

    def list_names(self) -> list[str]:
        """Return the files' names, in the order in which they were stored."""
        return sorted(path.name for path in self._directory.glob("*"))

    def read(self, name: str) -> tuple[Letter, int]:
        """Return a mail, and when it was stored. Deletes a file that was cut short, and raises DecodeError for it."""
        try:
            letter, added_us = msgspec.json.decode((self._directory / name).read_bytes(), type=tuple[Letter, int])
        except msgspec.DecodeError:
            self.remove(name)
            raise
        return replace(letter, file_name=name), added_us

    def remove(self, name: str) -> None:
        (self._directory / name).unlink(missing_ok=True)
