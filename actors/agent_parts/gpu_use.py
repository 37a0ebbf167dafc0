"""An agent's GPU readings, turned into the host's attributes and each container's GPU use.

A container has whole cards, so the use of its cards counts as its own.
"""

import re
from collections.abc import Collection, Sequence

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.registration import IDENTITY_KEY, Registration
from mesos_actor.actors.agent_parts.update_streams import UpdateStreams
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun, Workload
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import Address, ContainerId
from mesos_actor.protocol.messages.health import GPU_INTERVAL_US, GpuReading, GpusMeasured
from mesos_actor.protocol.resources.attributes import GPU_MEM, GPU_MODEL, Attributes
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TaskState

MAX_AGE_US = 4 * GPU_INTERVAL_US
"""The age after which a GPU reading says nothing about the present."""
SAVE_US = 60 * SECOND_US
"""The interval at which a task's measured GPU time is persisted, and so the most that a crash loses."""
MAX_IDLE_PERCENT = 2
"""The highest utilization at which a GPU counts as idle."""
_BRANDS = ("nvidia", "geforce", "tesla", "quadro", "amd", "radeon", "instinct")
_VARIANTS = ("ti", "super", "ada", "blackwell", "xt", "xtx")


def short_model(name: str) -> str:
    """Return the word by which people ask for a card: `a100` for `NVIDIA A100-SXM4-80GB`."""
    words = [word for word in re.findall("[a-z0-9]+", name[:100].lower()) if word not in _BRANDS]
    number = next((word for word in words if not word.isalpha()), None)
    if number is None:
        return "".join(words)
    return "".join([number, *(word for word in words if word in _VARIANTS)])


def describe_cards(cards: Collection[GpuReading]) -> Attributes:
    """Return the attributes that hold for whichever of these cards a task gets."""
    texts = []
    models = sorted({short_model(card.model) for card in cards})
    if models and all(models):
        texts.append(f"{GPU_MODEL}:{','.join(models)}")

    # A card that is sold with 24 GiB reports 24,564 MiB.
    smallest_gib = -(-min((card.memory_bytes for card in cards), default=0) // 2**30)
    if smallest_gib:
        texts.append(f"{GPU_MEM}:{smallest_gib * 1_024}")
    return Attributes.parse(";".join(texts))


class ContainerGpus(msgspec.Struct, frozen=True):
    """The last reading of one container's GPUs."""

    count: int
    busy_percent: int
    """The utilization, summed over the container's cards, as the next field is too."""
    used_bytes: int | None
    idle_since_us: int
    """Since when every reading has found all of its cards idle."""


class GpuUse:
    """The agent's part that keeps the last reading of its GPUs, and adds it to the tasks' totals."""

    def __init__(
        self, settings: AgentSettings, registration: Registration, streams: UpdateStreams, workload: Workload
    ) -> None:
        self._settings = settings
        self._registration = registration
        self._streams = streams
        self._workload = workload
        self._containers: dict[ContainerId, ContainerGpus] = {}
        self._errors: set[str] = set()
        self._has_new_attributes = False
        self._measured_us = 0
        self._saved_us = 0

    def host_attributes(self) -> Attributes:
        """Return the operator's attributes, and those of the GPUs that the operator has not written."""
        written = self._settings.attributes
        found = [entry for entry in self._registration.identity.gpu_attributes if written.get(entry.name) is None]
        if not found or not self._settings.resources.scalar("gpus"):
            return written
        return Attributes(tuple(sorted((*written, *found), key=lambda entry: entry.name)))

    def age_us(self, now_us: int) -> int:
        """Return the time since the last reading."""
        return now_us - self._measured_us

    def of(self, container_id: ContainerId, now_us: int) -> ContainerGpus | None:
        """Return the present use of a container's GPUs; None unless all of them are measured."""
        return self._containers.get(container_id) if self.age_us(now_us) <= MAX_AGE_US else None

    @handles(GpusMeasured, sender=Sender.PORT)
    def on_measured(self, ctx: Context, _sender: Address, message: GpusMeasured) -> None:
        errors = {f"GPU {name}: {card.error}" for name, card in message.cards.items() if card.error}
        for text in sorted(errors - self._errors):
            ctx.warn("gpu_not_measured", text=text)
        self._errors = errors
        self._update_attributes(ctx, message.cards.values())

        must_save = ctx.now_us >= self._saved_us + SAVE_US
        measured = {}
        for container_id, entry in self._workload.containers.items():
            names = message.assigned.get(container_id, ()) if self._settings.assigns_gpus else entry.gpus
            cards = [message.cards.get(name, GpuReading()) for name in names]
            if cards and all(card.busy_percent is not None for card in cards):
                measured[container_id] = _combine(cards, self.of(container_id, ctx.now_us), ctx.now_us)
                self._charge(ctx, entry, measured[container_id], must_save)

        self._containers = measured
        self._measured_us = ctx.now_us
        if must_save:
            self._saved_us = ctx.now_us

    def _charge(self, ctx: Context, entry: TaskRun | Executor, use: ContainerGpus, must_save: bool) -> None:
        """Add the time since the last reading to the container's tasks, in proportion to their GPUs."""
        for run in (entry,) if isinstance(entry, TaskRun) else entry.runs.values():
            stream = run.stream
            gpus_milli = run.task.resources.scalar("gpus")
            if not gpus_milli or stream.state is TaskState.STAGING:
                continue

            from_us = max(self._measured_us, stream.running_since_us)
            elapsed_us = ctx.now_us - from_us if 0 <= ctx.now_us - from_us <= MAX_AGE_US else 0
            busy_ms = elapsed_us // 1_000 * use.busy_percent // 100
            stream.gpu_time_ms = (stream.gpu_time_ms or 0) + busy_ms * gpus_milli // (use.count * MILLI)
            if must_save and not self._workload.frameworks[run.framework_id].leaving:
                ctx.persist(stream.record_key, self._streams.save(stream))

    def _update_attributes(self, ctx: Context, cards: Collection[GpuReading]) -> None:
        registration = self._registration
        known = registration.identity.gpu_attributes
        found = describe_cards(cards)

        # A driver that fails for a while has not changed the cards.
        is_failure = len(found.entries) < len(known.entries) and (bool(self._errors) or not cards)
        if found == known or is_failure:
            return

        before = self.host_attributes()
        registration.identity = replace(registration.identity, gpu_attributes=found)
        ctx.persist(IDENTITY_KEY, registration.identity)
        if self.host_attributes() != before and (registration.connected or registration.is_searching):
            self._has_new_attributes = True
            self.announce_attributes(ctx)

    def announce_attributes(self, ctx: Context) -> None:
        """Register again if the attributes have changed. A registration that is under way must end first, because a
        leader acts on only one of a new agent's requests."""
        if self._has_new_attributes and self._registration.connected:
            self._has_new_attributes = False
            self._registration.find_leader(ctx, at_once=True)


def _combine(cards: Sequence[GpuReading], before: ContainerGpus | None, now_us: int) -> ContainerGpus:
    percents = [card.busy_percent or 0 for card in cards]
    sizes = [card.used_bytes for card in cards if card.used_bytes is not None]
    idle_since_us = now_us if before is None or max(percents) > MAX_IDLE_PERCENT else before.idle_since_us
    return ContainerGpus(len(cards), sum(percents), sum(sizes) if len(sizes) == len(cards) else None, idle_since_us)
