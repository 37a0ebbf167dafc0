"""The stream's framework: it runs as many instances of consumer.py as the backlog of orders needs."""

import math
from pathlib import Path

from mesos_actor import CommandHandle, Commands

ORDERS_PER_CONSUMER = 1_000
MAX_CONSUMERS = 4
FILES = {name: Path(__file__).with_name(name).read_bytes() for name in ("consumer.py", "shop.py")}


class Consumers:
    """The consumers of the storage at `address`, as jobs of `commands`."""

    def __init__(self, commands: Commands, address: str) -> None:
        self._commands = commands
        self._address = address
        self._jobs: list[CommandHandle] = []

    def scale(self, backlog: int) -> None:
        """Add consumers while orders pile up, and keep one when none waits. Raises CommandFailed if one has failed."""
        for job in self._jobs:
            if job.done.done():
                job.done.result().check()
        while len(self._jobs) < min(max(math.ceil(backlog / ORDERS_PER_CONSUMER), 1), MAX_CONSUMERS):
            self._jobs.append(self._start())
        while not backlog and len(self._jobs) > 1:
            self._jobs.pop().kill()

    def _start(self) -> CommandHandle:
        return self._commands.start(
            ["python", "consumer.py"],
            name="consumer",
            cpus=0.5,
            mem=256,
            files=FILES,
            env={"STORAGE": self._address},
            secrets=["password"],
            retries=2,
        )
