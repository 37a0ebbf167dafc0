"""Commands on a simulated cluster."""

from typing import Any

from mesos_actor.features.commands.reads import OutputCursor
from mesos_actor.features.commands.results import CommandResult, CommandState
from mesos_actor.features.commands.runs import Chunk, CommandRun
from mesos_actor.features.commands.scheduler import Read, Request
from mesos_actor.simulation.cluster.sample_frameworks import CommandUser
from mesos_actor.testing import cluster

PENDING, STARTING, RUNNING, FINISHED, FAILED, KILLED, LOST = CommandState


class Bench:
    """A simulated cluster and one program that uses `Commands`."""

    def __init__(self, agents: int = 2, **options: Any) -> None:
        self.sim = cluster(agents, **options)
        self.user = CommandUser()
        self.host = self.sim.add_framework(self.user)
        self.sim.until(lambda: self.user.connected)

    def post(self, request: Request) -> None:
        self.user.post(request)

    def submit(self, *command: str, **fields: Any) -> CommandRun:
        run = self.user.submit(*command, **fields)
        return run

    def running(self, *command: str, **fields: Any) -> CommandRun:
        run = self.submit(*command, **fields)
        self.sim.until(lambda: RUNNING in self.user.records[run].states)
        return run

    def result(self, run: CommandRun, within_s: float = 120) -> CommandResult:
        self.sim.until(lambda: bool(self.user.records[run].results), within_s)
        self.sim.check()
        return self.user.records[run].results[0]

    def read(self, cursor: OutputCursor) -> Chunk:
        chunks: list[Chunk] = []
        self.post(Read(cursor, chunks.append))
        self.sim.until(lambda: bool(chunks), 60)
        return chunks[0]


def host_of(run: CommandRun) -> str:
    assert run.attempt is not None
    return run.attempt.location.hostname
