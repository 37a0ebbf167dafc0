"""The networks of several teams, with pretended programs. tests/cgroup/test_network.py sends real packets."""

import asyncio
import re
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.isolation.network.isolator import NetworkIsolator
from mesos_actor.isolation.network.plan import Endpoint, NetworkPlan
from mesos_actor.isolation.network.rules import port_owners, rules
from mesos_actor.isolation.pipeline.isolator import Isolation, IsolatorError, Limitation, PeriodicIsolator
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.values import PortMapping
from mesos_actor.protocol.resources import ranges
from tests.isolation.network.network_bench import KEY, A, B, C, Log, MakesContainers, agent, launch, of_team, refused
from tests.isolation.network.pretended_network import PretendedNetwork

SUBNET = "172.30.0.0/16"


@pytest.fixture
def host(tmp_path: Path) -> PretendedNetwork:
    return PretendedNetwork(tmp_path / "host")


def elements(table: str, name: str) -> list[str]:
    found = re.search(rf" {name} {{\n.*\n    elements = {{ (.*) }}", table)
    return found[1].split(", ") if found else []


def test_only_a_teams_container_is_routed_also_after_a_restart(host: PretendedNetwork) -> None:
    first = agent(host)
    for one in (of_team(A, "ads"), of_team(B, "lab"), of_team(C, "")):
        first.prepare(one, "")
    host.remove_link("ma0123abcd-br")
    second = NetworkIsolator(host.root.parent / "work", KEY, SUBNET, host)
    second.start(Log())
    second.recover((A, B, C))
    second.cleanup(A)
    for one in (of_team("d", "web"), replace(of_team("e", "lab"), replaces_host_network=False)):
        second.prepare(one, "")

    assert {line.split()[3] for line in host.lines if " master " in line} == {"ma0123abcd-4"}
    assert elements(host.table, "team1") == ["172.30.0.5"]
    assert elements(host.table, "team2") == ["172.30.0.3", "172.30.0.6"]


def test_the_ports_of_an_executor_follow_its_tasks(host: PretendedNetwork) -> None:
    limited: list[tuple[str, str]] = []

    class Watch(Log):
        def limit(self, container_id: ContainerId, limitation: Limitation) -> None:
            limited.append((container_id, limitation.kind))

    async def update(*all_ports: str) -> list[str]:
        for ports in all_ports:
            isolator.update(A, of_team(A, "ads", ports))
        while isolator._is_publishing:
            await asyncio.sleep(0.001)
        return elements(host.table, "ranges")

    async def run() -> None:
        assert await update("31001-31001", "31000-31001") == ["31000-31001 : 172.30.0.2", "31002 : 172.30.0.3"]
        assert await update("") == ["31001-31002 : 172.30.0.3"]
        host.refuse["nft"] = "no memory"
        await update("31005-31005")
        isolator.close()

    isolator = NetworkIsolator(host.root.parent / "work", KEY, SUBNET, host)
    isolator.start(Watch())
    executors = of_team(A, "ads", is_executor=True), of_team(B, "lab", "31001-31002", is_executor=True)
    given_ports = [isolator.prepare(replace(one, closed_ports=((61_001, 61_005),)), "").env for one in executors]
    assert [env["MESOS_ACTOR_EXECUTOR_PORT"] for env in given_ports] == ["61000", "61006"]
    asyncio.run(run())
    assert limited == [(A, "update")]


def test_deleted_rules_are_restored_as_soon_as_that_works(host: PretendedNetwork) -> None:
    async def run() -> None:
        watch.start(log)
        for event in ("network_not_restored", "network_restored"):
            while event not in log.events:
                await asyncio.sleep(0.001)
            host.refuse.clear()
        watch.close()

    isolator, log = agent(host), Log()
    assert not isolator.restore_rules()
    isolator.prepare(of_team(A, "ads"), "")
    assert not isolator.restore_rules()
    table, host.table, host.refuse["nft -f"] = host.table, "", "no memory"
    watch = PeriodicIsolator(isolator.restore_rules, "network_not_restored", 0.001)
    asyncio.run(asyncio.wait_for(run(), 60))
    assert host.table == table
    assert log.events == ["network_not_restored", "network_restored"]


def test_a_launch_that_cannot_have_its_teams_network_fails(host: PretendedNetwork) -> None:
    executor = of_team(A, "ads", is_executor=True)
    local = replace(executor, env={"MESOS_ACTOR_AGENT": "tcp://127.0.0.1:5051/agent"})
    assert "cannot reach this agent at 127.0.0.1" in refused(agent(host), local)
    assert "no port from 61000" in refused(agent(host), replace(executor, closed_ports=((1, 65_535),)))
    with pytest.raises(IsolatorError, match="start the agent as root"):
        Isolation([MakesContainers()]).prepare(executor, "")
    assert host.left() == []
    assert "MESOS_ACTOR_EXECUTOR_PORT" not in agent(host).prepare(replace(launch(A), executor=True), "").env


@given(st.lists(st.tuples(st.sets(st.integers(1, 9)), st.booleans()), max_size=5))
def test_a_port_leads_to_its_newest_owner(owners: list[tuple[set[int], bool]]) -> None:
    endpoints, expected = list[Endpoint](), dict[int, str]()
    for number, (ports, has_all) in enumerate(owners, 2):
        one = Endpoint(container_id=A, number=number, subnet=SUBNET, made_ns=number)
        if has_all:
            endpoints.append(replace(one, port_ranges=ranges.canonical((port, port) for port in ports)))
        else:
            endpoints.append(replace(one, ports=tuple(PortMapping(port, port) for port in ports)))
        expected |= dict.fromkeys(ports, one.address)
    table, found = rules(NetworkPlan(KEY, SUBNET), endpoints), dict[int, str]()
    for span, _, address in map(str.split, elements(table, "ranges")):
        for port in range(int(span[0]), int(span[-1]) + 1):
            assert port not in found, "nftables refuses ranges that overlap"
            found[port] = address
    found |= {int(words[2]): words[4] for words in map(str.split, elements(table, "published"))}
    assert found == expected == port_owners(endpoints, "tcp")


def test_many_separate_ports_do_not_slow_every_launch() -> None:
    one = Endpoint(container_id=A, number=2, subnet=SUBNET, made_ns=0)
    firsts = range(1_024, 33_024, 16)
    endpoints = [replace(one, port_ranges=tuple((at, at) for at in range(first, first + 16, 2))) for first in firsts]
    started_s = time.process_time()
    table = rules(NetworkPlan(KEY, SUBNET), endpoints)
    assert time.process_time() - started_s < 1
    assert len(elements(table, "ranges")) == 16_000
