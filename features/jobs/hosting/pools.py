"""Supervision of the scheduler processes of a leader's term, and assignment of jobs to them.

A pool is the jobs of one principal and kind, with the process that runs their schedulers. Each start of a scheduler
gets a new epoch and with it a new address. Only that address may subscribe for the job or write its log (fencing).
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field

from ....actors.actor import SECOND_US, Context, handles
from ....actors.composition import on_event, timer
from ....actors.leader_term import LeaderTerm
from ....actors.tables.entries import FrameworkEntry
from ....protocol.ids import Address, Principal, address, local, node_of
from ....protocol.messages.jobs import (
    AssignJobs,
    JobKind,
    PollJobs,
    SchedulersExited,
    StartSchedulers,
    StopSchedulers,
    scheduler_mailbox,
)
from ....protocol.messages.registry import ClusterRecords
from ....protocol.senders import Sender

PORT = local("schedulers")
MAX_PROCESSES = 100
"""Scheduler processes of one master. Further pools wait for a free place."""
MAX_STARTING = 3
"""Processes that start at the same time. A start costs much CPU, and a leader that gets too little is deposed."""
START_LIMIT_US = 10 * SECOND_US
"""A process that takes longer to start no longer holds up the others."""
CHECK_INTERVAL_US = SECOND_US
SILENCE_LIMIT_US = 60 * SECOND_US
"""A process that has not polled for this long is replaced."""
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


@dataclass(slots=True)
class Assignment:
    """A job in its pool. `epoch` is 0 while the job has no scheduler."""

    framework: FrameworkEntry
    epoch: int = 0
    restart: Restart = field(default_factory=Restart)


@dataclass(slots=True)
class Pool:
    """The jobs of one principal and kind. `token` is empty without a process, and `address` until its first poll."""

    principal: Principal
    kind: JobKind
    jobs: dict[str, Assignment] = field(default_factory=dict)
    token: str = ""
    address: Address = Address("")  # noqa: RUF009 - a string
    polled_us: int = 0
    used_us: int = 0
    restart: Restart = field(default_factory=Restart)


class SchedulerPools:
    """Keeps one scheduler running for each job. Sets no timer while there are no pools."""

    def __init__(self, term: LeaderTerm) -> None:
        tables = term.tables
        self.term = tables.term
        self.cluster = tables.cluster
        self.timers = tables.timers
        self.replies = tables.replies
        self.frameworks = term.frameworks
        self.pools: dict[tuple[Principal, JobKind], Pool] = {}
        self._by_token: dict[str, Pool] = {}
        self._sequence = 0
        #: Whether a pool waits for another one's process to have started.
        self._has_waiting = False

    @on_event("term_began")
    def begin(self, ctx: Context, _records: ClusterRecords) -> None:
        """Run the schedulers of the jobs in the registry."""
        for framework in self.cluster.frameworks.values():
            self.add(ctx, framework)

    def add(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Run a scheduler for the framework, if it is a completely submitted job."""
        if framework.job is None or not framework.job.is_complete:
            return

        key = (framework.info.principal, framework.job.kind)
        pool = self.pools.setdefault(key, Pool(*key))
        if framework.framework_id not in pool.jobs:
            job = Assignment(framework)
            pool.jobs[framework.framework_id] = job
            self._fence(ctx, job, problem="")
            self.timers.reset(ctx, "pools", 0)

    @on_event("term_ended")
    def end(self, ctx: Context) -> None:
        """Stop all processes, because the term has ended."""
        for token in self._by_token:
            ctx.send(PORT, StopSchedulers(token))

    @timer("pools")
    def check(self, ctx: Context, _rest: str) -> None:
        """Start, replace and stop processes, and assign the jobs that have no scheduler."""
        since_us = ctx.now_us - START_LIMIT_US
        starting = sum(not pool.address and pool.polled_us > since_us for pool in self._by_token.values())
        self._has_waiting = False
        for key, pool in list(self.pools.items()):
            if self._assign(ctx, pool):
                self._send_assignments(ctx, pool)
            if pool.jobs:
                pool.used_us = ctx.now_us
            if ctx.now_us - pool.used_us > IDLE_LIMIT_US:
                self._stop_process(ctx, pool)
                del self.pools[key]
            elif pool.token and ctx.now_us - pool.polled_us > SILENCE_LIMIT_US:
                self._fail_process(ctx, pool, f"did not respond for {SILENCE_LIMIT_US // SECOND_US} s")
            elif pool.jobs and not pool.token and ctx.now_us >= pool.restart.due_us:
                if starting >= MAX_STARTING:
                    self._has_waiting = True
                elif self._start_process(ctx, pool):
                    starting += 1
        if self.pools:
            self.timers.arm(ctx, "pools", CHECK_INTERVAL_US)

    @handles(PollJobs, sender=Sender.ANYBODY)
    def on_poll(self, ctx: Context, sender: Address, message: PollJobs) -> None:
        pool = self._by_token.get(message.token)
        if pool is None:
            self.replies.refuse(ctx, sender, message, "unauthorized", "This is no scheduler process of this leader")
            return
        if self._has_waiting and not pool.address:
            self.timers.reset(ctx, "pools", 0)

        pool.address = sender
        pool.polled_us = ctx.now_us
        ended = dict(message.ended)
        for framework_id, job in pool.jobs.items():
            if job.epoch in ended and framework_id in self.cluster.frameworks:
                ctx.warn("scheduler_ended", framework=framework_id, text=ended[job.epoch])
                job.restart.postpone(ctx.now_us)
                self._fence(ctx, job, ended[job.epoch])
        self._assign(ctx, pool)
        self._send_assignments(ctx, pool)

    @handles(SchedulersExited, sender=Sender.PORT)
    def on_exited(self, ctx: Context, _sender: Address, message: SchedulersExited) -> None:
        pool = self._by_token.get(message.token)
        if pool:
            self._fail_process(ctx, pool, message.text)
            self.timers.reset(ctx, "pools", 0)

    def _assign(self, ctx: Context, pool: Pool) -> bool:
        """Drop removed jobs, and give an epoch to each job that is due. Returns whether a job got one."""
        before = self._sequence
        pool.jobs = {
            framework_id: job for framework_id, job in pool.jobs.items() if framework_id in self.cluster.frameworks
        }
        for job in pool.jobs.values():
            if pool.address and not job.epoch and ctx.now_us >= job.restart.due_us:
                job.epoch = self._next_sequence()
                job.framework.scheduler = address(node_of(pool.address), scheduler_mailbox(job.epoch))
        return self._sequence != before

    def _send_assignments(self, ctx: Context, pool: Pool) -> None:
        jobs = tuple((job.epoch, job.framework.framework_id) for job in pool.jobs.values() if job.epoch)
        ctx.send(pool.address, AssignJobs(self._next_sequence(), jobs))

    def _fence(self, ctx: Context, job: Assignment, problem: str) -> None:
        """Take the job away from its scheduler, whose later messages are refused."""
        job.epoch = 0
        job.framework.scheduler = Address("")
        job.framework.scheduler_problem = problem
        if job.framework.connected:
            self.frameworks.disconnect(ctx, job.framework)

    def _start_process(self, ctx: Context, pool: Pool) -> bool:
        """Start the pool's process. Returns False if the master runs too many already."""
        if len(self._by_token) >= MAX_PROCESSES:
            for job in pool.jobs.values():
                job.framework.scheduler_problem = f"the master runs {MAX_PROCESSES} scheduler processes, its limit"
            return False

        # Whoever polls with the token is given the pool's jobs, so it must not be guessable.
        pool.token = hashlib.blake2b(
            b"pool %d" % self._next_sequence(), digest_size=16, key=self.term.id_key
        ).hexdigest()
        pool.polled_us = ctx.now_us
        self._by_token[pool.token] = pool
        ctx.send(PORT, StartSchedulers(pool.token, pool.principal, pool.kind))
        return True

    def _stop_process(self, ctx: Context, pool: Pool) -> None:
        if self._by_token.pop(pool.token, None) is not None:
            ctx.send(PORT, StopSchedulers(pool.token))
        pool.token = ""
        pool.address = Address("")

    def _fail_process(self, ctx: Context, pool: Pool, text: str) -> None:
        ctx.warn("scheduler_process_failed", principal=pool.principal, kind=pool.kind, text=text)
        self._stop_process(ctx, pool)
        pool.restart.postpone(ctx.now_us)
        for job in pool.jobs.values():
            self._fence(ctx, job, f"the scheduler process {text}")

    def _next_sequence(self) -> int:
        self._sequence += 1
        return self._sequence
