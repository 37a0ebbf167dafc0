"""What the HTTP callers of one team share in a gateway."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from unittest.mock import Mock

import pytest

from mesos_actor.apps.gateway.process import meter_of
from mesos_actor.features.gateway.shell import accounts
from mesos_actor.features.gateway.shell.http_server import HttpServer
from mesos_actor.features.gateway.shell.team_meter import TeamMeter
from mesos_actor.features.mesos_api.gateway import GatewaySettings, MasterGateway
from mesos_actor.protocol.ids import Address, Node, Principal, Role, local
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, PauseTeam
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.gateway import FrameworkCall
from mesos_actor.protocol.messages.http import HttpRequest

EVE, MALLORY, ANN = map(Principal, ("eve", "mallory", "ann"))
FRAMEWORK = local("http-framework-1")


@pytest.fixture
def meter() -> TeamMeter:
    """A gateway's meter, with the teams `lab` (eve, mallory) and `ads` (ann), and a framework of eve."""
    gateway = MasterGateway(GatewaySettings(masters=(Address("tcp://m:1/master"),), hostname="m"))
    rules = AccessRule("@lab", (EVE, MALLORY), roles=(Role("lab"),)), AccessRule(ANN, roles=(Role("ads"),))
    gateway.feed.mirror.access.load(AccessTable(rules, enforced=True))
    gateway.admission.subscribe(FRAMEWORK, HttpRequest(1, "POST", "/api/v1/scheduler", principal=EVE), {})
    return meter_of(gateway)


def served(meter: TeamMeter, before: Callable[[], None] = lambda: None) -> list[str]:
    """Who is served without a pause, in order."""
    order: list[str] = []

    async def main() -> None:
        before()
        for name in (EVE, MALLORY, EVE, ANN):
            meter.queue.add(name, partial(order.append, name))
        for _ in range(20):
            await asyncio.sleep(0)

    asyncio.run(main())
    return order


def test_the_keys_of_a_team_share_one_turn(meter: TeamMeter) -> None:
    assert served(meter) == [EVE, ANN, MALLORY, EVE]


@pytest.mark.parametrize(
    ("to", "message"), [(local("gateway"), HttpRequest(1, "GET", "/", principal=EVE)), (FRAMEWORK, FrameworkCall({}))]
)
def test_a_stall_pauses_the_whole_team(meter: TeamMeter, to: Address, message: Message) -> None:
    team = meter.payer_of(to, local("http"), Principal("local"), message)
    meter.charge(Node(""), "@ads", 1, 1)

    assert served(meter, lambda: meter.charge(Node(""), team, 10**9, 10**9)) == [ANN]


@pytest.mark.parametrize(("sender", "count"), [("cluster", 1), (ANN, 4)])
def test_only_the_leader_can_have_a_team_paused(meter: TeamMeter, sender: Principal, count: int) -> None:
    server = HttpServer("", 0, Mock(), meter.queue)
    server.start(Mock())

    assert len(served(meter, lambda: server.on_message(Address(""), "", sender, PauseTeam("@lab", 10**7)))) == count


def test_the_keys_of_a_team_share_the_limit_on_connections(meter: TeamMeter, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accounts, "MAX_CONNECTIONS", 1)
    server = HttpServer("", 0, lambda headers, _: Principal(headers["user"]), meter.queue)
    connections = {name: Mock() for name in (EVE, MALLORY, ANN)}
    for name, connection in connections.items():
        server.identify(connection, Mock(headers={"user": name}))

    assert [name for name, connection in connections.items() if connection.abort.called] == [MALLORY]
