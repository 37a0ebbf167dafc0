"""The top-level actor of a scheduler process: runs the schedulers that its master assigns, and reports their ends."""

from collections.abc import Callable, Mapping
from functools import partial
from itertools import islice
from typing import Any

from mesos_actor.actors.actor import SECOND_US, Actor, Context, handles
from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.features.jobs.batch.driver import Driver
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.cron import Cron
from mesos_actor.features.jobs.hosting.hosted import HostedScheduler
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.cron import MakeSchedule, cron_spec
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, actor_of, local
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.http import ActorFailed
from mesos_actor.protocol.messages.jobs import AssignJobs, PollJobs, SchedulerEnded, StopScheduler, scheduler_mailbox
from mesos_actor.protocol.senders import Sender

POLL_INTERVAL_US = 2 * SECOND_US
"""The interval at which a scheduler process polls its master, until the master has named another, and while there are
ends to report.
"""
STOP_DELAY_US = 100_000
"""The delay before a scheduler that is no longer assigned is stopped, in case it is about to report its own end."""
_STOP = "stop:"

type OtherKinds = Mapping[str, Callable[[Any], BuiltInFramework]]
"""For each kind of job or `Submission.scheduler` of another feature, the function that returns it for a spec."""


def make_scheduler(
    make_schedule: MakeSchedule, submission: Submission, other_kinds: OtherKinds | None = None
) -> BuiltInFramework:
    """Return the scheduler for a submission. Raises InvalidInput for an invalid spec."""
    makers: OtherKinds = other_kinds or {}
    if not submission.scheduler:
        makers = {
            "batch": _make_batch,
            "service": lambda spec: Service(service_spec(spec)),
            "cron": lambda spec: Cron(cron_spec(spec), make_schedule),
            **makers,
        }

    make = makers.get(submission.scheduler or submission.kind)
    if make is None:
        raise InvalidInput("this master lacks the job's scheduler; upgrade all masters")
    return make(submission.spec)


def _make_batch(data: Any) -> Batch:
    spec = batch_spec(data)
    if spec.saves_output and not spec.output_marker:
        raise InvalidInput(
            "task.stdout, task.stderr: need the directories that `mesos-actor submit` prepares; submit the job with "
            "that command"
        )
    return Driver(spec) if spec.service else Batch(spec)


class SchedulerRunner(Actor):
    """The actor that polls `master` with `token`, and runs the job schedulers that the master assigns to this process.
    The master restarts failed schedulers by assigning them again.
    """

    def __init__(self, master: Address, token: str, make_schedule: MakeSchedule, other_kinds: OtherKinds) -> None:
        self._master = master
        self._token = token
        self._make = partial(make_scheduler, make_schedule, other_kinds=other_kinds)
        self._sequence = 0
        #: mailbox -> epoch, for all assigned schedulers
        self._assigned: dict[str, int] = {}
        #: by epoch, the assigned schedulers that have ended
        self._ended: dict[int, SchedulerEnded] = {}
        self._interval_us = POLL_INTERVAL_US
        self._next_poll_us = 0

    def on_start(self, ctx: Context) -> None:
        self.on_timer(ctx, "poll")

    def on_timer(self, ctx: Context, name: str) -> None:
        if name.startswith(_STOP):
            ctx.send(local(name.removeprefix(_STOP)), StopScheduler())
            return

        ends = list(islice(self._ended.items(), MAX_FEW))
        reasons = tuple((epoch, end.text) for epoch, end in ends)
        refused = tuple(epoch for epoch, end in ends if end.was_refused)
        ctx.send(self._master, PollJobs(self._token, reasons, refused))
        self._poll_in(ctx, POLL_INTERVAL_US if ends else self._interval_us)

    def _poll_in(self, ctx: Context, delay_us: int) -> None:
        self._next_poll_us = ctx.now_us + delay_us
        ctx.set_timer("poll", delay_us)

    @handles(AssignJobs, sender=Sender.ANYBODY)
    def on_assign(self, ctx: Context, sender: Address, message: AssignJobs) -> None:
        if sender != self._master or message.sequence <= self._sequence:
            return

        self._sequence = message.sequence
        self._interval_us = message.poll_interval_ms * 1_000 or self._interval_us
        before = self._assigned
        self._assigned = {}
        for epoch, framework_id in message.jobs:
            mailbox = scheduler_mailbox(epoch)
            self._assigned[mailbox] = epoch
            if before.pop(mailbox, None) is None:
                ctx.spawn(mailbox, partial(HostedScheduler, framework_id, self._master, local(ctx.name), self._make))

        # Those that are left are no longer assigned.
        for mailbox, epoch in before.items():
            if self._ended.pop(epoch, None) is None:
                # The same frame may have confirmed its teardown, and then its end is reported in a moment.
                ctx.set_timer(_STOP + mailbox, STOP_DELAY_US)

    @handles(SchedulerEnded, ActorFailed, sender=Sender.PORT)
    def on_ended(self, ctx: Context, sender: Address, message: SchedulerEnded | ActorFailed) -> None:
        epoch = self._assigned.get(actor_of(sender))
        if not epoch:
            ctx.cancel_timer(_STOP + actor_of(sender))
            return

        if isinstance(message, SchedulerEnded):
            self._ended[epoch] = message
        else:
            self._ended[epoch] = SchedulerEnded("the scheduler crashed; see actor_failed in the leading master's log")
        if self._next_poll_us > ctx.now_us + POLL_INTERVAL_US:
            self._poll_in(ctx, POLL_INTERVAL_US)
