"""Simulated pulls of container images, which follow the real rule for an unavailable source (protocol/fetching.py).

An image's name says how its pull goes, as `sim-task` says it for a command. Any other image is on every host.

    sim-pull:90             takes 90 seconds
    sim-pull:90-away-200    half-way, the registry is away for 200 seconds
    sim-pull:90-damaged     in the end, a digest proves wrong
"""

import re
from collections.abc import Callable
from functools import partial

import msgspec

from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.fetching import FetchReport, Progress
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer, ReportSlowStarts, SlowContainer

STEP_S = 3
"""The interval at which a simulated pull advances."""
BYTES_PER_S = 1 << 20
"""The download rate of a simulated pull."""
_SCRIPT = re.compile(r"sim-pull:(?P<seconds>\d+)(?:-away-(?P<away>\d+))?(?P<damaged>-damaged)?")


class FakeWait(msgspec.Struct):
    """The record of one simulated launch's wait for its container image, for the ledger. Its times are true ones."""

    launch: LaunchContainer
    start_us: int
    advanced_us: int
    """When the pull has begun, or last got a byte."""
    seen_us: int
    """When the wait has ended, or last went on."""
    is_killed: bool = False
    is_given_up: bool = False


class HostImages(msgspec.Struct):
    """The state of a simulated host's image pulls that survives while its agent is down."""

    stored: set[str] = set()
    waits: list[FakeWait] = []


class _Waiter(msgspec.Struct):
    wait: FakeWait
    since_us: int
    then: Callable[[str], None]


class _Pull:
    def __init__(self, image: str, now_us: int) -> None:
        script = _SCRIPT.fullmatch(image)
        assert script is not None
        self._is_damaged = bool(script["damaged"])
        self._outage_left_s = int(script["away"] or 0)
        self._done_bytes = 0
        self._age_s = 0

        stall_timeout_s = ContainerSettings().fetcher_stall_timeout_ms / 1_000
        self.progress = Progress(f"pulling the image {image}", stall_timeout_s, lambda: self._age_s)
        self.progress.total_bytes = int(script["seconds"]) * BYTES_PER_S
        self.advanced_us = now_us
        self.waiters: dict[ContainerId, _Waiter] = {}

    @property
    def has_all_bytes(self) -> bool:
        return self._done_bytes >= self.progress.total_bytes

    def step(self, now_us: int) -> str:
        """Let STEP_S pass. Returns why the pull has failed; empty if it has not."""
        self._age_s += STEP_S
        if self._outage_left_s > 0 and 2 * self._done_bytes >= self.progress.total_bytes:
            self._outage_left_s -= STEP_S
            return self.progress.record_error("the registry cannot be reached")

        self._done_bytes += STEP_S * BYTES_PER_S
        self.progress.count(self._done_bytes)
        self.advanced_us = now_us
        return "a layer has a wrong digest" if self.has_all_bytes and self._is_damaged else ""


class FakePulls:
    """The simulated image pulls of one agent process. `later` sets a timer, and `send` sends to the agent."""

    def __init__(
        self,
        images: HostImages,
        true_us: Callable[[], int],
        later: Callable[[int, Callable[[], None]], None],
        send: Callable[[ReportSlowStarts], None],
    ) -> None:
        self._images = images
        self._true_us = true_us
        self._later = later
        self._send = send
        self._running: dict[str, _Pull] = {}

    def lacks(self, image: str) -> bool:
        return bool(image and image not in self._images.stored and _SCRIPT.fullmatch(image))

    def wait(self, launch: LaunchContainer, now_us: int, then: Callable[[str], None]) -> FetchReport:
        """Call `then` with the pull's error, if any, unless the launch waits already. Returns the progress."""
        image = launch.command.image
        if image not in self._running:
            self._running[image] = _Pull(image, self._true_us())
            self._later(STEP_S * 1_000_000, partial(self._step, image))

        pull = self._running[image]
        if launch.container_id not in pull.waiters:
            wait = FakeWait(launch, self._true_us(), pull.advanced_us, self._true_us())
            self._images.waits.append(wait)
            pull.waiters[launch.container_id] = _Waiter(wait, now_us, then)
        return pull.progress.report()

    def kill(self, container_id: ContainerId) -> None:
        """End the container's wait, if it has one."""
        for pull in self._running.values():
            if waiter := pull.waiters.pop(container_id, None):
                waiter.wait.is_killed = True
                waiter.wait.seen_us = self._true_us()

    def _step(self, image: str) -> None:
        pull = self._running[image]
        error = pull.step(self._true_us())
        for waiter in pull.waiters.values():
            waiter.wait.seen_us = self._true_us()
            waiter.wait.advanced_us = pull.advanced_us
            waiter.wait.is_given_up = bool(error) and not pull.has_all_bytes

        if pull.has_all_bytes and not error:
            self._images.stored.add(image)
        if pull.has_all_bytes or error or not pull.waiters:
            del self._running[image]
            for waiter in pull.waiters.values():
                waiter.then(error)
        else:
            self._later(STEP_S * 1_000_000, partial(self._step, image))
        self._report()

    def _report(self) -> None:
        slow = []
        for pull in self._running.values():
            state, text = pull.progress.report()
            slow += [SlowContainer(name, text, waiter.since_us, state) for name, waiter in pull.waiters.items()]
        self._send(ReportSlowStarts("launcher", tuple(slow)))
