"""An agent's reactions to its host's health: resources that have shrunk since the last start, and GPUs that have gone.

The port `health` counts the GPUs. When the count changes, the agent registers again with the GPUs that are left, so the
leader offers and plans with those alone. A program usually notices a lost GPU before the next regular count does. So
the failure of a task with GPUs is reported only after a count, and as a loss if a GPU has just gone under the task.

A program can also wait for a lost GPU for ever. So a container is **stranded** while one of its own cards is missing,
and is killed if that lasts.

A task is also lost, and has not failed, if it reaches a time limit of which a hanging disk has taken a good part.
"""

from collections.abc import Callable, Container

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.agent_resources import AgentResources
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER, TaskOutcome
from mesos_actor.actors.agent_parts.registration import IDENTITY_KEY, Registration
from mesos_actor.actors.agent_parts.shares import held_by
from mesos_actor.actors.agent_parts.uptime import Uptime
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.actors.composition import timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import Address, ContainerId, local
from mesos_actor.protocol.messages.containers import KillContainer
from mesos_actor.protocol.messages.health import FEWER_RESOURCES, GPUS, CountGpus, GpusCounted
from mesos_actor.protocol.resources.bundle import MILLI, Resources
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import Reason, TaskState

HEALTH = local("health")
"""The address of the port that checks the host's health and counts its GPUs."""
COUNT_TIMER = "count-gpus"
"""The timer that ends the wait for a count of the GPUs."""
COUNT_TIMEOUT_US = 5 * SECOND_US
"""How long the reports of tasks' ends wait for a count of the GPUs. A broken driver may never answer."""
HARM_US = 900 * SECOND_US
"""The time after a GPU's loss within which a task's failure is blamed on that loss. PyTorch waits ten minutes for a
rank that hangs in NCCL.
"""
STRANDED_US = 60 * SECOND_US
"""How long a container may run on without its card. One wrong count must not cost a week's training."""
MIN_HANG_PERCENT = 25
"""The part of a time limit that a hang must have taken to be blamed. A minute's hang must not repeat a week's work."""
RANK_SKEW_US = 5 * SECOND_US
"""The allowance for the skew between ranks' time limits. The ranks of a gang start at slightly different times, so the
first rank's limit stops the others before theirs.
"""
MEM_TOLERANCE_PERCENT = 3
"""How much a host's memory may shrink without a report. Each kernel keeps a different amount for itself. One module of
24 is more than this.
"""


def lost_resources(before: Resources, now: Resources) -> list[str]:
    """Describe each amount that has shrunk. Disk is left out: the size that ZFS or btrfs reports changes all day."""
    lost = []
    for name, amount in before.scalars().items():
        least = amount * (100 - MEM_TOLERANCE_PERCENT) // 100 if name == "mem" else amount
        if name != "disk" and now.scalar(name) < least:
            unit = " MiB" if name == "mem" else ""
            lost.append(f"{name} {now.scalar(name) / MILLI:.10g}{unit} instead of {amount / MILLI:.10g}{unit}")
    return lost


def with_gpus(resources: Resources, count: int) -> Resources:
    """Return the resources with at most `count` GPUs. Reserved ones are the last to go."""
    surplus = resources.scalar("gpus") - count * MILLI
    entries = [entry for entry in resources if entry.name == "gpus"]
    unreserved = set(resources.unreserved())
    for entry in sorted(entries, key=lambda entry: entry not in unreserved):
        if surplus > 0:
            resources -= Resources((replace(entry, scalar=min(surplus, entry.scalar)),))
            surplus -= entry.scalar
    return resources


class _HeldEnd(msgspec.Struct, frozen=True):
    """The end of a container, which `report` reports once the count with this number has come."""

    number: int
    report: Callable[[Context], None]


class Health:
    """The agent's part that reports lost resources and GPUs (the conditions `fewer-resources` and `gpus`), and holds
    tasks' ends until the GPUs are counted.
    """

    def __init__(
        self,
        settings: AgentSettings,
        registration: Registration,
        workload: Workload,
        conditions: Conditions,
        resources: AgentResources,
        uptime: Uptime,
    ) -> None:
        self._settings = settings
        self._registration = registration
        self._workload = workload
        self._conditions = conditions
        self._resources = resources
        self._uptime = uptime
        self._declared_gpus = -(-settings.resources.scalar("gpus") // MILLI)
        self._present_gpus = self._declared_gpus
        self._is_counted = False
        self._held: dict[ContainerId, _HeldEnd] = {}
        self._asked_number = 0
        self._stranded_since_us: dict[ContainerId, int] = {}

    def begin(self, ctx: Context) -> None:
        """Take over what the daemon has found, and compare the resources with those of the last start."""
        for finding in self._settings.findings:
            if isinstance(finding, GpusCounted):
                self._note_count(ctx, finding)
                self._resources.declare(ctx, with_gpus(self._settings.resources, self._present_gpus))
            else:
                self._conditions.apply_report(ctx, finding)

        lost = lost_resources(self._registration.identity.resources, self._settings.resources)
        if not lost:
            self._remember_resources(ctx)
            return
        text = f"the host has come back with {', '.join(lost)}"
        self._conditions.report(ctx, FEWER_RESOURCES, text, blocks_launches=not self._registration.is_only_host)

    def accept_resources(self, ctx: Context) -> None:
        """Accept the host's present resources as its normal ones."""
        self._remember_resources(ctx)
        self._conditions.clear(ctx, FEWER_RESOURCES)

    def _remember_resources(self, ctx: Context) -> None:
        registration = self._registration
        if registration.identity.resources != self._settings.resources:
            registration.identity = replace(registration.identity, resources=self._settings.resources)
            ctx.persist(IDENTITY_KEY, registration.identity)

    # -- ends that are the host's fault ------------------------------------------------------------------------------

    def excused(self, ctx: Context, run: TaskRun, outcome: TaskOutcome) -> TaskOutcome:
        """Return the outcome of a task that has run. If its host may have caused its end, the task is GONE.

        A kill by the task's own scheduler counts as well: a gang stops a rank that hangs when its peers have failed.
        """
        was_stopped = outcome.state is TaskState.KILLED and outcome.reason is Reason.NONE and not run.killed_by
        was_cut_short = was_stopped or outcome.reason is Reason.MAX_COMPLETION_TIME_REACHED
        if (was_cut_short or outcome.reason is Reason.COMMAND_FAILED) and self._has_lost_gpu(ctx, run):
            cause = "A GPU of the host has gone while the task ran."
        elif was_cut_short and self._has_lost_time(ctx, run):
            cause = "The host's disk hung while the task ran."
        else:
            return outcome
        return replace(outcome, state=TaskState.GONE, reason=Reason.NONE, message=f"{cause} {outcome.message}")

    def _has_lost_gpu(self, ctx: Context, run: TaskRun) -> bool:
        """Whether a lost GPU may have harmed the task. Any GPU of the host counts, because a driver that loses one card
        often fails the programs on the others.
        """
        if run.container_id in self._stranded_since_us:
            return True
        lost_us = self._registration.identity.gpu_lost_us
        return bool(run.gpus) and run.stream.launched_us < lost_us and ctx.now_us < lost_us + HARM_US

    def _has_lost_time(self, ctx: Context, run: TaskRun) -> bool:
        """Whether the task was stopped at its time limit, and the disk has hung for a good part of that time."""
        limit_us = run.task.max_completion_ms * 1_000
        start_us = run.stream.running_since_us or run.stream.launched_us
        stop_us = run.kill_requested_us or ctx.now_us
        if not 0 < limit_us <= stop_us - start_us + RANK_SKEW_US:
            return False
        return 100 * self._uptime.hang_time_us(start_us, ctx.now_us) >= MIN_HANG_PERCENT * limit_us

    # -- GPUs -------------------------------------------------------------------------------------------------------

    def after_count(self, ctx: Context, container_id: ContainerId, report: Callable[[Context], None]) -> None:
        """Call `report` for a container that has failed: after a count if it had GPUs, and otherwise now."""
        entry = self._workload.containers.get(container_id)
        if not (self._is_counted and entry is not None and entry.gpus):
            report(ctx)
        elif container_id not in self._held:
            if not self._held:
                ctx.set_timer(COUNT_TIMER, COUNT_TIMEOUT_US)
            self._asked_number += 1
            self._held[container_id] = _HeldEnd(self._asked_number, report)
            ctx.send(HEALTH, CountGpus(self._asked_number))

    @handles(GpusCounted, sender=Sender.PORT)
    def on_counted(self, ctx: Context, _sender: Address, message: GpusCounted) -> None:
        self._note_count(ctx, message)
        # A number from before a restart of this actor says nothing about the requests since then.
        self._release(ctx, message.number if message.number <= self._asked_number else 0)
        if self._is_counted:
            self._kill_stranded(ctx, message)

    def _kill_stranded(self, ctx: Context, counted: GpusCounted) -> None:
        stranded = set(counted.stranded)
        containers = self._workload.containers
        if not self._settings.assigns_gpus:
            gone = set(counted.lost)
            stranded = {name for name, entry in containers.items() if not gone.isdisjoint(entry.gpus)}

        before = self._stranded_since_us
        self._stranded_since_us = {name: before.get(name, ctx.now_us) for name in containers if name in stranded}
        for name, since_us in self._stranded_since_us.items():
            entry = containers[name]
            if ctx.now_us >= since_us + STRANDED_US and held_by(entry).scalar("gpus"):
                grace_ms = max(0, entry.task.kill_grace_ms) if isinstance(entry, TaskRun) else 0
                ctx.send(CONTAINERIZER, KillContainer(name, grace_ms))

    @timer(COUNT_TIMER)
    def on_count_timer(self, ctx: Context, _rest: str) -> None:
        ctx.warn("gpus_not_counted", text="the driver does not answer; failed tasks are reported as they are")
        self._release(ctx, self._asked_number)

    def _note_count(self, ctx: Context, counted: GpusCounted) -> None:
        registration = self._registration
        if counted.count >= self._declared_gpus > registration.identity.found_gpus:
            registration.identity = replace(registration.identity, found_gpus=counted.count)
            ctx.persist(IDENTITY_KEY, registration.identity)
        # Without cgroups, a GPU is only a name. It may stand for a device that the agent cannot find.
        self._is_counted = self._settings.assigns_gpus or registration.identity.found_gpus >= self._declared_gpus
        if counted.fault:
            text = f"the host can use {counted.count} of its {self._declared_gpus} GPUs: {counted.fault}"
            self._conditions.report(ctx, GPUS, text)
        elif self._is_counted and counted.count < self._declared_gpus:
            names = f"; {', '.join(counted.missing)} cannot be found" if counted.missing else ""
            self._conditions.report(ctx, GPUS, f"the host has {counted.count} of its {self._declared_gpus} GPUs{names}")
        else:
            self._conditions.clear(ctx, GPUS)
        if not self._is_counted:
            return

        identity = registration.identity
        missing = max(0, self._declared_gpus - counted.count)
        if missing != identity.missing_gpus:
            lost_us = ctx.now_us if missing > identity.missing_gpus else identity.gpu_lost_us
            registration.identity = replace(identity, missing_gpus=missing, gpu_lost_us=lost_us)
            ctx.persist(IDENTITY_KEY, registration.identity)

        if not self._settings.assigns_gpus:
            self._workload.present_gpus = counted.present
        self._present_gpus = counted.count

    def declare_held_gpus(self, ctx: Context) -> None:
        """Declare the lost GPUs that recovered tasks hold, and no others. Call this before the agent registers."""
        declared = self._resources_to_declare()
        if declared != self._resources.declared and not self._registration.connected:
            self._resources.declare(ctx, declared)

    def _resources_to_declare(self, ending: Container[ContainerId] = ()) -> Resources:
        """Return the resources to declare to the leader. The leader must not learn that it has lost what a task still
        holds.
        """
        staying = (entry for name, entry in self._workload.containers.items() if entry.gpus and name not in ending)
        in_use = sum(held_by(entry).scalar("gpus") for entry in staying)
        return with_gpus(self._settings.resources, max(self._present_gpus, -(-in_use // MILLI)))

    def _release(self, ctx: Context, number: int) -> None:
        """Report the ends that have waited for this count, and offer the GPUs that are there."""
        due = [name for name, held in self._held.items() if held.number <= number]
        declared = self._resources_to_declare(ending=due)

        registration = self._registration
        must_register = declared != self._resources.declared and (registration.connected or registration.is_searching)
        if declared != self._resources.declared:
            self._resources.declare(ctx, declared)
        if must_register:  # first, so that the ends do not free a GPU that the leader would offer again
            registration.find_leader(ctx, at_once=False)

        for name in due:
            self._held.pop(name).report(ctx)
        if not self._held:
            ctx.cancel_timer(COUNT_TIMER)
        if must_register:
            registration.find_leader(ctx, at_once=True)
