"""The top-level actor of a scheduler process: runs the schedulers that its master assigns, and reports their ends."""

from __future__ import annotations

from functools import partial

import msgspec

from mesos_actor.actors.actor import SECOND_US, Actor, Context, handles
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.jobs.hosted import HostedScheduler
from mesos_actor.actors.jobs.submission import Submission
from mesos_actor.actors.schedulers.batch import Batch
from mesos_actor.actors.schedulers.cron import Cron
from mesos_actor.actors.schedulers.cron_spec import MakeSchedule, cron_spec
from mesos_actor.actors.schedulers.service import Service
from mesos_actor.actors.schedulers.specs import batch_spec, service_spec
from mesos_actor.actors.user_actors.supervisor import ActorSupervisor, NamespaceSpec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, actor_of, local
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.http import ActorFailed
from mesos_actor.protocol.messages.jobs import AssignJobs, PollJobs, SchedulerEnded, StopScheduler, scheduler_mailbox
from mesos_actor.protocol.senders import Sender

POLL_INTERVAL_US = 2 * SECOND_US


def make_scheduler(make_schedule: MakeSchedule, submission: Submission) -> Framework:
    """Return the built-in scheduler for a submission. Raises InvalidInput for an invalid spec."""
    if submission.kind == "service":
        return Service(service_spec(submission.spec))
    if submission.kind == "cron":
        return Cron(cron_spec(submission.spec), make_schedule)
    if submission.kind == "actors":
        try:
            return ActorSupervisor(msgspec.convert(submission.spec, NamespaceSpec))
        except msgspec.ValidationError as error:
            raise InvalidInput(f"the namespace's spec is invalid: {error}") from None
    spec = batch_spec(submission.spec)
    if spec.saves_output:
        raise InvalidInput("task.stdout, task.stderr: a batch that the cluster runs saves no files; leave them out")
    return Batch(spec)


class SchedulerRunner(Actor):
    """Polls `master` with `token`. The master restarts failed schedulers by assigning them again."""

    def __init__(self, master: Address, token: str, make_schedule: MakeSchedule) -> None:
        self._master = master
        self._token = token
        self._make = partial(make_scheduler, make_schedule)
        self._sequence = 0
        #: mailbox -> epoch, for all assigned schedulers
        self._assigned: dict[str, int] = {}
        #: epoch -> reason, for the assigned schedulers that have ended
        self._ended: dict[int, str] = {}

    def on_start(self, ctx: Context) -> None:
        self.on_timer(ctx, "poll")

    def on_timer(self, ctx: Context, name: str) -> None:
        ctx.send(self._master, PollJobs(self._token, tuple(self._ended.items())[:MAX_FEW]))
        ctx.set_timer(name, POLL_INTERVAL_US)

    @handles(AssignJobs, sender=Sender.ANYBODY)
    def on_assign(self, ctx: Context, sender: Address, message: AssignJobs) -> None:
        if sender != self._master or message.sequence <= self._sequence:
            return
        self._sequence = message.sequence
        before, self._assigned = self._assigned, {}
        for epoch, framework_id in message.jobs:
            mailbox = scheduler_mailbox(epoch)
            self._assigned[mailbox] = epoch
            if before.pop(mailbox, None) is None:
                ctx.spawn(mailbox, partial(HostedScheduler, framework_id, self._master, local(ctx.name), self._make))
        for mailbox, epoch in before.items():
            if self._ended.pop(epoch, None) is None:
                ctx.send(local(mailbox), StopScheduler())

    @handles(SchedulerEnded, ActorFailed, sender=Sender.PORT)
    def on_ended(self, ctx: Context, sender: Address, message: SchedulerEnded | ActorFailed) -> None:
        if epoch := self._assigned.get(actor_of(sender)):
            crashed = "the scheduler crashed; see actor_failed in the leading master's log"
            self._ended[epoch] = message.text if isinstance(message, SchedulerEnded) else crashed
