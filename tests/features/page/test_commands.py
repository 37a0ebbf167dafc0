"""Each view of the page says what its command says with `--json`, to an operator and to a member."""

import json
from typing import Any
from urllib.parse import urlencode

import pytest

from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.resources.text import scalars
from tests.features.history.old_cluster import batch, team_cluster, type_command
from tests.features.jobs.job_cluster import instruct, outcome, submit
from tests.simulation.gateways import SimPage, page_server

pytestmark = pytest.mark.slow


class Reader:
    """One user with both front ends, on a cluster in which nothing moves any more.

    Ann's team `ads` is at its limit only with a reservation. Bob of `web` holds licences on a draining host. Two hosts
    are disconnected.
    """

    def __init__(self, name: str, key: str) -> None:
        self.sim = sim = team_cluster(resources="cpus:8;mem:4096;licenses:6")
        self.name = name
        self.key = key

        def operate(line: str) -> None:
            typed = type_command(sim, line, "cluster")
            assert typed.status == 0, typed.text

        submit(sim, "batch", batch("solver", "sleep", "9000", custom_resources={"licenses": 3}), "bob")
        submit(sim, "batch", batch("Größe", "sleep", "9000", cpus=2.5))
        outcome(sim, submit(sim, "batch", batch("broken", "false")))
        instruct(sim, submit(sim, "cron", batch("tick", "false") | {"schedule": "@yearly"}), "trigger")
        sim.run(15)
        operate("reservation add agent0 cpus:1.5 --role ads")
        operate("quota set ads --limit cpus:4 --each-user cpus:2.5")
        submit(sim, "batch", batch("more", "true", cpus=2))
        submit(sim, "batch", batch("later", "true") | {"hold": True})
        operate("drain agent0 --deadline 2h")
        lost = [sim.add_agent("cpus:1;mem:64") for _ in range(2)]
        sim.run(2)
        self.lost = [agent.agent_id for agent in lost]
        for agent in lost:
            agent.crash(machine=True)
        self.server = page_server(sim, "server", key)
        sim.run(120)

    def command(self, line: str) -> Any:
        lines = type_command(self.sim, f"{line} --json", self.name).text.splitlines()
        return json.loads("\n".join(line for line in lines if not line.startswith("mesos-actor:")))

    def open(self, view: str, **query: str) -> SimPage:
        page = SimPage(self.server, self.name, view=view, **query)
        self.sim.run(2)
        page.read()
        self.server.disconnect(page.exchange)
        return page

    def view(self, view: str, **query: str) -> Any:
        return self.open(view, **query).parts["view"]

    def read(self, what: str, **query: str) -> Any:
        target = "/page/read?" + urlencode({"what": what} | query)
        exchange = self.server.request(target, b"", {}, LOCAL if self.key else self.name, "GET")
        self.sim.until(lambda: exchange.status != 0)
        return json.loads(exchange.body)


@pytest.fixture(
    scope="module",
    params=[("cluster", ""), ("ann", ""), ("ann", "ann")],
    ids=["operator", "member", "member's own process"],
)
def reader(request: pytest.FixtureRequest) -> Reader:
    return Reader(*request.param)


def pick(rows: list[dict[str, Any]], *keys: str) -> list[tuple[Any, ...]]:
    return sorted(tuple(row[key] for key in keys) for row in rows)


def test_the_overview_has_the_totals_and_problems_of_status(reader: Reader) -> None:
    parts = reader.open("roles").parts
    status = reader.command("status")
    total, used = scalars(status["resources"]), scalars(status["used"])

    assert parts["summary"]["capacity"] == [total["cpus"], total["mem"], 0] == [8, 4096, 0]
    assert parts["summary"]["used"] == [used["cpus"], used["mem"], 0]
    assert pick(parts["view"]["custom"], "name", "used", "capacity") == [("licenses", used["licenses"], 6)]
    assert used["licenses"] == 3
    assert pick(parts["summary"]["problems"], "kind", "title") == pick(status["problems"], "kind", "title") != []


def test_roles_has_the_rows_of_quota_list_and_shares(reader: Reader) -> None:
    (quota,) = reader.read("quotas")["rows"]
    keys = ("role", "principal", "rank", "weight_milli", "held")

    assert [quota] == reader.command("quota list")
    assert quota["consumed"]["cpus"] == 4
    assert quota["user_consumed"] == {"ann": {"cpus": 2.5}}
    assert pick(reader.read("shares")["rows"], *keys) == pick(reader.command("shares"), *keys) != []


def test_the_holders_hold_what_jobs_says(reader: Reader) -> None:
    holders = {job["number"]: job["used"][0] for job in reader.view("roles")["holders"]}

    assert holders == {job["number"]: job["used"]["cpus"] for job in reader.command("jobs") if job.get("used")} != {}


@pytest.mark.parametrize(
    ("owner", "state", "expected"),
    [
        ("ann", "failed", ["broken", "tick"]),
        ("ann", "waiting", ["later", "more", "tick"]),
        ("ann", "", ["Größe", "broken", "later", "more", "tick", "tick"]),
        ("abe", "", []),
    ],
)
def test_jobs_has_the_rows_of_jobs(reader: Reader, owner: str, state: str, expected: list[str]) -> None:
    recent = reader.view("frameworks", q=f"owner:{owner} state:{state}")["frameworks"]
    past = [] if state == "waiting" else reader.read("jobs", owner=owner, state=state)["rows"]
    shown = list({job["id"]: job for job in (*past, *recent)}.values())
    listed = reader.command(f"jobs --owner {owner}" + (state and f" --state {state}"))

    assert pick(shown, "number", "state") == pick(listed, "number", "job_state")
    assert sorted(job["name"] for job in shown) == expected


def test_the_queue_has_the_waits_of_jobs(reader: Reader) -> None:
    jobs = reader.command("jobs")
    keys = ("name", "place", "reason", "text")
    paused = [(job["name"], job["progress"]["paused"]) for job in reader.view("queue")["frameworks"]]

    assert pick(reader.read("queue")["rows"], *keys) == pick([job["queue"] for job in jobs if "queue" in job], *keys)
    assert paused == [(job["name"], job["paused"]) for job in jobs if "paused" in job] == [("later", "held")]


def test_a_waiting_job_has_the_words_of_why(reader: Reader) -> None:
    job, *_ = reader.command("why more")
    shown = reader.read("why", id=job["framework_id"])
    printed = " ".join(type_command(reader.sim, "why more", reader.name).text.split())

    assert shown["text"] == job["text"]
    assert shown["reasons"][0] == "A quota holds the job back: role 'ads' consumes cpus:4 of its limit of 4."
    assert [reason in printed for reason in shown["reasons"]] == [True] * 3


@pytest.mark.parametrize("option", ["state running", "state failed", "host agent0", "job broken"])
def test_tasks_has_the_rows_of_tasks(reader: Reader, option: str) -> None:
    shown = reader.view("tasks", q=option.replace(" ", ":"))["tasks"]["rows"]
    keys = ("framework_id", "task_id")

    assert pick(shown, *keys) == pick(reader.command(f"tasks --{option}"), *keys) != []


def test_hosts_has_the_use_of_hosts(reader: Reader) -> None:
    tiles = reader.open("hosts").tiles.values()
    shown = {name: (sum(load[1] for load in loads), capacity[0]) for _, name, _, _, capacity, _, loads in tiles}

    assert shown == {
        host["hostname"]: (scalars(host.get("used")).get("cpus", 0), scalars(host["resources"])["cpus"])
        for host in reader.command("hosts")
    }


def test_a_draining_host_has_the_rows_of_why(reader: Reader) -> None:
    host, *holders = reader.command("why agent0")

    assert reader.view("host", id="agent0")["host"]["cordon"] == host["cordon"]
    assert reader.read("why", host=host["agent_id"])[1:] == holders != []


def test_each_of_two_lost_hosts_has_their_problem(reader: Reader) -> None:
    for number, agent_id in enumerate(reader.lost, 1):
        (problem,) = reader.read("problems", host=agent_id)

        assert problem["title"] == "2 hosts are disconnected"
        assert problem["text"].startswith(f"agent{number}, ")
        assert problem["title"] in type_command(reader.sim, f"why agent{number}", reader.name).text


def test_events_has_as_many_of_each_kind_as_events(reader: Reader) -> None:
    steps = [step for story in reader.view("events", all="yes")["stories"] for step in story]
    lines = type_command(reader.sim, "events --json", reader.name).text.splitlines()

    shown = [step["kind"] for step in steps for _ in range(step["count"])]
    assert sorted(shown) == sorted(json.loads(line)["kind"] for line in lines)


def test_the_search_finds_first_what_show_takes(reader: Reader) -> None:
    job = reader.command("show Größe")["job"]

    for word in (str(job["number"]), job["framework_id"], "Größe", "Größe.ads"):
        assert reader.command(f"show {word}")["job"]["number"] == job["number"]
        assert reader.view("search", q=word)["frameworks"][0]["number"] == job["number"]
