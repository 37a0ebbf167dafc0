"""Supervision of the scheduler processes of a leader's term, and assignment of jobs to them.

A process runs the schedulers of several jobs, all of one kind. Users share a few processes; the cluster's key has its
own. Nobody can tell which job has crashed or stalled a process, so the jobs of a failed process are split, by owner and
then by job, until the faulty job is alone.

Each start of a scheduler gets a new epoch and with it a new address. Only that address may subscribe for the job or
write its log (fencing), and it has the rights of the job's owner.
"""

import hashlib
from collections import OrderedDict
from dataclasses import dataclass, field
from itertools import cycle
from typing import NamedTuple

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.ids import Address, FrameworkId, Principal, address, local, node_of
from mesos_actor.protocol.messages.jobs import (
    AssignJobs,
    JobKind,
    PollJobs,
    SchedulersExited,
    StartSchedulers,
    StopSchedulers,
    scheduler_mailbox,
)
from mesos_actor.protocol.ownership import SCHEDULERS_PRINCIPAL, TRUSTED
from mesos_actor.protocol.senders import Sender

PORT = local("schedulers")
"""The address of the port that starts and kills scheduler processes."""
SHARED_PROCESSES = 2
"""The number of scheduler processes that users share, for each kind of job."""
SPLIT_INTO = 4
"""The most new processes among which the jobs of a failed process are divided."""
MAX_PROCESSES = 48
"""The most scheduler processes that splits may lead to. At this limit, a process that fails is restarted as it is."""
MAX_PROCESSES_OF_OWNER = 16
"""The number of one owner's own processes from which a process that fails is restarted as it is, and not split."""
MAX_STARTING = 3
"""The most scheduler processes that start at the same time. A start costs much CPU, and a leader that gets too little
is deposed.
"""
START_LIMIT_US = 10 * SECOND_US
"""The time after which a starting process or scheduler no longer holds up the start of others."""
MAX_STARTING_SCHEDULERS = 32
"""The most schedulers that start at the same time in one process. The owners of further jobs take turns."""
MIN_POLL_INTERVAL_MS = 2_000
"""The shortest interval at which a scheduler process polls its master."""
MISSED_POLLS = 30
"""The missed polls after which a scheduler process with at most one owner is replaced."""
MISSED_SHARED_POLLS = 10
"""The missed polls after which a scheduler process with the jobs of several owners is replaced."""
IDLE_LIMIT_US = 90 * SECOND_US
"""The time after which a process without jobs is stopped. It is longer than the shortest period of a cron job."""
MAX_RESTART_DELAY_US = 60 * SECOND_US
"""The longest back-off before a scheduler or a process is restarted."""


class Unstarted(NamedTuple):
    """The counts of jobs in one process whose schedulers have not started yet: of one owner, and of all."""

    of_owner: int
    of_all: int


@dataclass(slots=True)
class Restart:
    """Exponential backoff between the starts of a scheduler or a process."""

    due_us: int = 0
    delay_us: int = 0

    def postpone(self, now_us: int) -> None:
        """Set the time of the next start after a failure. The first failure after a long run causes no delay."""
        if now_us - self.due_us > 2 * MAX_RESTART_DELAY_US:
            self.delay_us = 0
        self.due_us = now_us + self.delay_us
        self.delay_us = min(MAX_RESTART_DELAY_US, max(SECOND_US, 2 * self.delay_us))


@dataclass(slots=True, eq=False)
class Assignment:
    """The assignment of one job to a scheduler process. `epoch` is 0 while the job has no scheduler."""

    framework: FrameworkEntry
    process: SchedulerProcess
    epoch: int = 0
    restart: Restart = field(default_factory=Restart)

    @property
    def owner(self) -> Principal:
        return self.framework.info.principal


@dataclass(slots=True, eq=False)
class SchedulerProcess:
    """The master's record of one scheduler process and its jobs. `token` is empty while the process does not run, and
    `address` until its first poll.
    """

    number: int
    kind: JobKind
    principal: Principal
    """The principal of the process's key."""
    sole_owner: Principal | None = None
    """The owner of all its jobs, if the process is the result of a split by job."""
    has_failed: bool = False
    """Whether its process has failed, or the one from which it was split."""
    jobs: dict[Assignment, None] = field(default_factory=dict)
    #: by owner, the jobs that wait for an epoch
    queues: dict[Principal, OrderedDict[Assignment, None]] = field(default_factory=dict)
    #: by epoch, the jobs that have one
    running: dict[int, Assignment] = field(default_factory=dict)
    #: those of them whose schedulers have not subscribed, and since when
    starting: dict[Assignment, int] = field(default_factory=dict)
    token: str = ""
    address: Address = Address("")  # noqa: RUF009 - a string
    is_list_outdated: bool = False
    poll_interval_ms: int = MIN_POLL_INTERVAL_MS
    polled_us: int = 0
    used_us: int = 0
    restart: Restart = field(default_factory=Restart)

    def enqueue(self, job: Assignment) -> None:
        self.queues.setdefault(job.owner, OrderedDict())[job] = None

    def dequeue(self, job: Assignment) -> None:
        """Take the job out of its owner's queue, which goes behind the others."""
        queue = self.queues.pop(job.owner, None)
        if queue is not None:
            queue.pop(job, None)
            if queue:
                self.queues[job.owner] = queue

    def owners(self) -> list[Principal]:
        return list(dict.fromkeys(job.owner for job in self.jobs))


class SchedulerProcesses:
    """The part of the master that supervises scheduler processes, and keeps one scheduler running for each job that was
    added.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self.tables = term.tables
        self.cluster = term.cluster
        self.timers = term.tables.timers
        self.frameworks = term.frameworks
        self.offers = term.offers
        self.processes: dict[int, SchedulerProcess] = {}
        self.assignments: dict[FrameworkId, Assignment] = {}
        #: Where jobs of a kind go: by their owner if that has a process, or else by the number of a shared one.
        self._homes: dict[tuple[JobKind, Principal | int], SchedulerProcess] = {}
        self._by_token: dict[str, SchedulerProcess] = {}
        self._sequence = 0

    # -- jobs ---------------------------------------------------------------------------------------------------------

    def add(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Run a scheduler for the framework, if it is a completely submitted job."""
        if framework.framework_id in self.assignments or framework.job is None or not framework.job.is_complete:
            return

        process = self._home_of(framework.job.kind, framework.info.principal)
        job = Assignment(framework, process)
        self.assignments[framework.framework_id] = job
        framework.scheduler_problem = ""
        self._join(ctx, job, process)
        if ctx.now_us < process.restart.due_us:
            self._give_up_place(ctx, job)

    def remove(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Stop the job's scheduler."""
        job = self.assignments.pop(framework.framework_id)
        job.process.is_list_outdated |= framework.connected  # that of an ended job stops by itself
        self._fence(job)
        self._leave(ctx, job)

    @on_event("framework_changed")
    def on_framework_changed(self, ctx: Context, framework: FrameworkEntry) -> None:
        job = self.assignments.get(framework.framework_id)
        if job is None:
            return

        if framework.framework_id not in self.cluster.frameworks:
            self.remove(ctx, framework)
        elif framework.connected:
            job.process.starting.pop(job, None)
            if job.process.queues:
                self._check_in(ctx, job.process, 0)

    def unstarted(self, kind: JobKind, owner: Principal) -> Unstarted:
        """Count the jobs that wait for a scheduler in the owner's process. None do while that process is down."""
        process = self._homes.get(self._home_key(kind, owner))
        if process is None or not process.address:
            return Unstarted(0, 0)

        own = len(process.queues.get(owner, ())) + sum(job.owner == owner for job in process.starting)
        return Unstarted(own, len(process.starting) + sum(map(len, process.queues.values())))

    def _home_key(self, kind: JobKind, owner: Principal) -> tuple[JobKind, Principal | int]:
        if (kind, owner) in self._homes or owner in TRUSTED:
            return kind, owner
        return kind, hashlib.blake2b(owner.encode()).digest()[0] % SHARED_PROCESSES

    def _home_of(self, kind: JobKind, owner: Principal) -> SchedulerProcess:
        key = self._home_key(kind, owner)
        if key not in self._homes:
            self._homes[key] = self._new_process(kind, owner)
        return self._homes[key]

    def _new_process(self, kind: JobKind, owner: Principal) -> SchedulerProcess:
        number = self._next_sequence()
        principal = owner if owner in TRUSTED else Principal(f"{SCHEDULERS_PRINCIPAL}{number}")
        self.processes[number] = SchedulerProcess(number, kind, principal)
        return self.processes[number]

    def _join(self, ctx: Context, job: Assignment, process: SchedulerProcess) -> None:
        job.process = process
        process.jobs[job] = None
        process.enqueue(job)
        self._check_in(ctx, process, 0)

    def _leave(self, ctx: Context, job: Assignment) -> None:
        del job.process.jobs[job]
        job.process.dequeue(job)
        job.process.used_us = ctx.now_us
        self._check_in(ctx, job.process, 0)

    def _assign(self, ctx: Context, process: SchedulerProcess) -> None:
        """Give an epoch to the next jobs, each owner's in the order in which they were added."""
        while process.queues and len(process.starting) < MAX_STARTING_SCHEDULERS:
            queue = next(iter(process.queues.values()))
            job = next(iter(queue))
            process.dequeue(job)

            job.epoch = self._next_sequence()
            job.framework.scheduler = address(node_of(process.address), scheduler_mailbox(job.epoch))
            self.cluster.scheduler_owners[process.principal, job.framework.scheduler] = job.owner
            process.running[job.epoch] = job
            process.starting[job] = ctx.now_us
            process.is_list_outdated = True

        if process.is_list_outdated:
            process.is_list_outdated = False
            jobs = tuple((epoch, job.framework.framework_id) for epoch, job in process.running.items())
            ctx.send(process.address, AssignJobs(self._next_sequence(), jobs, process.poll_interval_ms))

    def _fence(self, job: Assignment) -> None:
        """Take the job away from its scheduler, whose later messages are refused."""
        job.process.running.pop(job.epoch, None)
        job.process.starting.pop(job, None)
        self.cluster.scheduler_owners.pop((job.process.principal, job.framework.scheduler), None)
        job.epoch = 0
        job.framework.scheduler = Address("")

    def _fail_job(self, ctx: Context, job: Assignment, problem: str, *, is_at_fault: bool) -> None:
        self._fence(job)
        job.framework.scheduler_problem = problem
        job.framework.is_at_fault = is_at_fault
        self._give_up_place(ctx, job)

    def _give_up_place(self, ctx: Context, job: Assignment) -> None:
        """Let others have the resources until the job has a scheduler again."""
        self.offers.stop_awaiting(ctx, job.framework)
        if job.framework.is_active:
            self.frameworks.disconnect(ctx, job.framework)

    @timer("scheduler")
    def restart_scheduler(self, ctx: Context, framework_id: str) -> None:
        job = self.assignments.get(FrameworkId(framework_id))
        if job is not None and not job.epoch:
            self._join(ctx, job, job.process)

    # -- processes ----------------------------------------------------------------------------------------------------

    @on_event("term_ended")
    def end(self, ctx: Context) -> None:
        """Stop all processes, because the term has ended."""
        for token in self._by_token:
            ctx.send(PORT, StopSchedulers(token))

    def _check_in(self, ctx: Context, process: SchedulerProcess, delay_us: int) -> None:
        self.timers.advance(ctx, f"process:{process.number}", delay_us)

    @timer("process")
    def check(self, ctx: Context, number: str) -> None:
        """Start or stop the process, and send it its jobs."""
        process = self.processes[int(number)]
        if process.address:
            self._assign(ctx, process)

        if process.jobs:
            if not process.token:
                self._start_process(ctx, process)
        elif ctx.now_us < process.used_us + IDLE_LIMIT_US:
            self._check_in(ctx, process, process.used_us + IDLE_LIMIT_US - ctx.now_us)
        else:
            self._close(ctx, process)

    def _close(self, ctx: Context, process: SchedulerProcess) -> None:
        self._stop_process(ctx, process)
        self.timers.cancel(ctx, f"process:{process.number}")
        del self.processes[process.number]
        self._homes = {key: home for key, home in self._homes.items() if home is not process}

    def _start_process(self, ctx: Context, process: SchedulerProcess) -> None:
        """Start the process, now or when it is its turn."""
        since_us = ctx.now_us - START_LIMIT_US
        starting = sum(not other.address and other.polled_us > since_us for other in self._by_token.values())
        if ctx.now_us < process.restart.due_us or starting >= MAX_STARTING:
            self._check_in(ctx, process, max(SECOND_US, process.restart.due_us - ctx.now_us))
            return

        # Whoever polls with the token is given the process's jobs, so it must not be guessable.
        key = self.tables.term.id_key
        process.token = hashlib.blake2b(b"process %d" % self._next_sequence(), digest_size=16, key=key).hexdigest()
        process.poll_interval_ms = max(MIN_POLL_INTERVAL_MS, self.tables.settings.ping_interval_ms * 2 // 5)
        self._by_token[process.token] = process
        self._expect_poll(ctx, process)
        ctx.send(PORT, StartSchedulers(process.token, process.principal, process.kind))

    def _stop_process(self, ctx: Context, process: SchedulerProcess) -> None:
        if self._by_token.pop(process.token, None) is not None:
            ctx.send(PORT, StopSchedulers(process.token))
        self.timers.cancel(ctx, f"process-silent:{process.number}")
        process.token = ""
        process.address = Address("")

    def _expect_poll(self, ctx: Context, process: SchedulerProcess) -> None:
        process.polled_us = ctx.now_us
        self.timers.reset(
            ctx, f"process-silent:{process.number}", MISSED_SHARED_POLLS * process.poll_interval_ms * 1_000
        )

    @handles(PollJobs, sender=Sender.ANYBODY)
    def on_poll(self, ctx: Context, sender: Address, message: PollJobs) -> None:
        process = self._by_token.get(message.token)
        if process is None:
            text = "This is no scheduler process of this leader"
            self.tables.replies.refuse(ctx, sender, message, "unauthorized", text)
            return

        if not process.address:  # it may be the turn of another process now
            for other in self.processes.values():
                if not other.token:
                    self._check_in(ctx, other, 0)
        process.address = sender
        self._expect_poll(ctx, process)

        for epoch, text in message.ended:
            if epoch in process.running:
                self._restart_later(ctx, process.running[epoch], text, is_at_fault=epoch not in message.refused)
        for job, since_us in list(process.starting.items()):
            if self.tables.lag.has_passed(ctx, since_us, START_LIMIT_US):
                del process.starting[job]
                self._give_up_place(ctx, job)

        process.is_list_outdated = True  # the last one may have been lost
        self._assign(ctx, process)

    def _restart_later(self, ctx: Context, job: Assignment, text: str, *, is_at_fault: bool) -> None:
        framework_id = job.framework.framework_id
        ctx.warn("scheduler_ended", framework=framework_id, text=text)
        self._fail_job(ctx, job, text, is_at_fault=is_at_fault)
        job.restart.postpone(ctx.now_us)
        self.timers.reset(ctx, f"scheduler:{framework_id}", job.restart.due_us - ctx.now_us)

    # -- failed processes ---------------------------------------------------------------------------------------------

    @timer("process-silent")
    def on_silence(self, ctx: Context, number: str) -> None:
        process = self.processes[int(number)]
        silent_us = ctx.now_us - process.polled_us
        interval_us = process.poll_interval_ms * 1_000
        polls = MISSED_POLLS if len(process.owners()) <= 1 else MISSED_SHARED_POLLS
        if not self.tables.lag.has_passed(ctx, process.polled_us, polls * interval_us):
            self.timers.arm(ctx, f"process-silent:{number}", interval_us)
            return

        process.has_failed = True  # a second try would cost the others as much time again
        self._fail_process(ctx, process, f"did not respond for {silent_us // SECOND_US} s")

    @handles(SchedulersExited, sender=Sender.PORT)
    def on_exited(self, ctx: Context, _sender: Address, message: SchedulersExited) -> None:
        process = self._by_token.get(message.token)
        if process:
            self._fail_process(ctx, process, message.text)

    def _fail_process(self, ctx: Context, process: SchedulerProcess, text: str) -> None:
        ctx.warn("scheduler_process_failed", principal=process.principal, kind=process.kind, text=text)
        suspects_jobs = process.has_failed and bool(process.running)
        is_alone = process.sole_owner is not None and len(process.jobs) == 1
        self._stop_process(ctx, process)
        process.has_failed = True
        process.restart.postpone(ctx.now_us)

        process.queues.clear()
        for job in process.jobs:
            self._fail_job(ctx, job, f"the scheduler process {text}", is_at_fault=suspects_jobs and is_alone)
            process.enqueue(job)
        self._check_in(ctx, process, 0)

        if suspects_jobs and not is_alone and len(self.processes) + SPLIT_INTO <= MAX_PROCESSES:
            self._split(ctx, process)

    def _split(self, ctx: Context, process: SchedulerProcess) -> None:
        """Divide the jobs among new processes. The later jobs of their owners stay out of the shared ones too."""
        owners = process.owners()
        jobs = list(process.jobs)
        first_owner = owners[0]
        if len(owners) > 1:
            parts = [self._new_part(ctx, process, first_owner) for _ in owners[:SPLIT_INTO]]
            for owner, part in zip(owners, cycle(parts)):
                self._homes[process.kind, owner] = part
            targets = [self._homes[process.kind, job.owner] for job in jobs]
        elif sum(other.sole_owner == first_owner for other in self.processes.values()) < MAX_PROCESSES_OF_OWNER:
            targets = [self._new_part(ctx, process, first_owner) for _ in jobs[:SPLIT_INTO]]
            for part in targets:
                part.sole_owner = first_owner
            if process.sole_owner is None:
                self._homes[process.kind, first_owner] = self._new_part(ctx, process, first_owner)
        else:
            return

        ctx.warn("schedulers_set_apart", kind=process.kind, owners=len(owners), jobs=len(jobs))
        for job, target in zip(jobs, cycle(targets)):
            self._join(ctx, job, target)
        self._close(ctx, process)

    def _new_part(self, ctx: Context, failed: SchedulerProcess, owner: Principal) -> SchedulerProcess:
        part = self._new_process(failed.kind, owner)
        part.has_failed = True
        part.used_us = ctx.now_us
        self._check_in(ctx, part, 0)
        return part

    def _next_sequence(self) -> int:
        self._sequence += 1
        return self._sequence
