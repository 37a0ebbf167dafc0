"""Pauses the requests of a team that takes too much of a gateway's time, by the rules of transport/stalls.py."""

from __future__ import annotations

import time

from mesos_actor.actors.gateway import MasterGateway
from mesos_actor.apps.gateway.fair_queue import FairQueue
from mesos_actor.protocol.ids import Address, Node, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.transport.stalls import Stalls

LONG_STEP_NS = 30_000_000
"""A longer step is a stall. Decoding and converting a call takes much longer than the leader's work on it."""


class TeamMeter:
    """The transport.Meter of a gateway's process. A team pays for its requests and for its frameworks' actors."""

    def __init__(self, gateway: MasterGateway) -> None:
        self._mirror = gateway.feed.mirror
        self._subscribers = gateway.admission.subscribers
        self._stalls = Stalls(LONG_STEP_NS)
        self.queue = FairQueue(team_of=lambda principal: self._mirror.access.timed_team(principal))
        """The queue for the gateway's HTTP server."""

    def has_teams(self) -> bool:
        return self._mirror.access.team_count > 1

    def payer_of(self, to: Address, sender: Address, principal: Principal, message: Message) -> str:
        client = message.principal if isinstance(message, HttpRequest) else self._subscribers.get(to, "")
        return self._mirror.access.timed_team(client)

    def charge(self, node: Node, team: str, cpu_ns: int, elapsed_ns: int) -> None:
        now_us = time.monotonic_ns() // 1_000
        self._stalls.charge(team, cpu_ns, elapsed_ns, now_us)
        if pause_us := self._stalls.pause_us(team, now_us):
            self.queue.pause(team, pause_us / 1e6)
