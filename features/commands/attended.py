"""The batch engine as it runs in a user's program: it tracks its instances as commands, and reports each one's end
exactly once.

Nothing is persisted. The commands belong to one run of the program, and the master kills them after
`failover_timeout_s` if that program dies. What is launched where, and what runs again, is the engine's affair.
"""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from mesos_actor.features.commands import reads, runs
from mesos_actor.features.commands.reads import Reads
from mesos_actor.features.commands.results import CommandLocation, CommandResult, CommandState
from mesos_actor.features.commands.runs import Attempt, CommandRun
from mesos_actor.features.commands.streams import OutputStreams
from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.engine import Engine
from mesos_actor.features.jobs.batch.observer import Observer
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.ends import AttemptEnd
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.wants import WAITS, WaitReporter
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.protocol.ids import FrameworkId, TaskId, host_of
from mesos_actor.protocol.message_sizes import MAX_TASKS_BYTES
from mesos_actor.protocol.messages.clients import Needs, QueryResult
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.values import Offer, Status, Task
from mesos_actor.protocol.task_state import Reason, must_be_killed


class AttendedEngine(Engine, Observer):
    """A batch engine that runs in the user's program without a persistent log, and observes its own instances. `tell`
    gets a sentence for the user when commands cannot start.
    """

    failover_timeout_s = FAILOVER_TIMEOUT_S
    is_attended = True
    has_log = False
    max_gang_bytes = MAX_TASKS_BYTES

    def __init__(self, spec: BatchSpec, tell: Callable[[str], None]) -> None:
        super().__init__(spec)
        self.state.observer = self
        #: The commands whose end has not been reported.
        self.runs: dict[Instance, CommandRun] = {}
        #: Counts the subscriptions. Each makes the offers of the earlier ones invalid.
        self.session = 0
        #: Called with the framework's id at each registration.
        self.tell_id: Callable[[FrameworkId], object] = lambda _framework_id: None
        self._reads = Reads(self)
        self._streams = OutputStreams(self._reads, self._report)
        self._waits: WaitReporter = WaitReporter(self, self._waiting_needs, lambda _, why: self._waits.say(why), tell)

    def _waiting_needs(self) -> list[Needs] | None:
        needs = [queue.head.spec.needs(self.roles[0]) for queue in self.state.waiting()]
        # A command is in no queue until the leader has told its default memory.
        unlaunched = (group.ready and not group.running for group in self.state.groups.values())
        return needs if needs or any(unlaunched) else None

    def _add_run(self, instance: Instance, run: CommandRun) -> None:
        run.instance = instance
        self.runs[instance] = run
        if run.is_live:
            self._streams.follow(run)

    def _attempt_of(self, instance: Instance) -> Attempt:
        attempt = self.runs[instance].attempt
        assert attempt is not None
        return attempt

    # -- news from the cluster --------------------------------------------------------------------------------------

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.session += 1
        self.tell_id(framework_id)
        self._waits.watch()
        super().on_registered(framework_id)

    def on_update(self, status: Status) -> None:
        instance = self.state.running.get(status.task_id)
        if instance is not None and status.container_id:
            self._track_container(self.runs[instance], self._attempt_of(instance), status)
        super().on_update(status)

    def on_fetching(self, task_ids: Sequence[TaskId], text: str, is_advancing: bool) -> None:
        self._waits.on_fetching(text)

    def _track_container(self, run: CommandRun, attempt: Attempt, status: Status) -> None:
        if attempt.status is None and run.killed and must_be_killed(status.state):
            self.kill(status.task_id, status.agent_id, run.grace_s)  # the first kill may have overtaken the launch
        attempt.status = status

        if not attempt.started and runs.has_started(status):
            attempt.started = True
            run.listener.on_state(CommandState.RUNNING, attempt.location)
            self._reads.wake(run)

    def _is_inconclusive(self, status: Status) -> bool:
        """Also count as inconclusive the answer that a task is unknown, while its accept may still arrive. Links keep
        the order of messages, so this is only a margin against running a command twice.
        """
        attempt = self._attempt_of(self.state.running[status.task_id])
        if runs.is_unknown_to_agent(attempt, status) and attempt.session == self.session:
            return True
        return super()._is_inconclusive(status)

    def _reconcile_again(self, task_id: TaskId) -> None:
        self._attempt_of(self.state.running[task_id]).session = None
        super()._reconcile_again(task_id)

    def on_file(self, file: FileData) -> None:
        self._reads.on_file(file)
        self._proceed()

    def on_rows(self, result: QueryResult) -> None:
        if not self._take_finding(result):
            self._waits.on_rows(result)

    def on_timer(self, name: str) -> None:
        if name == WAITS:
            self._waits.on_timer()
        elif name.startswith(reads.TIMER):
            self._reads.on_timer(name.removeprefix(reads.TIMER))
            self._proceed()
        else:
            super().on_timer(name)

    # -- news from the engine ---------------------------------------------------------------------------------------

    def tasks_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        ip = host_of(offer.agent_address)
        for task in tasks:
            run = self.runs[self.state.running[task.task_id]]
            ports = run.spec.held_ports(task.resources)
            location = CommandLocation(offer.hostname, ip, ports, offer.agent_id, task.task_id, self.framework_id)

            attempt = Attempt(location, self.session)
            if run.attempt is not None:
                run.attempt.next = attempt
            run.attempt = attempt
            run.launches += 1
            run.listener.on_state(CommandState.STARTING, location)

    def attempt_ended(self, instance: Instance, status: Status, end: AttemptEnd) -> AttemptEnd:
        run = self.runs[instance]
        attempt = self._attempt_of(instance)
        attempt.end = runs.result_of(status, attempt.location.hostname)
        attempt.end_state = status.state
        attempt.never_started = runs.never_started(attempt, status)
        if not attempt.never_started:
            run.attempts += 1

        if run.is_live:
            self._reads.wake(run)
        else:
            self._streams.fetch(run, attempt)
        return end

    def instance_requeued(self, instance: Instance) -> None:
        self.runs[instance].listener.on_state(CommandState.PENDING, self._attempt_of(instance).location)
        self._waits.watch()

    def instance_ended(self, instance: Instance, record: InstanceRecord, why: str) -> None:
        run = self.runs.get(instance)
        if run is not None and run.result is None:
            self._conclude(run, _final_result(run, record, why))

    # -- results ----------------------------------------------------------------------------------------------------

    def _conclude(self, run: CommandRun, result: CommandResult) -> None:
        run.result = replace(result, attempts=run.attempts)
        self._reads.wake(run)
        self._report(run)

    def _report(self, run: CommandRun) -> None:
        """Tell the listener of the end, once the command's output has arrived."""
        if run.result is None or run.open_streams or run.instance not in self.runs:
            return

        del self.runs[run.instance]
        if run.spec.files:  # the program may keep the command for long
            run.spec = replace(run.spec, files=())
        run.listener.on_done(run.result)


def _final_result(run: CommandRun, record: InstanceRecord, why: str) -> CommandResult:
    attempt = run.attempt
    if attempt and attempt.end and not attempt.never_started and record.state != "cancelled":
        return attempt.end
    if run.killed:
        return CommandResult(CommandState.KILLED, "Killed while it waited for resources")

    cause = next((member for member in run.gang if member.killed or member.attempts), None)
    if cause is not None:
        return CommandResult(CommandState.KILLED, f"Not started, because {cause.command_id} of its gang has ended")
    if record.state != "failed":
        return CommandResult(CommandState.KILLED, record.state.capitalize())

    reason = attempt.end.reason if attempt and attempt.end else Reason.NONE
    return CommandResult(CommandState.FAILED, why, reason=reason)
