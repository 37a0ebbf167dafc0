"""The base class of frameworks: schedulers that receive offers, launch tasks on them, and get the tasks' status
updates.

Subclass `Framework`, and override the `on_…` callbacks. They are synchronous, run one at a time, and do no I/O. So the
same class runs on a cluster (`mesos_actor.run`, `mesos_actor.running`) and in the simulator. The actor that calls them
and speaks the protocol is the **driver** (framework_parts/driver.py). The guide is docs/python/schedulers.md.

What it owns

The decisions: what to run, on which offer, and whether to try again. Neither master nor agent restarts a task. With a
state directory, the framework's id and what it has passed to `persist` are on disk. Offers and `tasks` are in memory.

Its main messages, all from and to the leader (protocol/messages/scheduler.py)

    in            calls               action                      out
    Subscribed    on_registered       accept, decline             Accept, Decline
    Offers        on_offers           suppress, revive            Suppress, Revive
    Rescind       on_rescinded        kill, reconcile             Kill, Reconcile
    Update        on_update           returning from on_update    Acknowledge
    Refused       on_error            stop                        Teardown

Its states

    searching --- Subscribed ---> connected --- stop ---> tearing down --- confirmed, or timed out ---> ended
        ^                             |
        +--- the leader is lost ------+

1. Losing the leader voids all offers, since they exist only in that leader's memory. The driver finds the next leader.
2. Any message can be lost. The driver repeats a kill, a revive and a suppress. It never repeats a launch, whose offer
   may be used up: it asks for the task's state, and `on_update` hears if the launch was lost.
3. `stop(failover=True)`, an exception in a callback, and a refusal of the framework itself end it without a teardown.

At a crash

The tasks keep running for `failover_timeout_s`, which is 0 unless you set it. Then the master removes the framework and
kills them. A run that starts in time with the same state directory has the same id, finds its data in `kept`, and gets
an update for each live task. An update is acknowledged only when what `on_update` has persisted is on disk. So a crash
loses no update, but may repeat one, and `on_update` must tolerate duplicates.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, ClassVar, NamedTuple, Protocol, Self, cast

from mesos_actor.actors.callback_names import check_callbacks, provide, provided
from mesos_actor.actors.callbacks import Callbacks
from mesos_actor.actors.framework_identity import FrameworkIdentity
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput, LocalError
from mesos_actor.protocol.ids import (
    AgentId,
    ExecutorId,
    FrameworkId,
    OfferId,
    OperationId,
    Role,
    TaskId,
)
from mesos_actor.protocol.input_limits import take_all
from mesos_actor.protocol.messages.containers import FileData, PullImage, SampleJob
from mesos_actor.protocol.messages.hosts import InverseOffer
from mesos_actor.protocol.messages.jobs import SubmitJob
from mesos_actor.protocol.messages.scheduler import (
    EditTemplates,
    Identities,
    InstanceCapacity,
    Instruction,
    OperationResult,
    RequestStops,
    Teardown,
)
from mesos_actor.protocol.messages.values import (
    DEFAULT_KILL_GRACE_MS,
    NO_LIMITS,
    Check,
    Command,
    ContainerSpec,
    Demand,
    ExecutorInfo,
    FrameworkInfo,
    GroupVolume,
    Launch,
    Offer,
    OutputLimit,
    RLimit,
    Status,
    Task,
    TaskLimits,
    Uri,
    VolumeMount,
)
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import ResourceOperation
from mesos_actor.protocol.task_state import TaskState

DEFAULT_REFUSE_S = 5.0
"""How long the rest of an accepted or declined offer is not offered again (Mesos: Filters.refuse_seconds)."""
DEFAULT_GANG_START_S = 300.0
"""How long the tasks of a gang may take to start, including downloads and images."""


class KnownTask(NamedTuple):
    """A task of this framework that has not ended, as far as is known here."""

    agent_id: AgentId
    """The agent on which it was launched."""
    state: TaskState
    """The latest state that the driver knows."""


class SchedulingActions(Protocol):
    """The interface of the driver's actions, such as accept and kill. The methods of `Framework` with the same names
    describe them.
    """

    def accept(
        self,
        offers: Sequence[Offer | OfferId],
        operations: Sequence[Launch],
        refuse_ms: int,
    ) -> None: ...
    def accept_gang(
        self, parts: Sequence[tuple[Offer, Sequence[Launch]]], refuse_ms: int, start_timeout_ms: int
    ) -> None: ...
    def watch_gang(self, task_ids: Sequence[TaskId], start_timeout_ms: int) -> None: ...
    def decline(self, offers: Sequence[Offer | OfferId], refuse_ms: int, why: str) -> None: ...
    def answer_inverse_offer(self, agent_id: AgentId, accept: bool) -> None: ...
    def revive(self, roles: Sequence[Role]) -> None: ...
    def suppress(self, roles: Sequence[Role]) -> None: ...
    def kill(self, task_id: TaskId, agent_id: AgentId, grace_ms: int, operation_id: OperationId) -> None: ...
    def signal(self, status: Status, number: int, operation_id: OperationId) -> None: ...
    def shutdown(self, agent_id: AgentId, executor_id: ExecutorId) -> None: ...
    def acknowledge(self, status: Status) -> None: ...
    def reconcile(self, tasks: Mapping[TaskId, AgentId] | None) -> None: ...
    def message(self, agent_id: AgentId, executor_id: ExecutorId, data: bytes, direct: bool) -> None: ...
    def request_demand(
        self,
        demands: Sequence[Demand],
        kept_rooms: Sequence[InstanceCapacity] = (),
        identities: Identities | None = None,
    ) -> None: ...
    def persist(self, key: str, data: bytes | None) -> None: ...
    def read_file(
        self,
        status: Status,
        path: str,
        offset_bytes: int,
        length_bytes: int,
        operation_id: OperationId,
        consumed_bytes: int | None,
        wait_ms: int,
    ) -> None: ...
    def query(self, what: str, match: Mapping[str, str], operation_id: OperationId, after: str) -> None: ...
    def write_file(
        self, status: Status, path: str, data: bytes, offset_bytes: int, end: bool, operation_id: OperationId
    ) -> None: ...
    def answer(self, instruction: Instruction, ok: bool, reason: str, text: str, data: bytes) -> None: ...
    def request(self, message: SubmitJob | Teardown | SampleJob | PullImage | RequestStops | EditTemplates) -> None: ...
    def stop(self, failover: bool, outcome: str) -> None: ...
    def hurry(self) -> None: ...
    def set_time_limits(self, limits_ms: Mapping[TaskId, int]) -> None: ...
    def update_info(self) -> None: ...


class Framework(Callbacks):
    """The base class of a scheduler, which receives resource offers and launches tasks. Attributes configure its
    subscription; set them on the class or the instance before the run.

    A callback that raises ends the run with that exception, and none of that callback's actions take effect.
    Creating an instance raises LocalError if a callback is misspelt or `async def`. LocalError is also raised if an
    attribute of yours has the name of a method, or of something that the library fills in, such as `tasks`.

    Example:
        class Hello(Framework):
            def on_offers(self, offers):
                for offer in offers:
                    share = offer.resources.take(Resources.of(cpus=1, mem=64))
                    if share and not self.tasks:
                        self.accept(offer, [command_task("hello", "echo hello", share)])
                    else:
                        self.decline(offer)

            def on_update(self, status):
                if is_terminal(status.state):
                    self.stop()
    """

    name: str = ""
    """The display name; if empty, the name of the class."""
    roles: Sequence[str] = ("*",)
    """The roles in which it receives offers. If you may not use `*`, your default role replaces it on subscription."""
    priority: int = 0
    """From -1000 to 1000. Its declared demand preempts its team's tasks of lower priority (docs/operate/quotas.md)."""
    preemptible: bool = False
    """True: its tasks yield to those below their fair share, and may use idle guarantees (docs/work/queue.md)."""
    takes_revocable: bool = False
    """True: offers include revocable resources. Ask for them with `Resources.as_revocable` (docs/operate/quotas.md)."""
    failover_timeout_s: float = 0.0
    """How long its tasks keep running while it is disconnected; 0: they end as soon as it disconnects."""
    user: str = ""
    """The Unix user its tasks run as; empty: the agent's own."""
    labels: Mapping[str, str] = {}
    """Keys and values that describe the framework to readers of the cluster's state."""
    hostname: str = ""
    """The scheduler's host, as shown to operators."""
    webui_url: str = ""
    """The address of the framework's own web page, as shown to operators."""
    handles_drains: ClassVar[bool] = False
    """True: the framework ends its own tasks and executors on a draining agent (see `on_inverse_offers`), and only a
    forced drain kills them."""
    manual_acknowledge: ClassVar[bool] = False
    """True: `on_update` does not imply `acknowledge(status)`; until that is called the next update is held back."""

    #: Available during and after the run; empty before the first registration.
    framework_id: FrameworkId = provided()
    #: Whether the framework is connected to a leading master.
    connected: bool = provided()
    #: Task id to its agent and newest state, for tasks that have not ended.
    tasks: Mapping[TaskId, KnownTask] = provided()
    #: The data stored by `persist`, by key: from this run and from earlier runs with the same state directory.
    kept: Mapping[str, bytes] = provided()
    #: Set by executor_class.py. They are apart from `labels`, which the author may replace in `on_start`.
    _executor_labels: Mapping[str, str] = {}

    def __new__(cls, *args: Any, **kwargs: Any) -> Self:
        check_callbacks(cls, Framework)

        # Not in `__init__`, which a subclass may override without calling ours.
        author = super().__new__(cls, *args, **kwargs)
        provide(author, framework_id="", connected=False, tasks={}, kept={})
        return author

    # -- callbacks --------------------------------------------------------------------------------------------------

    def on_registered(self, framework_id: FrameworkId) -> None:
        """Called after subscribing with a leading master: at the start, and after every reconnection.

        Args:
            framework_id: The id that the cluster has given this framework.
        """

    def on_offers(self, offers: Sequence[Offer]) -> None:
        """Called with new offers. No other framework gets their resources until they are answered or time out.

        The default declines them.

        Args:
            offers: The new offers. Answer each with `accept` or `decline`.
        """
        self.decline(offers)

    def on_rescinded(self, offer_ids: Sequence[OfferId]) -> None:
        """These offers are no longer valid; tasks launched on them are dropped.

        Args:
            offer_ids: The ids of the offers.
        """

    def on_inverse_offers(self, offers: Sequence[InverseOffer]) -> None:
        """Called with all agents that the framework is asked to vacate, whenever that list changes: those with planned
        maintenance and, with `handles_drains`, those that are draining. The list is empty after a disconnection.

        Args:
            offers: One for each agent to vacate.
        """

    def on_update(self, status: Status) -> None:
        """Called with a status update. It is acknowledged once this returns and all data persisted here is on disk.

        Args:
            status: The task's new state, with its cause.
        """

    def on_operation(self, result: OperationResult) -> None:
        """Called with the result of an operation that has an id. Reason `unknown`: the connection broke meanwhile.
        If a resource operation has taken effect, that is reported at least once, even after `unknown` or a restart.

        Args:
            result: The outcome, with the id that the operation was given.
        """

    def on_message(self, agent_id: AgentId, executor_id: ExecutorId, data: bytes) -> None:
        """Called with a message from a custom executor.

        Args:
            agent_id: The agent's id, as in offers and updates.
            executor_id: The id in the executor's `ExecutorInfo`.
            data: The message's bytes.
        """

    def on_agent_lost(self, agent_id: AgentId) -> None:
        """An agent is unreachable or gone. Its tasks get separate updates.

        Args:
            agent_id: The agent's id, as in offers and updates.
        """

    def on_executor_lost(
        self, agent_id: AgentId, executor_id: ExecutorId, exit_status: int | None, signal: int | None
    ) -> None:
        """A custom executor ended, with this exit code or by this signal, when either is known.

        Args:
            agent_id: The agent's id, as in offers and updates.
            executor_id: The id in the executor's `ExecutorInfo`.
            exit_status: Its exit code, if it has exited by itself.
            signal: The number of the signal that ended it, if one did.
        """

    def on_file(self, file: FileData) -> None:
        """Called with the result of `read_file`; `file.error` describes a failure."""

    def on_disconnected(self) -> None:
        """The leading master was lost, and all offers are invalid. The driver is already searching for a new one."""

    def on_error(self, reason: str, text: str) -> None:
        """The master refused a request. If it refused the framework itself, the run then ends with a PeerError.

        Args:
            reason: The cause of a refusal, as a word for programs.
            text: The same for people.
        """

    # -- actions ----------------------------------------------------------------------------------------------------

    def accept(
        self,
        offers: Offer | OfferId | Iterable[Offer | OfferId],
        tasks: Iterable[Task] = (),
        *,
        operations: Iterable[Launch | ResourceOperation] = (),
        refuse_s: float = DEFAULT_REFUSE_S,
        operation_id: str = "",
    ) -> None:
        """Launch tasks on offers of one agent. Every task gets an update, whatever happens.

        With nothing to do, this is the same as `decline`.

        Example:
            share = offer.resources.take(Resources.of(cpus=1, mem=64))
            self.accept(offer, [command_task("hello", "echo hello", share)])

        Args:
            offers: The offers, or their ids.
            tasks: The tasks to launch. Their resources must be a part of the offers'.
            operations: Carried out after `tasks` and in order, so that a `Launch` can use the `result` of a `reserve`
                or `create_volume` before it (docs/reference/scheduling.md).
            refuse_s: Seconds for which the unused resources are not offered again, unless `revive` is called.
            operation_id: An id of your choice, with which `on_operation` reports the result. Empty: it is not reported.

        Raises:
            LocalError: The offers are of several agents, or a live task has one of the ids.
        """
        driver = self._driving()
        launches = []
        for operation in _listed(operations, "operations"):
            if isinstance(operation, Launch):
                launches.append(operation)
            else:  # on the wire, a resource operation precedes a launch, which may be empty
                launches.append(Launch((), preceded_by=operation))

        tasks = tuple(_listed(tasks, "tasks"))
        if tasks:
            launches.insert(0, Launch(tasks, OperationId(operation_id)))
        driver.accept(_as_offers(offers), tuple(launches), _ms("refuse_s", refuse_s))

    def accept_gang(
        self,
        parts: Iterable[tuple[Offer, Iterable[Task | Launch]]],
        *,
        start_timeout_s: float = DEFAULT_GANG_START_S,
        refuse_s: float = DEFAULT_REFUSE_S,
    ) -> None:
        """Launch tasks on offers of several agents, all or none; a `Launch` is a task group. If one is not RUNNING
        after `start_timeout_s`, is unreachable, or ends other than FINISHED, the others are killed. To get the offers
        together, declare a `Demand` with `gang=True`. Commands get their ranks, in this order, and the addresses of all
        in their environment (docs/work/gangs.md).

        Raises LocalError for two offers of one agent, a task id that is in use, or more than 500 tasks.

        Example:
            self.accept_gang([(first_offer, [rank_0]), (second_offer, [rank_1])])

        Args:
            parts: Each offer with the tasks to launch on it.
            start_timeout_s: Seconds within which all tasks must be RUNNING.
            refuse_s: Seconds for which the unused resources are not offered again, unless `revive` is called.
        """
        launches = [(offer, list(map(_as_launch, _listed(tasks, "parts")))) for offer, tasks in _listed(parts, "parts")]
        self._driving().accept_gang(launches, _ms("refuse_s", refuse_s), _ms("start_timeout_s", start_timeout_s))

    def watch_gang(self, task_ids: Iterable[str], start_timeout_s: float = DEFAULT_GANG_START_S) -> None:
        """After a restart of the framework, give the live tasks of an earlier `accept_gang` their shared fate again.

        Args:
            task_ids: The ids of the gang's live tasks.
            start_timeout_s: Seconds within which all tasks must be RUNNING.
        """
        self._driving().watch_gang(
            [TaskId(task_id) for task_id in _listed(task_ids, "task_ids")], _ms("start_timeout_s", start_timeout_s)
        )

    def decline(
        self,
        offers: Offer | OfferId | Iterable[Offer | OfferId],
        refuse_s: float = DEFAULT_REFUSE_S,
        why: str = "",
    ) -> None:
        """Give offers back, so that others can use their resources.

        Example:
            self.decline(offer, why="needs a GPU")

        Args:
            offers: The offers, or their ids.
            refuse_s: Seconds for which the unused resources are not offered again, unless `revive` is called.
            why: The reason that `mesos-actor why` shows.
        """
        self._driving().decline(_as_offers(offers), _ms("refuse_s", refuse_s), why)

    def answer_inverse_offer(self, offer: InverseOffer, accept: bool) -> None:
        """Tell operators, at most once, whether the agent can be vacated in time; see `maintenance list`.

        Args:
            offer: One of those that `on_inverse_offers` got.
            accept: Whether the framework will have left the agent in time.
        """
        self._driving().answer_inverse_offer(offer.agent_id, accept)

    def revive(self, roles: Iterable[str] = ()) -> None:
        """Clear filters and suppression to receive offers again, for these roles or for all.

        Args:
            roles: Some of the framework's roles. Empty: all.
        """
        self._driving().revive([Role(role) for role in _listed(roles, "roles")])

    def suppress(self, roles: Iterable[str] = ()) -> None:
        """Stop receiving offers until `revive`, for these roles or for all. A new subscription does not end it.

        Args:
            roles: Some of the framework's roles. Empty: all.
        """
        self._driving().suppress([Role(role) for role in _listed(roles, "roles")])

    def request_demand(self, demands: Iterable[Demand]) -> None:
        """Declare the tasks that wait for resources, replacing the previous demand. This bounds the wait for offers.

        Example:
            self.request_demand([Demand("*", Resources.of(cpus=1, mem=64), count=10)])

        Args:
            demands: One for each role and size of task.
        """
        self._driving().request_demand(tuple(_listed(demands, "demands")))

    def kill(
        self, task_id: str, agent_id: str | None = None, grace_s: float | None = None, operation_id: str = ""
    ) -> None:
        """Kill a task. The request is repeated until the task has ended, which `on_update` reports.

        Example:
            self.kill("hello", grace_s=10)

        Args:
            task_id: The id that the framework has given the task.
            agent_id: The task's agent, for a task that is not in `self.tasks`.
            grace_s: Seconds from SIGTERM to SIGKILL. None: the task's own grace period.
            operation_id: An id of your choice, with which `on_operation` reports the result. Empty: it is not reported.
        """
        grace_ms = -1  # the task's own
        if grace_s is not None:
            grace_ms = _ms("grace_s", grace_s)
        self._driving().kill(TaskId(task_id), AgentId(agent_id or ""), grace_ms, OperationId(operation_id))

    def acknowledge(self, status: Status) -> None:
        """Acknowledge an update; only needed with `manual_acknowledge`. Idempotent.

        Args:
            status: An update of the task.
        """
        self._driving().acknowledge(status)

    def reconcile(self, tasks: Iterable[str] | Mapping[str, str] | None = None) -> None:
        """Ask for an `on_update` with the current state of tasks. The request is repeated until it is answered.

        The driver does this by itself for `self.tasks`, after every new registration and every 15 minutes.

        Example:
            self.reconcile(["hello"])

        Args:
            tasks: Their ids, or a map from id to agent id. None: all of this framework that the master knows.
        """
        if tasks is None:
            self._driving().reconcile(None)
            return

        if not isinstance(tasks, Mapping):
            tasks = dict.fromkeys(_listed(tasks, "tasks"), "")
        self._driving().reconcile({TaskId(task): AgentId(agent) for task, agent in tasks.items()})

    def send_signal(self, status: Status, number: int, operation_id: str) -> None:
        """Signal the command of the task in `status`, at most once, through its agent. `on_operation` gets the result.

        Raises LocalError for a task of a custom executor, an id that is empty or in use, or if no master is connected.

        Args:
            status: An update of the task.
            number: The signal's number, such as `signal.SIGUSR1`.
            operation_id: An id of your choice, which the result carries.
        """
        self._driving().signal(status, int(number), OperationId(operation_id))

    def shut_down_executor(self, agent_id: str, executor_id: str) -> None:
        """Ask a custom executor to end its tasks and exit, at most once. It is killed after its `shutdown_grace_ms`.

        Args:
            agent_id: The agent's id, as in offers and updates.
            executor_id: The id in the executor's `ExecutorInfo`.
        """
        self._driving().shutdown(AgentId(agent_id), ExecutorId(executor_id))

    def message(self, agent_id: str, executor_id: str, data: bytes, direct: bool = False) -> None:
        """Send bytes to a custom executor, at most once. `direct` bypasses the master, for bulk data; the executor's
        agent must then be reachable from here.

        Args:
            agent_id: The agent's id, as in offers and updates.
            executor_id: The id in the executor's `ExecutorInfo`.
            data: The message's bytes.
            direct: Whether to send it straight to the agent.
        """
        self._driving().message(AgentId(agent_id), ExecutorId(executor_id), data, direct)

    def read_file(
        self,
        status: Status,
        path: str,
        offset_bytes: int = 0,
        length_bytes: int = 262_144,
        operation_id: str = "",
        *,
        consumed_bytes: int | None = None,
        wait_s: float = 0,
    ) -> None:
        """Read from a task's sandbox. `on_file` gets the result, at most once.

        Example:
            self.read_file(status, "stderr", offset_bytes=-1_000)

        Args:
            status: An update of the task.
            path: Relative to the sandbox, such as `stdout`.
            offset_bytes: Where to begin. A negative offset counts from the end.
            length_bytes: How much to read. A read returns at most 256 KiB.
            operation_id: An id of your choice, which the result carries. A second call with it repeats the request, and
                there is still only one result.
            consumed_bytes: For a stream with `OutputLimit.is_attached`: how much of it you will not read again.
            wait_s: To follow a file: if it ends at the offset, the result comes when it grows, when the task ends, or
                after this time, at most 30 s. Pause before the next read if an empty result lacks `is_watched`.
        """
        piece = path, offset_bytes, length_bytes
        self._driving().read_file(status, *piece, OperationId(operation_id), consumed_bytes, round(wait_s * 1_000))

    def write_file(
        self, status: Status, path: str, data: bytes, offset_bytes: int, end: bool = False, operation_id: str = ""
    ) -> None:
        """Write to the standard input (path `stdin`) of the task in `status`, which was launched with `Command.input`.
        `end` closes the input. `on_file` gets the result, at most once: its `size_bytes` is the total accepted so far,
        and the rest must be written again from that offset.

        Args:
            status: An update of the task.
            path: Always `stdin`.
            data: The next bytes of the input.
            offset_bytes: Their position in the whole input.
            end: Whether the input ends after them.
            operation_id: An id of your choice, which the result carries.
        """
        self._driving().write_file(status, path, data, offset_bytes, end, OperationId(operation_id))

    def persist(self, key: str, data: bytes | None) -> None:
        """Store `data` under `key` in the state directory, or delete the key. Later messages are sent only once the
        change is on disk. Raises LocalError if the key, the record or the number of records exceeds its limit."""
        self._driving().persist(key, data)

    def stop(self, failover: bool = False, outcome: str = "finished") -> None:
        """End the run. By default the framework is torn down, its tasks are killed and the cluster records `outcome`
        (`finished`, `failed: <why>`). With `failover`, the tasks keep running for `failover_timeout_s`, so that the
        next run with the same state directory can take over. No further callbacks follow."""
        self._driving().stop(failover, outcome)

    def _driving(self) -> SchedulingActions:
        # The driver is always a FrameworkActor. It refers to this class, so a Protocol avoids a circular reference.
        return cast(SchedulingActions, self._acting())


def info_of(framework: Framework) -> FrameworkInfo:
    """Build the FrameworkInfo from the attributes. Raises ConfigError for invalid ones."""
    identity = FrameworkIdentity(
        name=framework.name or type(framework).__name__,
        roles=framework.roles,
        labels={**framework.labels, **framework._executor_labels},  # noqa: SLF001 - hidden from authors only
        priority=framework.priority,
        preemptible=framework.preemptible,
        takes_revocable=framework.takes_revocable,
        failover_timeout_s=framework.failover_timeout_s,
        handles_drains=framework.handles_drains,
        user=framework.user,
        hostname=framework.hostname,
        webui_url=framework.webui_url,
    )
    return identity.info()


def command_task(
    task_id: str,
    command: str | Sequence[str],
    resources: Resources,
    *,
    name: str = "",
    env: Mapping[str, str] | None = None,
    uris: Iterable[Uri] = (),
    labels: Mapping[str, str] | None = None,
    time_limit: float | str = 0,
    limits: TaskLimits = NO_LIMITS,
    container: ContainerSpec | None = None,
    rlimits: Iterable[RLimit] = (),
    output: OutputLimit = OutputLimit(),  # noqa: B008 - frozen
    health_check: Check | None = None,
    readiness_check: Check | None = None,
    check: Check | None = None,
    kill_grace: float | str = DEFAULT_KILL_GRACE_MS / 1_000,
    group: str = "",
    sidecar: bool = False,
    group_volumes: Iterable[GroupVolume] = (),
    mounts: Iterable[VolumeMount] = (),
) -> Task:
    """Return a task that runs a command, for `Framework.accept`.

    Example:
        task = command_task("sort-1", ["sort", "words"], share, time_limit="10m")

    Args:
        task_id: An id that none of the framework's live tasks has.
        command: A list is the argument vector, and a string runs through `/bin/sh -c`. An empty list runs the default
            program of the container's image.
        resources: A part of an offer, from `offer.resources.take`.
        name: The name that listings show. Empty: the id.
        env: Environment variables of the command.
        uris: Files to put into its sandbox first.
        labels: Keys and values that describe the task.
        time_limit: The time after which the task is killed and has failed, in seconds or with a unit. 0: no limit.
        limits: Upper limits on what it uses.
        container: Its image, volumes and network. None: it runs on the agent's host.
        rlimits: Kernel limits on each of its processes.
        output: How much of its output is kept.
        health_check: Sets `Status.healthy`, and kills the task after repeated failures.
        readiness_check: Sets `Status.healthy`, and never kills.
        check: Only sets `Status.check_status`.
        kill_grace: The time from SIGTERM to SIGKILL when it is killed, in seconds or with a unit.
        group: The name of its task group; see `Task.group`.
        sidecar: Whether it only serves its group, and ends after the group's other tasks.
        group_volumes: Directories that it shares with its group.
        mounts: Where it sees persistent volumes.

    Raises:
        InvalidInput: A time is invalid. Other mistakes show after the launch, as an update with the state ERROR.
    """
    shell = isinstance(command, str)
    argv = (command,) if isinstance(command, str) else tuple(command)
    return Task(
        task_id=TaskId(task_id),
        resources=resources,
        command=Command(
            argv=argv,
            shell=shell,
            env=dict(env or {}),
            uris=tuple(uris),
            container=container,
            rlimits=tuple(rlimits),
            output=output,
            group_volumes=tuple(group_volumes),
            mounts=tuple(mounts),
        ),
        name=name or task_id,
        labels=dict(labels or {}),
        max_completion_ms=milliseconds_of("time_limit", time_limit),
        limits=limits,
        health_check=health_check,
        readiness_check=readiness_check,
        check=check,
        kill_grace_ms=milliseconds_of("kill_grace", kill_grace),
        group=group,
        sidecar=sidecar,
    )


def executor_task(
    task_id: str, executor: ExecutorInfo, resources: Resources, data: bytes = b"", limits: TaskLimits = NO_LIMITS
) -> Task:
    """A task for an executor that is a program of its own. For a Python class, use `PythonExecutor`.

    Example:
        upper = ExecutorInfo(ExecutorId("upper"), Command(("/opt/upper/bin/executor",)))
        task = executor_task("word-1", upper, share, data=b"hello")

    Args:
        task_id: An id that none of the framework's live tasks has.
        executor: The executor that runs it.
        resources: The task's part of an offer, without the executor's own.
        data: What the executor gets as `task.data`.
        limits: What the task adds to the limits of the executor's container.
    """
    name = TaskId(task_id)
    return Task(task_id=name, resources=resources, executor=executor, name=task_id, data=data, limits=limits)


def _as_launch(task: Task | Launch) -> Launch:
    if isinstance(task, Launch):
        return task
    return Launch((task,))


def _as_offers(offers: Offer | OfferId | Iterable[Offer | OfferId]) -> tuple[Offer | OfferId, ...]:
    if isinstance(offers, Offer):
        return (offers,)
    if isinstance(offers, str):
        return (OfferId(offers),)
    return tuple(_listed(offers, "offers"))


def _listed[T](items: Iterable[T], parameter: str) -> list[T]:
    return take_all(items, parameter, error=LocalError)


def milliseconds_of(field: str, duration: float | str) -> int:
    """Convert seconds, or a text with a unit. Raises InvalidInput, which names `field`."""
    if isinstance(duration, str):
        return duration_ms(duration, field)
    return _ms(field, duration)


def _ms(field: str, seconds: float) -> int:
    """Convert seconds to whole milliseconds; infinity becomes the largest value that can be encoded."""
    if not seconds >= 0:  # unlike `seconds < 0`, this refuses NaN
        raise InvalidInput(f"{field}: {seconds!r} is not a number of seconds from 0 on")
    return round(min(seconds, 365 * 86_400) * 1000)
