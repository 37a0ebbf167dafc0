"""A read over HTTP sees every write that was acknowledged before it, or ends with 503 in time."""

import json

import pytest

from mesos_actor.actors.master_parts import changes
from mesos_actor.features.gateway.mirroring import read_barrier
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.protocol.messages.watching import Watch
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.simulation.cluster.interfaces.gateway import JSON, SimGateway
from mesos_actor.simulation.world.http import Exchange
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask, submit
from tests.simulation.gateways import SimPage, page_server


def answered(sim: SimCluster, exchange: Exchange) -> Exchange:
    sim.until(lambda: bool(exchange.status), 6)
    return exchange


def get(gateway: SimGateway, target: str, principal: str = "cluster") -> Exchange:
    if target == "/api/v1":
        return gateway.request(target, b'{"type": "GET_WEIGHTS"}', JSON, principal)
    return gateway.request(target, b"", {}, principal, "GET")


@pytest.fixture
def slow_feed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "MIN_PAUSE_US", changes.MAX_PAUSE_US)  # as in a busy cluster
    monkeypatch.setattr(changes, "MAX_ROWS", 2)  # a write takes many pages


@pytest.mark.usefixtures("slow_feed")
@pytest.mark.parametrize("target", ["/weights", "/roles", "/api/v1"])
def test_a_read_sees_the_write_before_it(target: str) -> None:
    sim = cluster(1, masters=3)
    writer = page_server(sim, "writer")
    reader = page_server(sim, "reader")
    sim.run(5)

    for turn in range(3):
        weights = [{"role": f"http{turn}x{number}", "weight": 2} for number in range(15)]
        write = writer.request("/weights", json.dumps(weights).encode(), {}, "cluster", "PUT")
        assert answered(sim, write).status == 200
        assert answered(sim, get(reader, target)).body.count(b"http%dx" % turn) >= len(weights)

        ask(sim, SetRoleWeight(OperationId(f"order{turn}"), Role(f"order{turn}"), 2_000), "cluster")
        assert b"order%d" % turn in answered(sim, get(reader, target)).body


@pytest.mark.usefixtures("slow_feed")
@pytest.mark.parametrize("key", ["", "ann"], ids=["gateway", "own process"])
def test_a_view_of_the_web_page_sees_the_jobs_that_were_submitted_before_it(key: str) -> None:
    sim = cluster(1, masters=3)
    reader = page_server(sim, "reader", key)
    SimPage(reader, "cluster", view="frameworks")  # keeps the view in the cache
    sim.run(5)

    for turn in range(3):
        batch = {"name": f"job{turn}", "hold": True, "task": [{"name": "t", "command": ["true"]}]}
        submitted = {submit(sim, "batch", batch) for _ in range(15)}
        read = answered(sim, get(reader, "/page/view?view=frameworks", LOCAL if key else "cluster"))
        assert {job["id"] for job in json.loads(read.body)["view"]["frameworks"]} >= submitted


def test_waits_for_a_silent_leader_are_bounded_in_time_and_number(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_barrier, "MAX_BYTES_PER_PRINCIPAL", read_barrier.OVERHEAD_BYTES)
    sim = cluster(1)
    gateway = page_server(sim, "gateway")
    sim.run(2)
    sim.faults.pause("master", at_s=sim.now_s, for_s=8)
    sim.run(0.1)

    reads = [get(gateway, "/state"), get(gateway, "/state"), get(gateway, "/page/view?view=hosts", "ann")]
    reads.append(get(gateway, "/health"))
    sim.run(1)
    assert [read.status for read in reads] == [0, 503, 0, 200]

    sim.run(5)
    assert [read.status for read in reads] == [503, 503, 503, 200]
    assert answered(sim, get(gateway, "/state")).status == 200


def test_no_stream_is_opened_for_a_client_that_left_while_it_waited() -> None:
    sim = cluster(1)
    gateway = page_server(sim, "gateway")
    sim.run(2)

    gateway.disconnect(get(gateway, "/page/stream?view=hosts"))
    sim.run(1)

    assert not gateway.actor.page.streams


def test_readers_who_keep_asking_do_not_fill_the_queue_of_a_silent_leader() -> None:
    sim = cluster(1)
    gateway = page_server(sim, "gateway")
    sim.run(2)
    before = sim.leader.led.metrics.received[Watch]
    sim.faults.pause("master", at_s=sim.now_s, for_s=9)
    for _ in range(8):
        sim.run(1)
        get(gateway, "/state")
    sim.run(2)
    assert sim.leader.led.metrics.received[Watch] - before <= 20
