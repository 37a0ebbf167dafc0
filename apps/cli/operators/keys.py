"""The `keys` commands, which change a master's key directory."""

from __future__ import annotations

import asyncio
import itertools
from pathlib import Path
from typing import Annotated

import typer
import zmq
from msgspec.structs import replace

from ....protocol.ids import Node, address, node_of
from ....runtime.credentials import credentials
from ....transport import key_files
from ....transport.key_ring import Handshake, KeyRing
from ....transport.routes import Routes, relay_pass
from ....transport.security import Keys, user_key_dir
from ....transport.settings import TransportSettings
from ....transport.zmq_sockets import Dialled
from ..options import CLUSTER, Group, KeyDir, SecureConnection
from ..output import fail

PROBES_AT_ONCE = 100
MAX_LISTED = 20


def _directory(key_dir: str | Path | None) -> Path:
    return Path(key_dir).expanduser() if key_dir else user_key_dir()


def rotate(key_dir: KeyDir = "") -> None:
    """Make a new cluster key. The previous one stays valid until `keys retire`."""
    key_files.rotate(directory := _directory(key_dir))
    has_agents = key_files.master_keys(directory).agents_public is not None
    agents = "   Then copy agents.key to the agents that have their own keys.\n" if has_agents else ""
    print(
        f"{directory} has a new cluster key, and the previous one is still valid. Next:\n"
        "1. Copy the directory to all hosts that have cluster.key, and cluster.pub to other hosts and to clients.\n"
        f"{agents}2. Run: mesos-actor keys retire"
    )


def retire(
    force: Annotated[bool, typer.Option("--force", help="Do not ask the cluster what still needs that key.")] = False,
    cluster: SecureConnection = CLUSTER,
) -> None:
    """End a rotation: make the previous cluster key invalid, unless a process or a secret still needs it."""
    keys = key_files.master_keys(directory := _directory(cluster.key_dir))
    if keys.previous_public is None:
        fail("there is no previous key; a rotation begins with: mesos-actor keys rotate")
    if not force:
        agents = [row["address"] for row in cluster.query("agents", {"state": "active"})]
        of_masters = list(map(node_of, credentials(cluster.masters, cluster.key_dir)[0]))
        nodes = list(dict.fromkeys((*of_masters, *map(node_of, agents))))
        routes = Routes([address(node, "master") for node in of_masters], relay_pass(keys))
        old, silent = asyncio.run(_without_new_key(nodes, keys, routes, cluster.timeout_s))
        if old:
            fail(f"{len(old)} processes do not know the new key yet; copy the files to {', '.join(old[:MAX_LISTED])}")
        if down := ", ".join(node for node in of_masters if node in silent):
            fail(
                f"the master {down} would go on admitting the previous key; start it with the new files, or use --force"
            )
        if secrets := cluster.query("secrets", {"key": "previous"}):
            fail(f"{len(secrets)} secrets are not encrypted with the new key yet; try again in a moment")
    key_files.retire(directory)
    print(
        f"the previous key is retired; copy {directory / 'cluster.pub'} to the masters, then to agents and clients, "
        "and delete previous.key there"
    )


async def _without_new_key(
    nodes: list[Node], keys: Keys, routes: Routes, timeout_s: float
) -> tuple[list[Node], set[Node]]:
    """The nodes that refuse the cluster's new key or listen with the previous `agents.key`, and the silent ones."""
    usable, silent = replace(keys, previous_agents_public=None), set[Node]()
    loop, room, ring = asyncio.get_running_loop(), asyncio.Semaphore(PROBES_AT_ONCE), KeyRing(usable, print)

    numbers = itertools.count()

    async def outcome(node: Node, way: Handshake) -> int | None:
        events: asyncio.Queue[int] = asyncio.Queue()
        settings, number = TransportSettings(), next(numbers)
        if (via := await routes.find(node)) is None:
            return None
        dialled = Dialled(
            context, loop, node, via, way, settings, number, lambda _, one: events.put_nowait(one), _discard
        )
        try:
            async with asyncio.timeout(timeout_s):
                while (event := await events.get()) in (zmq.EVENT_CONNECTED, zmq.EVENT_CONNECT_RETRIED):
                    pass
            return event
        except TimeoutError:
            return None
        finally:
            dialled.close(0)

    async def refuses(node: Node) -> bool:
        async with room:
            for way in ring.handshakes(node, may_be_agent=True):
                event = await outcome(node, way._replace(public=keys.public, secret=keys.secret))
                if event is None:
                    silent.add(node)
                    print(f"{node} does not answer; it needs the new files before it starts again")
                if event in (None, zmq.EVENT_HANDSHAKE_SUCCEEDED):
                    return False
            return True

    def _discard(dialled: Dialled) -> None:
        if not dialled.socket.closed:
            dialled.socket.getsockopt(zmq.EVENTS)  # resets the descriptor

    with zmq.Context() as context:
        found = await asyncio.gather(*(refuses(node) for node in nodes))
    return [node for node, is_old in zip(nodes, found, strict=True) if is_old], silent


def agent(
    host: Annotated[str, typer.Argument(metavar="HOST", help="The IP address or name that the agent advertises.")],
    directory: Annotated[Path, typer.Argument(metavar="DIRECTORY", help="The agent's new key directory.")],
    key_dir: KeyDir = "",
) -> None:
    """Make a key directory for one host's agent, which then needs no cluster.key."""
    key_files.create_agent_key(own := _directory(key_dir), host, directory.expanduser())
    print(
        f"{directory} is the --key-dir for the agent on {host}; move it there. Copy {own}/authorized/{host}.agent "
        "to the masters. After the first such key, also copy agents.key to the hosts that have cluster.key, and then "
        "cluster.pub to all hosts and clients"
    )


def master(
    host: Annotated[str, typer.Argument(metavar="HOST", help="The IP address or name in the list of masters.")],
    directory: Annotated[Path, typer.Argument(metavar="DIRECTORY", help="The master's new key directory.")],
    key_dir: KeyDir = "",
) -> None:
    """Make a key directory for one master, which then needs no cluster.key."""
    key_files.create_master_key(own := _directory(key_dir), host, directory.expanduser())
    print(
        f"{directory} is the --key-dir for the master on {host}. After the last such key, copy {own / 'cluster.pub'} "
        "into these directories and to all hosts and clients; then move each directory to its master"
    )


def revoke(
    host: Annotated[str, typer.Argument(metavar="HOST", help="As given to `keys master` or `keys agent`.")],
    key_dir: KeyDir = "",
) -> None:
    """Withdraw the own keys of one host's master and agent."""
    for name in key_files.revoke(own := _directory(key_dir), host):
        if name == "cluster.pub":
            print(f"copy {own / name} to all hosts and clients. If the key was stolen, also change the secrets")
        else:
            print(f"{own / name} is deleted; delete it wherever it was copied")


keys = Group("Rotate the cluster's key, and make keys for masters and agents.", rotate, retire, master, agent, revoke)
