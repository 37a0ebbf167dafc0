"""The operator of a chaos run: cordons, drains and schedules one host after another while the faults go on."""

from __future__ import annotations

import asyncio
import random
import time
from collections import Counter

from ...protocol.errors import InvalidInput, Unavailable
from ...protocol.messages.clients import Order
from ...protocol.messages.hosts import (
    ChangeMaintenance,
    CordonAgent,
    Drain,
    MachineId,
    MaintenanceWindow,
    UncordonAgent,
)
from ...protocol.messages.values import Unavailability
from ...runtime.client import Client, Row, new_id
from .processes import Trouble

HOLD_S = (0.5, 5.0)
RETRY_S = 0.2
LIMIT_S = 120.0
"""Timeout for a request to be answered, and for a drain to complete."""
DRAINS = (Drain(), Drain(deadline_ms=1_000), Drain(force=True, max_grace_ms=100))


class HostOperator:
    """Changes hosts until `over` is set, and undoes each change. `done` counts the changes."""

    def __init__(self, rng: random.Random, done: Counter[str]) -> None:
        self.rng, self.done = rng, done
        self.over = False
        self.drained: set[str] = set()
        """Ids of the agents on which a drain may have killed tasks."""

    async def run(self, client: Client) -> None:
        """Raises Trouble if a request is refused or never answered, or a drain is forgotten or never completes."""
        while not self.over:
            if not (agents := await self._agents(client, {})):
                continue
            agent, what = self.rng.choice(agents), self.rng.choice(("cordon", "schedule", "drain", "drain"))
            self.done[f"{what} agent"] += 1
            if what == "schedule":
                window = MaintenanceWindow((MachineId(agent["hostname"]),), Unavailability(time.time_ns()))
                await self._order(client, ChangeMaintenance(new_id(), "replace", (window,)))
                continue
            agent_id, drain = agent["agent_id"], self.rng.choice(DRAINS) if what == "drain" else None
            if drain is not None:
                self.drained.add(agent_id)
            await self._order(client, CordonAgent(new_id(), agent_id, "chaos", drain))
            if drain is not None and self.rng.random() < 0.5:
                await self._until_drained(client, agent_id)
            else:
                await asyncio.sleep(self.rng.uniform(*HOLD_S))
            await self._order(client, UncordonAgent(new_id(), agent_id))
            await asyncio.sleep(self.rng.uniform(*HOLD_S))
        await self._order(client, ChangeMaintenance(new_id(), "replace"))

    async def _agents(self, client: Client, match: dict[str, str]) -> list[Row]:
        """Return the matching agents after a pause; none while no master leads."""
        await asyncio.sleep(RETRY_S)
        try:
            return await client.query("agents", match)
        except Unavailable:
            return []

    async def _until_drained(self, client: Client, agent_id: str) -> None:
        deadline = time.monotonic() + LIMIT_S
        while not await self._agents(client, {"agent_id": agent_id, "mode": "drained"}):
            if time.monotonic() > deadline:
                raise Trouble(f"{agent_id} is not drained after {LIMIT_S:g} s")

    async def _order(self, client: Client, message: Order) -> None:
        deadline = time.monotonic() + LIMIT_S
        while True:
            try:
                await client.order(message)
            except (Unavailable, InvalidInput) as error:
                if isinstance(error, InvalidInput) or time.monotonic() > deadline:
                    raise Trouble(f"{message} has failed: {error}") from None
                await asyncio.sleep(RETRY_S)
            else:
                return
