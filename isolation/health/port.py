"""The port `health`: repeats the health checks of the host, and reports their results to the agent.

The port does no I/O itself, so the simulator runs it too. Every check runs apart from the loop and from the other
checks, and none begins before its last run has ended. So a check that hangs costs one thread, however long it hangs.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Protocol

import msgspec
from msgspec.structs import replace

from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.ids import Address, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.health import HEALTH_CHECK, UNCHECKED, CheckHost, CountGpus, GpusCounted
from mesos_actor.protocol.ports import Outlet, TimerHandle
from mesos_actor.protocol.senders import Sender, may_send

ACCEPTS: Mapping[type[Message], Sender] = {CheckHost: Sender.PORT, CountGpus: Sender.PORT}
"""The messages that this port accepts, and who may send each."""
AGENT = local("agent")
"""The address of the agent in this process."""
BUILT_IN_INTERVAL_US = 15_000_000
"""The interval between runs of the built-in checks, and between counts of the GPUs."""
NOT_CHECKED_YET = ReportCondition(UNCHECKED, "the health check runs for the first time", blocks_launches=True)
"""The condition that blocks launches until the operator's health check has run once."""

Check = Callable[[], ReportCondition]
"""A built-in check. It may block, and never raises."""


class Program(Protocol):
    """The interface of the operator's program that checks a host's health."""

    def begin(self, then: Callable[[str], None]) -> None:
        """Start a run. Once it has ended, `then` is called on the loop with what is wrong; empty if nothing is."""

    def kill(self) -> None:
        """End the run with all its processes, if there is one. `then` is still called, unless they cannot be killed."""


class Background(Protocol):
    """The interface of a function that runs blocking work off the event loop."""

    def __call__[T](self, work: Callable[[], T], then: Callable[[T], None]) -> None:
        """Call `work` apart from the loop, and `then` with its result on the loop."""


class HealthCheck(msgspec.Struct, frozen=True):
    """The operator's health check of a host: its program, and its settings under their names in the agent's
    settings.
    """

    program: Program
    interval_ms: int
    timeout_ms: int


class Meter(msgspec.Struct, frozen=True):
    """A measurement of the host that is taken periodically and sent to the agent. `measure` may block, and never
    raises.
    """

    measure: Callable[[], Message]
    interval_us: int


class HealthPort:
    """The port (I/O adapter) that periodically checks and measures an agent's host. It runs `meters`, `health_check`,
    `checks` and `count_gpus`. The last two run once in the constructor, which may block, so that the agent knows their
    results before it registers.
    """

    def __init__(
        self,
        background: Background,
        health_check: HealthCheck | None = None,
        checks: Sequence[Check] = (),
        count_gpus: Callable[[], GpusCounted] | None = None,
        meters: Sequence[Meter] = (),
    ) -> None:
        self._meters = meters
        self._background = background
        self._health_check = health_check
        self._checks = checks
        self._running_checks: set[Check] = set()
        self._count_gpus = count_gpus
        self._is_closed = False

        first = [check() for check in checks]
        if health_check is not None:
            first.append(NOT_CHECKED_YET)
        self._conditions = {condition.kind: condition for condition in first if condition.text}
        #: The timer of the time limit, while the program runs and has not exceeded that limit.
        self._time_limit: TimerHandle | None = None

        self._gpus = None if count_gpus is None else count_gpus()
        self._asked_number = 0
        self._is_counting = False

    def findings(self) -> tuple[ReportCondition | GpusCounted, ...]:
        """Return what is known now, for an agent that starts: `AgentSettings.findings`."""
        gpus = () if self._gpus is None else (self._gpus,)
        return (*self._conditions.values(), *gpus)

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        if self._health_check is not None:
            self._run_program(self._health_check)
        if self._checks:
            self._later(BUILT_IN_INTERVAL_US, self._check_regularly)
        if self._count_gpus is not None:
            self._later(BUILT_IN_INTERVAL_US, self._count_regularly)
        for meter in self._meters:
            self._later(0, partial(self._measure, meter))

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, CountGpus) and may_send(ACCEPTS, principal, message):
            self._asked_number = message.number
            self._count()
        elif isinstance(message, CheckHost) and may_send(ACCEPTS, principal, message):
            self._run_checks()
        else:
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        self._is_closed = True
        if self._health_check is not None:
            self._health_check.program.kill()

    def _later(self, delay_us: int, call: Callable[[], None]) -> TimerHandle:
        return self._outlet.call_later(delay_us, lambda: None if self._is_closed else call())

    def _report(self, condition: ReportCondition) -> None:
        before = self._conditions.pop(condition.kind, None)
        if condition.text:
            self._conditions[condition.kind] = condition
        if condition != before and (before or condition.text):
            self._outlet.send(AGENT, condition)

    # -- the operator's program -------------------------------------------------------------------------------------

    def _run_program(self, check: HealthCheck) -> None:
        self._time_limit = self._later(check.timeout_ms * 1_000, partial(self._on_time_limit, check))
        check.program.begin(partial(self._on_program_ended, check))

    def _on_time_limit(self, check: HealthCheck) -> None:
        """Report at once: a process that waits for a dead device or file system may never end."""
        self._time_limit = None
        check.program.kill()
        self._report_health(f"the health check has not ended within {exact_text(check.timeout_ms)}")

    def _on_program_ended(self, check: HealthCheck, problem: str) -> None:
        if self._is_closed:
            return

        if self._time_limit is not None:
            self._time_limit.cancel()
            self._time_limit = None
            self._report_health(problem)
        self._later(check.interval_ms * 1_000, partial(self._run_program, check))

    def _report_health(self, problem: str) -> None:
        # In this order, so that a sick host is not open in between.
        self._report(ReportCondition(HEALTH_CHECK, problem, blocks_launches=True))
        self._report(ReportCondition(UNCHECKED))

    # -- built-in checks --------------------------------------------------------------------------------------------

    def _check_regularly(self) -> None:
        self._run_checks()
        self._later(BUILT_IN_INTERVAL_US, self._check_regularly)

    def _run_checks(self) -> None:
        for check in self._checks:
            if check not in self._running_checks:
                self._running_checks.add(check)
                self._background(check, partial(self._on_checked, check))

    def _on_checked(self, check: Check, condition: ReportCondition) -> None:
        self._running_checks.remove(check)
        if not self._is_closed:
            self._report(condition)

    def _count_regularly(self) -> None:
        self._count()
        self._later(BUILT_IN_INTERVAL_US, self._count_regularly)

    def _count(self) -> None:
        if self._count_gpus is not None and not self._is_counting:
            self._is_counting = True
            self._background(self._count_gpus, partial(self._on_counted, self._asked_number))

    def _on_counted(self, number: int, gpus: GpusCounted) -> None:
        if self._is_closed:
            return

        self._is_counting = False
        self._gpus = gpus
        self._outlet.send(AGENT, replace(gpus, number=number))
        if number != self._asked_number:
            self._count()

    # -- measurements -----------------------------------------------------------------------------------------------

    def _measure(self, meter: Meter) -> None:
        self._background(meter.measure, partial(self._on_measured, meter))

    def _on_measured(self, meter: Meter, measurement: Message) -> None:
        if not self._is_closed:
            self._outlet.send(AGENT, measurement)
            self._later(meter.interval_us, partial(self._measure, meter))
