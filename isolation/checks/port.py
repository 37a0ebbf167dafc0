"""The port `checks`: runs each check's probes at their interval, and times them out.

A probe is a generator that never blocks. Probes start and are polled in batches, because waking the process costs more
than a probe does. A timeout counts only the planned waits, so a stalled agent fails no task.
"""

import traceback
from collections.abc import Callable, Generator, Mapping
from contextlib import closing
from typing import NamedTuple, Protocol

from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.ids import Address, ContainerId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import LISTENERS, ProbeResult, SampleTask, StartCheck, StopChecks
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send

ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys((StartCheck, StopChecks), Sender.PORT)
"""The messages that this port accepts, and who may send each."""
MIN_POLL_MS = 10
"""The shortest wait between two polls of a running probe."""
BATCH_MS = 100
"""The interval at whose multiples probes start, which is also the longest wait between two polls."""
LONG_BATCH_MS = 250
"""The interval that replaces BATCH_MS for pauses of at least four times this length."""
MAX_WAIT_MS = 60_000
"""The longest single wait of a check. Longer pauses are divided, because a stopped check stays in its batch until the
batch is due.
"""
LISTENER_PAUSES_MS = (500, 500, 1_000, 1_000, 2_000, 5_000, 10_000, 10_000, 30_000, 60_000, 180_000, 600_000)
"""The pauses between the attempts to find a task's listening port. Reading the kernel's table of sockets takes
milliseconds, and some ports are never bound.
"""

type Outcome = tuple[int | None, str]
"""The outcome of a probe: the `code` and `text` of a ProbeResult."""
type Probe = Generator[bool, None, Outcome]
"""A running probe: a generator that yields True while it waits for the task, and False while it waits for the agent's
own preparations.
"""


class OnlyLoopback(NamedTuple):
    """The outcome of a probe that has reached its task only on the loopback address."""

    code: int | None
    text: str


class Prober(Protocol):
    """The interface of an object that runs the probes of one check of a task."""

    def probe(self) -> Probe:
        """Run one probe. Raises Unavailable if the agent lacks the means, which does not count against the task."""
        ...

    def close(self) -> None:
        """Release the resources that the probes share."""


class ChecksPort(BasePort):
    """The port (I/O adapter) that runs the probes of tasks' checks at their intervals. `make_prober` is called once for
    each check.
    """

    def __init__(self, make_prober: Callable[[StartCheck], Prober]) -> None:
        self._make_prober = make_prober
        #: Container -> purpose -> a generator that yields the milliseconds until its next step.
        self.checks: dict[ContainerId, dict[str, Generator[int]]] = {}
        self._batches: dict[int, list[Generator[int]]] = {}

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, StopChecks):
            self._stop(message.container_id)
        elif isinstance(message, StartCheck):
            checks = self.checks.setdefault(message.launch.container_id, {})
            if message.purpose not in checks:
                checks[message.purpose] = self._steps_of(sender, message)
                self._step([checks[message.purpose]])

    def _steps_of(self, agent: Address, request: StartCheck) -> Generator[int]:
        if request.sample is not None:
            return self._sample(agent, request, request.sample)
        if request.purpose == LISTENERS:
            return self._await_listener(agent, request)
        return self._run(agent, request)

    def _step(self, batch: list[Generator[int]]) -> None:
        waits = [(check, self._next_wait_ms(check)) for check in batch]
        now_ms = self._outlet.now_us() // 1_000
        for check, wait_ms in waits:
            if wait_ms is not None:
                if wait_ms >= 4 * LONG_BATCH_MS:
                    grid_ms = LONG_BATCH_MS
                elif wait_ms >= BATCH_MS:
                    grid_ms = BATCH_MS
                else:
                    grid_ms = 1
                self._batch_at((now_ms + wait_ms + grid_ms // 2) // grid_ms * grid_ms, now_ms).append(check)

    def _next_wait_ms(self, check: Generator[int]) -> int | None:
        try:
            return next(check, None)
        except Exception:  # noqa: BLE001 - a bug in one check must not end the others of its batch
            self._outlet.log("check_crashed", "error", traceback=traceback.format_exc())
            return None

    def _batch_at(self, due_ms: int, now_ms: int) -> list[Generator[int]]:
        if due_ms not in self._batches:
            self._batches[due_ms] = []
            self._outlet.call_later((due_ms - now_ms) * 1_000, lambda: self._step(self._batches.pop(due_ms)))
        return self._batches[due_ms]

    def _run(self, agent: Address, request: StartCheck) -> Generator[int]:
        check = request.check
        container_id = request.launch.container_id
        last_code = None
        last_problem = ""
        interval_ms = request.start_interval_ms or check.interval_ms
        yield from _pause(check.delay_ms)
        with closing(self._make_prober(request)) as prober:
            while True:
                try:
                    outcome = yield from _timed(prober.probe(), check.timeout_ms)
                except Unavailable as error:
                    if str(error) != last_problem:
                        self._outlet.log("probe_skipped", "warning", container=container_id, text=str(error))
                    last_problem = str(error)
                else:
                    code, text = outcome
                    is_on_loopback = isinstance(outcome, OnlyLoopback)
                    if code != last_code or not check.passes(code):
                        self._outlet.send(agent, ProbeResult(container_id, request.purpose, code, text, is_on_loopback))
                    last_code = code
                    last_problem = ""
                    if check.passes(code):
                        interval_ms = check.interval_ms
                yield from _pause(interval_ms)

    def _await_listener(self, agent: Address, request: StartCheck) -> Generator[int]:
        """Probe until something listens, and report that only if clients cannot reach it."""
        container_id = request.launch.container_id
        with closing(self._make_prober(request)) as prober:
            for pause_ms in LISTENER_PAUSES_MS:
                yield from _pause(pause_ms)
                try:
                    code, text = yield from _timed(prober.probe(), request.check.timeout_ms)
                except Unavailable as error:
                    self._outlet.log("probe_skipped", "info", container=container_id, text=str(error))
                    continue

                if code:
                    self._outlet.send(agent, ProbeResult(container_id, LISTENERS, code, text))
                if code is not None:
                    return

    def _sample(self, agent: Address, request: StartCheck, sample: SampleTask) -> Generator[int]:
        """Probe once. A task without checks gets no StopChecks, so this leaves nothing behind."""
        try:
            with closing(self._make_prober(request)) as prober:
                value_milli, error = yield from _timed(prober.probe(), request.check.timeout_ms)
            self._outlet.send(agent, sample.answer(value_milli, error))
        except Unavailable as problem:
            self._outlet.send(agent, sample.answer(None, str(problem)))
        finally:
            checks = self.checks.get(sample.container_id, {})
            checks.pop(request.purpose, None)
            if not checks:
                self.checks.pop(sample.container_id, None)

    def _stop(self, container_id: ContainerId) -> None:
        for check in self.checks.pop(container_id, {}).values():
            check.close()

    def close(self) -> None:
        """End all checks. The port stays usable."""
        for container_id in list(self.checks):
            self._stop(container_id)


def _pause(total_ms: int) -> Generator[int]:
    for left_ms in range(total_ms, 0, -MAX_WAIT_MS):
        yield min(left_ms, MAX_WAIT_MS)


def _timed(probe: Probe, timeout_ms: int) -> Generator[int, None, Outcome]:
    waited_ms = counted_ms = 0
    try:
        while True:
            counts = next(probe)
            if 0 < timeout_ms <= counted_ms:
                return None, f"timed out after {timeout_ms} ms"
            wait_ms = min(max(MIN_POLL_MS, waited_ms // 2), BATCH_MS)
            waited_ms += wait_ms
            counted_ms += wait_ms * counts
            yield wait_ms
    except StopIteration as end:
        outcome: Outcome = end.value
        return outcome
    finally:
        probe.close()
