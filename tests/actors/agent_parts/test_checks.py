"""Health checks, readiness checks and general checks in the simulator."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.agent_parts import check_results
from mesos_actor.actors.agent_parts.status_updates import StatusUpdates
from mesos_actor.actors.agent_parts.update_streams import WINDOW
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ProbeResult
from mesos_actor.protocol.messages.records import CheckState
from mesos_actor.protocol.messages.values import READINESS, Check
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.world.world import InvariantViolation
from tests.features.mesos_api.agent.http_scene import Owner, sleeper

EVERY_SECOND = Check("http", port=80, delay_ms=500, interval_ms=1_000, timeout_ms=200, grace_ms=0)
READY, UNREADY = ("RUNNING", True), ("RUNNING", False)
KILLED = [("KILLING", False), ("KILLED", False)]


class Checked:
    """One task with checks, which has just been reported."""

    def __init__(self, **checks: Check) -> None:
        self.sim = cluster(1)
        self.agent = self.sim.agents[0]
        owner = Owner([replace(sleeper("t"), **checks)])
        owner.failover_timeout_s = 1_000
        self.statuses = self.sim.spawn(owner).statuses
        self.sim.until(lambda: bool(self.statuses))

    def updates(self, passes: bool | None, time_s: float) -> list[tuple[str, bool | None]]:
        """Return the reliable updates of a period in which all probes have this result."""
        self.agent.probes, seen = lambda _: passes, len(self.statuses)
        self.sim.run(time_s)
        return [(status.state, status.healthy) for status in self.statuses[seen:] if status.update_id]

    def at_master(self) -> bool | None:
        term = self.sim.leader.leadership
        assert term is not None
        (task,) = term.cluster.agents[self.agent.agent_id].tasks
        return task.healthy


@pytest.mark.parametrize("failure", [False, None], ids=["refusal", "timeout"])
def test_only_consecutive_failures_kill(failure: bool | None) -> None:
    task = Checked(health_check=EVERY_SECOND)

    assert task.statuses[0].healthy is False
    assert task.updates(failure, 2.2) == [UNREADY] * 2
    assert task.updates(True, 5) == [READY]
    assert task.updates(failure, 9) == [UNREADY] * 3 + KILLED
    assert "Health check failed (3 of 3)" in task.statuses[-1].message
    task.agent.probes = lambda _: pytest.fail("an ended task is probed")
    task.sim.run(5)


@pytest.mark.parametrize(("passes", "time_s", "expected"), [(True, 1, [READY]), (False, 10, [])])
def test_the_grace_period_ends_in_time_or_with_a_success(passes: bool, time_s: int, expected: list[Any]) -> None:
    task = Checked(health_check=replace(EVERY_SECOND, grace_ms=10_000))

    assert task.updates(passes, time_s) == expected
    assert task.updates(False, 1) == [UNREADY]


def test_a_readiness_check_tolerates_single_failures_and_never_kills() -> None:
    task = Checked(readiness_check=EVERY_SECOND)

    periods = [task.updates(*period) for period in ((True, 2), (False, 2), (False, 20), (True, 2))]

    assert periods == [[READY], [], [UNREADY], [READY]]


def test_a_general_check_reports_each_change() -> None:
    task = Checked(check=EVERY_SECOND)
    for passes in (False, True, None):
        assert task.updates(passes, 5) == [("RUNNING", None)]

    assert [one.check_status and one.check_status.code for one in task.statuses] == [None, 503, 200, None]


def test_a_restarted_agent_continues_the_count() -> None:
    task = Checked(health_check=replace(EVERY_SECOND, grace_ms=100_000))
    assert task.updates(True, 1) + task.updates(False, 2) == [READY, UNREADY, UNREADY]
    task.agent.crash()
    task.agent.start()

    assert task.updates(False, 20) == [UNREADY, *KILLED]


@pytest.mark.parametrize("passes", [True, False])
def test_a_new_leader_knows_the_health_and_reconciles_with_it(passes: bool) -> None:
    task = Checked(readiness_check=EVERY_SECOND)
    task.updates(passes, 5)
    task.sim.masters[0].crash()
    task.sim.masters[0].start()

    assert task.updates(passes, 30) == []
    assert task.at_master() == passes
    assert task.statuses[-1].source == "MASTER"
    assert task.statuses[-1].healthy == passes


def test_unacknowledged_results_are_bounded_and_the_newest_arrives(monkeypatch: pytest.MonkeyPatch) -> None:
    task = Checked(readiness_check=replace(EVERY_SECOND, consecutive_failures=1))
    with monkeypatch.context() as patch:
        patch.setattr(StatusUpdates, "_acknowledge", lambda *_: None)
        for passes in (True, False) * WINDOW:
            task.updates(passes, 1.2)
            assert task.at_master() is passes
        assert [len(one.pending) for one in task.agent.actor.streams.streams.values()] == [WINDOW]

    assert task.updates(False, 100) == [UNREADY]


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"kind": "udp"}, "'kind' 'udp' is not one of"),
        ({"interval_ms": 1}, "'interval_ms' must be from 100"),
        ({"port": 65536}, "'port' must be from 1 to 65535, not 65536"),
        ({"path": "/\r\nHost: x"}, "percent-encode"),
        ({"kind": "command"}, "the command is empty"),
        ({"kind": "command", "port": 0, "argv": ("a\0",)}, "NUL"),
    ],
)
def test_an_invalid_check_is_refused(change: dict[str, Any], text: str) -> None:
    (status,) = Checked(health_check=replace(EVERY_SECOND, **change)).statuses

    assert status.state == "ERROR"
    assert text in status.message


@pytest.mark.parametrize("state", [CheckState(has_passed=True), CheckState(fatal_failure="too soon")])
def test_planted_bugs(monkeypatch: pytest.MonkeyPatch, state: CheckState) -> None:
    monkeypatch.setattr(check_results, "_after_health_probe", lambda *_: (state, "planted"))

    with pytest.raises(InvariantViolation, match="health-follows-probes"):
        Checked(health_check=EVERY_SECOND).updates(False, 5)


def test_a_server_that_binds_loopback_late_is_told_once() -> None:
    state = CheckState()
    told = []
    for cause in ["refused"] * 5 + ["loopback"] * 5:
        result = ProbeResult(ContainerId("c"), READINESS, None, cause, is_on_loopback=cause == "loopback")
        state, text = check_results.after_probe(state, EVERY_SECOND, result, 0)
        told.append(text.removeprefix("Readiness check failed: "))

    assert list(filter(None, told)) == ["refused", "loopback"]
