"""Real clusters on hosts that share nothing: behind firewalls and NAT, with IPv6 only, and with changing addresses."""

import json
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.apps.daemon.addresses import own_address
from tests.cluster import gangs
from tests.cluster.separate_hosts import MESOS_ACTOR, Host, Network, wait_until, why_impossible

AGENT = ("start", "--as", "agent", "--work-dir", "work", "--isolation", "process", "--resources", "cpus:4;mem:4GiB")
MASTER = ("start", "--work-dir", "work", "--initialize")
BESIDE = """
import socket
from mesos_actor import Actor

def where():
    return socket.gethostname()

class Counter(Actor):
    count = 0  # not persisted, so that a restart would show

    def add(self) -> int:
        self.count += 1
        return self.count
"""
PROGRAM = """
import os, sys, time
import beside, mesos_actor

with mesos_actor.Cluster() as cluster, mesos_actor.ClusterExecutor(cpus=0.1, max_workers=1) as pool:
    counter = cluster.spawn(beside.Counter)
    for mark in sys.argv[1:]:
        while not os.path.exists(mark):
            time.sleep(0.05)
        print("got", pool.submit(beside.where).result(), counter.ask("add").result(), flush=True)
"""


@pytest.fixture
def network() -> Iterator[Network]:
    if why := why_impossible():
        pytest.skip(why)
    with Network() as made:
        made.variables["MESOS_ACTOR_KEY_DIR"] = str(made.directory / "keys")
        yield made
        for host in made.hosts.values():
            print(f"-- {host.name}\n{host.log.read_text()[-5_000:]}")


def equip(network: Network, keys: Path, masters: str) -> None:
    network.variables["MESOS_ACTOR_MASTERS"] = masters
    for host in network.hosts.values():
        shutil.copytree(keys, host.disk / "keys")
        host.write("beside.py", BESIDE)
        host.write("program.py", PROGRAM)


def logs(host: Host, text: str) -> None:
    wait_until(lambda: text in host.log.read_text(), f"{host.name} logs {text!r}", 120)  # beyond an agent's back-off


def invite(master: Host, agent: Host) -> None:
    logs(master, "leading")
    invitation = shlex.split(master.cli("invite", "agent"))[1:]
    agent.spawn("env", "-u", "MESOS_ACTOR_KEY_DIR", *MESOS_ACTOR, *invitation, *AGENT[3:])
    logs(agent, " registered ")


def addresses(laptop: Host) -> list[str]:
    return [row["address"] for row in json.loads(laptop.cli("agents", "--json"))]


def test_a_laptop_that_reaches_one_port_works_with_an_agent_behind_nat(network: Network, cluster_keys: Path) -> None:
    master, agent, laptop = network.add("m1", 1), network.add("a1", 11, behind_nat=True), network.add("lap", 100)
    equip(network, cluster_keys, "10.77.0.1:5050")
    laptop.drop("output", "meta l4proto tcp ip daddr . tcp dport != { 10.77.0.1 . 5050 }")
    master.spawn(*MESOS_ACTOR, *MASTER)
    invite(master, agent)

    laptop.spawn(sys.executable, "program.py", ".")
    laptop.spawn(*MESOS_ACTOR, "run", "--name", "nap", "--shell", "--", "echo on $(hostname) >mine; cat mine; sleep 99")
    logs(laptop, "on a1\n")
    assert laptop.cli("exec", "nap", "--", "cat", "mine") == "on a1\n"
    logs(laptop, "got a1 1\n")
    assert "No problems" in laptop.cli("status")
    assert "not-a-master" not in master.log.read_text(), "an agent's mailbox is missing from AGENT_MAILBOXES"


@pytest.mark.thorough
def test_hosts_with_ipv6_only_work_and_follow_a_new_address(network: Network, cluster_keys: Path) -> None:
    """The agent shares its host with the master, whose name means 127.0.1.1 there."""
    host, laptop = network.add("m1", 1, families="6"), network.add("lap", 100, families="6")
    laptop.know(host)
    equip(network, cluster_keys, "m1:5050")
    host.spawn(*MESOS_ACTOR, *MASTER)
    host.spawn(*MESOS_ACTOR, *AGENT)
    logs(host, "agent_registered")
    assert addresses(laptop) == ["tcp://[fd77::1]:5052/agent"]
    laptop.spawn(sys.executable, "program.py", ".", "moved")
    laptop.spawn(
        *MESOS_ACTOR, "run", "--shell", "--", f"echo one; until [ -e {host.home}/moved ]; do sleep 0.1; done; echo two"
    )
    logs(laptop, "got m1 1\n")
    logs(laptop, "one\n")

    host.renumber(2)
    laptop.know(host)
    logs(host, "address_changed")
    for one in (host, laptop):
        one.write("moved", "")

    logs(laptop, "got m1 2\n")
    logs(laptop, "two\n")
    assert addresses(laptop) == ["tcp://[fd77::2]:5052/agent"]
    assert "No problems" in laptop.cli("status")


@pytest.mark.thorough
def test_two_agents_with_one_private_address_both_work(network: Network, cluster_keys: Path) -> None:
    master = network.add("m1", 1)
    shutil.copytree(cluster_keys, master.disk / "keys")
    network.variables["MESOS_ACTOR_MASTERS"] = "10.77.0.1:5050"
    master.spawn(*MESOS_ACTOR, *MASTER)
    for number in (1, 2):
        agent = network.add(f"a{number}", 11, behind_nat=True)
        agent.renumber(20 + number)
        invite(master, agent)

    assert addresses(master) == ["tcp://192.168.11.2:5052/agent", "tcp://a2:5052/agent"]
    on_each = ("--instances", "2", "--cpus", "3", "--shell", "--", "hostname; sleep 1")
    assert {line[-2:] for line in master.cli("run", *on_each).splitlines()} == {"a1", "a2"}
    assert "a2 has the address of another agent" in master.attempt(*MESOS_ACTOR, "status").stdout


@pytest.mark.thorough
def test_of_two_interfaces_the_one_towards_the_masters_is_announced(network: Network) -> None:
    host = network.add("a1", 11)
    second = "ip link add eth1 type veth peer far; ip addr add 10.88.0.11/24 dev eth1; ip link set eth1 up"
    host.run("sh", "-ec", f"{second}; ip link set far up; ip route add default via 10.88.0.1")
    masters = ["10.77.0.1", "10.88.0.1", "fd77::1", "127.0.1.1", "127.0.1.1 10.77.0.1", "fd99::1"]
    program = f"from {own_address.__module__} import own_address\nfor m in {masters}: print(own_address(m.split()))"

    found = host.run(sys.executable, "-c", program).splitlines()

    assert found == ["10.77.0.11", "10.88.0.11", "[fd77::11]", "10.88.0.11", "10.77.0.11", ""]


@pytest.mark.thorough
def test_a_gang_resumes_whole_after_a_kill_a_drain_and_a_preemption(network: Network, tmp_path: Path) -> None:
    gangs.disturb_often(gangs.start(network), tmp_path, 3)
