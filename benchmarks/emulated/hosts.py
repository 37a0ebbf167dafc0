"""One process of a fleet: python -m benchmarks.emulated.hosts FIRST COUNT LEDGER_FILE

The first line of its input is an invitation's token. To each further line, a term's number, it answers how many of its
hosts are connected to the leader of that term or a later one.
"""

import asyncio
import gc
import os
import resource
import sys
from functools import partial
from typing import TextIO

import zmq
from msgspec.structs import replace

import mesos_actor
from benchmarks.emulated.links import LightTransport
from benchmarks.emulated.machine import PORTS, MachinePort
from mesos_actor.actors.agent import Agent
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.features.agent_extensions import AGENT_EXTENSIONS
from mesos_actor.features.curves.sampler import CurveSampler
from mesos_actor.protocol.ids import Node, node_of
from mesos_actor.protocol.messages.access import Join
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.config_values import master_addresses
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop import Runtime
from mesos_actor.runtime.store import MemoryStore
from mesos_actor.transport.invitations import Token

CPUS = (8, 16, 16, 32, 32)
"""Of the five kinds of hosts. The last kind has GPUs."""
RACK_HOSTS = 40
DEBUG_EVERY = 50
"""One host in so many is in the partition `debug`, and the others are in `batch`."""
JOINING_AT_ONCE = 10
JOIN_S = 300


def cpus_of(number: int) -> int:
    return CPUS[number % len(CPUS)]


def settings_of(number: int, token: Token) -> AgentSettings:
    """Equal machines differ by a few MiB of memory and disk, as real ones do."""
    cpus = cpus_of(number)
    resources = f"cpus:{cpus};mem:{cpus * 4_000 - number % 7};disk:{900_000 - number};ports:[31000-32000]"
    if number % len(CPUS) == len(CPUS) - 1:
        resources += ";gpus:4"

    rack = number // RACK_HOSTS
    partition = "batch" if number % DEBUG_EVERY else "debug"
    return AgentSettings(
        hostname=f"host{number}",
        masters=tuple(master_addresses(token.masters)),
        resources=Resources.parse(resources),
        attributes=Attributes.parse(f"rack:r{rack:02};zone:z{rack % 3};partition:{partition};features:gen{rack % 2}"),
        version=mesos_actor.__version__,
        isolation="cgroups",
        has_keys=True,
        boot_id=f"boot{number}",
    )


async def start_host(number: int, token: Token, invited: Client, ledger: TextIO) -> Agent:
    """Join with a new key, and start the agent."""
    settings = settings_of(number, token)
    public, secret = zmq.curve_keypair()
    await invited.request(Join(new_id(), public.decode(), settings.hostname))

    node = Node(f"tcp://127.1.{number // 250}.{number % 250 + 1}:5051")
    keys = replace(token.keys, public=public, secret=secret)
    transport = partial(LightTransport, node, keys, list(map(node_of, settings.masters)))
    runtime = Runtime(transport=transport, store=MemoryStore(), log=Log(level="error"))
    for name in PORTS:
        runtime.add_port(name, MachinePort(ledger))

    # Usage curves cost the masters nothing, but thousands of samplers would take all the CPU of the emulation.
    agent = Agent(settings, [extension for extension in AGENT_EXTENSIONS if extension is not CurveSampler])
    runtime.spawn("agent", lambda: agent, durable=True)
    await runtime.start()
    return agent


async def serve(numbers: range, token: Token, ledger: TextIO) -> None:
    agents: list[Agent] = []
    async with Client(master_addresses(token.masters), token.keys, timeout_s=JOIN_S) as invited:
        for first in range(0, len(numbers), JOINING_AT_ONCE):
            part = numbers[first : first + JOINING_AT_ONCE]
            agents += await asyncio.gather(*(start_host(number, token, invited, ledger) for number in part))

    while line := await asyncio.to_thread(sys.stdin.readline):
        terms = [agent.registration.term for agent in agents if agent.registration.connected]
        print(sum(term >= int(line) for term in terms), flush=True)
    os._exit(0)  # as in a power cut: thousands of orderly ends would take long


def main() -> None:
    first, count, ledger_file = sys.argv[1:]
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    zmq.Context.instance().set(zmq.MAX_SOCKETS, 30 * int(count))
    gc.set_threshold(100_000, 20, 100)  # frequent collections would cost more than the agents
    with open(ledger_file, "a", buffering=1) as ledger:
        asyncio.run(serve(range(int(first), int(first) + int(count)), Token.parse(input()), ledger))


if __name__ == "__main__":
    main()
