"""Requests about jobs: stores submissions in the registry chunk by chunk, and reads and writes the jobs' logs."""

from typing import Protocol

import msgspec

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation, PendingRequest, request_of
from mesos_actor.features.jobs.hosting.processes import SchedulerProcesses
from mesos_actor.protocol.ids import Address, Principal, id_number
from mesos_actor.protocol.messages.bounds import MAX_ALL
from mesos_actor.protocol.messages.jobs import (
    KINDS,
    MAX_CHUNK_BYTES,
    JobPage,
    ReadJob,
    Restore,
    StoredJob,
    SubmitJob,
    WriteJob,
)
from mesos_actor.protocol.messages.registry import AdmitFramework, AppendToJob, Committed, CreateJob, FrameworkRecord
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.ownership import TRUSTED, id_token
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.rules import framework_error

OPERATOR_FACTOR = 4
"""The multiple of `max_registry_bytes_per_principal` that the jobs of the cluster key may use."""
MAX_PENDING_BYTES = 32 << 20
"""The largest total size of one principal's submissions that wait for the registry."""
SMALL_BYTES = 8 << 10
"""The size below which a submission is limited only by the number of pending operations, which is cheaper to check."""
MAX_UNSTARTED_OF_OWNER = 64
"""The most batches of one owner that wait for their schedulers. At this limit, the owner's next submission
has to wait.
"""
MAX_UNSTARTED = 256
"""The number of unstarted batches in one process from which each owner may have only one. The same holds while the
leader is behind.
"""


class LogArchive(Protocol):
    """The interface of a master's extension that serves the job logs which the registry has dropped."""

    def read_log(self, ctx: Context, sender: Address, message: ReadJob) -> bool:
        """Begin to read a job's log. Returns whether the archive will call `Jobs.answer_read`."""
        ...


class Jobs:
    """The part of the master that stores submitted jobs, and reads and writes their logs: SubmitJob, ReadJob and
    WriteJob.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self.tables = term.tables
        self.cluster = term.cluster
        self.replies = term.tables.replies
        self.registry = term.registry
        self.frameworks = term.frameworks
        self._extensions = term.extensions
        self.processes = term.extensions.get(SchedulerProcesses)

    @handles(SubmitJob, sender=Sender.ANYBODY)
    def on_submit(self, ctx: Context, sender: Address, message: SubmitJob) -> None:
        request = request_of(ctx, sender, message)
        refusal = self._refusal(ctx, request, message)
        if refusal:
            self.replies.refuse(ctx, sender, message, *refusal)
            return

        owner = request.principal
        max_frameworks = self.tables.settings.max_frameworks_per_principal
        if KINDS[message.kind].runs_to_completion:
            max_frameworks = self.tables.settings.max_batches_per_principal
        if owner in TRUSTED:
            max_frameworks = 0  # no limit

        admit = AdmitFramework(
            self.cluster.access.owned_by(owner, message.info),
            message.operation_id,
            ctx.now_us,
            id_token(self.tables.term.id_key, self.registry.proposals),
            max_frameworks,
            self.max_bytes(owner),
            message.numbers,
        )

        # Only the first chunk goes with the creation. `_continue_submission` appends the others, one for each commit.
        job = StoredJob(message.kind, message.digest, len(message.chunks), message.chunks[:1], 1)
        command = CreateJob(admit, job, _size_bytes(message))
        self.registry.propose(ctx, _subject(request, message), command, request)

    def _refusal(self, ctx: Context, request: PendingRequest, message: SubmitJob) -> tuple[str, str] | None:
        """Return the reason and text with which the submission is refused, or None."""
        if request.principal.startswith("executor:"):
            return "unauthorized", "An executor's key does not let it submit a job"
        if not message.operation_id:
            return "invalid", "SubmitJob.operation_id is empty; choose one, and repeat it on a retry"
        if not 0 <= message.numbers <= MAX_ALL:
            return "invalid", f"SubmitJob.numbers is {message.numbers}; reserve from 0 to {MAX_ALL}"

        problem = self.cluster.addition_error(message) or framework_error(message.info, (), request.principal)
        if problem:
            return "invalid", problem

        subject = _subject(request, message)
        problem = self.frameworks.admission_error(subject, request.principal, message.info, message.operation_id)
        if problem:
            return "unauthorized", problem

        for_batch = KINDS[message.kind].runs_to_completion
        problem = self.frameworks.space_error(subject, request.principal, message.operation_id, for_batch=for_batch)
        if problem:
            return "full", problem
        if _size_bytes(message) > SMALL_BYTES and self._pending_bytes(request.principal) > MAX_PENDING_BYTES:
            return "full", f"Over {MAX_PENDING_BYTES} bytes of jobs of '{request.principal}' wait; submit again later"
        if for_batch and self._must_wait(ctx, request, message):
            return "unavailable", "The leader is behind with starting the jobs that it has; submit again later"
        return None

    def _must_wait(self, ctx: Context, request: PendingRequest, message: SubmitJob) -> bool:
        """Whether the owner submits faster than schedulers start. That never delays an owner who has none waiting."""
        unstarted = self.processes.unstarted(message.kind, request.principal)
        is_overloaded = unstarted.of_all >= MAX_UNSTARTED or self.tables.lag.is_behind(ctx)
        if unstarted.of_owner < (1 if is_overloaded else MAX_UNSTARTED_OF_OWNER):
            return False

        sender = self.cluster.framework_at.get(request.sender)
        if sender is not None and sender.job is not None:  # the run of a cron job is due now
            return False

        # The sender of a repetition must learn that its job exists.
        is_pending = self.registry.pending.about(_subject(request, message)) is not None
        return not (is_pending or self.frameworks.is_admitted(request.principal, message.operation_id))

    def _pending_bytes(self, principal: Principal) -> int:
        team = self.cluster.access.teammates(principal)
        own = (operation for operation in self.registry.pending.all() if operation.principal in team)
        messages = (request.message for operation in own for request in operation.requests)
        return sum(_size_bytes(message) for message in messages if isinstance(message, SubmitJob))

    def max_bytes(self, owner: Principal) -> int:
        """Return how much of the registry the frameworks of `owner` may take."""
        max_bytes = self.tables.settings.max_registry_bytes_per_principal
        if owner in TRUSTED:
            return max_bytes * OPERATOR_FACTOR
        return max_bytes

    @after_commit(CreateJob, AppendToJob)
    def job_written(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        record = next(record for record in committed.records if isinstance(record, FrameworkRecord))
        if not record.removed:
            if record.framework_id not in self.cluster.frameworks:
                self.frameworks.framework_recovered(ctx, record)
            framework = self.cluster.frameworks[record.framework_id]
            framework.job = record.job
            if not framework.is_dormant:  # a submission may be repeated at any time
                self.processes.add(ctx, framework)

        for request in operation.requests:
            if isinstance(request.message, SubmitJob):
                self._continue_submission(ctx, request, request.message, record)
            elif isinstance(request.message, WriteJob):
                ctx.send(request.sender, OperationResult(request.message.operation_id, ok=True))

    def _continue_submission(
        self, ctx: Context, request: PendingRequest, message: SubmitJob, record: FrameworkRecord
    ) -> None:
        """Propose the next chunk, or confirm the submission if none is left."""
        job = record.job
        if job is None or job.is_complete or record.removed:
            reason = "" if record.operation_id == message.operation_id else "exists"
            data = record.framework_id.encode()
            ctx.send(request.sender, OperationResult(message.operation_id, ok=True, reason=reason, data=data))
        elif job.submitted_chunks != len(message.chunks):
            text = f"SubmitJob.digest {message.digest!r} belongs to other chunks; send the hash of these chunks"
            self.replies.refuse(ctx, request.sender, message, "invalid", text)
        else:
            chunk = message.chunks[job.next_index]
            max_bytes = self.max_bytes(record.info.principal)
            command = AppendToJob(record.framework_id, message.digest, job.next_index, chunk, 0, max_bytes)
            self.registry.propose(ctx, _subject(request, message), command, request)

    @handles(WriteJob, sender=Sender.ANYBODY)
    def on_write(self, ctx: Context, sender: Address, message: WriteJob) -> None:
        framework = self.cluster.frameworks.get(message.framework_id)
        if framework is None or framework.job is None or not framework.is_run_by(sender, ctx.principal):
            text = f"The sender is not the scheduler of job {message.framework_id}"
            self.replies.refuse(ctx, sender, message, "unauthorized", text)
        elif message.index < framework.job.next_index:
            ctx.send(sender, OperationResult(message.operation_id, ok=True))  # a retry: there is only one writer
        else:
            framework_id = framework.framework_id
            max_bytes = self.max_bytes(framework.info.principal)
            command = AppendToJob(
                framework_id, framework.job.digest, message.index, message.chunk, message.first_index, max_bytes
            )
            self.registry.propose(ctx, ("job", framework_id), command, request_of(ctx, sender, message))

    @handles(ReadJob, sender=Sender.ANYBODY)
    def on_read(self, ctx: Context, sender: Address, message: ReadJob) -> None:
        framework_id = message.framework_id
        framework = self.cluster.frameworks.get(framework_id) or self.cluster.removed.get(framework_id)
        lacks_log = framework is None or (framework.job is not None and not framework.job.chunks)
        archive = self._extensions.find(LogArchive)
        if not lacks_log or archive is None or not archive.read_log(ctx, sender, message):
            self.answer_read(ctx, sender, ctx.principal, message, framework)

    def answer_read(
        self,
        ctx: Context,
        sender: Address,
        principal: str,
        message: ReadJob,
        framework: FrameworkEntry | FrameworkRecord | None,
    ) -> None:
        """Send a page of the framework's log, or a refusal."""
        framework_id = message.framework_id
        if framework is None or framework.job is None:
            self.replies.refuse(
                ctx, sender, message, "unknown-framework", f"The cluster has no job {id_number(framework_id)}"
            )
        elif not self.cluster.access.may_read(principal, framework.info):
            text = self.cluster.access.refusal_text(principal, framework.info, "exec")
            self.replies.refuse(ctx, sender, message, "unauthorized", text)
        elif self.registry.pending.about(("job", framework_id)) is not None:
            # A new scheduler must see the last write of its predecessor.
            self.replies.refuse(
                ctx, sender, message, "unavailable", f"Job {id_number(framework_id)} is being written; ask again"
            )
        else:
            restored_us = self.cluster.restore.founded_us if self.cluster.restore.is_restored(framework) else 0
            restore = Restore(restored_us, self.cluster.restore.holds(framework))
            page = msgspec.msgpack.encode(
                _page(framework.job, message.index, restore, framework.info.principal, self.cluster.finished_release)
            )
            ctx.send(sender, OperationResult(message.operation_id, ok=True, data=page))


def _page(job: StoredJob, index: int, restore: Restore, owner: str, cluster_release: str) -> JobPage:
    """Return the chunks from `index` on, until they reach MAX_CHUNK_BYTES."""
    start = end = min(len(job.chunks), max(0, index - job.first_index))
    size_bytes = 0
    while end < len(job.chunks) and size_bytes < MAX_CHUNK_BYTES:
        size_bytes += len(job.chunks[end])
        end += 1
    has_more = end < len(job.chunks)
    return JobPage(job.chunks[start:end], job.first_index + end, has_more, restore, owner, cluster_release)


def _subject(request: PendingRequest, message: SubmitJob) -> tuple[str, ...]:
    return ("submit", request.principal, message.operation_id)


def _size_bytes(message: SubmitJob) -> int:
    return sum(map(len, message.chunks))
