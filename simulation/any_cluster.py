"""The interfaces that the pytest fixtures `sim` (a simulated cluster) and `cluster` (a real one) both implement.
`tests/simulation/test_any_cluster.py` tests both against these interfaces.
"""

from collections.abc import Callable, Sequence
from typing import Protocol, overload

from mesos_actor.actors.framework import Framework


class AnyMember(Protocol):
    """A master, an agent or a scheduler of a test's cluster, simulated or real."""

    @property
    def name(self) -> str:
        """The member's name, such as `agent0` or `framework0`. An agent's name is also the `hostname` in its offers."""
        ...

    @property
    def up(self) -> bool:
        """Whether the member's process is running."""
        ...

    def crash(self) -> None:
        """Kill the member's process without warning. Its disk survives, and so do an agent's tasks."""

    def start(self) -> object:
        """Restart the member with its stored state. Does nothing while the member runs."""


class AnyScheduler[F_co: Framework](AnyMember, Protocol):
    """A scheduler that can crash and start again. Each start makes a new object of its class."""

    @property
    def framework(self) -> F_co:
        """The scheduler object of the latest start."""
        ...

    @property
    def ended(self) -> bool:
        """Whether the scheduler has stopped by itself, or failed. A crash is neither."""
        ...


class AnyCluster(Protocol):
    """A `SimCluster` or a `LocalCluster`: the type for a test that runs on both. Seconds are virtual in the former.

    Example:
        def survives_an_agent(world: AnyCluster) -> None:
            render = world.spawn(Render(frames=12))
            world.agents[0].crash()
            world.until(lambda: render.done)
    """

    @property
    def master(self) -> AnyMember:
        """The first master."""
        ...

    @property
    def agents(self) -> Sequence[AnyMember]:
        """The agents: `agent0`, `agent1` and so on."""
        ...

    @overload
    def spawn[F: Framework](self, framework: F) -> F: ...
    @overload
    def spawn[F: Framework](self, framework: Callable[[], F]) -> AnyScheduler[F]: ...
    def spawn[F: Framework](self, framework: F | Callable[[], F]) -> F | AnyScheduler[F]:
        """Run a `framework`. An object is returned as it is. For a class, or a function that makes the object, the
        result is a scheduler that can crash and start again."""
        ...

    def until(self, reached: Callable[[], bool], within_s: float = 60) -> None:
        """Let time pass until `reached()` is true. Raises AssertionError if it is not within `within_s` seconds."""

    def run(self, for_s: float) -> None:
        """Let `for_s` seconds pass."""

    def check(self) -> None:
        """Raise any error that has gone unnoticed: a scheduler's error, or in the simulator a broken invariant."""
