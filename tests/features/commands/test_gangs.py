"""Gangs of `Commands`, and `detach`, in the simulator."""

from typing import Any

import pytest

from mesos_actor.features.commands.results import CommandState
from mesos_actor.features.commands.runs import CommandRun
from mesos_actor.features.commands.scheduler import Detach, Kill
from mesos_actor.testing import InvariantViolation
from tests.features.commands.command_bench import Bench, host_of

PENDING, STARTING, RUNNING, FINISHED, FAILED, KILLED, LOST = CommandState
LONG, SHORT = ("sleep", "999"), ("sleep", "1")


def gang_of(bench: Bench, *commands: tuple[str, ...], **fields: Any) -> tuple[CommandRun, ...]:
    gang = bench.user.submit_gang(*commands, constraints=("hostname:UNIQUE",), **fields)
    return gang


def test_a_gang_waits_as_a_whole_and_single_jobs_wait_behind_it() -> None:
    bench = Bench(resources="cpus:2;mem:1024")
    blocker = bench.running(*LONG, cpus=1.5)
    first, second = gang_of(bench, SHORT, SHORT, cpus=1), gang_of(bench, SHORT, SHORT, cpus=2)
    single = bench.submit("true", cpus=0.1)
    bench.sim.run(8)
    assert [run.attempt for run in (*first, *second, single)] == [None] * 5

    bench.post(Kill(blocker))

    assert all(bench.result(run, 3).ok for run in (*first, *second, single))
    assert [len({host_of(run) for run in gang}) for gang in (first, second)] == [2, 2]


@pytest.mark.parametrize(("command", "state"), [(("false",), FAILED), (("no-such-program",), FAILED), (LONG, KILLED)])
def test_a_job_that_does_not_finish_ends_its_gang(command: tuple[str, ...], state: CommandState) -> None:
    bench = Bench()
    cause, other = gang_of(bench, command, LONG)
    bench.sim.run(2)
    bench.post(Kill(cause))

    assert bench.result(cause).state == state
    assert bench.result(other, 10).state == KILLED


def test_a_job_that_finishes_leaves_its_gang_running() -> None:
    bench = Bench()

    assert all(bench.result(run).ok for run in gang_of(bench, ("true",), ("sleep", "9")))


def test_killing_a_job_of_a_waiting_gang_ends_the_gang_and_lets_others_start() -> None:
    bench = Bench(1)
    cause, other = gang_of(bench, SHORT, SHORT)
    single = bench.submit("true")
    bench.sim.run(2)
    bench.post(Kill(cause))

    assert bench.result(other).state == KILLED
    assert bench.result(other).attempts == 0
    assert cause.command_id in bench.result(other).message
    assert bench.result(single, 3).ok


def test_a_gang_whose_launch_was_lost_is_launched_again_as_a_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench()
    accept_gang = bench.user.accept_gang

    def into_a_cut(parts: Any, **options: Any) -> None:
        monkeypatch.undo()
        bench.sim.faults.cut(bench.host.name, "master", at_s=bench.sim.now_s, for_s=0.5)
        accept_gang(parts, **options)

    monkeypatch.setattr(bench.user, "accept_gang", into_a_cut)
    gang = gang_of(bench, SHORT, SHORT)

    assert [(bench.result(run).state, run.attempts, run.launches) for run in gang] == [(FINISHED, 1, 2)] * 2


def test_a_gang_that_is_launched_like_single_jobs_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench()

    def one_by_one(parts: Any, **_options: Any) -> None:
        for offer, launches in parts:
            bench.user.accept(offer, operations=launches)

    monkeypatch.setattr(bench.user, "accept_gang", one_by_one)

    with pytest.raises(InvariantViolation, match="jobs-of-a-gang-go-together"):
        bench.result(gang_of(bench, SHORT, SHORT)[0])


@pytest.mark.parametrize("has_launched", [True, False])
def test_detach_keeps_the_framework_only_for_launched_jobs(has_launched: bool) -> None:
    bench = Bench(1)
    launched = [bench.running(*LONG)] if has_launched else []
    pending = bench.submit("true", cpus=99)
    bench.post(Detach())
    bench.sim.run(30)

    assert [bench.result(run).state for run in (pending, *launched)] == [KILLED, LOST][: 1 + has_launched]
    leader = bench.sim.leading_host()
    assert leader is not None and bench.host.ended
    left = [[task.state for task in framework.tasks.values()] for framework in leader.actor.cluster.frameworks.values()]
    assert left == ([["RUNNING"]] if has_launched else [])


@pytest.mark.slow
def test_small_jobs_do_not_starve_a_gang_of_one() -> None:
    bench = Bench(1, resources="cpus:2;mem:1024")
    small = [bench.submit("sleep", str(2 + number % 3), cpus=0.5) for number in range(30)]
    bench.sim.run(1)
    (large,) = gang_of(bench, SHORT, cpus=2)

    assert bench.result(large).ok
    assert small[-1].attempt is None and bench.result(small[-1]).ok
