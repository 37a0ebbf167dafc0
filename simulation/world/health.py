"""The health of a simulated machine, which the agent's real port `health` checks."""

from collections.abc import Callable
from typing import NamedTuple

from mesos_actor.actors.settings import AgentSettings
from mesos_actor.isolation.health.port import HealthCheck, HealthPort, Meter
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.health import GPU_INTERVAL_US, GpusCounted, GpusMeasured

RUN_US = 1_000_000
"""How long the health check takes, unless it hangs."""
COUNT_US = 10_000
"""The time that counting a machine's GPUs takes."""


class Spell(NamedTuple):
    """A period in which a simulated host's health check fails, or hangs until it is killed."""

    start_us: int
    end_us: int
    hangs: bool = False


class MachineHealth:
    """The simulated state of a machine's health check and GPUs, which outlives the agent's process. A new `has_check`,
    or a first `gpus`, needs a new process.
    """

    def __init__(self, now_us: Callable[[], int]) -> None:
        self.now_us = now_us
        """Returns the true time."""
        self.has_check = False
        """Whether the operator has given the agent a `health_check`."""
        self.spells: list[Spell] = []
        self.gpus: int | None = None
        """How many GPUs can be found now. None: the agent does not look for them."""
        self.gpu_fault = ""
        """Why the cards that cannot be found are of no use, if the agent can tell."""
        self.gpu_losses_us: list[int] = []
        self.stranded: tuple[ContainerId, ...] = ()
        """The containers whose card is missing, on a host whose containerizer assigns the cards."""
        self.readings: GpusMeasured | None = None
        """What the GPUs' drivers say now. None at the agent's start: they are never asked."""
        self._most_gpus = 0

    def count_gpus(self) -> GpusCounted:
        """Return the GPUs that can be found. The first cards are the first to go."""
        count = self.gpus or 0
        self._most_gpus = max(self._most_gpus, count)
        names = map(str, range(self._most_gpus - count, self._most_gpus))
        lost = tuple(map(str, range(self._most_gpus - count)))
        present = {name: name for name in names}
        return GpusCounted(count, present=present, stranded=self.stranded, lost=lost, fault=self.gpu_fault)

    def lose_gpu(self) -> None:
        """Let one GPU disappear."""
        assert self.gpus
        self.gpus -= 1
        self.gpu_losses_us.append(self.now_us())


class FakeHealth(HealthPort):
    """The agent's real port `health`, with a simulated check program and simulated GPUs that behave as
    `machine` says.
    """

    def __init__(self, machine: MachineHealth, settings: AgentSettings) -> None:
        self._machine = machine
        self._end_hanging_run: Callable[[str], None] | None = None
        check = HealthCheck(self, settings.health_check_interval_ms, settings.health_check_timeout_ms)
        count_gpus = None if machine.gpus is None else machine.count_gpus
        meter = Meter(lambda: machine.readings or GpusMeasured({}), GPU_INTERVAL_US)
        meters = [] if machine.readings is None else [meter]
        super().__init__(self._soon, check if machine.has_check else None, (), count_gpus, meters)

    def _soon[T](self, work: Callable[[], T], then: Callable[[T], None]) -> None:
        result = work()
        self._outlet.call_later(COUNT_US, lambda: then(result))

    def begin(self, then: Callable[[str], None]) -> None:
        """Start a run of the health check."""
        now_us = self._machine.now_us()
        spell = next((spell for spell in self._machine.spells if spell.start_us <= now_us < spell.end_us), None)
        if spell is not None and spell.hangs:
            self._end_hanging_run = then
        else:
            self._outlet.call_later(RUN_US, lambda: then("" if spell is None else "the scratch disk is missing"))

    def kill(self) -> None:
        """End a run that hangs."""
        then = self._end_hanging_run
        self._end_hanging_run = None
        if then is not None:
            self._outlet.call_later(0, lambda: then("killed"))
