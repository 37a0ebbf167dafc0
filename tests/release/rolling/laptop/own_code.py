"""A user's module that no host has, so it must travel with the calls and the actors."""

import os
import zlib

import mesos_actor


def examine(data: bytes) -> tuple[str, int, bytes]:
    """Return the worker's version, a checksum, and a result as large as the argument."""
    return mesos_actor.__version__, zlib.crc32(data), data[::-1]


def name_container() -> str:
    return os.environ["MESOS_CONTAINER_ID"]


class Counter(mesos_actor.Actor):
    def __init__(self) -> None:
        self.count = 0  # not persisted, so a restart shows

    def add(self) -> int:
        self.count += 1
        return self.count

    def version(self) -> str:
        return mesos_actor.__version__
