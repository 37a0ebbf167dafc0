"""The agent's part that tells the leader of old and of lost unfetched results, and deletes a job's files on request."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from itertools import islice
from typing import NamedTuple

from msgspec import Struct, msgpack
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent import Agent
from mesos_actor.actors.agent_parts.client_requests import SANDBOX
from mesos_actor.actors.agent_parts.workload import UNKNOWN
from mesos_actor.actors.composition import on_event
from mesos_actor.features.results.rights import delete_refusal, may_delete, may_delete_checkpoint
from mesos_actor.features.results.saver import Saver
from mesos_actor.features.results.upload import Sandbox
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, OperationId
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.containers import GarbageCollected, RemoveSandboxes, SandboxesRemoved
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.protocol.messages.results import DeleteResults, JobResults, ReportResults, ResultsDeleted
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.senders import Sender

LOST_PREFIX = "lost-results/"
"""The prefix of the record key of a job whose unfetched results a full disk has taken."""
MAX_DELETIONS = 100
"""The most jobs whose files are being deleted at one time."""


class LostResults(Struct, frozen=True):
    """A record under LOST_PREFIX. It stays for `gc_delay`, or until the job's files are deleted."""

    results: JobResults
    time_us: int


class _Deletion(NamedTuple):
    client: Address
    request: DeleteResults


class UnfetchedResults:
    """The extension of an agent through which unfetched results reach their owners' attention. It comes after `Saver`,
    which knows them.
    """

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._saver = agent.extensions.get(Saver)
        self._overdue: tuple[ContainerId, ...] = ()
        self._losses: dict[FrameworkId, LostResults] = {}
        self._has_reported = False
        self._deletions: dict[OperationId, _Deletion] = {}

    @on_event("recovered")
    def load(self, _ctx: Context, records: Mapping[str, Record]) -> None:
        for key, record in records.items():
            if key.startswith(LOST_PREFIX) and isinstance(record, UserRecord):
                loss = msgpack.decode(record.data, type=LostResults)
                self._losses[loss.results.framework_id] = loss

    @on_event("garbage_collected")
    def on_collected(self, ctx: Context, answer: GarbageCollected) -> None:
        self._overdue = answer.overdue
        since_us = ctx.now_us - self._agent.requests.kept_ms * 1_000
        for job in [job for job, loss in self._losses.items() if loss.time_us < since_us]:
            self._forget_loss(ctx, job)
        self._report(ctx)

    @on_event("space_made")
    def note_losses(self, ctx: Context, removed: Collection[ContainerId]) -> None:
        lost = _count_by_job(self._saver.find_only_copies(removed))
        for results in lost:
            job = results.framework_id
            ctx.warn("results_lost", framework=job, tasks=results.tasks, text="the disk was full")
            earlier = self._losses[job].results.tasks if job in self._losses else 0
            self._losses[job] = LostResults(replace(results, tasks=earlier + results.tasks), ctx.now_us)
            ctx.persist(LOST_PREFIX + job, UserRecord(msgpack.encode(self._losses[job])))
        if lost:
            self._report(ctx)

    def _forget_loss(self, ctx: Context, job: FrameworkId) -> None:
        if self._losses.pop(job, None) is not None:
            ctx.persist(LOST_PREFIX + job, None)

    @on_event("registered")
    def on_registered(self, ctx: Context, _message: object) -> None:
        self._report(ctx)

    def _report(self, ctx: Context) -> None:
        """Send the report, unless it has always been empty. Each collection repeats it, since it may get lost."""
        old = _count_by_job(self._saver.find_unfetched(self._overdue))
        lost = (loss.results for loss in reversed(self._losses.values()))
        report = ReportResults(tuple(old[:MAX_FEW]), tuple(islice(lost, MAX_FEW)))
        self._has_reported |= bool(report.old or report.lost)

        registration = self._agent.registration
        if self._has_reported and registration.connected:
            ctx.send(registration.master, report)

    @handles(DeleteResults, sender=Sender.ANYBODY)
    def on_delete(self, ctx: Context, sender: Address, message: DeleteResults) -> None:
        workload = self._agent.workload
        job = message.framework_id
        # The agent forgets a job's owner with the job's last sandbox.
        owner = self._losses[job].results.owner if job in self._losses else workload.sandbox_owner(job)
        rights = [
            may_delete_checkpoint(workload.access, ctx.principal, part.writer)
            for part in self._agent.checkpoints.parts_of(job)
        ]
        if owner is not UNKNOWN or job in self._saver.jobs() or workload.access.has(ctx.principal, "all"):
            rights.append(may_delete(workload.access, ctx.principal, owner))

        if not rights:
            ctx.send(sender, ResultsDeleted(message.operation_id))
        elif not all(rights):
            ctx.send(sender, delete_refusal(ctx.principal, message.operation_id))
        elif len(self._deletions) >= MAX_DELETIONS:
            text = f"the agent deletes the files of {MAX_DELETIONS} jobs already"
            ctx.send(sender, Refused("full", text, operation_id=message.operation_id))
        elif _Deletion(sender, message) not in self._deletions.values():
            name = OperationId(f"{ctx.rng.getrandbits(64):x}")
            self._deletions[name] = _Deletion(sender, message)
            ctx.send_at_once(SANDBOX, RemoveSandboxes(name, job, workload.sandboxes_in_use()))  # the disk may be full

    @handles(SandboxesRemoved, sender=Sender.PORT)
    def on_removed(self, ctx: Context, _sender: Address, message: SandboxesRemoved) -> None:
        self._agent.forget_sandboxes(ctx, message.removed)
        deletion = self._deletions.pop(message.operation_id, None)
        if deletion is None:  # the agent has restarted since
            return

        job = deletion.request.framework_id
        if not message.left:
            self._saver.forget_jobs(ctx, [job])
        self._forget_loss(ctx, job)
        self._report(ctx)

        checkpoints = self._agent.checkpoints.delete_job(ctx, job)
        left = message.left + len(self._agent.checkpoints.parts_of(job))
        problem = f"{left:,} of its sandboxes and checkpoints are in use, or cannot be deleted" if left else ""
        answer = ResultsDeleted(deletion.request.operation_id, len(message.removed), problem, checkpoints=checkpoints)
        ctx.send(deletion.client, answer)


def _count_by_job(sandboxes: Iterable[Sandbox]) -> list[JobResults]:
    counts: Counter[FrameworkId] = Counter()
    owners = {}
    for sandbox in sandboxes:
        counts[sandbox.framework_id] += 1
        owners[sandbox.framework_id] = sandbox.owner
    return [JobResults(job, owners[job], count) for job, count in counts.items()]
