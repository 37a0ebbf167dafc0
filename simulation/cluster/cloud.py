"""A simulated cloud provider of hosts, which can be slow, can fail, and can list new instances late."""

import random
from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.hosts import CallProvider, Pool, ProviderAnswer
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import BasePort
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.world.world import World

THROTTLED = "Rate exceeded"
"""The error of a call that the simulated provider turns away for now."""
LAUNCH_BURST = 5
"""The launches that a provider with a rate takes at once. EC2 takes 5, and then 2 a second (AWS: "Request throttling
for the Amazon EC2 API").
"""


class Weather(msgspec.Struct):
    """The delays and failure rates of the simulated cloud provider. Shares are from 0 to 1."""

    boot_s: float = 30
    max_call_s: float = 0.5
    max_list_delay_s: float = 0
    """The longest time by which lists lag: a new instance is neither listed nor found by its name, and an ended one is
    still listed. AWS says to allow some minutes ("Eventual consistency in the Amazon EC2 API").
    """
    has_ids: bool = False
    """Whether answers name the instance, as EC2's do. A termination by that id needs no list."""
    launches_per_s: float | None = None
    """If set, launches above this rate are turned away for now, after a burst of `LAUNCH_BURST`."""
    throttled_share: float = 0
    """The share of all calls that are turned away for now, as when other programs use the same account."""
    refused_share: float = 0
    """The share of the calls that fail without any effect."""
    unanswered_share: float = 0
    """The share of the calls that take effect, and still report a failure."""
    dead_share: float = 0
    """The share of the instances that never boot."""
    life_s: float | None = None
    """If set, each instance dies this long after its boot, as with a bad image."""
    capacity: int | None = None
    can_list: bool = True


class Instance(msgspec.Struct, eq=False):
    """A simulated cloud instance, which costs money from `since_us` until `ended_us`."""

    name: str
    cluster_id: str
    pool: Pool
    since_us: int
    listed_from_us: int = 0
    ended_us: int | None = None
    agent: SimAgent | None = None
    is_terminated: bool = False
    """Whether a cluster has asked for its end."""

    def is_listed(self, now_us: int) -> bool:
        lag_us = self.listed_from_us - self.since_us
        return self.listed_from_us <= now_us and (self.ended_us is None or now_us < self.ended_us + lag_us)


class SimCloud:
    """A simulated cloud provider. Like a careless operator's commands, it lists and terminates the instances of any
    cluster.
    """

    def __init__(self, world: World, boot: Callable[[Instance], SimAgent]) -> None:
        self.weather = Weather()
        self.rng = random.Random(0)
        self.instances: list[Instance] = []
        """All instances that have ever been launched."""
        self.running: dict[str, Instance] = {}
        self.listeners: list[Callable[[CallProvider], None]] = []
        """Called just before a launch or a termination takes effect."""
        self.throttled_launches = 0
        """How many launches have been turned away for now."""
        #: The ended instances that a list may still show.
        self._just_ended: list[Instance] = []
        self._throttle_rng = random.Random(1)  # a stream of its own, so that throttling shifts no other choice
        self._tokens: float = LAUNCH_BURST
        self._tokens_us = 0
        self._schedule = world.schedule
        self._boot = boot

    def call(self, call: CallProvider, reply: Callable[[ProviderAnswer], None]) -> None:
        """Start a call to the provider. The call continues if its master dies."""
        left_us = call.deadline_us - self._schedule.now_us
        delay_us = self._draw_us(self.weather.max_call_s)
        if delay_us >= left_us:
            self._schedule.after(max(0, left_us), lambda: reply(call.answer("no answer in time")))
        else:
            self._schedule.after(delay_us, lambda: reply(self._perform(call)))

    def end(self, name: str) -> None:
        """Cut an instance's power, as a termination or the loss of a spot host does."""
        instance = self.running.pop(name)
        instance.ended_us = self._schedule.now_us
        if instance.listed_from_us > instance.since_us:
            self._just_ended.append(instance)
        if instance.agent is not None:
            instance.agent.crash(machine=True)
            instance.agent.host.gone = True

    def _draw_us(self, most_s: float) -> int:
        return round(self.rng.uniform(0, most_s) * SECOND_US)

    def _is_throttled(self, call: CallProvider) -> bool:
        rate = self.weather.launches_per_s
        if self._throttle_rng.random() < self.weather.throttled_share:
            return True
        if rate is None or call.action != "launch":
            return False

        now_us = self._schedule.now_us
        self._tokens = min(LAUNCH_BURST, self._tokens + rate * (now_us - self._tokens_us) / SECOND_US)
        self._tokens_us = now_us
        if self._tokens < 1:
            return True
        self._tokens -= 1
        return False

    def _perform(self, call: CallProvider) -> ProviderAnswer:
        weather = self.weather
        if self._is_throttled(call):
            self.throttled_launches += call.action == "launch"
            return call.answer(THROTTLED, "busy")
        if self.rng.random() < weather.refused_share:
            return call.answer("Request limit exceeded")

        candidates = (*self.running.values(), *self._just_ended)
        listed = tuple(instance.name for instance in candidates if instance.is_listed(self._schedule.now_us))
        if call.action == "list":
            return replace(call.answer(), listed=listed if weather.can_list else None)
        if call.action == "launch" and weather.capacity is not None and len(self.running) >= weather.capacity:
            return call.answer("Insufficient capacity", "refused")

        for listener in self.listeners:
            listener(call)
        is_found = call.action == "launch" or call.host in listed or bool(call.instance_id)
        if call.action == "launch":
            self._launch(call)
        elif is_found and call.host in self.running:
            self.running[call.host].is_terminated = True
            self.end(call.host)

        if self.rng.random() < weather.unanswered_share:
            return call.answer("Connection reset")
        return replace(call.answer(), instance_id=f"i-{call.host}" if is_found and weather.has_ids else "")

    def _launch(self, call: CallProvider) -> None:
        def boot() -> None:
            if instance.ended_us is None:
                instance.agent = self._boot(instance)
                if self.weather.life_s is not None:
                    self._schedule.after(round(self.weather.life_s * SECOND_US), die)

        def die() -> None:
            if instance.ended_us is None:
                self.end(instance.name)

        now_us = self._schedule.now_us
        listed_from_us = now_us + self._draw_us(self.weather.max_list_delay_s)
        instance = Instance(call.host, call.cluster_id, call.pool, now_us, listed_from_us)
        self.instances.append(instance)
        self.running[instance.name] = instance
        if self.rng.random() >= self.weather.dead_share:
            self._schedule.after(round(self.weather.boot_s * SECOND_US), boot)


class FakeProviders(BasePort):
    """A simulated master's port `providers`, which passes calls to the simulated cloud."""

    def __init__(self, cloud: SimCloud) -> None:
        self._cloud = cloud

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        def reply(answer: ProviderAnswer) -> None:
            self._outlet.call_later(0, lambda: self._outlet.send(sender, answer))  # not if the process has died

        if principal == LOCAL and isinstance(message, CallProvider):
            self._cloud.call(message, reply)

    def close(self) -> None:
        """Do nothing: calls in progress continue."""
