"""The old endpoints: who may ask, what is answered, and what a change leads to."""

from typing import Any

import pytest

from mesos_actor.features.page.tiles import SAMPLE_US
from mesos_actor.protocol.ids import Address, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import OnBehalf
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from tests.actors.master_world import task
from tests.features.gateway.gateway_cluster import MASTER, Cluster


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/state", 200),
        ("/state/", 200),
        ("/master/state", 200),
        ("/master/slaves/", 200),
        ("/version", 200),
        ("/master/version", 404),
        ("/state.json", 404),
        ("//version", 404),
        ("/version/x", 404),
        ("/redirect/state", 404),
        ("/master", 404),
        ("/", 404),
        ("/api/v2", 404),
        ("/api/v1/operator", 405),
        ("/teardown", 405),
    ],
)
def test_a_path_is_found_as_with_mesos(cluster: Cluster, path: str, status: int) -> None:
    assert cluster.ask(path).status == status


@pytest.mark.parametrize("path", ["/state", "/state-summary", "/slaves", "/frameworks", "/roles", "/metrics/snapshot"])
def test_an_endpoint_answers_after_the_web_page_has_sampled_the_same_mirror(path: str) -> None:
    cluster = Cluster(with_page=True)
    cluster.world.run()
    cluster.settle()
    cluster.advance(SAMPLE_US // 1_000)

    assert cluster.ask(path).status == 200


def test_credentials_are_asked_for_by_name_where_mesos_does(cluster: Cluster) -> None:
    def realm(path: str, method: str = "GET") -> str | None:
        answer = cluster.ask(path, method=method, principal="")
        assert answer.status == (401 if "WWW-Authenticate" in answer.headers else answer.status)
        return answer.headers.get("WWW-Authenticate")

    assert [realm(path) for path in ("/health", "/version", "/redirect")] == [None] * 3
    assert {realm(path) for path in ("/state", "/metrics/snapshot", "/files/debug")} == {
        'Basic realm="mesos-master-readonly"'
    }
    assert {realm(path) for path in ("/weights", "/api/v1")} == {'Basic realm="mesos-master-readwrite"'}
    assert realm("/api/v1/scheduler") == 'Basic realm="mesos-master-scheduler"'


def test_jsonp_accepts_only_a_function_name(cluster: Cluster) -> None:
    answer = cluster.ask("/weights?jsonp=angular.callbacks._0")

    assert answer.headers["Content-Type"] == "text/javascript"
    assert answer.text == "angular.callbacks._0([])"
    assert cluster.ask("/weights?jsonp=alert(1)//").status == 400


@pytest.mark.parametrize(
    ("headers", "allowed"),
    [
        ({}, True),
        ({"sec_fetch_site": "same-origin", "origin": "http://h:5050", "host": "h:5050"}, True),
        ({"sec_fetch_site": "cross-site", "sec_fetch_mode": "navigate"}, True),
        ({"sec_fetch_site": "cross-site", "sec_fetch_mode": "no-cors"}, False),
        ({"origin": "http://elsewhere", "host": "h:5050"}, False),
    ],
)
def test_pages_of_other_origins_may_not_ask(cluster: Cluster, headers: dict[str, Any], allowed: bool) -> None:
    assert (cluster.ask("/state", **headers).status == 200) is allowed


def test_a_page_elsewhere_cannot_tear_down_by_leading_people_here(cluster: Cluster) -> None:
    framework, _ = cluster.world.run()
    headers = {"sec_fetch_site": "cross-site", "sec_fetch_mode": "navigate"}

    assert cluster.ask("/teardown", f"frameworkId={framework}".encode(), "POST", **headers).status == 403


def test_a_task_is_shown_from_its_launch_to_its_end(cluster: Cluster) -> None:
    framework, agent_id = cluster.world.run()

    def tasks() -> list[str]:
        found = cluster.ask("/frameworks").json["frameworks"][0]
        return [
            f"{group} {one['state']} {len(one['statuses'])}"
            for group in ("tasks", "completed_tasks")
            for one in found[group]
        ]

    assert tasks() == ["tasks TASK_STAGING 0"]
    cluster.world.update(framework, agent_id, TaskState.RUNNING)
    assert tasks() == ["tasks TASK_RUNNING 1"]
    cluster.world.update(framework, agent_id, TaskState.FINISHED, number=1)
    assert tasks() == ["tasks TASK_FINISHED 2"]
    cluster.world.acknowledge(framework, agent_id, number=0)
    cluster.world.acknowledge(framework, agent_id, number=1)
    assert tasks() == ["completed_tasks TASK_FINISHED 2"]


def test_what_is_kept_of_an_agent_follows_its_changes(cluster: Cluster) -> None:
    def seen() -> tuple[float, float, bool]:
        (agent,) = cluster.ask("/state").json["slaves"]
        return agent["used_resources"]["cpus"], agent["offered_resources"]["cpus"], agent["active"]

    framework, agent_id = cluster.world.run()
    assert seen() == (1.0, 3.0, True)
    cluster.world.update(framework, agent_id, TaskState.FINISHED)
    cluster.world.offers()
    assert seen()[0] == 0.0
    cluster.world.lose_link("tcp://a:1")
    assert seen() == (0.0, 0.0, False)


def test_tasks_are_chosen_ordered_and_cut(cluster: Cluster) -> None:
    cluster.world.agent(resources=Resources.parse("cpus:200;mem:200000"))
    framework = cluster.world.framework()
    small = Resources.parse("cpus:1;mem:32")
    cluster.world.launch(framework, cluster.world.offers(), *(task(f"t{number}", small) for number in range(120)))

    def ids(query: str) -> list[str]:
        return [one["id"] for one in cluster.ask(f"/tasks{query}").json["tasks"]]

    assert len(ids("")) == 100
    assert len(ids("?limit=x")) == 100
    assert len(ids("?limit=-1")) == 120
    assert ids("?order=asc&limit=2&offset=118") == ["t118", "t119"]
    assert ids("?task_id=t7") == ["t7"]
    assert ids("?framework_id=other") == []


def test_weights_are_set_by_the_master_and_shown(cluster: Cluster) -> None:
    def put(body: bytes) -> tuple[int, str]:
        answer = cluster.ask("/weights", body, "PUT")
        return answer.status, answer.text

    assert put(b'[{"role":"w1","weight":2.5},{"role":"w2","weight":3}]') == (200, "")
    assert cluster.ask("/weights").text == '[{"role":"w1","weight":2.5},{"role":"w2","weight":3.0}]'
    status, text = put(b'[{"role":"w1","weight":7},{"role":"w2","weight":0}]')
    assert status == 400
    assert text.partition(": ")[2] == "Invalid weight '0': Weights must be positive"
    assert '"weight":2.5' in cluster.ask("/weights").text


def test_a_user_without_the_cluster_key_changes_only_own_frameworks(cluster: Cluster) -> None:
    framework, _ = cluster.world.run()
    form = f"frameworkId={framework}".encode()

    assert cluster.ask("/weights", b'[{"role":"w","weight":2}]', "PUT", principal="alice").status == 403
    assert cluster.ask("/teardown", form, "POST", principal="alice").status == 403
    assert cluster.ask("/teardown", form, "POST").status == 200
    assert cluster.ask("/teardown", form, "POST").text == "No framework found with specified ID"


def test_nothing_is_told_of_a_cluster_that_nobody_leads(cluster: Cluster) -> None:
    cluster.leads = False
    cluster.gateway.feed.leader = type(cluster.gateway.feed.leader)("")

    assert cluster.ask("/state").status == 503
    assert cluster.ask("/state").text == "No leader elected"
    assert cluster.ask("/health").status == 200


def test_a_request_is_said_again_until_a_leader_answers(cluster: Cluster) -> None:
    cluster.leads = False
    exchange = cluster.begin("/weights", b'[{"role":"w","weight":2}]', "PUT")
    assert cluster.to_http == []

    cluster.leads = True
    cluster.advance(2_000)

    (answer,) = cluster.to_http
    assert answer.exchange == exchange
    assert answer.status == 200
    assert cluster.ask("/weights").text == '[{"role":"w","weight":2.0}]'


@pytest.mark.parametrize("is_link_lost", [True, False])
def test_a_slow_leader_gets_a_request_once_for_each_connection(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, is_link_lost: bool
) -> None:
    copies: list[Message] = []
    deliver = cluster.world.deliver

    def hold_requests(sender: Address, message: Message) -> None:
        if isinstance(message, OnBehalf):
            copies.append(message)
        else:
            deliver(sender, message)

    monkeypatch.setattr(cluster.world, "deliver", hold_requests)
    cluster.begin("/weights", b'[{"role":"w","weight":2}]', "PUT")
    if is_link_lost:
        cluster.lose_link(node_of(MASTER))
    cluster.advance(15_000)

    assert len(copies) == (2 if is_link_lost else 1)


def test_a_request_that_nobody_answers_is_given_up(cluster: Cluster) -> None:
    cluster.leads = False
    cluster.begin("/weights", b'[{"role":"w","weight":2}]', "PUT")
    cluster.gateway.feed.leader = type(cluster.gateway.feed.leader)("")
    cluster.advance(70_000)

    (answer,) = cluster.to_http
    assert answer.status == 503
