"""A real client with few descriptors asks many hosts, which are one listener under many addresses."""

import asyncio
import sys
from typing import Any

import pytest

from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.transport.descriptors import PER_LINK
from mesos_actor.transport.zmq import ZmqTransport

pytestmark = pytest.mark.slow

CLIENT = """
import asyncio, resource, sys, time
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.clients import Query
from mesos_actor.protocol.messages.containers import ReadFile
from mesos_actor.protocol.messages.exec_sessions import ReadExec
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.fan_out import fan_out

port, kind, hard = sys.argv[1:]
resource.setrlimit(resource.RLIMIT_NOFILE, (256, int(hard)))

async def main():
    async with Client(["tcp://127.0.0.1:1/master"], None) as client:
        async def ask(number):
            request = ReadExec(new_id(), "s", 0) if kind == "session" else Query(new_id(), "usage")
            if kind == "held":
                request = ReadFile("c", "f", "stdout", 0, 1, new_id(), wait_ms=30_000)
            if kind == "blocked" and number == 0:
                asyncio.get_running_loop().call_soon(time.sleep, 4.1)
            host = f"tcp://127.0.1.{1 + number % 150}:{port}/agent"
            return await client.ask(host, request, request.operation_id, 4 if kind == "blocked" else 60) is not None
        try:
            print(sum(await fan_out(range(300), ask)), "answers")
        except MesosActorError as error:
            print(error)

asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("kind", "hard_limit", "said"),
    [
        ("question", 256, "300 answers"),
        ("blocked", 256, "300 answers"),
        ("session", 1_024, "300 answers"),
        ("session", 256, "only 256 files open"),
    ],
)
def test_a_local_limit_is_never_blamed_on_a_host(kind: str, hard_limit: int, said: str) -> None:
    assert said in ask_hosts(kind, hard_limit, [])


def test_no_silent_host_keeps_a_link_for_long_while_others_wait_for_one() -> None:
    reads: list[Any] = []
    assert "300 answers" in ask_hosts("held", 256, reads)

    # Only as many hosts as there are links come before the first that waits, and after the last.
    long_waits = sum(read.wait_ms > 1_000 for read in reads)
    assert 0 < long_waits <= 2 * 2 * (256 // PER_LINK)


def ask_hosts(kind: str, hard_limit: int, requests: list[Any]) -> str:
    """Return what the client prints, and append its requests to the list."""

    async def serve() -> str:
        def answer(actor: str, sender: Address, _principal: str, cause: str, message: Any) -> None:
            requests.append(message)
            hosts.send(sender, actor, cause, QueryResult(message.operation_id, (), ""))
            hosts.flush()

        hosts = ZmqTransport(
            security=None, on_deliver=answer, on_link_lost=lambda _: None, listen="tcp://0.0.0.0:0", advertise_host="h"
        )
        try:
            words = ("-c", CLIENT, hosts.node.rpartition(":")[2], kind, str(hard_limit))
            client = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=asyncio.subprocess.PIPE)
            return (await client.communicate())[0].decode()
        finally:
            hosts.close()

    return asyncio.run(serve())
