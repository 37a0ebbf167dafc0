"""Syncs a task's files to disk before the agent reports its success. Otherwise a power cut would leave the files empty.

1. A command exits with 0, or an executor says that a task has finished.
2. The port `sync` writes the sandbox and the volumes to disk. Meanwhile the task counts as running, but the next
   task of its queue may start (task_queues.py).
3. The agent persists the success, and reports it.

Steps 1 and 2 persist nothing. A restarted agent hears of the success again, from the launcher's log or the executor,
and repeats step 2. But a sync in a later boot proves nothing, so such a success counts as lost with its host. The
agent's identity names the boot in which its containers have run.
"""

from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.agent_resources import AgentResources
from mesos_actor.actors.agent_parts.launches import TaskOutcome
from mesos_actor.actors.agent_parts.registration import IDENTITY_KEY, Registration
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun
from mesos_actor.actors.composition import timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.protocol.ids import Address, ContainerId, local
from mesos_actor.protocol.messages.checkpoints import directory_of
from mesos_actor.protocol.messages.containers import (
    STREAMS,
    ContainerExited,
    ContainersRecovered,
    FilesSynced,
    RecoveredContainer,
    SyncFiles,
    SyncOutput,
)
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import Reason, TaskState

SYNC = local("sync")
"""The address of the port that syncs files to disk."""
TIMER = "slow-syncs"
"""The timer that checks for slow syncs."""
CONDITION = "slow-sync"
"""The kind of the condition that reports slow syncs."""
LOOK_US = 10 * SECOND_US
"""The interval of the checks for slow syncs."""
SLOW_US = 60 * SECOND_US
"""The time after which a sync counts as slow: `status` shows it, and it is no longer waited for if somebody has killed
its task.
"""
SHARE_US = 50_000
"""How long a task that holds no resources any more waits for others to share its sync, because one sync for all costs
much less.
"""
LOST_IN_REBOOT = "it had exited with 0, but the host went down before its files were known to be on disk"

AfterSync = Callable[[Context, str], None]
"""A callback for the end of a sync. It gets the reason why the files may not be on disk, which is empty if they are."""


def unsynced_outcome(error: str) -> TaskOutcome:
    """Return the outcome of a success whose sync has failed. That is the host's fault, so it counts as a lost host."""
    text = f"The task succeeded, but its files could not be written to disk: {error}"
    return TaskOutcome(TaskState.FAILED, Reason.EXIT_STATUS_UNKNOWN, text)


def unlinked_outcome(run: TaskRun) -> TaskOutcome:
    """Return the outcome of a success that would hand on other files than the task has left, most often none."""
    assert run.task.command is not None and run.task.command.checkpoint is not None
    name = run.task.command.checkpoint.path
    text = f"The command has removed or replaced `{name}`, so its files cannot be handed on; only write into `{name}`"
    return TaskOutcome(TaskState.FAILED, Reason.COMMAND_FAILED, text)


def sync_output(ctx: Context, run: TaskRun, exited: ContainerExited) -> None:
    """Have the output of a task without success written to disk, since the output tells what has gone wrong.

    The task's end does not wait for that: a slow disk must not hold up a retry or a preemption.
    """
    is_silent = exited.statistics is not None and len(exited.statistics.empty_streams) == len(STREAMS)
    if not is_silent:
        ctx.send_at_once(SYNC, SyncOutput(run.framework_id, run.container_id))


class _Sync(msgspec.Struct, eq=False):
    """The sync in progress for one container."""

    container: TaskRun | Executor
    number: int
    since_us: int
    waiting: list[AfterSync]
    later: list[AfterSync] = []
    """The callbacks of an executor's tasks that have finished since the request. They share the next one."""


class FileSyncs:
    """The agent's part that syncs tasks' files to disk. At most one sync is in progress for each container."""

    def __init__(
        self, boot_id: str, registration: Registration, resources: AgentResources, conditions: Conditions
    ) -> None:
        self._boot_id = boot_id
        self._registration = registration
        self._resources = resources
        self._conditions = conditions
        self._syncs: dict[ContainerId, _Sync] = {}
        self._number = 0
        self._is_timer_set = False

    @property
    def has_containers_of_earlier_boot(self) -> bool:
        """True from a reboot until the containers are recovered. No task is launched meanwhile."""
        return self._registration.identity.unsynced_boot_id != self._boot_id

    def is_syncing(self, container_id: ContainerId) -> bool:
        return container_id in self._syncs

    def is_syncing_since(self, time_us: int) -> bool:
        """Whether a sync that had begun by then is still in progress."""
        return any(sync.since_us <= time_us for sync in self._syncs.values())

    def after_sync(self, ctx: Context, container: TaskRun | Executor, then: AfterSync) -> None:
        """Call `then` when all that the container has written so far is on disk, or cannot be."""
        running = self._syncs.get(container.container_id)
        if running is None:
            self._request(ctx, container, [then])
        else:
            running.later.append(then)

    def _request(self, ctx: Context, container: TaskRun | Executor, waiting: list[AfterSync]) -> None:
        # From the time, because the port may still answer a request of this actor's previous incarnation.
        self._number = max(self._number + 1, ctx.now_us)
        self._syncs[container.container_id] = _Sync(container, self._number, ctx.now_us, waiting)

        definition = container.task if isinstance(container, TaskRun) else container.info
        assert definition.command is not None
        volumes = self._resources.writable_volumes(definition.command, definition.resources)
        if isinstance(container, TaskRun) and container.checkpoint_key:
            volumes += (directory_of(container.checkpoint_key),)
        group_container = container.group_container if isinstance(container, TaskRun) else ContainerId("")
        wait_us = SHARE_US if isinstance(container, TaskRun) and container.handed_over_us else 0
        folder = definition.command.checkpoint
        checks_link = folder is not None and folder.is_handed_on and not definition.command.image  # there it is mounted
        request = SyncFiles(
            self._number, container.framework_id, container.container_id, group_container, volumes, wait_us, checks_link
        )
        ctx.send_at_once(SYNC, request)

        if not self._is_timer_set:
            self._is_timer_set = True
            ctx.set_timer(TIMER, LOOK_US)

    @handles(FilesSynced, sender=Sender.PORT)
    def on_synced(self, ctx: Context, _sender: Address, message: FilesSynced) -> None:
        sync = self._syncs.get(message.container_id)
        if sync is not None and sync.number == message.number:
            if isinstance(sync.container, TaskRun):
                sync.container.lacks_link = message.lacks_link
            self._complete(ctx, sync, message.error)

    def _complete(self, ctx: Context, sync: _Sync, error: str) -> None:
        del self._syncs[sync.container.container_id]
        waiting = sync.waiting
        if error:
            # The kernel reports a failed write only once, so the next sync would succeed without these files.
            waiting = [*waiting, *sync.later]
            ctx.warn("files_not_synced", container=sync.container.container_id, text=error)
        elif sync.later:
            self._request(ctx, sync.container, sync.later)

        for then in waiting:
            then(ctx, error)

    @timer(TIMER)
    def on_timer(self, ctx: Context, _rest: str = "") -> None:
        """Report the slow syncs, and give up those of killed tasks."""
        slow = [sync for sync in self._syncs.values() if ctx.now_us - sync.since_us >= SLOW_US]
        if slow:
            text = f"tasks that have exited ({len(slow)}) have waited for over a minute until their files are on disk"
            self._conditions.report(ctx, CONDITION, text)
        else:
            self._conditions.clear(ctx, CONDITION)

        self._is_timer_set = bool(self._syncs)
        if self._is_timer_set:
            ctx.set_timer(TIMER, LOOK_US)

        for sync in slow:
            if _is_killed(sync.container):
                self._complete(ctx, sync, "the task was killed while it waited for the disk")

    def without_unsafe_successes(self, ctx: Context, recovered: ContainersRecovered) -> ContainersRecovered:
        """Return the containers with an unknown exit status in place of each success of an earlier boot.

        This also persists the present boot, so the caller must end these tasks in the same turn.
        """
        if not self.has_containers_of_earlier_boot:
            return recovered

        self._registration.identity = replace(self._registration.identity, unsynced_boot_id=self._boot_id)
        ctx.persist(IDENTITY_KEY, self._registration.identity)
        return ContainersRecovered(tuple(map(_without_success, recovered.containers)))


def _without_success(container: RecoveredContainer) -> RecoveredContainer:
    if container.exit_status != 0 or container.killed:
        return container
    return replace(container, exit_status=None, text=LOST_IN_REBOOT)


def _is_killed(container: TaskRun | Executor) -> bool:
    runs = [container] if isinstance(container, TaskRun) else container.runs.values()
    return all(run.kill_grace_ms is not None for run in runs)
