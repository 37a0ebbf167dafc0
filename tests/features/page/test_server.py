"""The page shows what the leader knows, through failures, and only what its reader may see."""

import random
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.master_parts import changes
from mesos_actor.actors.master_parts.access import visibility as client_changes
from mesos_actor.actors.master_parts.problems import listing
from mesos_actor.actors.master_parts.problems.problem import Problem
from mesos_actor.features.page import budget, server, views
from mesos_actor.features.page.server import OutputReader
from mesos_actor.features.page.tiles import Tiles
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import MarkAgentGone, Query
from mesos_actor.protocol.messages.containers import ReadFile
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.messages.values import DirectOutput
from mesos_actor.protocol.messages.watching import HIDDEN, Changes, UsageRow
from mesos_actor.simulation.world.commands import Run
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import SimCluster, cluster
from tests.features.history.old_cluster import let_the_registry_forget, team_cluster, type_command
from tests.features.jobs.job_cluster import ask, instruct, submit
from tests.features.page.page_scene import SHOP, make_teams
from tests.repetitions import seeds
from tests.simulation.chaos import blows, strike
from tests.simulation.cluster.drain_scene import drain
from tests.simulation.gateway_checks import check_pages
from tests.simulation.gateways import SimPage, page_server

SECRET = SHOP | {"name": "secret-plan", "role": "ads"}


def view(sim: SimCluster, page: SimPage, **query: str) -> Any:
    page.go(**query)
    sim.run(1)
    return page.read()["view"]


def sent(sim: SimCluster, kind: type[Message]) -> list[Any]:
    messages: list[Any] = []
    sim.world.listen(kind, lambda _host, message: messages.append(message))
    return messages


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(daily=1, total=2))
def test_pages_catch_up_after_faults(seed: int) -> None:
    rng = random.Random(seed)
    sim = cluster(2, seed, masters=3 if seed % 2 else 1)
    make_teams(sim)
    submit(sim, "service", SHOP)
    submit(sim, "service", SECRET | {"command": ["sleep", "7"]}, "bob")
    gateway = page_server(sim, "gateway")
    pages = [SimPage(gateway, "cluster", view="masters"), SimPage(gateway, "ann", view="events", all="yes")]
    pages.append(SimPage(page_server(sim, "laptop", "ann"), "ann", view="tasks"))

    strike(sim, blows(rng, [host for host in sim.world.hosts if not host.startswith(("client", "sched"))], 5))
    sim.calm()

    check_pages(sim, pages, within_s=120)


def look_at_everything(key: str) -> tuple[SimCluster, SimPage]:
    """Ann, whose team has the role `web`, opens every view, and asks for Bob's service by its id."""
    sim = cluster(2, resources="cpus:5;mem:1024;disk:90")
    make_teams(sim)
    stored = {"volume": {"name": "ledger", "size": 1}, "instances": 2, "constraints": ["hostname:UNIQUE"]}
    secret = submit(sim, "service", SECRET | stored, "bob")
    submit(sim, "service", SECRET | {"name": "secret-crash", "command": ["false"], "cpus": 0.1}, "bob")
    shop = submit(sim, "service", SHOP | {"instances": 3, "cpus": 3})
    ask(sim, UpdateQuotas(OperationId("q"), (Quota(Role("ads"), limits={"cpus": 7_000}),)), "cluster")
    sim.run(8)
    page = SimPage(page_server(sim, "server", key), "ann", view="overview")
    for name in views.VIEWS:
        for subject in {"framework": (secret, shop), "task": (secret,), "host": ("agent0",)}.get(name, ("",)):
            view(sim, page, view=name, id=subject, task="secret-plan.0.1", all="yes", q="e")
    ask(sim, MarkAgentGone(OperationId("g"), sim.agents[1].agent_id), "cluster")
    check_pages(sim, [page], within_s=5)
    return sim, page


@pytest.mark.slow
@pytest.mark.parametrize("key", ["", "ann"], ids=["gateway", "own process"])
def test_another_team_is_only_a_share_of_the_hosts(key: str) -> None:
    _, page = look_at_everything(key)

    assert b"shop.0.1" in page.received
    assert b'"ads"' not in page.received and b"ledger" not in page.received
    assert set(page.parts["summary"]["roles"]) == {"web", ""}


def with_nameless_tasks(whole: Changes, *more: Any) -> Changes:
    tasks = tuple(replace(one, framework_id=HIDDEN) for one in whole.tasks)
    return replace(client_changes.for_client(whole, *more), tasks=tasks)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "bug", "key", "invariant"),
    [
        (Visibility, "sees", lambda self, framework_id: True, "", "page-hides-other-teams"),
        (changes, "for_client", lambda changes, *_: changes, "ann", "teams-see-only-their-own"),
        (changes, "for_client", with_nameless_tasks, "ann", "teams-see-only-their-own: .* single tasks"),
        (client_changes, "_usage", lambda _cluster, agent_id: UsageRow(agent_id), "ann", "page-equals-leader"),
        (Tiles, "cursor", lambda self, sight: "1.1", "", "page-equals-leader"),
    ],
)
def test_planted_bugs_are_found(
    monkeypatch: pytest.MonkeyPatch, owner: Any, name: str, bug: Any, key: str, invariant: str
) -> None:
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(InvariantViolation, match=invariant):
        look_at_everything(key)


def test_a_client_is_sent_no_hidden_names_and_starts_anew_when_the_table_changes() -> None:
    sim = cluster(1)
    submit(sim, "service", SECRET, "bob")
    page = SimPage(page_server(sim, "laptop", "ann"), "ann", view="frameworks")
    sim.run(3)
    assert [row["name"] for row in page.read()["view"]["frameworks"]] == ["secret-plan"]

    make_teams(sim)
    feed = sent(sim, Changes)
    submit(sim, "service", SECRET | {"name": "secret-2"}, "bob")
    sim.run(3)

    assert page.read()["view"]["frameworks"] == []
    assert "secret-" not in str(feed) and "bob" not in str(feed)
    assert not any(one.tasks or one.offers or one.no_offers for one in feed)
    assert [tile[5:] for tile in page.tiles.values()] == [[4, [["", 4, 512, 0]]]]


@pytest.mark.parametrize("max_past", [changes.MAX_PAST_FRAMEWORKS, 0])
def test_a_client_is_told_only_of_its_own_frameworks_removal(monkeypatch: pytest.MonkeyPatch, max_past: int) -> None:
    monkeypatch.setattr(changes, "MAX_PAST_FRAMEWORKS", max_past)
    sim = cluster(1, master={"max_completed_frameworks": 0})
    make_teams(sim)
    feed, own, other = sent(sim, Changes), submit(sim, "service", SHOP), submit(sim, "service", SECRET, "bob")
    page = SimPage(page_server(sim, "laptop", "ann"), "ann", view="frameworks")
    sim.run(1)
    for framework in (other, own):
        ask(sim, Teardown(framework, OperationId("end")), "cluster")
        sim.run(1)

    assert page.read()["view"]["frameworks"] == []
    assert {name for one in feed for name in one.no_frameworks} <= {own}
    assert sum(one.restarted for one in feed) == 1 + (max_past == 0)


def test_one_key_cannot_take_all_places_of_watchers() -> None:
    sim = cluster(1)
    for number in range(changes.MAX_PER_CLIENT + 2):
        page_server(sim, f"laptop{number}", "eve")
    sim.run(1)

    assert len(sim.leader.led.watchers.watchers) == changes.MAX_PER_CLIENT


def test_the_leader_is_asked_as_often_for_fifty_pages_as_for_one_and_never_for_none() -> None:
    counts = []
    for pages in (0, 1, 50):
        sim = cluster(1)
        gateway = page_server(sim, "gateway")
        sim.run(1)
        queries = sent(sim, Query)
        for number in range(pages):
            SimPage(gateway, f"user{number}", view="tasks", q=str(number))
        sim.run(5)
        counts.append(len(queries))

    assert counts == [0, 6, 6]


def test_a_leader_that_answers_slowly_is_asked_for_its_totals_less_often() -> None:
    sim = cluster(1)
    page = SimPage(page_server(sim, "gateway"), "cluster", view="hosts")
    sim.run(5)
    queries = sent(sim, Query)
    for _ in range(30):
        sim.masters[0].host.pause(990_000)
        sim.run(1)

    assert 2 <= sum(query.what == "status" for query in queries) <= 5
    assert page.read()["summary"]["problems"] == []


def test_two_who_may_view_all_do_not_get_each_others_problems(monkeypatch: pytest.MonkeyPatch) -> None:
    def of_asker(view: Any) -> list[Problem]:
        return [Problem(kind="mail", severity="warning", title=view.viewer.principal, text="", remedy="", command="")]

    monkeypatch.setattr(listing, "problems", of_asker)
    sim = cluster(1)
    rules = tuple(AccessRule(name, rights=("view",)) for name in ("eve", "vic"))
    ask(sim, ChangeAccess(OperationId("viewers"), rules, enforced=True), "cluster")
    gateway = page_server(sim, "gateway")
    pages = [SimPage(gateway, name, view="hosts") for name in ("eve", "vic")]
    sim.run(5)

    assert [page.read()["summary"]["problems"][0]["title"] for page in pages] == ["eve", "vic"]


def test_custom_resources_name_only_the_holders_that_the_viewer_may_see() -> None:
    sim = cluster(1)
    sim.add_agent("cpus:4;mem:1024;fpga:4")
    make_teams(sim)
    holder = submit(sim, "service", SECRET | {"instances": 1, "custom_resources": {"fpga": 3}}, "bob")
    server = page_server(sim, "gateway")
    sim.run(3)
    mine, others = (view(sim, SimPage(server, who, view="hosts"), view="roles")["custom"] for who in ("bob", "ann"))

    fpga = {"name": "fpga", "capacity": 4, "used": 3}
    (row,) = mine[0]["holders"]
    assert mine == [fpga | {"holders": [row], "holder_count": 1}]
    assert [row[key] for key in ("id", "name", "principal", "role", "amount")] == [
        holder,
        "secret-plan",
        "bob",
        "ads",
        3,
    ]
    assert others == [fpga | {"holders": [], "holder_count": 0}]


def test_long_lists_say_how_much_they_leave_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(views, "MAX_HOLDERS", 2)
    sim = cluster(1, resources="cpus:4;mem:1024;fpga:4")
    for name in "abc":
        submit(sim, "service", SHOP | {"name": name, "instances": 1, "custom_resources": {"fpga": 1}})
    sim.run(3)
    page = SimPage(page_server(sim, "gateway"), "cluster", view="hosts")
    sim.run(1)
    roles = view(sim, page, view="roles")
    events = view(sim, page, view="events", q="was submitted", limit="2")

    assert [(len(one["holders"]), one["holder_count"]) for one in (roles, *roles["custom"])] == [(2, 3), (2, 3)]
    assert len(events["stories"]) == 2
    assert events["story_count"] == 3


def test_events_stand_under_their_cause() -> None:
    sim = cluster(2, master={"reregister_window_ms": 5_000})
    shop = submit(sim, "service", SHOP)
    sim.run(10)
    sim.agents[0].crash(machine=True)
    sim.run(40)
    instruct(sim, shop, "scale", instances=1)
    sim.run(3)
    page = SimPage(page_server(sim, "gateway"), "cluster", view="hosts")
    stories = view(sim, page, view="events")["stories"]
    kinds = [[step["kind"] for step in steps] for steps in stories]

    assert ["service-changed", "task-killed"] in kinds
    assert any(one[-2:] == ["agent-unreachable", "task-lost"] for one in kinds)
    assert [step["hosts"] for steps in stories for step in steps if step["kind"] == "agent-added"] == [2]
    assert view(sim, page, view="events", at_s="1000")["stories"] == []


@pytest.mark.slow
def test_attempts_that_never_ran_are_listed_only_on_request_and_lead_to_the_one_that_did() -> None:
    sim = cluster(2, resources="cpus:1;mem:1024", runs=lambda launch: Run(duration_us=20_000))
    batch = submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["x"], "instances": 200, "cpus": 1}]})
    page = SimPage(page_server(sim, "gateway"), "cluster", view="hosts")
    tasks = sim.leader.cluster.frameworks[batch].tasks
    sim.until(lambda: sum(task.agent_id == sim.agents[0].agent_id for task in tasks.values()) > 5)
    drain(sim)  # which drops the tasks that are queued at that host
    sim.run(30)

    dropped = view(sim, page, view="tasks", q="state:dropped")["tasks"]["rows"][0]["task_id"]
    for query in ({"view": "tasks"}, {"view": "host", "id": "agent0"}):
        assert "dropped" not in {row["state"] for row in view(sim, page, limit="1000", **query)["tasks"]["rows"]}
    assert view(sim, page, view="search", q=dropped)["tasks"]["rows"][0]["task_id"] == f"{dropped}.1"
    assert view(sim, page, view="task", id=batch, task=dropped)["task"]["later"]["task_id"] == f"{dropped}.1"


def test_output_is_followed_to_its_end_and_only_for_those_who_may_read_it() -> None:
    text = "größer\n".encode() * 20_000
    sim = cluster(1, runs=lambda launch: Run(duration_us=3_000_000, stdout=text))
    batch = submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["x"]}]})
    gateway, reads = page_server(sim, "gateway"), sent(sim, ReadFile)
    other = SimPage(gateway, "bob", view="task", id=batch, task="t.0")
    sim.run(2)
    other.read()
    assert reads == []
    assert "may read" in other.output[0]["notice"]

    page = SimPage(gateway, "ann", view="task", id=batch, task="t.0")
    sim.run(5)
    page.read()
    pieces, count = [one for one in page.output if one.get("file") == "stdout"], len(reads)
    head, *later = (one["text"].encode("latin-1") for one in pieces)
    assert head == text[:65_529]
    assert b"".join(later) == text[-65_536:]
    assert pieces[-1]["end"] is True
    assert [one["skipped_bytes"] for one in pieces[:2]] == [0, len(text) - 65_529 - 65_536]
    sim.run(5)
    assert len(reads) == count


def test_the_path_of_direct_output_stays_in_view(monkeypatch: pytest.MonkeyPatch) -> None:
    handle_answer = OutputReader.handle_answer

    def add_note(reader: OutputReader, sender: Any, answer: Any) -> Any:
        direct = DirectOutput("/out/log") if "stdout" in answer.operation_id else None
        return handle_answer(reader, sender, replace(answer, direct=direct, warning="no home"))

    monkeypatch.setattr(OutputReader, "handle_answer", add_note)
    sim = cluster(1)
    batch = submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["sleep", "3"]}]})
    page = SimPage(page_server(sim, "gateway"), "ann", view="task", id=batch, task="t.0")
    sim.run(8)
    page.read()

    assert page.output[-1]["file"] == "stderr"
    assert "directly to /out/log" in page.output[-1]["notice"]
    assert "no home" in page.output[-1]["notice"]


@pytest.mark.parametrize("key", ["", "ann"], ids=["gateway", "own process"])
@pytest.mark.parametrize("is_old", [False, True])
def test_a_name_means_the_viewers_own_job(key: str, is_old: bool) -> None:
    sim = team_cluster()
    type_command(sim, "submit --name train -- true")
    if is_old:
        let_the_registry_forget(sim)
    type_command(sim, "submit --name train -- sleep 100", "abe")
    gateway = page_server(sim, "gateway", key)
    sim.run(3)
    page = SimPage(gateway, "ann", view="framework", id="train")
    sim.run(5)
    page.read()

    assert page.parts["view"]["framework"]["principal"] == "ann"


def test_a_jobs_page_has_its_output_only_for_those_who_may_read_it() -> None:
    sim = cluster(1, runs=lambda launch: Run(duration_us=1_000_000, stdout=b"hello"))
    batch = submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["x"]}]})
    gateway = page_server(sim, "gateway")
    for reader, expected in (("ann", "hello"), ("bob", "")):
        page = SimPage(gateway, reader, view="framework", id=batch)
        sim.run(4)
        assert page.read()["rights"]["name"] == reader
        assert "".join(piece.get("text", "") for piece in page.output) == expected


def test_the_use_before_the_server_started_is_reconstructed() -> None:
    sim = cluster(1)
    submit(sim, "batch", {"name": "b", "role": "ml", "task": [{"name": "t", "command": ["sleep", "30"], "cpus": 2}]})
    sim.run(55)
    page = SimPage(page_server(sim, "gateway"), "cluster", view="overview")
    sim.run(3)

    assert page.read()["usage"]["roles"] == {"ml": [2, 2, 2, 0, 0, 0]}


def test_requests_are_checked_and_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_STREAMS_PER_PRINCIPAL", 2)
    sim = cluster(1)
    gateway, own = page_server(sim, "gateway"), page_server(sim, "laptop", "ann")
    sim.run(1)

    def status(target: str, principal: str = "ann", method: str = "GET", **headers: str) -> int:
        exchange = (gateway if principal != "-" else own).request(target, b"", headers, principal.strip("-"), method)
        sim.run(0.3)
        return exchange.status

    assert [status(path) for path in ("/", "/page", "/page/", "/page/../setup.cfg")] == [302, 302, 200, 404]
    assert status("/page/", "") == 200  # its script opens a link, and it holds nothing of the cluster
    assert [status(f"/page/{path}?view=hosts", "") for path in ("stream", "view", "read", "action")] == [401] * 4
    assert [status(path, "-") for path in ("/page/", "/page/stream?view=hosts")] == [200, 403]
    assert status("/page/view?view=hosts", origin="http://evil.example") == 403
    assert status("/page/view?view=hosts", method="POST") == 405
    assert status("/page/view?view=moon") == 400
    odd = "&id=%00%ff&q=state:+has:%22&limit=-1&at_s=%C2%B2&resource=x&hosts=.%C2%B2"
    answers = [gateway.request(f"/page/view?view={name}{odd}", b"", {}, name, "GET") for name in views.VIEWS]
    sim.run(0.3)
    assert {(one.status, b"failure" in one.body) for one in answers} == {(200, False)}
    assert [status(f"/page/stream?view=hosts{odd}") for _ in range(3)] == [200, 200, 503]
    assert status("/page/stream?view=hosts", "bob") == 200


def test_only_a_gateway_with_a_leader_says_that_a_session_has_ended() -> None:
    sim = cluster(1)
    gateway = page_server(sim, "gateway")

    def sign_out() -> int:
        sim.run(30)
        exchange = gateway.request("/page/sign-out", b"{}", {"authorization": f"Bearer session~{'0' * 64}"}, "")
        sim.run(1)
        return exchange.status

    assert sign_out() == 401
    sim.masters[0].host.pause(60_000_000)
    assert sign_out() == 503


def test_a_view_that_fails_says_so_and_leaves_the_gateway_running(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(views.VIEWS, "roles", lambda scene, query: query["missing"])
    sim = cluster(1)
    page = SimPage(page_server(sim, "gateway"), "cluster", view="hosts")

    assert "failure" in view(sim, page, view="roles")
    assert view(sim, page, view="tasks") == {"tasks": {"total": 0, "rows": []}}


def test_a_principal_with_costly_views_delays_only_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    def costly(scene: Any, query: Any) -> Any:
        scene.scanned += budget.ROWS_PER_S
        return {"view": {}}

    monkeypatch.setitem(views.VIEWS, "search", costly)
    sim = cluster(1)
    gateway = page_server(sim, "gateway")
    flood = [SimPage(gateway, "eve", view="search", q=str(number)) for number in range(50)]
    sim.run(2)

    assert view(sim, SimPage(gateway, "ann", view="hosts"), view="masters")["elections"]
    assert 5 <= sum("view" in page.read() for page in flood) <= 8


def test_views_are_built_up_to_a_total_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_VIEWS_BYTES", 200_000)
    monkeypatch.setitem(views.VIEWS, "search", lambda scene, query: {"view": {"text": "x" * 100_000}})
    sim = cluster(1)
    gateway = page_server(sim, "gateway")
    pages = [SimPage(gateway, "ann", view="search", q=letter) for letter in "abc"]
    sim.run(3)

    assert [list(page.read()["view"]) for page in pages] == [["text"], ["text"], ["failure"]]


def test_hidden_volumes_are_not_in_a_clients_feed_or_on_the_hosts_page() -> None:
    sim = cluster(1, resources="cpus:4;mem:1024;disk:1000")
    make_teams(sim)
    submit(sim, "service", SECRET | {"instances": 1, "volume": {"name": "payroll", "size": "10MiB"}}, "bob")
    sim.run(8)
    feed = sent(sim, Changes)
    page_server(sim, "laptop", "ann")
    sim.run(1)
    assert "disk" in str(feed) and "payroll" not in str(feed) and "secret-" not in str(feed)

    gateway = page_server(sim, "gateway")
    hosts = [view(sim, SimPage(gateway, name, view="hosts"), view="host", id="agent0") for name in ("ann", "bob")]
    assert ["payroll" in str(host) for host in hosts] == [False, True]


def test_jobs_have_true_states_and_count_all_that_has_not_started() -> None:
    sim = cluster(1)

    def batch(name: str, *command: str, **more: Any) -> Any:
        return submit(sim, "batch", {"name": name, "task": [{"name": "t", "command": command, "cpus": 0.1} | more]})

    batch("limited", "sleep", "900", instances=200, max_running=2)
    batch("huge", "true", instances=3, cpus=100)
    batch("good", "true")
    batch("bad", "false")
    ask(sim, Teardown(batch("ended", "sleep", "900"), OperationId("t"), "cancelled"))
    submit(sim, "service", SHOP | {"instances": 5})
    sim.run(5)
    shown = view(sim, SimPage(page_server(sim, "gateway"), "cluster", view="hosts"), view="overview")

    assert {one["name"]: (one["state"], 0 if one["ended"] else one["waiting"]) for one in shown["jobs"]} == {
        "limited": ("running", 198),
        "huge": ("waiting", 3),
        "good": ("finished", 0),
        "bad": ("failed", 0),
        "ended": ("cancelled", 0),
        "shop": ("running", 2),
    }
    assert {one["name"]: one["used"][0] for one in shown["shares"][0]["jobs"]} == {"limited": 0.2, "shop": 3}
    times = [steps[0]["time_us"] for steps in shown["stories"]]
    assert times == sorted(times, reverse=True)
