"""The agent: runs the tasks of one host, persists their states and reports them to the master.

This file joins the parts in agent_parts/, and has the handlers that concern several of them. Read `registration`,
`tasks`, `status_updates` and `recovery` next. Source: Mesos src/slave/slave.cpp.

What it owns

The truth about the host's tasks. Its records (protocol/messages/records.py) hold its identity, its frameworks,
executors and tasks, and each task's unacknowledged updates. It does not own the tasks' processes: those belong to the
launcher (isolation/launcher/) or to Docker Engine, which outlive the agent. It reaches both through the containerizer.

Its main messages (protocol/messages/)

    peer            in                                        out
    leader          Registered, Ping, ShutdownAgent           RegisterAgent, Pong
                    RunTasks, KillTask, AcknowledgeUpdate     Update
    containerizer   ContainerStarted, ContainerFailed         LaunchContainer, RenewLease
                    ContainerExited                           KillContainer, ForgetContainer
                    ContainersRecovered                       RecoverContainers

Custom executors and the clients that read a sandbox or enter a task also talk to the agent, and not to the master.

Its states

    recovering --- ContainersRecovered ---> searching --- Registered ---> connected
                                                ^                             |
                                                +--- the leader is lost ------+

1. An agent without records begins by searching. If recovery hangs, the agent registers too, but launches nothing.
2. A searching agent keeps its tasks running, and records their ends. It accepts no launch and no acknowledgement,
   because the leader will adopt the list of tasks in its `RegisterAgent`, however late that arrives.
3. A command starts only within the lease that the leader's pings renew. Later, its task may have moved to another host.
4. An agent that a master rejects for good exits. If its tasks were reported as gone, it kills them first.

At a crash

The agent persists before it acts or reports (actor.py), so its next start can finish whatever was interrupted:

    it persists   before it sends    so after a crash in between
    a task        LaunchContainer    no container is found, and the task is DROPPED; none runs that nobody knows of
    an update     Update             the update is sent then; a framework may get it twice, but never misses it
    an end        ForgetContainer    the exit is forgotten then; until the end is on disk, the containerizer repeats it

Running tasks do not notice the restart. If the whole host has crashed, they end with an unknown exit status.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Protocol

from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context, anybody, handles
from mesos_actor.actors.agent_parts.agent_access import ACCESS_KEY, CLIENTS_KEY, AgentAccess, AgentKeys
from mesos_actor.actors.agent_parts.agent_resources import RESOURCES_KEY, AgentResources, VolumeSizes
from mesos_actor.actors.agent_parts.arrays import delete_ended
from mesos_actor.actors.agent_parts.checkpoints import Checkpoints
from mesos_actor.actors.agent_parts.checks import Checks
from mesos_actor.actors.agent_parts.client_requests import SANDBOX, ClientRequests, resolve_limited
from mesos_actor.actors.agent_parts.configuration import Configuration
from mesos_actor.actors.agent_parts.disk_pressure import DiskPressure
from mesos_actor.actors.agent_parts.exec_sessions import ExecSessions
from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.agent_parts.file_syncs import FileSyncs
from mesos_actor.actors.agent_parts.gpu_use import GpuUse
from mesos_actor.actors.agent_parts.health import HEALTH, Health
from mesos_actor.actors.agent_parts.idle_limits import IdleLimits
from mesos_actor.actors.agent_parts.image_lookups import ImageLookups
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER
from mesos_actor.actors.agent_parts.leaving.departure import Departure
from mesos_actor.actors.agent_parts.leaving.shutdown import Shutdown
from mesos_actor.actors.agent_parts.oversubscription import Oversubscription
from mesos_actor.actors.agent_parts.recovery import RECOVER_TIMER, Recovery
from mesos_actor.actors.agent_parts.registration import IDENTITY_KEY, Registration
from mesos_actor.actors.agent_parts.samples import Samples
from mesos_actor.actors.agent_parts.speed import Speed
from mesos_actor.actors.agent_parts.status_updates import StatusUpdates
from mesos_actor.actors.agent_parts.task_queues import TaskQueues
from mesos_actor.actors.agent_parts.tasks import Tasks
from mesos_actor.actors.agent_parts.update_streams import UpdateStreams
from mesos_actor.actors.agent_parts.uptime import Uptime
from mesos_actor.actors.agent_parts.workload import Workload
from mesos_actor.actors.composition import Composition, Extensions, on_event, timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.actors.live_settings import apply_settings
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Node, address
from mesos_actor.protocol.job_keys import LIMITED_PRINCIPAL
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.location import copied
from mesos_actor.protocol.messages.agents import (
    Ping,
    Pong,
    RecalledTasks,
    RecallTasks,
    ReconcileTasks,
    RegisterAgent,
    Registered,
    RunTasks,
    ShutdownAgent,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    CollectGarbage,
    ContainerFailed,
    ContainersRecovered,
    FetchState,
    GarbageCollected,
    RecoverContainers,
    RenewLease,
    ReportCondition,
    ReportSlowStarts,
    SlowContainer,
)
from mesos_actor.protocol.messages.health import LAUNCHER, OLD_LAUNCHER, AcceptResources, CheckHost, has_lasted_too_long
from mesos_actor.protocol.messages.records import AgentIdentityRecord
from mesos_actor.protocol.messages.reload import ApplySettings
from mesos_actor.protocol.messages.values import AgentInfo
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import Reason
from mesos_actor.protocol.validation.task_queue import array_error

FETCH_GRACE_MS = 3_600_000
"""How long a result that has outlasted `gc_delay` stays after its first fetch, since another fetch may be under way."""
GC_TIMER = "gc"
"""The timer for the garbage collection of old sandboxes."""
END_TIMER = "end"
"""The timer with which an exiting agent checks whether its containers have ended."""
SYNCS_TIMER = "syncs-before-registration"
"""The timer with which a restarted agent waits for file syncs before it registers."""
SYNC_POLL_US = 50_000
"""The interval at which a restarted agent checks whether its file syncs are done."""
SYNC_POLLS = 40
"""The most checks for file syncs before a registration: a slow disk delays it by two seconds at most."""
RECOVERY = "recovery"
"""The condition of an agent that has not recovered its containers yet."""
END_POLL_US = 500_000
"""The interval at which an exiting agent checks whether its containers have ended."""
END_POLLS = 120
"""The most times that an exiting agent checks whether its containers have ended: one minute in all."""


class ResultKeeper(Protocol):
    """The interface of the agent's extension that saves tasks' results when the host is vacated (it answers Vacate). It
    knows the sandboxes whose results the masters' store lacks, and those whose declared files no user has fetched.
    """

    def unsaved(self) -> Collection[ContainerId]: ...
    def some_unsaved_jobs(self) -> tuple[FrameworkId, ...]: ...
    def unfetched(self) -> Mapping[ContainerId, FrameworkId]: ...
    def is_unfetched(self, name: ContainerId) -> bool: ...

    def jobs(self) -> set[FrameworkId]:
        """Return the jobs of which it remembers sandboxes."""
        ...

    def forget_jobs(self, ctx: Context, jobs: Collection[FrameworkId]) -> None:
        """Forget the jobs that have no sandbox left."""


class Agent(Actor):
    """The agent of one host. All state other than `settings` comes from its records, its master and its ports.
    `extensions` create the features' parts, in this order, after the agent's own.
    `masters` is a list that follows the cluster, in place of the fixed one of the settings."""

    def __init__(
        self,
        settings: AgentSettings,
        extensions: Sequence[Callable[[Agent], object]] = (),
        masters: KnownMasters | None = None,
    ) -> None:
        self._parts = Composition()
        self.extensions = Extensions()
        self.settings = settings
        self.workload = Workload(settings.max_completed_tasks, settings.gc_delay_ms)
        self.streams = UpdateStreams(settings.update_retry_ms * 1_000, settings.update_retry_max_ms * 1_000)
        self.registration = Registration(
            settings,
            self.streams,
            self._register_message,
            self._abandoned_text,
            self._has_lost_launcher,
            self._on_removed,
            masters,
        )
        self.reports = StatusUpdates(settings, self.registration, self.streams, self.workload, self._parts)
        self.conditions = Conditions(self._report_conditions)
        sizes = VolumeSizes(settings, self.workload, self._report_conditions)
        self.resources = AgentResources(settings, self.registration, self.workload, self.conditions, sizes, self._parts)
        self.checkpoints = Checkpoints(
            settings, self.registration, self.workload, self.conditions, self._unfetched_jobs
        )
        self.syncs = FileSyncs(settings.boot_id, self.registration, self.resources, self.conditions)
        self.gpu_use = GpuUse(settings, self.registration, self.streams, self.workload)
        self.requests = ClientRequests(self.workload, self.gpu_use, settings.gc_delay_ms, self._is_unfetched)
        self.held_reads = self.requests.held_reads
        self.executors = Executors(
            settings, self.registration, self.reports, self.workload, self.resources, self.syncs, self.requests
        )
        self.queues = TaskQueues(self.registration, self.reports, self.workload, self.conditions)
        self.uptime = Uptime(settings, self.registration, self.workload, self.conditions)
        self.speed = Speed(self.registration, self.workload, self.syncs, self.conditions)
        self.health = Health(settings, self.registration, self.workload, self.conditions, self.resources, self.uptime)
        #: The sandboxes that have outlasted their time as unfetched results, and until when each stays at least.
        self._overdue_until_us: dict[ContainerId, int] = {}
        self.homes: tuple[str, ...] | None = None
        """As in Pong."""
        self.sessions = ExecSessions(self.registration, self.workload, settings)
        self.configuration = Configuration(
            settings.hostname, self.registration, self.reports, self.sessions, self.workload, self.checkpoints
        )
        self.tasks = Tasks(
            settings,
            self.registration,
            self.reports,
            self.executors,
            self.workload,
            self.resources,
            self.queues,
            self.syncs,
            self.health,
            self.sessions,
            self.configuration,
        )
        kills = self.tasks.kills
        self.recovery = Recovery(settings, self.reports, self.tasks, self.executors, self.workload)

        self.idle_limits = IdleLimits(self.reports, kills, self.requests, self.gpu_use, self.workload, self.send_pong)
        self.image_lookups = ImageLookups(self.workload)
        self.departure = Departure(settings, self.registration, self.workload, self.checkpoints, kills)
        self.shutdown = Shutdown(
            self.registration, self.workload, self.conditions, self.recovery, kills, self.executors, self.queues
        )
        self.disk = DiskPressure(
            settings,
            self.workload,
            self.conditions,
            self._on_space_made,
            self.tasks.on_launch_failed,
            self._unfetched_results,
        )

        self.checks = Checks(self.reports, self.tasks, self.sessions, self.workload)
        self.samples = Samples(self.sessions, self.requests, self.workload)
        self.access = AgentAccess(self.workload.access, self.sessions.follow_access)
        self.keys = AgentKeys(settings.has_keys)
        self.oversubscription = Oversubscription(settings, self.workload, self.requests, kills, self._report_conditions)
        parts = list(vars(self).values())  # an attribute without marked methods adds no handler

        #: The last report of each containerizer.
        self._slow_containers: dict[str, tuple[SlowContainer, ...]] = {}
        self._shutdown_text = ""
        self._polls_left = 0
        self._sync_polls_left = SYNC_POLLS
        for create in extensions:
            self.extensions.add(create(self))
        self._keeper = self.extensions.find(ResultKeeper)

        self._parts.add(
            (self, *parts, kills, sizes, self.sessions.audit, *self.extensions.parts),
            {
                **self.guards,
                Sender.MASTER: self.registration.candidate,
                Sender.KEY_HOLDER: anybody,
                Sender.LEADER: self.registration.leader,
                Sender.NEW_EXECUTOR: self.executors.admitted,
                Sender.EXECUTOR: self.executors.registered,
            },
        )

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if ctx.principal.startswith(LIMITED_PRINCIPAL):
            ctx.principal = resolve_limited(self.workload, ctx.principal, message)
        self._parts.on_message(ctx, sender, message)

    def on_timer(self, ctx: Context, name: str) -> None:
        self._parts.on_timer(ctx, name)

    @handles(ApplySettings, sender=Sender.PORT)
    def on_apply_settings(self, ctx: Context, sender: Address, message: ApplySettings) -> None:
        apply_settings(ctx, self.settings, message, self, self.tasks, *self.extensions.parts)

    def use_settings(self, _ctx: Context, settings: AgentSettings) -> None:
        self.workload.counters.executor_directory_max_allowed_age_secs = settings.gc_delay_ms / 1_000
        self.requests.kept_ms = settings.gc_delay_ms
        self.checkpoints.kept_ms = settings.gc_delay_ms
        self.disk.low_bytes = settings.disk_low_bytes
        self.workload.ended.limit = settings.max_completed_tasks
        self.streams.set_retries(settings.update_retry_ms * 1_000, settings.update_retry_max_ms * 1_000)

    # -- start, recovery --------------------------------------------------------------------------------------------

    def on_start(self, ctx: Context) -> None:
        """Load the identity from the records. With earlier state, recover the containers first. Otherwise register at
        once, and terminate any containers that a previous agent left behind."""
        self._parts.emit("agent_started", ctx)
        self.streams.clock_origin_us = ctx.wall_clock().origin_us
        records = ctx.recovered
        identity = records.get(IDENTITY_KEY)
        if not isinstance(identity, AgentIdentityRecord):
            identity = None
        elif self._is_copy(ctx, identity):
            for key in records:
                ctx.persist(key, None)
            records = {}
            identity = None

        self.registration.load(ctx, identity)
        self.access.restore(records.get(ACCESS_KEY))
        self.keys.restore(ctx, records.get(CLIENTS_KEY))
        ctx.set_timer(GC_TIMER, self.settings.gc_interval_ms * 1_000)
        self.oversubscription.begin(ctx)
        self.departure.begin(ctx)
        self.health.begin(ctx)
        self.uptime.begin(ctx)
        if records:
            self.resources.load(ctx, records.get(RESOURCES_KEY))
            self.recovery.load(ctx, records, self.registration.agent_id)
            self.health.declare_held_gpus(ctx)
        else:
            ctx.send(CONTAINERIZER, RecoverContainers(()))
            self.registration.find_leader(ctx, at_once=True)

    def _is_copy(self, ctx: Context, identity: AgentIdentityRecord) -> bool:
        """Whether the records were copied from another agent, which runs or will run elsewhere. Their tasks belong to
        that agent and must not be reported from here."""
        if self.settings.moved:
            return False

        why = copied(identity.location, self.settings.location)
        if why:
            text = (
                f"this work directory is a copy ({why}): this is a new agent, and the tasks still belong to "
                f"{identity.agent_id or 'the other one'}. A directory that was moved, and is not used elsewhere any "
                "more, must be started with --moved"
            )
            ctx.warn("work_directory_copied", text=text)
        return bool(why)

    @handles(ContainersRecovered, sender=Sender.PORT)
    def on_containers_recovered(self, ctx: Context, _sender: Address, message: ContainersRecovered) -> None:
        """All task states are recovered: register, without waiting for executors."""
        has_left_out = self.recovery.is_late and any(map(self.recovery.may_be_queued, self.workload.runs()))
        if self.recovery.running:
            if self.syncs.has_containers_of_earlier_boot:
                self.uptime.note_reboot(ctx)
            message = self.syncs.without_unsafe_successes(ctx, message)
            self.shutdown.resume(ctx, message)
        if self.recovery.on_recovered(ctx, message):
            if has_left_out:  # first, so that the leader offers nothing before it has the whole report
                self.registration.find_leader(ctx, at_once=False)
            self.conditions.clear(ctx, RECOVERY)
            self.health.declare_held_gpus(ctx)
            if self.registration.is_searching:
                self.registration.find_leader(ctx, at_once=True)
            else:
                self.register_after_syncs(ctx)

    @timer(SYNCS_TIMER)
    def register_after_syncs(self, ctx: Context, _rest: str = "") -> None:
        """Register for the first time since the restart, after a short wait for the recovered successes of queues.

        A task counts as running until its files are synced, so a new leader would count a queue's slot several times.
        """
        if self.registration.connected or self.registration.is_searching:
            return

        live = [run for run in self.workload.runs() if not run.stream.terminal]
        has_queue = any(run.task.queued for run in live)
        is_syncing = any(self.syncs.is_syncing(run.container_id) for run in live)
        if has_queue and is_syncing and self._sync_polls_left > 0:
            self._sync_polls_left -= 1
            ctx.set_timer(SYNCS_TIMER, SYNC_POLL_US)
        else:
            self.registration.find_leader(ctx, at_once=True)

    @timer(RECOVER_TIMER)
    def on_recover_timer(self, ctx: Context, _rest: str) -> None:
        """The containerizer has not replied: ask again, but do not delay registration forever."""
        self.recovery.on_timer(ctx)
        if self.recovery.is_late:
            text = "the agent has not recovered its tasks since it was started, and launches nothing until then"
            self.conditions.report(ctx, RECOVERY, text, blocks_launches=True)
            if not (self.registration.connected or self.registration.is_searching):
                self.registration.find_leader(ctx, at_once=True)

    # -- registration -----------------------------------------------------------------------------------------------

    def _register_message(self, ctx: Context, registration: Registration) -> RegisterAgent:
        """Build the registration message: the agent's identity and its whole workload."""
        # Queued tasks share the resources of a running one, and a new leader would count those once for each.
        self.queues.drop_all(ctx, "the agent has lost its master")
        self.reports.send_batch(ctx)
        settings = self.settings
        mailbox = address(ctx.node, ctx.name)
        identity = registration.identity
        frameworks = self.workload.frameworks.values()
        return RegisterAgent(
            AgentInfo(
                settings.hostname,
                mailbox,
                self.resources.declared,
                self.gpu_use.host_attributes(),
                settings.version,
                settings.isolation,
                settings.isolation_warning,
                settings.http_port,
                unenforced=settings.unenforced,
                ephemeral=settings.ephemeral,
                ends_us=self.departure.ends_us,
                work_dir=settings.location.path,
                has_old_launcher=self._has_old_launcher(),
            ),
            identity.registration,
            identity.agent_id,
            identity.cluster_id,
            tuple(run.report() for run in self.workload.runs() if not self.recovery.may_be_queued(run)),
            tuple(executor.report() for framework in frameworks for executor in framework.executors.values()),
            tuple((framework.framework_id, framework.info) for framework in frameworks),
            conditions=self.conditions.all,
            ended_tasks=len(self.workload.ended),
            reports=self.reports.sent_reports(),
            time_us=ctx.now_us,
            resource_state=self.resources.state(),
            image_types=settings.image_types,
            saves_results=self._keeper is not None,
            has_unsaved_results=self.has_unsaved_files,
            keys_digest=self.keys.digest,
            has_checkpoints=self.checkpoints.announce(),
        )

    def _has_lost_launcher(self, ctx: Context) -> bool:
        """Whether the agent has lost its launcher. A disk that hangs needs no such test, because it holds the
        registration back by itself.
        """
        of_launcher = (condition for condition in self.conditions.all if condition.kind == LAUNCHER)
        return any(has_lasted_too_long(condition, ctx.now_us) for condition in of_launcher)

    def _abandoned_text(self) -> str:
        """What an operator must know before following the advice to start with an empty work directory."""
        sentences = [self.workload.abandoned_text()]
        count = len(self.resources.volumes)
        if count:
            sentences.append(f"It has {count} persistent volumes: keep its directory `volumes`, which holds their data")
        return ". ".join(filter(None, sentences))

    @handles(Registered, sender=Sender.MASTER)
    def on_registered(self, ctx: Context, sender: Address, message: Registered) -> None:
        """Join the cluster: persist the id, resend unacknowledged updates, report missing tasks."""
        is_repeated = self.registration.connected and sender == self.registration.master
        is_recovering = self.recovery.running and not self.recovery.is_late
        if is_recovering or not self.registration.on_registered(ctx, sender, message):
            return

        self._pass_on_lease(ctx)
        self.access.use(ctx, message.access)
        self._parts.emit("registered", ctx, message)
        held = self.registration.confirmed_launches(sender, message)
        if self.conditions.blocking is None:  # otherwise they are reported as missing
            for request in held:
                self.tasks.run(ctx, request)
        if not is_repeated:
            self.reports.resume(ctx)
            if self.conditions.all:
                self._report_conditions(ctx)  # some may be newer than our registration request
        self.tasks.on_missing(ctx, message.missing_tasks)
        self.gpu_use.announce_attributes(ctx)

    @handles(ShutdownAgent, sender=Sender.MASTER)
    def on_shutdown_agent(self, ctx: Context, _sender: Address, message: ShutdownAgent) -> None:
        self._shut_down(ctx, message)

    def _on_removed(self, ctx: Context, text: str) -> None:
        self._shut_down(ctx, ShutdownAgent(text, end_tasks=True))

    def _shut_down(self, ctx: Context, message: ShutdownAgent) -> None:
        """The master rejects this agent: report why and exit. With `end_tasks`, terminate all tasks first."""
        self.departure.is_released = self.settings.ephemeral and message.end_tasks
        if message.end_tasks and self.workload.containers:
            self.registration.disconnect(ctx)
            self.tasks.kills.end_all(ctx)
            self._shutdown_text = message.text
            self._polls_left = END_POLLS
            ctx.set_timer(END_TIMER, END_POLL_US)
        elif self.departure.is_released:
            self.registration.disconnect(ctx)
            ctx.stop("this host has left the cluster")
        else:
            self.registration.exit(ctx, message.text)

    @timer(END_TIMER)
    def on_end_timer(self, ctx: Context, _rest: str) -> None:
        """Exit once all containers have ended, or after a timeout."""
        self._polls_left -= 1
        if self.workload.containers and self._polls_left > 0:
            ctx.set_timer(END_TIMER, END_POLL_US)
        else:
            self.registration.exit(ctx, self._shutdown_text)

    @handles(Ping, sender=Sender.KEY_HOLDER)
    def on_ping(self, ctx: Context, sender: Address, message: Ping) -> None:
        """Answer the master's liveness check."""
        self.registration.on_ping(ctx, sender, message, self._pong())
        self._pass_on_lease(ctx)
        self.uptime.check_disk(ctx)
        self.speed.measure(ctx, message.asks_speed)

    def _pass_on_lease(self, ctx: Context) -> None:
        lease = self.registration.lease
        # A lease limits only starts, so the containerizer needs no renewal while all commands run.
        if lease is not None and not all(entry.pid for entry in self.workload.containers.values()):
            ctx.send_at_once(CONTAINERIZER, RenewLease(lease))  # a slow disk must not cost the launches their lease

    def _pong(self) -> Pong:
        return Pong(
            agent_id=self.registration.agent_id,
            frameworks=self.workload.serving(),
            conditions=self.conditions.all,
            reports=self.reports.sent_end_reports,
            access_digest=self.workload.access.digest,
            revocable=self.workload.revocable,
            volumes=self.resources.sizes.report(),
            keys_digest=self.keys.digest,
            leaving=self.workload.serving(leaving=True),
            has_unsaved_results=self.has_unsaved_files,
            slow_starts=self.workload.slow_starts(chain.from_iterable(self._slow_containers.values())),
            idle_tasks=self.idle_limits.warned_tasks(),
            syncs=self.speed.syncs.timings,
            lateness=self.speed.lateness.timings,
            homes=self.homes,
            unsaved_jobs=() if self._keeper is None else self._keeper.some_unsaved_jobs(),
        )

    @on_event("framework_left")
    def send_pong(self, ctx: Context) -> None:
        """Tell the leader of a change without waiting for its next ping."""
        if self.registration.connected:
            ctx.send(self.registration.master, self._pong())  # in order: it counts the reports that went before

    def _report_conditions(self, ctx: Context) -> None:
        if self.registration.connected:
            ctx.send_at_once(self.registration.master, self._pong())  # do not wait for a faulty disk

    @handles(ReportCondition, sender=Sender.PORT)
    def on_report_condition(self, ctx: Context, _sender: Address, message: ReportCondition) -> None:
        """Handle a port's report that sets or clears a problem with this host."""
        had_old_launcher = self._has_old_launcher()
        self.conditions.apply_report(ctx, message)
        is_known = self.registration.connected or self.registration.is_searching
        if is_known and had_old_launcher != self._has_old_launcher():
            self.registration.find_leader(ctx, at_once=True)  # the leader places tasks by what a registration says

    def _has_old_launcher(self) -> bool:
        return any(condition.kind == OLD_LAUNCHER for condition in self.conditions.all)

    @handles(AcceptResources, sender=Sender.LEADER)
    def on_accept_resources(self, ctx: Context, _sender: Address, _message: AcceptResources) -> None:
        self.health.accept_resources(ctx)
        self.uptime.forget_crashes(ctx)

    @handles(ReportSlowStarts, sender=Sender.PORT)
    def on_report_slow_starts(self, ctx: Context, _sender: Address, message: ReportSlowStarts) -> None:
        """A containerizer reports its slow starts. Unlike a condition, they concern only their own jobs."""
        # The text of a fetch changes with its progress, so only a change of its state is logged.
        known = {(slow.container_id, slow.fetch or slow.text) for slow in self._slow_containers.get(message.source, ())}
        news = (slow for slow in message.containers if (slow.container_id, slow.fetch or slow.text) not in known)
        for text, fetch in sorted({(slow.text, slow.fetch) for slow in news}):
            if fetch is FetchState.ADVANCING:
                ctx.log("fetching", text=text)
            else:
                ctx.warn("start_hangs", text=text)

        for slow in message.containers:
            if slow.fetch:
                self.executors.await_fetch(ctx, slow.container_id)

        self._slow_containers[message.source] = message.containers
        self._report_conditions(ctx)

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        """The link to the master or to an executor was lost."""
        self.registration.on_link_lost(ctx, node)
        self.executors.on_link_lost(ctx, node)

    @handles(RecallTasks, sender=Sender.LEADER)
    def on_recall_tasks(self, ctx: Context, sender: Address, message: RecallTasks) -> None:
        """Send a new leader the tasks that ended here before its term."""
        tasks, before = self.workload.ended.before(message.before)
        ctx.send(sender, RecalledTasks(self.registration.agent_id, tasks, before, ctx.now_us))

    # -- launch -----------------------------------------------------------------------------------------------------

    @handles(RunTasks, sender=Sender.KEY_HOLDER)
    def on_run_tasks(self, ctx: Context, sender: Address, message: RunTasks) -> None:
        """Launch the tasks. If they come from an older leader, or from one that we have left, send a rejection."""
        # After a pause of this process, the request can be handled before the timer that says the leader is lost.
        self.registration.check_ping_deadline(ctx)
        problem = None
        if message.queued_indexes:
            problem = array_error(message)

        if problem:
            ctx.warn("invalid_order", sender=sender, order="RunTasks", text=problem)
        elif self.registration.is_stale(ctx, message.term):
            ctx.warn("stale_term", sender=sender, order="RunTasks", term=message.term)
            self.tasks.refuse(ctx, sender, message, Reason.AGENT_STALE_TERM)
        elif self.registration.queue_launch(ctx, sender, message):
            pass  # it waits for `on_registered`
        elif self.registration.leader(ctx, sender, message) is None:
            pass  # the sender is not our leader
        elif not self.registration.connected:
            # We have reported our tasks to a master, or are about to. Another launch would make that report wrong, and
            # a new leader that relies on it would report a running task as gone.
            ctx.warn("not_connected", sender=sender, order="RunTasks", term=message.term)
            self.tasks.refuse(ctx, sender, message, Reason.AGENT_DISCONNECTED)
        elif self.conditions.blocking is not None:
            # The request was already in flight when the master learned of the condition.
            text = f"The agent launches nothing now: {self.conditions.blocking.text}"
            self.tasks.refuse(ctx, sender, message, Reason.CONTAINER_LAUNCH_FAILED, text)
        else:
            self.tasks.run(ctx, message)
            self.departure.note_work(ctx, message.framework)
            if message.resource_version != self.resources.record.version:
                self.registration.find_leader(ctx, at_once=True)  # an operation was lost

    @handles(ReconcileTasks, sender=Sender.LEADER)
    def on_reconcile_tasks(self, ctx: Context, _sender: Address, message: ReconcileTasks) -> None:
        """The master has had no update of these tasks for a long time: report the missing ones."""
        self.tasks.on_missing(ctx, message.tasks)
        self.executors.on_missing(ctx, message.executors)

    @handles(ContainerFailed, sender=Sender.PORT)
    def on_container_failed(self, ctx: Context, _sender: Address, message: ContainerFailed) -> None:
        """Handle a container whose command never ran."""
        if message.text.startswith("user: "):  # accounts differ between hosts, and the port does not know our name
            message = replace(message, text=message.text.replace("this host", f"the host {self.settings.hostname}"))
        if message.reason in ("full", "fetch-full"):
            self.disk.on_refused(ctx, message)
        elif message.reason in ("host", "expired"):
            ctx.send_at_once(HEALTH, CheckHost())
            self.health.after_count(ctx, message.container_id, partial(self.tasks.on_launch_failed, message=message))
        else:
            self.tasks.on_launch_failed(ctx, message)

    # -- sandboxes -------------------------------------------------------------------------------------------------

    @property
    def unsaved_results(self) -> Collection[ContainerId]:
        return () if self._keeper is None else self._keeper.unsaved()

    @property
    def has_unsaved_files(self) -> bool:
        """Whether a removal without a drain would lose output files or checkpoints."""
        return bool(self.unsaved_results) or self.checkpoints.has_unfinished

    def _unfetched_jobs(self) -> set[FrameworkId]:
        return set() if self._keeper is None else set(self._keeper.unfetched().values())

    def _is_unfetched(self, name: ContainerId) -> bool:
        return self._keeper is not None and self._keeper.is_unfetched(name)

    def _unfetched_results(self) -> tuple[ContainerId, ...]:
        return () if self._keeper is None else tuple(self._keeper.unfetched())

    @handles(GarbageCollected, sender=Sender.PORT)
    def on_garbage_collected(self, ctx: Context, _sender: Address, message: GarbageCollected) -> None:
        self.workload.counters.path_removals_failed += message.failed
        self.workload.counters.path_removals_pending = message.pending
        self.homes = message.homes
        until_us = ctx.now_us + min(FETCH_GRACE_MS, self.settings.gc_delay_ms) * 1_000
        self._overdue_until_us |= dict.fromkeys(filter(self._is_unfetched, message.overdue), until_us)
        self.forget_sandboxes(ctx, message.removed)
        self.workload.owners.forget(ctx, message.vanished)
        if self._keeper is not None:
            self._keeper.forget_jobs(ctx, message.vanished)
        self._parts.emit("garbage_collected", ctx, message)

    def _on_space_made(self, ctx: Context, removed: tuple[ContainerId, ...]) -> None:
        self._parts.emit("space_made", ctx, removed)
        self.forget_sandboxes(ctx, removed)

    def forget_sandboxes(self, ctx: Context, removed: tuple[ContainerId, ...]) -> None:
        if removed:
            self.workload.counters.path_removals_succeeded += len(removed)
            delete_ended(ctx, self.workload.ended.forget(removed))
            self._parts.emit("sandboxes_removed", ctx, removed)
            ctx.log("garbage_collected", removed=len(removed))

    @timer(GC_TIMER)
    def on_gc_timer(self, ctx: Context, _rest: str) -> None:
        """Collect the sandboxes whose time is over."""
        in_use = self.workload.sandboxes_in_use()
        known = set(self.workload.owners.frameworks())
        if self._keeper is not None:
            known |= self._keeper.jobs()
        max_age_ms = self.uptime.sandbox_max_age_ms(ctx)
        self._overdue_until_us = {name: until for name, until in self._overdue_until_us.items() if until > ctx.now_us}
        spared = dict.fromkeys((*self._unfetched_results(), *self._overdue_until_us))
        ctx.send(SANDBOX, CollectGarbage(max_age_ms, in_use, tuple(sorted(known)), tuple(spared)))
        ctx.set_timer(GC_TIMER, self.settings.gc_interval_ms * 1_000)

    def on_stop(self, ctx: Context) -> None:
        """Leave the tasks running. The agent stays a member of the cluster and is expected to return."""
        self.reports.send_batch(ctx)
        self.reports.on_save_timer(ctx)
