"""Writes and reads role weights through any master, and checks the history for linearizability.

`registers.py MASTERS KEY_DIR STOP_FILE HISTORY_FILE` works until the stop file exists.
"""

import asyncio
import random
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Literal

import msgspec

from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.protocol.messages.registry import WeightRecord
from mesos_actor.raft.backup import decode_backup
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.registry_client import read_registry
from mesos_actor.runtime.credentials import credentials
from mesos_actor.simulation.linearizability import Call, TooHard, contradiction

TIMEOUT_S = 4.0
ROLES = 3
LAST_READ_S = 90


class Op(msgspec.Struct, frozen=True):
    """One write or read of a role's weight, with monotonic times. Failed reads are not recorded. A write is `fail` if
    it can never take effect, and `unknown` if it may have or still may."""

    kind: Literal["write", "read"]
    role: str
    value: int
    start_s: float
    end_s: float
    outcome: Literal["ok", "fail", "unknown"] = "ok"


class Weights:
    """Runs one writer of increasing values per role, and one reader of all roles. Requests go to any master."""

    def __init__(self, masters: str, key_dir: str, roles: int, rng: random.Random) -> None:
        self.addresses, self.keys = credentials(masters, key_dir, insecure=False)
        self.roles = [f"w{number}" for number in range(roles)]
        self.rng = rng
        self.history: list[Op] = []
        self.tasks: list[asyncio.Task[None]] = []
        self.clients: list[Client] = []
        self.over = False

    async def __aenter__(self) -> Weights:
        for first in self.addresses:
            client = Client((first, *(address for address in self.addresses if address != first)), self.keys, TIMEOUT_S)
            self.clients.append(await client.__aenter__())
        self.tasks = [asyncio.create_task(self.write(role)) for role in self.roles]
        self.tasks.append(asyncio.create_task(self.read()))
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.finish()
        for client in self.clients:
            await client.__aexit__(None, None, None)

    async def finish(self) -> None:
        """Start no new requests and wait for those in flight. Cancelling would leave their outcome open."""
        self.over = True
        await asyncio.gather(*self.tasks)

    async def write(self, role: str) -> None:
        value = 0
        while not self.over:
            value += 1
            start_s = time.monotonic()
            outcome: Literal["ok", "fail", "unknown"]
            try:
                await self.rng.choice(self.clients).request(SetRoleWeight(new_id(), Role(role), value))
                outcome = "ok"
            except MesosActorError as error:
                # A validation error is final; after a timeout or without a leader the outcome is unknown.
                outcome = "fail" if "must be" in str(error) else "unknown"
            self.history.append(Op("write", role, value, start_s, time.monotonic(), outcome))
            await asyncio.sleep(self.rng.random() * 0.1)

    async def read(self) -> None:
        while not self.over:
            await self.read_once(self.rng.choice(self.clients))
            await asyncio.sleep(self.rng.random() * 0.1)

    async def read_once(self, client: Client) -> bool:
        """Read all roles. Returns whether there was a reply."""
        start_s = time.monotonic()
        try:
            text = await read_registry(client)
        except MesosActorError:
            return False
        end_s = time.monotonic()
        weights = {r.role: r.weight_milli for r in decode_backup(text.data).records if isinstance(r, WeightRecord)}
        self.history += (Op("read", role, weights.get(Role(role), 0), start_s, end_s) for role in self.roles)
        return True


def register_errors(history: Sequence[Op]) -> list[str]:
    """Return a linearizability violation for each role that has one. A role's initial value is 0."""
    errors = []
    for role in sorted({op.role for op in history}):
        calls = [_call(op) for op in history if op.role == role and op.outcome != "fail"]
        try:
            problem = contradiction(calls, initial=0)
        except TooHard as error:
            problem = f"whether its history is one of a register could not be found out: {error}"
        if problem:
            errors.append(f"{role}: {problem}")
    return errors


def _call(op: Op) -> Call:
    ended_us = int(op.end_s * 1e6) if op.outcome == "ok" else None
    return Call(op.kind, op.value, int(op.start_s * 1e6), ended_us, op.role)


async def record_history(masters: str, key_dir: str, is_over: Callable[[], bool]) -> list[Op]:
    async with Weights(masters, key_dir, ROLES, random.Random()) as weights:
        while not is_over():
            await asyncio.sleep(0.2)
        await weights.finish()

        # A lost write shows only in a later read.
        async with asyncio.timeout(LAST_READ_S):
            for client in weights.clients:
                while not await weights.read_once(client):
                    await asyncio.sleep(0.2)
    return weights.history


if __name__ == "__main__":
    operations = asyncio.run(record_history(sys.argv[1], sys.argv[2], Path(sys.argv[3]).exists))
    Path(sys.argv[4]).write_bytes(msgspec.json.encode(operations))
