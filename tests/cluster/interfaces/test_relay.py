"""A master's port leads to agents that nobody can connect to, and to the other masters; and to nothing else."""

import asyncio
import contextlib
import os
import select
import socket
from pathlib import Path

import pytest
import zmq

from mesos_actor.features.gateway.shell.port_sharing.relay import Relay, shared_counters
from mesos_actor.features.gateway.shell.port_sharing.relay_requests import RelayRequests
from mesos_actor.transport.routing import socks
from mesos_actor.transport.routing.routes import open_connection, receive, relay_pass, split
from mesos_actor.transport.security import load_keys
from tests.cluster.real_cluster import Cluster, until
from tests.cluster.real_masters import Masters

HIDDEN = {"MESOS_ACTOR_BIND": "127.0.0.2", "MESOS_ACTOR_ADVERTISE": "127.0.0.3"}
"""An agent that does not listen where it says, as behind NAT."""


def first_byte(master: str, word: str, target: str) -> bytes:
    """What the target says first through the master's relay; empty if the request is not granted."""

    async def ask() -> bytes:
        with await open_connection(master, socks.SocksRequest(socks.CONNECT, word, *split(target))) as connection:
            return await receive(connection, 1)

    try:
        return asyncio.run(ask())
    except OSError:
        return b""


def test_output_input_files_and_exec_reach_an_agent_that_takes_no_connections(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent(env=HIDDEN)
    bare.batch("far", shell="seq 300000; echo kept > note; exec sleep 600")

    assert bare.ok("run", "--", "echo", "hello") == "hello\n"
    assert until(lambda: bare.cli("files", "cat", "far", "note").out, "the file") == "kept\n"
    assert bare.ok("logs", "far").split() == [str(number) for number in range(1, 300_001)]
    assert bare.ok("exec", "far", "--", "cat", "note") == "kept\n"
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(split(bare.rows("agents")[0]["address"].removesuffix("/agent")))


@pytest.mark.parametrize("is_one_host", [False, True])
def test_the_relay_needs_the_pass_and_leads_only_to_ports_that_check_keys(
    request: pytest.FixtureRequest, is_one_host: bool
) -> None:
    cluster: Cluster = request.getfixturevalue("bare" if is_one_host else "shared")
    if is_one_host:
        cluster.start("both", "--port", "0", "--work-dir", str(cluster.directory / "both"), "--isolation", "process")
        cluster.masters = cluster.ready("both")["address"]
    word = relay_pass(load_keys(cluster.key_dir))
    agent = until(lambda: cluster.rows("agents"), "an agent")[0]["address"].removesuffix("/agent")
    with zmq.Context[zmq.Socket[bytes]]() as context, contextlib.ExitStack() as opened:
        plain, keyed = (opened.enter_context(context.socket(zmq.ROUTER)) for _ in range(2))
        keyed.curve_secretkey, keyed.curve_server = zmq.curve_keypair()[1], True
        ports = [one.bind_to_random_port("tcp://127.0.0.1") for one in (keyed, plain)]
        ports.append(opened.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1])
        found = [first_byte(cluster.masters, word, f"127.0.0.1:{port}") for port in ports]

    assert found == [b"\xff", b"", b""]
    assert [first_byte(cluster.masters, one, agent) for one in (word, "0" * 32, "")] == [b"\xff", b"", b""]
    assert first_byte(cluster.masters, word, f"127.0.0.7:{split(agent)[1]}") == b""  # no agent's host


@pytest.mark.thorough
def test_a_follower_leads_to_the_leader_and_to_its_agents(
    tmp_path: Path, cluster_keys: Path, request: pytest.FixtureRequest
) -> None:
    masters = Masters(tmp_path / "cluster", cluster_keys)
    request.addfinalizer(masters.close)
    masters.form()
    masters.start_agent(env=HIDDEN)
    word, agent = relay_pass(load_keys(masters.key_dir)), masters.rows("agents")[0]["address"].removesuffix("/agent")
    names = masters.masters.split(",")

    assert {first_byte(one, word, target) for one in names for target in (*names, agent)} == {b"\xff"}


def test_one_address_gets_half_of_the_relays_and_closed_ones_make_space() -> None:
    with contextlib.ExitStack() as opened:
        server = opened.enter_context(socket.create_server(("127.0.0.1", 0)))
        control, _master = map(opened.enter_context, socket.socketpair(type=socket.SOCK_SEQPACKET))
        relay = Relay(opened.enter_context(select.epoll()), shared_counters())
        requests = RelayRequests(relay, control, 8 * 8, socket.socket.close)
        requests.word = os.urandom(16).hex()

        def ask(origin: str) -> bool:
            opened.enter_context(socket.create_connection(server.getsockname(), source_address=(origin, 0)))
            return requests.add(opened.enter_context(server.accept()[0]), socks.SocksRequest(1, requests.word, "h", 1))

        assert [sum(ask(f"127.0.0.{number}") for _ in range(8)) for number in (1, 2, 3)] == [4, 2, 1]
        requests.expire(float("inf"))
        assert ask("127.0.0.1")
