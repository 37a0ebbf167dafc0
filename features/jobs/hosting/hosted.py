"""The actor of one job's scheduler: runs an ordinary framework driver whose records are stored in the registry.

The actor reads the job's log, starts the driver, and turns the driver's Persist effects into writes to the log. It
keeps the durability contract of actor.py: a message leaves only after all earlier records are committed. Only a request
for offers may go ahead, since it promises nothing. So the end of a task and the launch of the next share one write.
"""

from collections import deque
from collections.abc import Callable, Container, Iterator
from typing import Protocol, runtime_checkable

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Actor, Context, Effect, Persist, Send, Stop, handles
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.actors.framework_parts.subscription import SUBSCRIPTION
from mesos_actor.features.jobs.batch.checkpoint_waits import describe_wait
from mesos_actor.features.jobs.batch.handed_waits import describe_shortage
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.cron import Cron
from mesos_actor.features.jobs.cron_faults import cron_faults
from mesos_actor.features.jobs.hosting.log import JobLog
from mesos_actor.features.jobs.hosting.restored_updates import RestoredUpdates
from mesos_actor.features.jobs.hosting.submission import Submission, read_state
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol import instructions
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.ids import Address, FrameworkId, Node, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_FEW, MAX_ID_CHARS
from mesos_actor.protocol.messages.jobs import (
    EndsBeforeRestore,
    Fault,
    JobPage,
    JobWait,
    Pending,
    Progress,
    ReadJob,
    ReportProgress,
    ReportWait,
    SchedulerEnded,
    StopScheduler,
    WriteJob,
)
from mesos_actor.protocol.messages.records import USER_KEY, SubscriptionRecord, UserRecord
from mesos_actor.protocol.messages.scheduler import (
    Acknowledge,
    Decline,
    Instruction,
    Offers,
    OperationResult,
    Refused,
    RequestDemand,
    Revive,
    Subscribe,
    Update,
)
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import HELD_BY_RESTORE, state_of_outcome

MAX_PENDING = 5
"""The most queues of a batch whose waiting instances a progress report describes."""
MIN_REPEATED_FAILURES = 2
"""Consecutive failures from which an instance counts as failing."""


@runtime_checkable
class ReportsProgress(Protocol):
    """The interface by which the scheduler of another feature's kind of job reports its progress."""

    def progress(self, now_s: float) -> Progress: ...


def progress_of(scheduler: Framework, now_us: int) -> Progress:
    """Return the progress of a built-in scheduler; of any other, an empty one."""
    if isinstance(scheduler, Service):
        return _service_progress(scheduler, now_us)
    if isinstance(scheduler, Batch):
        return _batch_progress(scheduler)
    if isinstance(scheduler, ReportsProgress):
        return scheduler.progress(now_us / 1e6)
    if isinstance(scheduler, Cron):
        return _cron_progress(scheduler, now_us)
    return Progress()


def _service_progress(service: Service, now_us: int) -> Progress:
    state = service.state
    update = state.progress(now_us)
    missing = state.missing(now_us)
    has_lost_instances = any(
        not instance.task_id and instance.room is not None for group in missing for instance in group.instances
    )
    pending = tuple(
        Pending("", len(instances), version.resources, _texts(version.constraints))
        for version, instances, _, _ in missing[:MAX_PENDING]
    )

    faults = []
    if update["stopped"]:
        faults.append(Fault("update-stopped", update["behind"], text=_cut(update["stopped"])))
    if update["failure"]:
        text = f"version {update['failed_version']} failed: {update['failure']}"
        faults.append(Fault("rolled-back", text=_cut(text)))

    lost_volumes = service.volumes.lost()
    mount_problem = service.mount_problem()
    if lost_volumes:
        faults.append(Fault("volume-lost", text=_cut(", ".join(lost_volumes))))
    elif mount_problem:
        faults.append(Fault("mount-missing", text=_cut(mount_problem)))

    stranded = state.stranded()
    if stranded:
        faults.append(Fault("stranded", len(stranded), stranded[0].task_id, _cut(state.held_back)))
    elif state.held_back and not (mount_problem or service.pulls.is_busy):
        faults.append(Fault("held-back", text=_cut(state.held_back)))
    refused = service.refused_versions.paused(now_us)
    is_refused = any(
        instance.failures and not instance.task_id and instance.version in refused for instance in state.watched()
    )
    if pending and not is_refused:  # more capacity would not help it
        faults.append(Fault("unplaced", sum(group.count for group in pending)))
    faults += _instance_faults(state, refused, now_us)
    if service.autoscaler.error:
        faults.append(Fault("not-scaling", text=_cut(service.autoscaler.error)))

    # The leader parses these, so none may be cut.
    constraints = tuple(text for text in map(str, state.wanted.constraints) if len(text) <= MAX_ID_CHARS)
    per_host = None
    if state.spec.every_host and not state.removing:
        per_host = Pending("", 1, state.wanted.resources, constraints)

    return Progress(
        wanted=state.spec.instances,
        running=state.running,
        ready=state.ready,
        version=state.version,
        outdated=update["behind"],
        can_roll_back=update["can_go_back"],
        pending=pending,
        only_adds=bool(missing) and not has_lost_instances,
        faults=() if state.removing else tuple(faults),
        scaling=service.autoscaler.report(),
        per_host=per_host,
        excused=state.count_excused(),
        slow_stop=_cut(service.slow_stop_text()),
        volume_names=tuple(table.name for table in state.spec.volumes[:MAX_FEW]),
        restarts=state.crashes.count_last_day(now_us),
        constraints=constraints if state.spec.uses_volumes else (),
    )


def _instance_faults(state: ServiceState, refused: Container[int], now_us: int) -> Iterator[Fault]:
    slots = state.watched()
    given_up = [instance for instance in slots if instance.given_up]
    if given_up:
        yield Fault("given-up", len(given_up), text=_cut(given_up[0].given_up))

    down = [
        instance
        for instance in slots
        if not instance.given_up and not state.is_healthy(instance.running_since_us, now_us)
    ]
    failing = [instance for instance in down if state.failures(instance, now_us) >= MIN_REPEATED_FAILURES]
    failing = failing or [instance for instance in down if instance.failures and instance.version in refused]
    if failing:
        text = ""
        if any(instance.room is not None and instance.room.is_given_up for instance in failing):
            text = (
                "after ten minutes of failures, the instance has given up its capacity, and now waits its "
                "turn like a new service"
            )
        yield Fault("failing", len(failing), failing[0].failed_task or state.last_task_id(failing[0]), text)
    elif state.members and state.crashes.is_frequent(state.version, now_us):
        yield Fault("crashing", task_id=state.crashes.latest[-1].task_id)

    unready = [instance.task_id for instance in down if instance.task_id in state.unready]
    if unready:
        yield Fault("unready", len(unready), unready[0], _cut(state.unready[unready[0]]))


def _batch_progress(batch: Batch) -> Progress:
    state = batch.state
    waiting = state.waiting()
    running = state.started().total()
    faults = []
    if waiting and not running:
        services = ", ".join(table["name"] for table in batch.spec.service)
        faults.append(Fault("starved", sum(queue.count for queue in waiting), text=_cut(services)))
    parked, why = describe_wait(state)
    if parked:
        faults.append(Fault("checkpoint", parked, text=_cut(why)))
    missed, why = describe_shortage(state)
    if missed:
        faults.append(Fault("handed-files", missed, text=_cut(why)))

    return Progress(
        wanted=state.size,
        running=running,
        done=state.ended["done"],
        failed=state.ended["failed"],
        skipped=state.ended["skipped"] + state.ended["cancelled"],
        pending=tuple(
            Pending(queue.head.spec.name, queue.count, queue.head.resources, _texts(queue.head.constraints))
            for queue in waiting[:MAX_PENDING]
        ),
        faults=tuple(faults),
        next_run_us=batch.spec.start_at * 1_000_000,
        paused=_cut(batch.pause_reason()),
    )


def _cron_progress(cron: Cron, now_us: int) -> Progress:
    ended = [run for run in cron.runs.values() if run.outcome and state_of_outcome(run.outcome) != "skipped"]
    done = sum(run.outcome == "finished" for run in ended)
    next_s = 0
    if not cron.is_paused:
        next_s = cron.schedule.next_s(max(cron.cursor.handled_s, now_us // 1_000_000))

    return Progress(
        running=sum(not run.is_queued for run in cron.active()),
        done=done,
        failed=len(ended) - done,
        schedule=_cut(f"{cron.spec.timing.schedule} {cron.spec.timing.time_zone}"),
        next_run_us=next_s * 1_000_000,
        paused=HELD_BY_RESTORE if cron.restore.is_held else "",
        faults=tuple(cron_faults(cron, now_us // 1_000_000)),
    )


def _cut(text: str) -> str:
    return text[:MAX_ID_CHARS]


def _texts(constraints: tuple[object, ...]) -> tuple[str, ...]:
    return tuple(_cut(str(constraint)) for constraint in constraints)


RETRY_US = SECOND_US
"""The first pause before an unanswered request is repeated."""
MAX_RETRY_US = 16 * SECOND_US
"""The longest pause before an unanswered request is repeated."""
LINGER_US = 10_000
"""How long a write for which only acknowledgements wait is delayed, in case a launch follows."""
MAX_HELD = 500_000
"""The most messages that may wait for a write to the job's log. A scheduler with more is restarted."""
INSTRUCTIONS = "instructions"
"""The key of the ids of the latest instructions that changed the state. A client repeats an instruction after a change
of leader, and a repeated rollback would undo the first."""
MAX_INSTRUCTIONS = 16
"""The most ids of instructions that are remembered to detect repeats."""
REPORT_DELAY_US = SECOND_US
"""The delay of a report of the job's progress, so that the events within this time share one report."""
REPORT_AGAIN_US = 10 * SECOND_US
"""Interval of reports while a job other than a batch has faults, some of which end by time alone."""
RECOUNT_US = 600 * SECOND_US
"""Interval of reports while a service has restarts, which leave the count after a day."""
IDLE_PER_GROUP_US = 1_000
"""The further idle time for each group before a batch becomes dormant."""
IDLE_PER_INSTANCE_US = 10
"""The further idle time for each instance before a batch becomes dormant. A batch becomes dormant after REPORT_DELAY_US
without work, and a large one later, since its restart costs more.
"""
RUNNING_IDLE_US = 10 * SECOND_US
"""The further idle time before a batch with running tasks becomes dormant."""
IDLE_PER_TASK_US = 500_000
"""The further idle time for each running task before a batch becomes dormant. The end of any task restarts the
scheduler, which then reconciles all tasks.
"""
_RETRY = "log-retry"
_FLUSH = "log-flush"
_REQUEST = "log-"
_REPORT = "job-report"
_IDLE = "job-idle"

type MakeScheduler = Callable[[Submission], Framework]
"""A function that returns the scheduler for a submission. Raises InvalidInput."""


def _least_idle_us(batch: Batch) -> int:
    """How long the batch must have had nothing to do before it becomes dormant."""
    state = batch.state
    idle_us = len(state.groups) * IDLE_PER_GROUP_US + state.size * IDLE_PER_INSTANCE_US
    if state.running:
        idle_us += RUNNING_IDLE_US + len(state.running) * IDLE_PER_TASK_US
    return max(REPORT_DELAY_US, idle_us)


class HostedScheduler(Actor):
    """The actor that runs the scheduler of the job `framework_id` against `master`, and reports the scheduler's end to
    `parent`.
    """

    def __init__(self, framework_id: FrameworkId, master: Address, parent: Address, make: MakeScheduler) -> None:
        self.framework_id = framework_id
        self.driver: FrameworkActor | None = None
        """None while the log is being read."""
        self._master = master
        self._parent = parent
        self._make = make
        self._submission: Submission
        self._log = JobLog()
        self._restored: RestoredUpdates | None = None
        self._next_index = 0
        self._instructions: list[str] = []
        #: Requests to the master, of which the first is in flight, and the messages that wait for all of them.
        self._requests: deque[ReadJob | WriteJob] = deque()
        self._held: list[Send] = []
        self._retries_us = Backoff(RETRY_US, MAX_RETRY_US)
        #: The next transaction, and the messages that wait for it.
        self._changes: dict[str, bytes | None] = {}
        self._held_next: list[Send] = []
        #: Whether these two lists have more than acknowledgements.
        self._is_urgent = self._is_next_urgent = False
        #: The last report on this connection, and whether the timer for the next one is set.
        self._reported: ReportProgress | None = None
        self._will_report = False
        #: When it last had an offer, an instruction or something to write.
        self._busy_us = 0

    def on_start(self, ctx: Context) -> None:
        self._busy_us = ctx.now_us
        self._read(ctx)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if isinstance(message, Offers | Instruction):
            self._busy_us = ctx.now_us

        if sender != self._master or isinstance(message, EndsBeforeRestore):
            super().on_message(ctx, sender, message)
        elif isinstance(message, OperationResult | Refused) and message.operation_id.startswith(_REQUEST):
            if self._requests and message.operation_id == self._requests[0].operation_id:
                self._on_answer(ctx, message)
        elif self._restored and isinstance(message, Update) and self._restored.is_premature(message.status):
            self._deliver(ctx, self._restored.of_answer(message.status))
        elif isinstance(message, Instruction):
            self._drive(ctx, lambda driver: self._instruct(ctx, driver, message))
            ctx.set_timer(_REPORT, 0)  # so that the journal has a change before the kills that it causes
        else:
            self._drive(ctx, lambda driver: driver.on_message(ctx, sender, message))

    def on_timer(self, ctx: Context, name: str) -> None:
        if name == _RETRY:
            self._send_request(ctx)
        elif name == _FLUSH:
            self._flush(ctx)
        elif name == _REPORT:
            self._report(ctx)
        elif name == _IDLE:
            self._report_wait(ctx)
        else:
            self._drive(ctx, lambda driver: driver.on_timer(ctx, name))

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        self._drive(ctx, lambda driver: driver.on_link_lost(ctx, node))

    @handles(StopScheduler, sender=Sender.PORT)
    def on_stop_scheduler(self, ctx: Context, _sender: Address, _message: StopScheduler) -> None:
        ctx.stop("no longer assigned")

    @handles(EndsBeforeRestore, sender=Sender.ANYBODY)
    def on_ends_before_restore(self, ctx: Context, sender: Address, message: EndsBeforeRestore) -> None:
        if sender == self._master and self._restored:
            self._deliver(ctx, self._restored.of_ends(message.ends))

    def _end(self, ctx: Context, text: str, *, was_refused: bool = False) -> None:
        ctx.send(self._parent, SchedulerEnded(text[:MAX_ID_CHARS], was_refused))
        ctx.stop(text)

    # -- the driver ---------------------------------------------------------------------------------------------------

    def _start_driver(self, ctx: Context, page: JobPage) -> None:
        restore = page.restore
        self._submission, kept = read_state(self._log.state)
        self._instructions = msgspec.json.decode(self._log.state.get(INSTRUCTIONS, b"[]"), type=list[str])
        scheduler = self._make(self._submission)
        if isinstance(scheduler, Batch | Cron):
            scheduler.restore = restore
        if isinstance(scheduler, Service):
            scheduler.owner = page.owner
        if isinstance(scheduler, Batch) and restore.restored_us:
            self._restored = RestoredUpdates(scheduler)
        self.driver = FrameworkActor(scheduler, (self._master,), is_hosted=True)
        records = {USER_KEY + key: UserRecord(data) for key, data in kept.items()}

        # The driver finds its records where a restart from a state directory would have put them.
        ctx.recovered = {SUBSCRIPTION: SubscriptionRecord(self.framework_id), **records}
        self._drive(ctx, lambda driver: driver.on_start(ctx))
        ctx.recovered = {}

    def _deliver(self, ctx: Context, statuses: Iterator[Status]) -> None:
        def deliver_all(driver: FrameworkActor) -> None:
            for status in statuses:
                driver.on_message(ctx, self._master, Update(self.framework_id, status))

        self._drive(ctx, deliver_all)

    def _instruct(self, ctx: Context, driver: FrameworkActor, message: Instruction) -> None:
        if message.operation_id in self._instructions:
            message = replace(message, data=instructions.SHOW)  # a repetition is answered, but not carried out again
        driver.on_message(ctx, self._master, message)
        # The instructions of a batch are idempotent, and those for actors have tokens of their own.
        if self._submission.kind in ("service", "cron") and any(isinstance(effect, Persist) for effect in ctx.effects):
            self._instructions = [*self._instructions, message.operation_id][-MAX_INSTRUCTIONS:]
            self._changes[INSTRUCTIONS] = msgspec.json.encode(self._instructions)

    def _drive(self, ctx: Context, handler: Callable[[FrameworkActor], None]) -> None:
        """Call a handler of the driver, collect its records, and hold back the messages that depend on them."""
        if self.driver is None:
            return

        had_changes = bool(self._changes)
        was_urgent = self._is_next_urgent
        for effect in self._capture_effects(ctx, self.driver, handler):
            if isinstance(effect, Send):
                self._send(ctx, effect)
            elif isinstance(effect, Stop):
                self._end(ctx, str(self.driver.failure or effect.reason))
                return
            elif isinstance(effect, Persist):
                self._add_change(effect)
            else:
                ctx.effects.append(effect)

        # Setting the timer at every event would keep putting the write off.
        if self._changes and (not had_changes or self._is_next_urgent != was_urgent):
            ctx.set_timer(_FLUSH, 0 if self._is_next_urgent else LINGER_US)
        if self._is_report_awaited():
            self._report(ctx)
        if not self._will_report:
            self._will_report = True
            ctx.set_timer(_REPORT, REPORT_DELAY_US)

    def _is_report_awaited(self) -> bool:
        """Whether the leader waits for a service's first report. The leader moves no volume of a service before the
        first report, which has the service's constraints.
        """
        if self._reported is not None or self.driver is None:
            return False
        author = self.driver.author
        return isinstance(author, Service) and author.connected and author.state.spec.uses_volumes

    def _capture_effects(
        self, ctx: Context, driver: FrameworkActor, handler: Callable[[FrameworkActor], None]
    ) -> list[Effect]:
        """Call the handler, and take the effects that it requests out of `ctx`. After an error there is only a Stop."""
        start = len(ctx.effects)
        try:
            if len(self._held) + len(self._held_next) > MAX_HELD:
                raise Unavailable(f"more than {MAX_HELD} messages waited for the registry")
            handler(driver)
            effects: list[Effect] = ctx.effects[start:]
        except MesosActorError as error:
            effects = [Stop(str(error))]

        del ctx.effects[start:]
        return effects

    def _add_change(self, persist: Persist) -> None:
        if persist.key == SUBSCRIPTION:
            return  # the id is known, and a scheduler derives its end from its own records

        if isinstance(persist.record, UserRecord):
            self._changes[persist.key] = persist.record.data
        else:
            self._changes[persist.key] = None

    def _report(self, ctx: Context) -> None:
        """Send the job's progress to the master if it has changed."""
        self._will_report = False
        if self.driver is None or not self.driver.author.connected:
            return

        progress = progress_of(self.driver.author, ctx.now_us)
        awaited = self.driver.author.state.awaited() if isinstance(self.driver.author, Batch) else []
        report = ReportProgress(self.framework_id, progress, tuple(awaited[:MAX_FEW]))
        if report != self._reported:
            self._reported = report
            ctx.send(self._master, report)
        if isinstance(self.driver.author, Batch):
            self._report_wait(ctx)
        elif progress.faults:
            ctx.set_timer(_REPORT, REPORT_AGAIN_US)
        elif progress.restarts:
            ctx.set_timer(_REPORT, RECOUNT_US)

    def _report_wait(self, ctx: Context) -> None:
        """If the batch has been idle for a while, report to the master what it waits for, until the master stops this
        scheduler.
        """
        assert self.driver is not None
        batch = self.driver.author
        assert isinstance(batch, Batch)
        demands = batch.idle_demands()
        if demands is None or not batch.connected or self.driver.known.kills:
            return

        idle_us = ctx.now_us - self._busy_us
        left_us = _least_idle_us(batch) - idle_us
        ctx.set_timer(_IDLE, max(REPORT_DELAY_US, left_us if left_us > 0 else idle_us))
        if left_us > 0 or self._requests or self._changes:
            return

        awaited = tuple(batch.state.awaited())
        until_us = 0
        if batch.state.is_paused and not batch.is_held:
            until_us = batch.spec.start_at * SECOND_US
        if len(awaited) <= MAX_FEW:
            running = tuple(batch.state.launched())
            wait = JobWait(_batch_progress(batch), tuple(demands), until_us, awaited, running, batch.restore.is_held)
            ctx.send(self._master, ReportWait(self.framework_id, self._next_index, wait))

    def _send(self, ctx: Context, send: Send) -> None:
        """Send a message of the driver, or hold it until the records before it are committed."""
        if isinstance(send.message, Subscribe):  # epochs take the place of incarnations
            self._reported = None
            send = Send(send.to, replace(send.message, info=self._submission.info(send.message.info), force=True))

        if isinstance(send.message, Decline):  # the offer comes again, and must not cost a restart each time
            self._busy_us = ctx.now_us + send.message.filters.refuse_ms * 1_000 + REPORT_DELAY_US

        is_urgent = not isinstance(send.message, Acknowledge)
        if isinstance(send.message, RequestDemand | Revive) and not (self._is_urgent or self._is_next_urgent):
            ctx.effects.append(send)
        elif self._changes:
            self._held_next.append(send)
            self._is_next_urgent |= is_urgent
        elif self._requests:
            self._held.append(send)
            self._is_urgent |= is_urgent
        else:
            ctx.effects.append(send)

    # -- the log ------------------------------------------------------------------------------------------------------

    def _read(self, ctx: Context) -> None:
        index = self._next_index
        self._requests.append(ReadJob(OperationId(f"{_REQUEST}read-{index}"), self.framework_id, index))
        self._send_request(ctx)

    def _flush(self, ctx: Context) -> None:
        """Start writing the next transaction, unless one is in flight."""
        if self._requests or not self._changes:
            return

        self._busy_us = ctx.now_us
        chunks, compacts = self._log.write(self._changes)
        self._changes = {}
        self._held = self._held_next
        self._held_next = []
        self._is_urgent = self._is_next_urgent
        self._is_next_urgent = False

        start = self._next_index
        self._next_index += len(chunks)
        for index, chunk in enumerate(chunks, start):
            # The chunks that a compaction replaces are deleted only with its last one, in case we fail before that.
            first_index = 0
            if compacts and index == self._next_index - 1:
                first_index = start
            operation_id = OperationId(f"{_REQUEST}write-{index}")
            self._requests.append(WriteJob(operation_id, self.framework_id, index, chunk, first_index))
        self._send_request(ctx)

    def _send_request(self, ctx: Context) -> None:
        ctx.send(self._master, self._requests[0])
        ctx.set_timer(_RETRY, self._retries_us.next())

    def _on_answer(self, ctx: Context, answer: OperationResult | Refused) -> None:
        self._retries_us.reset()
        if isinstance(answer, Refused):
            if answer.reason != "unavailable":
                self._end(ctx, answer.text, was_refused=True)
            return

        ctx.cancel_timer(_RETRY)
        request = self._requests.popleft()
        if isinstance(request, ReadJob):
            self._replay(ctx, msgspec.msgpack.decode(answer.data, type=JobPage))
        elif self._requests:
            self._send_request(ctx)
        else:
            ctx.effects += self._held
            self._held = []
            self._is_urgent = False
            self._flush(ctx)

    def _replay(self, ctx: Context, page: JobPage) -> None:
        self._next_index = page.next_index
        try:
            self._log.replay(page.chunks)
            if page.has_more:
                self._read(ctx)
            else:
                self._start_driver(ctx, page)
        except MesosActorError as error:
            self._end(ctx, str(error))
