"""The page has every job and task of the history, for those who may see them."""

import base64
import json
from random import Random
from typing import Any
from unittest.mock import Mock
from urllib.parse import urlencode

import pytest
from msgspec.structs import replace

from mesos_actor.features.page import lookups
from mesos_actor.protocol.ids import Address, OperationId, Principal, id_number
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.history import ENDED_JOBS, HistoryRows
from mesos_actor.protocol.messages.page import AskOnBehalf
from mesos_actor.protocol.messages.questions import Query, QueryResult, Refused
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.testing import Run
from tests.features.history.old_cluster import batch, let_the_registry_forget, store_of, team_cluster
from tests.features.jobs.job_cluster import ask, instruct, outcome, submit
from tests.simulation.gateways import SimPage, page_server


class Morning:
    """Only the history has Ann's sweep, whose instances have exited with their indexes. Eve may only look."""

    def __init__(self, key: str = "", masters: int = 1) -> None:
        def run(launch: Any) -> Run:
            return Run(duration_us=1_000, stdout=b"loss 42", exit_status=int(launch.container_id.split(".")[1]))

        self.sim = sim = team_cluster(masters, runs=run, master={"max_completed_frameworks": 0})
        ask(sim, ChangeAccess(OperationId("eve"), (AccessRule("eve", rights=("view",)),)), "cluster")
        self.job = submit(sim, "batch", batch("sweep", "train", each=["lr=1", "lr=10", "lr=2"]))
        outcome(sim, self.job)
        let_the_registry_forget(sim)
        self.key = key
        self.server = page_server(sim, "server", key)
        sim.run(2)

    def open(self, viewer: str, **query: str) -> SimPage:
        page = SimPage(self.server, viewer, **query)
        self.sim.run(3)
        page.read()
        return page

    def read(self, viewer: str, what: str, **query: str) -> Any:
        target = "/page/read?" + urlencode({"what": what, "id": self.job} | query)
        exchange = self.server.request(target, b"", {}, LOCAL if self.key else viewer, "GET")
        self.sim.until(lambda: exchange.status != 0)
        return json.loads(exchange.body) if exchange.status == 200 else exchange.status

    def find(self, viewer: str, **query: str) -> list[str]:
        return sorted(row["task_id"] for row in self.read(viewer, "tasks", **query)["rows"])


@pytest.mark.slow
@pytest.mark.parametrize("key", ["", "ann"], ids=["gateway", "own process"])
def test_an_old_job_has_its_page_under_a_new_leader(key: str) -> None:
    morning = Morning(key, masters=3)
    next(master for master in morning.sim.masters if master.leads).crash()
    morning.sim.run(20)

    for name in (morning.job, str(id_number(morning.job)), "sweep"):
        page = morning.open("ann", view="framework", id=name)
        assert [page.parts["view"][part]["state"] for part in ("framework", "task")] == ["failed", "failed"]
        assert b"loss 42" in page.received

    assert [row["id"] for row in morning.read("ann", "jobs", state="failed")["rows"]] == [morning.job]
    assert "lr=10" in morning.read("ann", "definition")["text"]
    assert morning.open("ann", view="task", id=morning.job, task="sweep.0").parts["view"]["task"]["state"] == "finished"
    assert base64.b64decode(morning.read("ann", "file", task="sweep.0", path="stdout")["data"]) == b"loss 42"


@pytest.mark.slow
@pytest.mark.parametrize("key", ["", "bob"], ids=["gateway", "own process"])
def test_another_team_gets_nothing_of_an_old_job_that_its_owner_has_open(key: str) -> None:
    morning = Morning(key)
    for name in (morning.job, str(id_number(morning.job)), "sweep"):
        for view in ("framework", "task"):
            morning.open("ann", view=view, id=name, task="sweep.1")
            page = morning.open("bob", view=view, id=name, task="sweep.1")
            assert page.parts["view"] == {view: None, "obstacle": ""}
            assert page.output == []

    assert morning.read("bob", "jobs", owner="ann", live="")["rows"] == morning.find("bob") == []
    private = ("definition", "launch", "curve", "files", "file")
    assert {morning.read("bob", what, task="sweep.1") for what in private} == {404}

    question = Query(OperationId("q"), ENDED_JOBS)
    answer = ask(morning.sim, AskOnBehalf(question.operation_id, Principal("ann"), question), "bob")
    assert isinstance(answer, Refused)


def test_who_may_only_look_neither_reads_nor_guesses_items_and_output() -> None:
    morning = Morning()
    pages = [morning.open(viewer, view="task", id=morning.job, task="sweep.1") for viewer in ("cluster", "eve")]

    assert [b"loss 42" in page.received for page in pages] == [True, False]
    assert "lr=" not in str(morning.read("eve", "tasks"))
    assert morning.find("eve", words="sweep.1") == ["sweep.1"]
    assert morning.find("eve", words="lr=1") == []
    assert {morning.read("eve", what, task="sweep.1") for what in ("definition", "launch", "curve", "file")} == {403}


def test_a_task_is_found_among_more_than_a_page_by_its_state_or_item() -> None:
    morning = Morning()
    store = store_of(morning.sim)
    model = next(task for task in store.ended_tasks(after=0) if task.state == "FINISHED")
    model = replace(model, launched_us=model.launched_us + 1_000_000)
    later = (replace(model, run_id=str(index), task_id=f"sweep.{index}", item=f"n={index}") for index in range(3, 300))
    store.merge([HistoryRows(tuple(later))])

    assert morning.find("ann", state="failed") == ["sweep.1", "sweep.2"]
    assert morning.find("ann", words="LR=1") == ["sweep.0", "sweep.1"]
    assert morning.find("ann", words='"lr=1"') == morning.find("ann", words="lr .0") == ["sweep.0"]
    assert morning.find("ann", words="%") == morning.find("ann", hostname="elsewhere") == []
    assert len({*morning.find("ann"), *morning.find("ann", after=morning.read("ann", "tasks")["next"])}) == 300
    assert morning.read("ann", "tasks", state="tired") == 400


def test_a_cron_job_lists_its_runs_which_other_lists_leave_out() -> None:
    morning = Morning()
    cron_job = submit(morning.sim, "cron", batch("tick", "true") | {"schedule": "@yearly"})
    for _ in range(2):
        instruct(morning.sim, cron_job, "trigger")
        morning.sim.run(15)
    let_the_registry_forget(morning.sim)

    assert [row["state"] for row in morning.read("ann", "jobs", cron_ids=cron_job, live="")["rows"]] == ["finished"] * 2
    assert [row["id"] for row in morning.read("ann", "jobs", owner="ann", live="")["rows"]] == [cron_job, morning.job]
    assert morning.read("bob", "jobs", cron_ids=cron_job, live="")["rows"] == []


def test_failures_with_two_causes_are_not_told_as_one() -> None:
    stories = Morning().open("cluster", view="events").parts["view"]["stories"]

    (failed,) = (step for steps in stories for step in steps if step["kind"] == "task-failed")
    assert failed["count"] == 2
    assert failed["cause"] == ""


def test_a_viewer_with_many_lookups_pushes_out_only_his_own(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lookups, "MAX_LOOKUPS", 6)
    morning = Morning()
    for number in range(10):
        SimPage(morning.server, "bob", view="framework", id=f"none-{number}")

    assert b"loss 42" in morning.open("ann", view="framework", id=morning.job).received


def test_an_unanswered_lookup_is_repeated_ever_more_rarely() -> None:
    table = lookups.Lookups()
    viewer = Mock(asker_key="ann", principal="ann")
    ctx = Mock(rng=Random(0))
    sent_s = []
    for now_s in range(1, 60):
        ctx.now_us = now_s * 1_000_000
        ctx.send.reset_mock()
        table.look_up(viewer, Query(lookups.UNSET, ENDED_JOBS), ctx.now_us)
        table.ask(ctx, Address("tcp://10.0.0.1:5050/master"))
        sent_s += [now_s] * ctx.send.call_count

    assert sent_s == [1, 4, 10, 22, 46]


@pytest.mark.parametrize(("answer_us", "expected"), [(1_000, 240), (200_000, 14)], ids=["small", "large"])
def test_thirty_members_take_turns_and_leave_a_slow_leader_most_of_its_time(answer_us: int, expected: int) -> None:
    table = lookups.Lookups()
    viewers = [Mock(asker_key=f"user{number}", principal=f"user{number}") for number in range(30)]
    leader = Address("tcp://10.0.0.1:5050/master")
    ctx = Mock(rng=Random(0))
    repeats = 0
    for now_us in range(1_000_000, 71_000_000, 250_000):
        shown = [lookups.Finder(viewer, table, now_us, "").follow("problems") for viewer in viewers]
        ctx.now_us = now_us
        ctx.send.reset_mock()
        table.ask(ctx, leader)
        assert ctx.send.call_count <= 1
        if ctx.send.called:
            ctx.now_us += answer_us
            table.handle_answer(ctx, leader, QueryResult(ctx.send.call_args.args[1].operation_id, ()))
        if now_us >= 11_000_000:
            repeats += ctx.send.call_count
            assert shown == [[]] * 30

    assert repeats == expected
