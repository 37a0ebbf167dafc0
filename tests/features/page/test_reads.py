"""A page reads definitions, files and measured use with its reader's rights, not with its server's."""

import base64
import json
from typing import Any
from urllib.parse import urlencode

import pytest

from mesos_actor.features.jobs.hosting import hosted
from mesos_actor.features.page import reads
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.simulation.world.commands import Run
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import ask, rows, submit
from tests.features.page.page_scene import SHOP, make_teams
from tests.features.user_actors.samples import Ledger
from tests.simulation.gateways import SimPage, page_server


class Bench:
    """Ann runs a service and a batch. Bob is of another team, and Eve may see everything but read nothing."""

    def __init__(self, key: str = "") -> None:
        self.sim = sim = cluster(
            1, resources="cpus:4;mem:1024;ports:[1-9]", runs=lambda _: Run(duration_us=900_000_000, stdout=b"hello")
        )
        make_teams(sim)
        ask(sim, ChangeAccess(OperationId("eve"), (AccessRule("eve", rights=("view",)),)), "cluster")
        self.shop = submit(sim, "service", SHOP | {"instances": 1, "ports": 1})
        self.batch = submit(sim, "batch", {"name": "b", "role": "web", "task": [{"name": "t", "command": ["work"]}]})
        self.server, self.key = page_server(sim, "server", key), key
        sim.run(3)

    def read(self, reader: str, what: str, wait_s: float = 0.5, **query: str) -> Any:
        """Return the answer, or the status of a refusal."""
        query = {"what": what, "id": self.shop, "task": "shop.0.1", "host": self.sim.agents[0].agent_id} | query
        exchange = self.server.request(f"/page/read?{urlencode(query)}", b"", {}, LOCAL if self.key else reader, "GET")
        self.sim.run(wait_s)
        return json.loads(exchange.body) if exchange.status == 200 else exchange.status


@pytest.mark.parametrize("key", ["", "ann"], ids=["gateway", "own process"])
def test_an_owner_reads_everything(key: str) -> None:
    bench = Bench(key)

    assert '"9000"' in bench.read("ann", "definition")["text"]
    assert '"work"' in bench.read("ann", "definition", id=bench.batch)["text"]
    assert [len(row["ports"]) for row in bench.read("ann", "addresses")] == [1]
    assert {row["task_id"] for row in bench.read("ann", "usage")} == {"shop.0.1", "t.0"}
    assert "stdout" in [entry["name"] for entry in bench.read("ann", "files")["entries"]]
    assert base64.b64decode(bench.read("ann", "file", path="stdout", offset="1")["data"]) == b"ello"
    assert list(bench.read("ann", "file", path="../other")) == ["error"]


def test_others_read_only_what_their_rights_allow() -> None:
    bench = Bench()
    private = ("definition", "actors", "launch", "files", "file")

    assert [bench.read("bob", what) for what in (*private, "addresses", "dependents", "usage")] == [404] * 7 + [[]]
    assert [bench.read("eve", what) for what in private] == [403] * 5
    assert len(bench.read("eve", "addresses")) == 1
    assert len(bench.read("eve", "usage")) == 2
    assert bench.read("", "usage") == 401


def test_a_job_that_waits_for_another_is_named_while_its_scheduler_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hosted, "IDLE_PER_GROUP_US", 60_000_000)
    bench = Bench()
    tasks = [{"name": "t", "command": ["work"]}]
    second = submit(bench.sim, "batch", {"name": "second", "role": "web", "after": [bench.batch], "task": tasks})
    bench.sim.run(1.5)

    assert [row["name"] for row in bench.read("ann", "dependents", id=bench.batch)] == ["second"]
    assert not bench.sim.leader.cluster.frameworks[second].is_dormant
    assert bench.read("ann", "dependents", id=second) == []


def test_a_job_with_an_executor_uses_what_jobs_says() -> None:
    bench = Bench()
    sim = bench.sim
    sim.actors(role="web", principal="ann").spawn(Ledger, name="books")
    page = SimPage(bench.server, "ann", view="frameworks", kinds="actors")
    sim.run(4)
    (shown,) = page.read()["view"]["frameworks"]
    (listed,) = rows(sim, "frameworks", framework_id=shown["id"])
    (task,) = rows(sim, "tasks", framework_id=shown["id"])

    assert shown["used"] == [listed["used"].get(name, 0) for name in ("cpus", "mem", "gpus")]
    assert listed["used"]["mem"] == task["resources"]["mem"] + 48
    assert shown["tasks"] == listed["tasks"]


def test_actors_are_listed_without_their_keys() -> None:
    bench = Bench()
    bench.sim.actors(role="web", principal="ann").spawn(Ledger, name="books")
    bench.sim.run(2)
    (job_id,) = [key for key, one in bench.sim.leader.cluster.frameworks.items() if one.info.name == "actors-default"]

    (row,) = bench.read("cluster", "actors", id=job_id)

    assert row["name"] == "books"
    assert row["class_name"] == "Ledger"
    assert "address" not in row


def test_reads_are_checked_and_bounded_and_end_without_an_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reads, "MAX_READS", 4)
    bench = Bench()
    assert bench.read("ann", "moon") == 400
    assert bench.read("ann", "file", path="x" * 5_000) == 400

    bench.sim.agents[0].crash(machine=True)

    assert [bench.read("ann", "files") for _ in range(5)][-1] == 503
    bench.sim.run(5)
    assert bench.read("ann", "files", wait_s=6) == {"error": "There was no answer."}


@pytest.mark.parametrize("key", ["", "bob"], ids=["gateway", "own process"])
def test_the_queue_shows_another_teams_jobs_without_their_names(key: str) -> None:
    bench = Bench(key)
    task = {"name": "t", "command": ["work"], "cpus": 3}
    submit(bench.sim, "batch", {"name": "hers", "role": "web", "task": [task]})
    own = submit(bench.sim, "batch", {"name": "his", "role": "ads", "task": [task]}, "bob")
    bench.sim.run(1)

    assert [(row["name"], row["place"], row["length"]) for row in bench.read("bob", "queue")["rows"]] == [("his", 1, 2)]
    assert bench.read("bob", "place", id=own) == bench.read("bob", "queue")["rows"]
    assert bench.read("bob", "place") == 404
    assert [(bar["name"], bar["share"]) for bar in bench.read("bob", "timeline")["rows"][0]["bars"]] == [("", 0.25)] * 2
    assert [(row["role"], row["principal"]) for row in bench.read("bob", "shares")["rows"]] == [
        ("ads", ""),
        ("ads", "bob"),
    ]


@pytest.mark.parametrize("key", ["", "bob"], ids=["gateway", "own process"])
def test_a_wait_and_a_host_are_explained_without_another_teams_names(key: str) -> None:
    bench = Bench(key)
    own = submit(bench.sim, "batch", {"name": "his", "task": [{"name": "t", "command": ["work"], "cpus": 3}]}, "bob")
    bench.sim.run(3)

    (reason,) = bench.read("bob", "why", id=own, host="")["reasons"]
    assert "another team holds cpus:1" in reason
    assert "shop" not in reason
    assert [row["kind"] for row in bench.read("bob", "why")] == ["host"]
    assert "shop" not in str(bench.read("bob", "why"))


def test_the_page_of_an_unreachable_host_advises_about_that_host_and_no_other() -> None:
    bench = Bench()
    added = [bench.sim.add_agent("cpus:1;mem:16") for _ in range(4)]
    bench.sim.run(1)
    lost = [agent.agent_id for agent in added[:2]]
    for agent in added[:2]:
        agent.crash(machine=True)
    bench.sim.until(lambda: len(bench.sim.leader.cluster.inactive_agents) == 2)

    for agent_id in lost:
        (problem,) = bench.read("cluster", "problems", host=agent_id)
        assert problem["title"] == "2 hosts are unreachable"
        assert problem["command"] == f"mesos-actor gone {agent_id}"
