"""The page's actions are requests of the person who reads it, through a gateway and through `mesos-actor page`."""

import json
from typing import Any, get_args, get_type_hints

import msgspec
import pytest

from mesos_actor.actors.master_parts.access import visibility as client_changes
from mesos_actor.features.gateway import change_requests
from mesos_actor.features.page.actions import Action
from mesos_actor.features.page.local import PageServer
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, ChangeAccess
from mesos_actor.simulation.cluster.interfaces.gateway import JSON, SimGateway
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask, instruct, outcome, submit
from tests.features.page.page_scene import SHOP, make_teams
from tests.simulation.gateway_checks import check_pages
from tests.simulation.gateways import FILES, SimPage, page_server

BOTH = pytest.mark.parametrize("has_own_process", [False, True], ids=["gateway", "own process"])
BATCH = {"name": "etl", "role": "web", "task": [{"name": "part", "command": ["sleep", "9000"], "instances": 2}]}


def teams(masters: int = 1) -> SimCluster:
    sim = cluster(2, masters=masters)
    make_teams(sim)
    ask(sim, ChangeAccess(OperationId("olga"), (AccessRule("olga", rights=("view", "kill", "hosts")),)), "cluster")
    return sim


def open_page(sim: SimCluster, principal: str, has_own_process: bool) -> SimPage:
    page = SimPage(page_server(sim, f"of-{principal}", principal * has_own_process), principal, view="overview")
    sim.run(2)
    return page


def act(sim: SimCluster, page: SimPage, do: str, subject: str, **more: Any) -> int:
    exchange = page.act(do, subject, **more)
    sim.until(lambda: exchange.status > 0, 90)
    sim.run(3)
    return exchange.status


def audited(sim: SimCluster, principal: str) -> list[tuple[str, str]]:
    return [
        (one.order.split()[0], one.answer.partition(":")[0]) for one in sim.leader.cluster.audit.lines(principal, ())
    ]


@pytest.mark.slow
@BOTH
def test_every_action_has_its_effect_and_its_audit_line(has_own_process: bool) -> None:
    sim = teams()
    shop, batch, host = submit(sim, "service", SHOP), submit(sim, "batch", BATCH), sim.agents[0].agent_id
    cron = submit(sim, "cron", BATCH | {"name": "report", "schedule": "0 0 1 1 *"})
    page, state = open_page(sim, "olga", has_own_process), sim.leader.cluster

    def tasks(framework_id: Any) -> set[str]:
        return set(state.frameworks[framework_id].tasks)

    assert act(sim, page, "kill", shop, task="shop.0.1") == 200 and "shop.0.1" not in tasks(shop)
    assert act(sim, page, "scale", shop, instances=1) == 200 and len(before := tasks(shop)) == 1
    assert act(sim, page, "restart", shop) == 200 and tasks(shop) - before
    assert act(sim, page, "retry", shop) == 200
    assert act(sim, page, "cancel", batch, task=min(tasks(batch))) == 200 and len(tasks(batch)) == 1
    assert act(sim, page, "teardown", batch) == 200 and outcome(sim, batch) == "cancelled"
    assert act(sim, page, "suspend", cron) == 200 and instruct(sim, cron)["state"] == "suspended"
    assert act(sim, page, "resume", cron) == 200 and instruct(sim, cron)["state"] in ("waiting", "running")
    assert act(sim, page, "trigger", cron) == 200 and instruct(sim, cron)["runs"]
    assert act(sim, page, "cordon", host, reason="fan") == 200
    assert (cordon := state.agents[host].cordon)
    assert cordon.reason == "fan"
    assert cordon.drain is None
    assert act(sim, page, "drain", host, deadline_s=600) == 200
    assert (cordon := state.agents[host].cordon) and cordon.drain and cordon.drain.deadline_ms == 600_000
    assert act(sim, page, "uncordon", host) == 200 and not state.agents[host].cordon
    assert act(sim, page, "remove", shop) == 200 and outcome(sim, shop)

    assert [exchange.body.decode() for _, exchange in page.actions] == [
        "killing shop.0.1",
        "shop: 1 wanted",
        "shop: restart, to run version 0",
        "shop: retry, to run version 0",
        "etl (1): part.0 is ended for good",
        "etl (1) is being cancelled; its tasks are still stopping",
        "report: suspended",
        f"report: next run at {instruct(sim, cron)['next']}",
        "report: run 1 triggered",
        "agent0: cordoned",
        "agent0: draining",
        "agent0: uncordoned",
        "shop: being removed",
    ]
    assert [answer for _, answer in audited(sim, "olga")] == ["ok"] * len(page.actions)
    check_pages(sim, [page], within_s=5)


@pytest.mark.slow
@BOTH
def test_an_action_on_what_does_not_exist_is_not_found(has_own_process: bool) -> None:
    sim = teams()
    shop, page = submit(sim, "service", SHOP), open_page(sim, "olga", has_own_process)
    assert act(sim, page, "teardown", shop) == 200

    for do in get_args(get_type_hints(Action)["do"]):
        for subject in ("nope", shop):
            assert act(sim, page, do, subject, task="nope.0", instances=1, version=0) == 404, (do, subject)


@BOTH
def test_no_action_on_a_host_is_taken_if_its_cordon_is_not_the_one_that_the_reader_saw(has_own_process: bool) -> None:
    sim = teams()
    host, page = sim.agents[0].agent_id, open_page(sim, "olga", has_own_process)
    assert act(sim, page, "cordon", host, reason="fan", cordon=None) == 200
    seen = msgspec.to_builtins(sim.leader.cluster.agents[host].cordon)
    assert act(sim, page, "drain", host, deadline_s=600, cordon=seen) == 200
    draining = sim.leader.cluster.agents[host].cordon

    for do in ("cordon", "drain", "uncordon"):
        assert act(sim, page, do, host, reason="mine", cordon=seen) == 409
    assert sim.leader.cluster.agents[host].cordon == draining


@BOTH
def test_a_refusal_does_not_name_the_ended_job_of_another_team(has_own_process: bool) -> None:
    sim = teams()
    shop, bob = submit(sim, "service", SHOP), open_page(sim, "bob", has_own_process)
    instruct(sim, shop, "remove")
    sim.run(5)

    for do in ("teardown", "restart"):
        assert act(sim, bob, do, shop) in (403, 404)
        assert b"shop" not in bob.actions[-1][1].body


def act_beyond_rights(has_own_process: bool) -> SimCluster:
    sim = teams()
    shop, bob = submit(sim, "service", SHOP), open_page(sim, "bob", has_own_process)
    ann, olga = open_page(sim, "ann", has_own_process), open_page(sim, "olga", has_own_process)
    act(sim, ann, "scale", shop, instances=3)
    act(sim, bob, "scale", shop, instances=0)
    act(sim, bob, "kill", shop, task="shop.0.1")
    act(sim, bob, "teardown", shop)
    act(sim, bob, "drain", sim.agents[0].agent_id)
    check_pages(sim, [ann, bob, olga], within_s=3)
    assert [exchange.status for _, exchange in (*ann.actions, *bob.actions)] == [200, 403, 404, 403, 403]
    assert set(sim.leader.cluster.frameworks[shop].tasks) == {"shop.0.1", "shop.1.1", "shop.2.1"}
    return sim


@BOTH
def test_an_action_beyond_the_readers_rights_is_refused_and_audited(has_own_process: bool) -> None:
    assert audited(act_beyond_rights(has_own_process), "bob") == [
        ("Scale", "unauthorized"),
        ("KillByOperator", "unknown-task"),
        ("Teardown", "unauthorized"),
        ("CordonAgent", "unauthorized"),
    ]


@pytest.mark.parametrize(
    ("owner", "name", "bug", "has_own_process"),
    [
        (change_requests, "OnBehalf", lambda _id, _principal, _client, request: request, False),
        (client_changes, "_own_table", lambda *_: AccessTable(), True),
    ],
)
def test_planted_bugs_are_found(
    monkeypatch: pytest.MonkeyPatch, owner: Any, name: str, bug: Any, has_own_process: bool
) -> None:
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(InvariantViolation, match="page-acts-as-its-reader"):
        act_beyond_rights(has_own_process)


@pytest.mark.slow
@BOTH
def test_a_rollback_survives_a_failover_and_is_not_repeated_from_a_stale_dialog(has_own_process: bool) -> None:
    sim = teams(masters=3)
    shop, page = submit(sim, "service", SHOP), open_page(sim, "ann", has_own_process)
    sim.run(30)
    instruct(sim, shop, "apply", spec=SHOP | {"command": ["sleep", "8000"]})
    sim.run(60)
    next(one for one in sim.masters if one.host.actor("master") is sim.leader).host.crash()

    for _ in range(10):  # the reader tries again while no scheduler runs
        if act(sim, page, "rollback", shop, version=2) == 200:
            break
    rolled_back = instruct(sim, shop)["version"]

    assert rolled_back != 2
    assert act(sim, page, "rollback", shop, version=2) == 409 and instruct(sim, shop)["version"] == rolled_back
    assert f"has gone from version 2 to {rolled_back}".encode() in page.actions[-1][1].body


@pytest.mark.slow
def test_an_action_that_is_repeated_with_its_key_takes_effect_once_at_any_gateway() -> None:
    sim = teams()
    shop = submit(sim, "service", SHOP)
    first, second = (page_server(sim, name) for name in ("first", "second"))
    sim.run(10)
    body = json.dumps({"do": "restart", "id": shop}).encode()

    def restart(*gateways: SimGateway, key: str) -> list[int]:
        exchanges = [gateway.request(f"/page/action?key={key}", body, JSON, "ann") for gateway in gateways]
        sim.run(30)
        return [exchange.status for exchange in exchanges]

    def running() -> list[str]:
        return sorted(task.task_id for task in first.actor.feed.mirror.state.tasks.values() if task.state == "RUNNING")

    assert restart(first, first, key="a") == [200, 503]
    assert running() == ["shop.0.2", "shop.1.2"]
    assert restart(second, key="a") == [200]
    assert running() == ["shop.0.2", "shop.1.2"]
    assert restart(second, key="b") == [200]
    assert running() == ["shop.0.3", "shop.1.3"]


@BOTH
def test_foreign_and_invalid_requests_reach_no_master(has_own_process: bool) -> None:
    sim = cluster(1)
    server, valid = open_page(sim, "ann", has_own_process).server, {"do": "drain", "id": sim.agents[0].agent_id}

    def status(action: Any, headers: dict[str, str], principal: str = "cluster", method: str = "POST") -> int:
        body = action if isinstance(action, bytes) else json.dumps(action).encode()
        exchange = server.request("/page/action", body, {"host": "m1:5050"} | headers, principal, method)
        sim.run(0.1)
        return exchange.status

    assert status(valid, JSON, "") == (403 if has_own_process else 401)
    assert status(valid, JSON, method="GET") == 405
    for foreign in ({"origin": "http://m1:8080"}, {"origin": "null"}, {"sec-fetch-site": "same-site"}):
        assert status(valid, JSON | foreign) == 403
    for kind in ("text/plain", "application/x-www-form-urlencoded", "text/plain; application/json"):
        assert status(valid, {"content-type": kind}) == 415
    changes: list[dict[str, Any]] = [{"do": "apply"}, {"do": "scale"}, {"do": "kill"}, {"id": ""}, {"spec": {}}]
    changes += [{"deadline_s": 1 << 70}, {"do": "scale", "instances": 1 << 70}]
    for invalid in (b"\xff", b'{"do": "drain", "id": "\xff"}', [], *(valid | one for one in changes)):
        assert status(invalid, JSON) == 400
    assert status(valid | {"reason": "x" * 20_000}, JSON) == 413
    assert sim.leader.cluster.audit.lines(None, ()) == []


def test_a_read_only_page_offers_and_takes_no_action() -> None:
    sim = cluster(1)
    masters = (sim.masters[0].address,)
    server = SimGateway(sim.world, masters, "screen", lambda: PageServer(masters, FILES, read_only=True))
    page = SimPage(server, "cluster", view="overview")

    assert act(sim, page, "cordon", sim.agents[0].agent_id) == 403
    assert [key for key, value in page.read()["rights"].items() if value] == ["name"]
