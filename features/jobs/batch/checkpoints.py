"""A batch's records of the hosts on which its instances have left checkpoints.
actors/master_parts/state/checkpoint_rules.py has the rules.

Before an attempt is launched, its hosts are added to the `Lineage` of its instance, or of its gang. An instance with a
lineage that is to run again is *parked*: it asks for no resources until the leader has found its checkpoint.
"""

from collections import OrderedDict
from collections.abc import Mapping, Sequence
from itertools import islice

import msgspec
from msgspec.structs import replace

from mesos_actor.features.jobs.batch.attempts import may_have_written
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.messages.values.commands import Checkpoint, ExpectedPart
from mesos_actor.protocol.task_state import Reason, TaskState
lazy from mesos_actor.protocol.messages.checkpoints import Finding

PREFIX = "checkpoint/"
"""The prefix of the record key of a `Lineage`, followed by `GROUP/INDEX`. A gang's key has the index 0."""
QUERY_PREFIX = "checkpoint:"
"""The prefix of the id of a checkpoint query, followed by `GROUP/INDEX/NUMBER`. The number distinguishes a late answer
from a current one.
"""
SOURCE_LABEL = "mesos-actor/checkpoint-from"
"""The label of each task with a checkpoint folder, which names the attempt that the checkpoint is from. Its value is as
in `Lineage.sources`.
"""
MAX_SOURCES = 100
"""The most attempts for which a lineage remembers where their checkpoint came from."""
_DOUBTFUL = (Reason.AGENT_RESTARTED, Reason.AGENT_REREGISTERED, Reason.RECONCILIATION, Reason.EXIT_STATUS_UNKNOWN)


class Lineage(msgspec.Struct, frozen=True):
    """The persisted record of where the successive attempts of one instance or gang may have left checkpoints. A rerun
    is submitted with the lineages of its instances.
    """

    line: str
    number: int = 0
    """The checkpoint number of the latest attempt."""
    expected: tuple[ExpectedPart, ...] = ()
    sources: tuple[tuple[int, str], ...] = ()
    """For the last MAX_SOURCES attempts in this job: `InstanceRecord.attempt`, and the attempt whose checkpoint it was
    to get, such as `train.0.1 of job 7`; empty if there was none."""
    missed_since_s: float = 0
    """Since when the checkpoint has been out of reach; 0: it is not."""


def key_of(instance: Instance) -> str:
    name, index = instance
    return f"{PREFIX}{name}/{index}"


def read_lineages(kept: Mapping[str, bytes]) -> dict[Instance, Lineage]:
    """Return the lineages in a batch's records. Raises InvalidInput."""
    lineages = {}
    for key, data in kept.items():
        if key.startswith(PREFIX):
            name, _, index = key.removeprefix(PREFIX).rpartition("/")
            try:
                lineages[name, int(index)] = msgspec.json.decode(data, type=Lineage)
            except ValueError, msgspec.DecodeError:
                raise InvalidInput("the rerun's list of checkpoints is malformed; submit the batch anew") from None
    return lineages


def head_of(group: BatchGroup, index: int) -> Instance:
    """Return the instance under which the lineage of this one is stored."""
    return group.spec.name, 0 if group.spec.gang else index


class Lineages:
    """The checkpoint lineages of all instances of one batch. Each change is put into `changed`, to be persisted with
    the instances' records.
    """

    def __init__(self, kept: Mapping[str, bytes]) -> None:
        self._lineages = read_lineages(kept)
        self.changed: dict[str, bytes | None] = {}
        self.findings: dict[Instance, Finding] = {}
        """The leader's last answer for each line that waits."""
        #: The lines whose next attempt is not launched yet, in the order in which the leader is asked about them.
        self.waiting = OrderedDict.fromkeys(head for head, lineage in self._lineages.items() if lineage.expected)
        #: Whether a line has begun to wait since the last questions.
        self.has_news = False

    def __getitem__(self, head: Instance) -> Lineage:
        return self._lineages[head]

    def _put(self, head: Instance, lineage: Lineage) -> None:
        if lineage != self._lineages.get(head):
            self._lineages[head] = lineage
            self.changed[key_of(head)] = msgspec.json.encode(lineage)

    def park(self, group: BatchGroup, index: int) -> bool:
        """Park an instance that is to run, if an earlier attempt may have left a checkpoint. Returns whether the
        instance was parked.
        """
        head = head_of(group, index)
        if not (group.spec.checkpoint and head in self._lineages and self._lineages[head].expected):
            return False

        group.parked.add(index)
        self.waiting[head] = None
        self.waiting.move_to_end(head, last=False)
        self.has_news = True
        self.findings.pop(head, None)
        return True

    def take_turns(self, most: int) -> list[Instance]:
        """Return the waiting lineages that were queried longest ago."""
        heads = list(islice(self.waiting, most))
        for head in heads:
            self.waiting.move_to_end(head)
        self.has_news = False
        return heads

    def note_finding(self, head: Instance, finding: Finding, now_s: float) -> float:
        """Return for how many seconds the checkpoint has been out of reach."""
        lineage = self._lineages[head]
        since_s = (lineage.missed_since_s or now_s) if finding.problem else 0
        self.findings[head] = finding
        self._put(head, replace(lineage, missed_since_s=since_s))
        return now_s - since_s if finding.problem else 0

    def stop_waiting(self, head: Instance) -> None:
        self.waiting.pop(head, None)
        self.findings.pop(head, None)
        if head in self._lineages:
            self._put(head, replace(self._lineages[head], missed_since_s=0))

    def next_checkpoint(self, group: BatchGroup, index: int, job: str, now_s: float, host_count: int = 1) -> Checkpoint:
        """Return what the next attempt is launched with. Its number is a time, so that it is still the highest if the
        log was restored from a backup."""
        head = head_of(group, index)
        lineage = self._lineages.get(head) or Lineage(f"{job}/{group.spec.name}/{head[1]}")
        number = max(lineage.number + 1, int(now_s * 1_000))
        spec = group.spec
        return Checkpoint(
            spec.checkpoint or "", lineage.line, number, lineage.expected, host_count, spec.gang, bool(spec.hand_on)
        )

    def source_of(self, head: Instance) -> str:
        """Return the attempt whose checkpoint the next one gets, as in `Lineage.sources`."""
        finding = self.findings.get(head)
        return finding.source if finding else ""

    def note_launch(self, head: Instance, checkpoint: Checkpoint, attempt: int, agent_id: AgentId) -> None:
        """Add the host of a task."""
        lineage = self._lineages.get(head) or Lineage(checkpoint.line)
        if lineage.number != checkpoint.number:
            sources = (*lineage.sources, (attempt, self.source_of(head)))[-MAX_SOURCES:]
            lineage = replace(lineage, number=checkpoint.number, sources=sources, missed_since_s=0)

        others = (part for part in lineage.expected if part.has_run or part.agent_id != agent_id)
        self._put(head, replace(lineage, expected=(*others, ExpectedPart(checkpoint.number, agent_id))))
        self.waiting.pop(head, None)

    def note_adoption(self, group: BatchGroup, index: int, job: str) -> None:
        """Count an attempt that a restored log lacks. Its true number is not known, but is higher than the last."""
        checkpoint = self.next_checkpoint(group, index, job, now_s=0)
        head = head_of(group, index)
        self._put(head, replace(self._lineages.get(head) or Lineage(checkpoint.line), number=checkpoint.number))

    def note_status(self, head: Instance, agent_id: AgentId, status: Status) -> None:
        """Record, from a status update of the latest attempt, whether that attempt has a part of the checkpoint on its
        host.
        """
        lineage = self._lineages.get(head)
        if lineage is None or not agent_id:
            return

        possible = ExpectedPart(lineage.number, agent_id)
        certain = ExpectedPart(lineage.number, agent_id, has_run=True)
        if certain in lineage.expected:
            return

        others = tuple(part for part in lineage.expected if part != possible)
        has_run = _has_run(status)
        if has_run:  # so that part has the files of all earlier attempts
            others = (*(part for part in others if part.number == lineage.number), certain)
        elif has_run is None:
            others = lineage.expected if possible in lineage.expected else (*others, possible)
        self._put(head, replace(lineage, expected=others))

    def note_end(self, head: Instance, has_finished: bool) -> None:
        """Record that the instance will not run again in this job. Unless it has finished, a rerun may want its
        checkpoint.
        """
        self.stop_waiting(head)
        lineage = self._lineages.get(head)
        if lineage is None or not has_finished:
            return

        if any(source for _, source in lineage.sources):
            self._put(head, replace(lineage, expected=()))
        else:  # so the log of a large sweep holds only the exceptions
            del self._lineages[head]
            self.changed[key_of(head)] = None


def _has_run(status: Status) -> bool | None:
    """Whether the task's command has started; None if the update does not say so."""
    if status.state is TaskState.RUNNING:
        return True
    if status.reason in _DOUBTFUL:
        return None
    if may_have_written(status.state, status.reason):
        return True

    has_exited = status.exit_status is not None or status.signal is not None
    if status.state in (TaskState.DROPPED, TaskState.ERROR, TaskState.FAILED, TaskState.KILLED) and not has_exited:
        return False
    return None


def inherited_records(earlier: Sequence[Mapping[str, bytes]], chosen: Mapping[str, set[int]]) -> dict[str, bytes]:
    """Return the records with which a rerun of the `chosen` instances is submitted. `earlier` is oldest first."""
    lineages: dict[Instance, Lineage] = {}
    for kept in earlier:
        lineages |= read_lineages(kept)
    return {
        key_of((name, index)): msgspec.json.encode(Lineage(lineage.line, lineage.number, lineage.expected))
        for (name, index), lineage in lineages.items()
        if index in chosen.get(name, ()) and lineage.expected
    }
