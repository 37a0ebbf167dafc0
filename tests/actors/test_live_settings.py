"""A running master or agent keeps no trace of a setting that was changed."""

import gc
from types import FunctionType, ModuleType

import pytest

from mesos_actor.actors.agent_parts.tasks import Tasks
from mesos_actor.actors.live_settings import LIVE
from mesos_actor.actors.master_parts.state.term_tables import TermTables
from mesos_actor.protocol.messages.reload import ApplySettings
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import outcome, submit
from tests.simulation.gateway_checks import check_pages
from tests.simulation.gateways import SimPage, page_server

OLD, NEW = 777_773, 888


def traces_of_old_value(actor: object) -> int:
    """Count the places in an actor's state that hold OLD, or a multiple such as its microseconds."""
    seen, left, found = {id(actor)}, [actor], 0
    while left:
        for inner in gc.get_referents(left.pop()):
            found += type(inner) is int and 0 < inner <= OLD * 1_000 and inner % OLD == 0
            if id(inner) not in seen and not isinstance(inner, type | FunctionType | ModuleType):
                seen.add(id(inner))
                left.append(inner)
    return found


def traces_after_reload(actor: str, fields: tuple[str, ...]) -> int:
    old: dict[str, dict[str, int]] = {"master": {}, "agent": {}, actor: dict.fromkeys(fields, OLD)}
    sim = cluster(agents=0, master=old["master"])
    agent = sim.add_agent(settings={"http_endpoint": "10.0.1.0:5051", **old["agent"]})
    sim.run(5)
    host = sim.master if actor == "master" else agent.host
    assert traces_of_old_value(host.actor(actor))
    host.post(actor, ApplySettings(tuple((field, NEW) for field in fields)))
    sim.run(5)
    sim.check()
    return traces_of_old_value(host.actor(actor))


@pytest.mark.parametrize("actor", LIVE)
def test_every_part_gets_every_live_setting(actor: str) -> None:
    assert traces_after_reload(actor, LIVE[actor]) == 0


@pytest.mark.parametrize(
    ("actor", "field", "part"), [("master", "offer_timeout_ms", TermTables), ("agent", "max_tasks", Tasks)]
)
def test_a_setting_that_a_part_has_copied_is_found(
    monkeypatch: pytest.MonkeyPatch, actor: str, field: str, part: type
) -> None:
    monkeypatch.delattr(part, "use_settings")

    assert traces_after_reload(actor, (field,)) > 0


def test_a_raised_limit_admits_the_agent_that_was_refused() -> None:
    sim = cluster(agents=1, master={"max_agents": 1})
    sim.run(5)
    sim.add_agent()
    sim.master.post("master", ApplySettings((("max_agents", 2), ("max_backups", 1))))
    sim.run(120)
    assert len(sim.leader.cluster.agents) == 1  # the message had a setting that the master does not apply

    sim.master.post("master", ApplySettings((("max_agents", 2),)))
    sim.until(lambda: len(sim.leader.cluster.agents) == 2, within_s=120)
    sim.check()


def test_a_ping_interval_above_the_agents_timeout_loses_no_task() -> None:
    sim = cluster(agents=1)
    web = submit(sim, "service", {"name": "web", "command": ["sleep", "9999"]})
    sim.run(5)
    sim.master.post("master", ApplySettings((("ping_interval_ms", 120_000),)))
    sim.run(400)

    assert [one.kind for one in sim.leader.led.tables.journal.find({}) if "unreachable" in one.kind] == []
    assert list(sim.leader.cluster.frameworks[web].tasks) == ["web.0.1"]
    assert sim.leader.cluster.agents[sim.agents[0].agent_id].connected
    sim.check()


def test_lower_limits_on_ended_work_reach_a_gateways_mirror() -> None:
    sim = cluster(agents=1)
    for name in "abc":
        outcome(sim, submit(sim, "batch", {"name": name, "task": [{"name": "t", "command": ["true"], "instances": 4}]}))
    page = SimPage(page_server(sim, "gateway"), "cluster", view="tasks")
    sim.run(2)
    assert page.read()["view"]["tasks"]["total"] == 12

    sim.master.post(
        "master", ApplySettings((("max_completed_frameworks", 2), ("max_completed_tasks_per_framework", 1)))
    )
    sim.run(2)

    assert [row["framework"] for row in page.read()["view"]["tasks"]["rows"]] == ["c", "b"]
    check_pages(sim, [page], within_s=1)
    sim.check()


def test_a_lifted_limit_of_a_principal_lets_its_tasks_start() -> None:
    sim = cluster(agents=1, master={"max_tasks_per_principal": 1})
    web = submit(sim, "service", {"name": "web", "command": ["sleep", "9999"], "instances": 3})
    sim.run(10)
    assert len(sim.leader.cluster.frameworks[web].tasks) == 1

    sim.master.post("master", ApplySettings((("max_tasks_per_principal", 0),)))

    sim.until(lambda: len(sim.leader.cluster.frameworks[web].tasks) == 3, within_s=30)
