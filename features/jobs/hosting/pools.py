"""Supervision of the scheduler processes of a leader's term, and assignment of jobs to them.

A pool is a process with the jobs whose schedulers it runs, all of one kind. Users share a few; the cluster's key has
its own. Nobody can tell which job has crashed or stalled a process, so its pool is split, by owner and then by job,
until that job is alone.

Each start of a scheduler gets a new epoch and with it a new address. Only that address may subscribe for the job or
write its log (fencing), and it has the rights of the job's owner.
"""

from __future__ import annotations

import hashlib
from collections import OrderedDict
from dataclasses import dataclass, field
from itertools import cycle

from ....actors.actor import SECOND_US, Context, handles
from ....actors.composition import on_event, timer
from ....actors.leader_term import LeaderTerm
from ....actors.tables.entries import FrameworkEntry
from ....protocol.ids import Address, FrameworkId, Principal, address, local, node_of
from ....protocol.messages.jobs import (
    AssignJobs,
    JobKind,
    PollJobs,
    SchedulersExited,
    StartSchedulers,
    StopSchedulers,
    scheduler_mailbox,
)
from ....protocol.ownership import SCHEDULERS_PRINCIPAL, TRUSTED
from ....protocol.senders import Sender

PORT = local("schedulers")
SHARED_POOLS = 2
"""For each kind of job."""
SPLIT_INTO = 4
MAX_POOLS = 48
MAX_POOLS_OF_OWNER = 16
"""With this many pools, or this many for one owner alone, a pool that fails is restarted as it is."""
MAX_STARTING = 3
"""Processes that start at the same time. A start costs much CPU, and a leader that gets too little is deposed."""
START_LIMIT_US = 10 * SECOND_US
"""A process or a scheduler that takes longer to start no longer holds up the others."""
MAX_STARTING_SCHEDULERS = 32
"""In one process. The owners of further jobs take turns."""
MIN_POLL_INTERVAL_MS = 2_000
MISSED_POLLS = 30
MISSED_SHARED_POLLS = 10
"""A process that has missed so many polls is replaced; sooner if it has the jobs of several owners."""
IDLE_LIMIT_US = 90 * SECOND_US
"""A process without jobs is stopped after this time, which is longer than the shortest period of a cron job."""
MAX_RESTART_DELAY_US = 60 * SECOND_US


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
    """A job in its pool. `epoch` is 0 while the job has no scheduler."""

    framework: FrameworkEntry
    pool: Pool
    epoch: int = 0
    restart: Restart = field(default_factory=Restart)

    @property
    def owner(self) -> Principal:
        return self.framework.info.principal


@dataclass(slots=True, eq=False)
class Pool:
    """Jobs that share a process. `token` is empty without a process, and `address` until its first poll."""

    number: int
    kind: JobKind
    principal: Principal
    """That of the process's key."""
    sole_owner: Principal | None = None
    """Set if it is the result of a split by job."""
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


class SchedulerPools:
    """Keeps one scheduler running for each job that was added."""

    def __init__(self, term: LeaderTerm) -> None:
        self.tables = term.tables
        self.cluster = term.cluster
        self.timers = term.tables.timers
        self.frameworks = term.frameworks
        self.offers = term.offers
        self.pools: dict[int, Pool] = {}
        self.assignments: dict[FrameworkId, Assignment] = {}
        #: Where jobs of a kind go: by their owner if that has a pool, or else by the number of a shared one.
        self._homes: dict[tuple[JobKind, Principal | int], Pool] = {}
        self._by_token: dict[str, Pool] = {}
        self._sequence = 0

    # -- jobs ---------------------------------------------------------------------------------------------------------

    def add(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Run a scheduler for the framework, if it is a completely submitted job."""
        if framework.framework_id in self.assignments or framework.job is None or not framework.job.is_complete:
            return

        pool = self._home_of(framework.job.kind, framework.info.principal)
        job = Assignment(framework, pool)
        self.assignments[framework.framework_id] = job
        framework.scheduler_problem = ""
        self._join(ctx, job, pool)
        if ctx.now_us < pool.restart.due_us:
            self._give_up_place(ctx, job)

    def remove(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Stop the job's scheduler."""
        job = self.assignments.pop(framework.framework_id)
        job.pool.is_list_outdated |= framework.connected  # that of an ended job stops by itself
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
            job.pool.starting.pop(job, None)
            if job.pool.queues:
                self._check_in(ctx, job.pool, 0)

    def _home_of(self, kind: JobKind, owner: Principal) -> Pool:
        key: tuple[JobKind, Principal | int] = (kind, owner)
        if key not in self._homes and owner not in TRUSTED:
            key = (kind, hashlib.blake2b(owner.encode()).digest()[0] % SHARED_POOLS)
        if key not in self._homes:
            self._homes[key] = self._new_pool(kind, owner)
        return self._homes[key]

    def _new_pool(self, kind: JobKind, owner: Principal) -> Pool:
        number = self._next_sequence()
        principal = owner if owner in TRUSTED else Principal(f"{SCHEDULERS_PRINCIPAL}{number}")
        self.pools[number] = Pool(number, kind, principal)
        return self.pools[number]

    def _join(self, ctx: Context, job: Assignment, pool: Pool) -> None:
        job.pool = pool
        pool.jobs[job] = None
        pool.enqueue(job)
        self._check_in(ctx, pool, 0)

    def _leave(self, ctx: Context, job: Assignment) -> None:
        del job.pool.jobs[job]
        job.pool.dequeue(job)
        job.pool.used_us = ctx.now_us
        self._check_in(ctx, job.pool, 0)

    def _assign(self, ctx: Context, pool: Pool) -> None:
        """Give an epoch to the next jobs, each owner's in the order in which they were added."""
        while pool.queues and len(pool.starting) < MAX_STARTING_SCHEDULERS:
            queue = next(iter(pool.queues.values()))
            job = next(iter(queue))
            pool.dequeue(job)

            job.epoch = self._next_sequence()
            job.framework.scheduler = address(node_of(pool.address), scheduler_mailbox(job.epoch))
            self.cluster.scheduler_owners[pool.principal, job.framework.scheduler] = job.owner
            pool.running[job.epoch] = job
            pool.starting[job] = ctx.now_us
            pool.is_list_outdated = True

        if pool.is_list_outdated:
            pool.is_list_outdated = False
            jobs = tuple((epoch, job.framework.framework_id) for epoch, job in pool.running.items())
            ctx.send(pool.address, AssignJobs(self._next_sequence(), jobs, pool.poll_interval_ms))

    def _fence(self, job: Assignment) -> None:
        """Take the job away from its scheduler, whose later messages are refused."""
        job.pool.running.pop(job.epoch, None)
        job.pool.starting.pop(job, None)
        self.cluster.scheduler_owners.pop((job.pool.principal, job.framework.scheduler), None)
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
            self._join(ctx, job, job.pool)

    # -- processes ----------------------------------------------------------------------------------------------------

    @on_event("term_ended")
    def end(self, ctx: Context) -> None:
        """Stop all processes, because the term has ended."""
        for token in self._by_token:
            ctx.send(PORT, StopSchedulers(token))

    def _check_in(self, ctx: Context, pool: Pool, delay_us: int) -> None:
        self.timers.advance(ctx, f"pool:{pool.number}", delay_us)

    @timer("pool")
    def check(self, ctx: Context, number: str) -> None:
        """Start or stop the pool's process, and tell it of its jobs."""
        pool = self.pools[int(number)]
        if pool.address:
            self._assign(ctx, pool)

        if pool.jobs:
            if not pool.token:
                self._start_process(ctx, pool)
        elif ctx.now_us < pool.used_us + IDLE_LIMIT_US:
            self._check_in(ctx, pool, pool.used_us + IDLE_LIMIT_US - ctx.now_us)
        else:
            self._close(ctx, pool)

    def _close(self, ctx: Context, pool: Pool) -> None:
        self._stop_process(ctx, pool)
        self.timers.cancel(ctx, f"pool:{pool.number}")
        del self.pools[pool.number]
        self._homes = {key: home for key, home in self._homes.items() if home is not pool}

    def _start_process(self, ctx: Context, pool: Pool) -> None:
        """Start the pool's process, now or when it is its turn."""
        since_us = ctx.now_us - START_LIMIT_US
        starting = sum(not other.address and other.polled_us > since_us for other in self._by_token.values())
        if ctx.now_us < pool.restart.due_us or starting >= MAX_STARTING:
            self._check_in(ctx, pool, max(SECOND_US, pool.restart.due_us - ctx.now_us))
            return

        # Whoever polls with the token is given the pool's jobs, so it must not be guessable.
        key = self.tables.term.id_key
        pool.token = hashlib.blake2b(b"pool %d" % self._next_sequence(), digest_size=16, key=key).hexdigest()
        pool.poll_interval_ms = max(MIN_POLL_INTERVAL_MS, self.tables.settings.ping_interval_ms * 2 // 5)
        self._by_token[pool.token] = pool
        self._expect_poll(ctx, pool)
        ctx.send(PORT, StartSchedulers(pool.token, pool.principal, pool.kind))

    def _stop_process(self, ctx: Context, pool: Pool) -> None:
        if self._by_token.pop(pool.token, None) is not None:
            ctx.send(PORT, StopSchedulers(pool.token))
        self.timers.cancel(ctx, f"pool-silent:{pool.number}")
        pool.token = ""
        pool.address = Address("")

    def _expect_poll(self, ctx: Context, pool: Pool) -> None:
        pool.polled_us = ctx.now_us
        self.timers.reset(ctx, f"pool-silent:{pool.number}", MISSED_SHARED_POLLS * pool.poll_interval_ms * 1_000)

    @handles(PollJobs, sender=Sender.ANYBODY)
    def on_poll(self, ctx: Context, sender: Address, message: PollJobs) -> None:
        pool = self._by_token.get(message.token)
        if pool is None:
            text = "This is no scheduler process of this leader"
            self.tables.replies.refuse(ctx, sender, message, "unauthorized", text)
            return

        if not pool.address:  # it may be the turn of another process now
            for other in self.pools.values():
                if not other.token:
                    self._check_in(ctx, other, 0)
        pool.address = sender
        self._expect_poll(ctx, pool)

        for epoch, text in message.ended:
            if epoch in pool.running:
                self._restart_later(ctx, pool.running[epoch], text, is_at_fault=epoch not in message.refused)
        for job, since_us in list(pool.starting.items()):
            if ctx.now_us - since_us > START_LIMIT_US:
                del pool.starting[job]
                self._give_up_place(ctx, job)

        pool.is_list_outdated = True  # the last one may have been lost
        self._assign(ctx, pool)

    def _restart_later(self, ctx: Context, job: Assignment, text: str, *, is_at_fault: bool) -> None:
        framework_id = job.framework.framework_id
        ctx.warn("scheduler_ended", framework=framework_id, text=text)
        self._fail_job(ctx, job, text, is_at_fault=is_at_fault)
        job.restart.postpone(ctx.now_us)
        self.timers.reset(ctx, f"scheduler:{framework_id}", job.restart.due_us - ctx.now_us)

    # -- failed processes ---------------------------------------------------------------------------------------------

    @timer("pool-silent")
    def on_silence(self, ctx: Context, number: str) -> None:
        pool = self.pools[int(number)]
        silent_us = ctx.now_us - pool.polled_us
        interval_us = pool.poll_interval_ms * 1_000
        if len(pool.owners()) <= 1 and silent_us < MISSED_POLLS * interval_us:
            self.timers.arm(ctx, f"pool-silent:{number}", interval_us)
            return

        pool.has_failed = True  # a second try would cost the others as much time again
        self._fail_process(ctx, pool, f"did not respond for {silent_us // SECOND_US} s")

    @handles(SchedulersExited, sender=Sender.PORT)
    def on_exited(self, ctx: Context, _sender: Address, message: SchedulersExited) -> None:
        pool = self._by_token.get(message.token)
        if pool:
            self._fail_process(ctx, pool, message.text)

    def _fail_process(self, ctx: Context, pool: Pool, text: str) -> None:
        ctx.warn("scheduler_process_failed", principal=pool.principal, kind=pool.kind, text=text)
        suspects_jobs = pool.has_failed and bool(pool.running)
        is_alone = pool.sole_owner is not None and len(pool.jobs) == 1
        self._stop_process(ctx, pool)
        pool.has_failed = True
        pool.restart.postpone(ctx.now_us)

        pool.queues.clear()
        for job in pool.jobs:
            self._fail_job(ctx, job, f"the scheduler process {text}", is_at_fault=suspects_jobs and is_alone)
            pool.enqueue(job)
        self._check_in(ctx, pool, 0)

        if suspects_jobs and not is_alone and len(self.pools) + SPLIT_INTO <= MAX_POOLS:
            self._split(ctx, pool)

    def _split(self, ctx: Context, pool: Pool) -> None:
        """Divide the jobs among new pools. The later jobs of their owners stay out of the shared ones too."""
        owners = pool.owners()
        jobs = list(pool.jobs)
        first_owner = owners[0]
        if len(owners) > 1:
            parts = [self._new_part(ctx, pool, first_owner) for _ in owners[:SPLIT_INTO]]
            for owner, part in zip(owners, cycle(parts)):
                self._homes[pool.kind, owner] = part
            targets = [self._homes[pool.kind, job.owner] for job in jobs]
        elif sum(other.sole_owner == first_owner for other in self.pools.values()) < MAX_POOLS_OF_OWNER:
            targets = [self._new_part(ctx, pool, first_owner) for _ in jobs[:SPLIT_INTO]]
            for part in targets:
                part.sole_owner = first_owner
            if pool.sole_owner is None:
                self._homes[pool.kind, first_owner] = self._new_part(ctx, pool, first_owner)
        else:
            return

        ctx.warn("schedulers_set_apart", kind=pool.kind, owners=len(owners), jobs=len(jobs))
        for job, target in zip(jobs, cycle(targets)):
            self._join(ctx, job, target)
        self._close(ctx, pool)

    def _new_part(self, ctx: Context, failed: Pool, owner: Principal) -> Pool:
        part = self._new_pool(failed.kind, owner)
        part.has_failed = True
        part.used_us = ctx.now_us
        self._check_in(ctx, part, 0)
        return part

    def _next_sequence(self) -> int:
        self._sequence += 1
        return self._sequence
