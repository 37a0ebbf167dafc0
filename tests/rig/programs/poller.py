"""`poller.py SECONDS` asks for the user's tasks in many loops at once, and prints the number of answers.

The file `polls` appears with the first answer.
"""

import asyncio
import sys
import time
from pathlib import Path

from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection

LOOPS = 50
TIMEOUT_S = 60
"""Her own questions may wait."""


async def poll(client: Client, until_s: float) -> int:
    answers = 0
    while time.monotonic() < until_s:
        await client.query("tasks")
        answers += 1
    return answers


async def poll_in_all_loops(client: Client) -> int:
    await client.query("tasks")
    Path("polls").touch()
    until_s = time.monotonic() + float(sys.argv[1])
    return sum(await asyncio.gather(*(poll(client, until_s) for _ in range(LOOPS))))


if __name__ == "__main__":
    print(Connection(timeout_s=TIMEOUT_S).call(poll_in_all_loops))
