"""Standard input for simulated commands."""

from mesos_actor.features.commands.input import InputRead
from mesos_actor.features.commands.instances import InstanceScheduler
from mesos_actor.features.commands.runs import Attempt, Chunk
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import TaskId

SPEC = batch_spec({"name": "b", "task": [{"name": "t", "command": ["cat"], "cpus": 4}]})


class Source:
    """An input, and a batch that is fed with it."""

    def __init__(self, data: bytes, repeatable: bool, typed: bool = False) -> None:
        self.data = data
        self.output: dict[TaskId, bytes] = {}
        self.told: list[str] = []
        self.batch = _Fed(SPEC, self.told.append)
        self.batch.output = self.output
        self.batch.feed(lambda offset: self.read(offset), repeatable, typed)
        assert self.batch.feeder is not None
        self.feeder = self.batch.feeder
        self.read_to_bytes = 0
        #: What is read from there on comes when it is let go.
        self.held_from_bytes = len(data) + 1
        self.held: list[InputRead] = []

    def read(self, offset_bytes: int) -> None:
        assert self.feeder.window.repeatable or offset_bytes == self.read_to_bytes, "a pipe is read once"
        piece = self.data[offset_bytes : offset_bytes + 100_000]
        self.read_to_bytes = offset_bytes + len(piece)
        if offset_bytes >= self.held_from_bytes:
            self.held.append(InputRead(offset_bytes, piece))
        else:
            self.batch.post(InputRead(offset_bytes, piece))

    @property
    def lost(self) -> list[str]:
        return [text.partition(" is given up: ")[2] for text in self.told if " is given up: " in text]


class _Fed(InstanceScheduler):
    output: dict[TaskId, bytes]

    def output_arrived(self, index: int, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        task_id = attempt.location.task_id
        if chunk.data:
            self.output[task_id] = self.output.get(task_id, b"") + chunk.data


def numbered(size: int) -> bytes:
    """Data of which no two pieces are the same."""
    return b"".join(b"%07d\n" % number for number in range(size // 8))
