"""A user's module that no host has, so it must travel with the calls and the actors."""

import time
import zlib
from pathlib import Path

import mesos_actor


def examine(data: bytes) -> tuple[str, int, bytes]:
    """Return the worker's version, a checksum, and a result as large as the argument."""
    return mesos_actor.__version__, zlib.crc32(data), data[::-1]


def wait_once(stop_file: Path) -> None:
    """Last through the whole upgrade. A second start fails."""
    stop_file.with_name("call-has-begun").touch(exist_ok=False)
    while not stop_file.exists():
        time.sleep(1)


class Counter(mesos_actor.Actor):
    def __init__(self) -> None:
        self.count = 0  # not persisted, so a restart shows

    def add(self) -> int:
        self.count += 1
        return self.count

    def version(self) -> str:
        return mesos_actor.__version__

    def save(self, value: int) -> None:
        self.persist("value", value)

    async def count_in_child(self) -> int:
        child = await self.spawn(Counter)
        return await child.ask(Counter.add)
