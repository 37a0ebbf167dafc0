"""The simulation kernel, shared by all hosts: virtual time, the network, the fault plan and the trace."""

from collections.abc import Callable, Sized

import msgspec

from mesos_actor.protocol.messages.base import Message
from mesos_actor.simulation.world.network import Network, NetworkSettings
from mesos_actor.simulation.world.plan import Plan
from mesos_actor.simulation.world.schedule import Schedule
from mesos_actor.simulation.world.trace import Trace
from mesos_actor.transport.codec import read_frame


class WorldSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a simulated world's network, disks and trace. Times are in virtual microseconds."""

    network: NetworkSettings = NetworkSettings()
    """The latency and timeouts of the links."""
    sync_us: int = 500
    """Time to sync one batch to disk."""
    restart_us: int = 100_000
    """Delay before a host restarts after a planned disk fault killed its process."""
    keeps_trace: bool = True
    """If false, events are only counted, so a long run needs less time and memory. Invariants need the trace."""


class ActorFailed(AssertionError):
    """The error that ends a simulation when an actor's handler has raised, and the world does not tolerate failures."""


class Kernel:
    """The state that all simulated hosts share: event queue, network, fault plan and trace. `World` creates the kernel,
    and `Trace` explains `watchers`.
    """

    def __init__(
        self, plan: Plan, seed: int, settings: WorldSettings, watchers: Sized, *, tolerate_failures: bool
    ) -> None:
        self.plan = plan
        self.seed = seed
        self.settings = settings
        self.schedule = Schedule()
        self.trace = Trace(self.schedule, watchers, is_kept=settings.keeps_trace)
        self.network = Network(self.schedule, plan, seed, settings.network)
        self.network.on_fault = self._frame_struck
        self.nodes: dict[str, str] = {}
        """Node -> its host, of all processes so far."""
        self.listeners: dict[type[Message], list[Callable[[str, Message], None]]] = {}
        """Message class -> callbacks for each such message that a host sends; see `World.listen`."""
        self.failures: list[tuple[str, str, Exception]] = []
        """(host, actor, error) of each handler that raised."""
        self._tolerate_failures = tolerate_failures

    def actor_failed(self, host: str, actor: str, error: Exception) -> None:
        """A handler raised. Raises ActorFailed, unless failures are tolerated."""
        self.failures.append((host, actor, error))
        if not self._tolerate_failures:
            raise ActorFailed(f"{host}: actor {actor!r} raised {error!r}") from error

    def _frame_struck(self, source: str, destination: str, frame: bytes) -> None:
        """Record that the plan applied a fault to a frame."""
        fault = self.plan.fault_at(self.plan.last(source, destination))
        kinds = ", ".join(type(envelope.message).__name__ for envelope in read_frame(frame)[0].envelopes)
        self.trace.happened("fault", source, detail=f"{fault.text()} ({kinds})")
