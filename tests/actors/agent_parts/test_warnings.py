"""A job that asks for a warning gets one before every stop by the cluster, and no such stop counts as its success."""

from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import KillContainer, LaunchContainer
from mesos_actor.protocol.messages.exec_sessions import SendSignal
from mesos_actor.protocol.messages.hosts import CordonAgent, Drain
from mesos_actor.testing import Run, cluster
from tests.features.jobs.job_cluster import ask, data_of, outcome, rows, submit

SECOND_US = 1_000_000
SAVES = Run(duration_us=None, term_status=0)
"""Like Trainer and Lightning, it exits with 0 on SIGTERM."""
DEAF = Run(duration_us=None, ignores_term=True)
WARNED = {"time_limit": "1h", "warn_before": "5m", "warn_signal": "TERM"}


class Bench:
    """A job whose first attempt behaves as `first`, and whose later attempts finish."""

    def __init__(self, first: Run, keys: dict[str, Any], **master: Any) -> None:
        self._first = first
        self.sim = cluster(agents=2, resources="cpus:1;mem:1024;ports:[31000-31009]", runs=self._behave, master=master)
        self.warnings_s: list[float] = []
        #: When each stop signal was sent, and when SIGKILL was due.
        self.stops_s: list[tuple[float, float]] = []
        self.sim.world.listen(SendSignal, lambda _host, _signal: self.warnings_s.append(self.sim.now_s))
        self.sim.world.listen(KillContainer, self._note_stop)

        group = {"name": "train", "command": ["train"], "cpus": 1, "mem": 64, **keys}
        self.job: FrameworkId = submit(self.sim, "batch", {"name": "b", "task": [group], "preemptible": True})
        self.sim.run(10)
        self.agent_id = rows(self.sim, "tasks")[0]["agent_id"]
        (self.agent,) = (agent for agent in self.sim.agents if agent.agent_id == self.agent_id)

    def _behave(self, launch: LaunchContainer) -> Run:
        is_first = launch.command.argv == ("train",) and "MESOS_ACTOR_RESTART_COUNT" not in launch.command.env
        return self._first if is_first else Run(duration_us=SECOND_US)

    def _note_stop(self, _host: object, kill: Any) -> None:
        self.stops_s.append((self.sim.now_s, self.sim.now_s + kill.grace_ms / 1_000))

    def preempt(self) -> None:
        urgent = {"name": "u", "command": ["urgent"], "cpus": 1, "mem": 64, "instances": 2, "gang": True}
        submit(self.sim, "batch", {"name": "u", "task": [urgent], "priority": 10})

    def drain(self, **options: Any) -> None:
        data_of(ask(self.sim, CordonAgent(OperationId("drain"), self.agent_id, drain=Drain(**options)), "cluster"))

    def states(self) -> list[str]:
        """Return the ends of the first instance's attempts, once the job has finished."""
        assert outcome(self.sim, self.job) == "finished"
        tasks = [task for task in rows(self.sim, "tasks") if task["task_id"].startswith("train.0")]
        return [task["state"] for task in sorted(tasks, key=lambda task: task["task_id"])]


STOPS: dict[str, Callable[[Bench], None]] = {
    "preemption": Bench.preempt,
    "drain": Bench.drain,
    "drain with a deadline": lambda bench: bench.drain(deadline_ms=400_000),
    "reboot": lambda bench: bench.agent.reboot(down_s=5),
}


@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("first", [SAVES, Run(duration_us=None, term_status=1)], ids=["exits with 0", "exits with 1"])
def test_any_end_after_the_warning_of_an_eviction_runs_again(stop: str, first: Run) -> None:
    bench = Bench(first, WARNED)

    STOPS[stop](bench)

    assert bench.states() == ["KILLED", "FINISHED"]
    assert len(bench.warnings_s) == 1


@pytest.mark.parametrize("stop", STOPS)
def test_only_a_job_that_has_asked_is_warned(stop: str) -> None:
    bench = Bench(SAVES, {})

    STOPS[stop](bench)

    assert bench.states() == ["KILLED", "FINISHED"]
    assert bench.warnings_s == []


@pytest.mark.parametrize(
    ("stop", "keys", "bound_ms", "to_stop_s", "to_kill_s"),
    [
        (Bench.preempt, {}, 30_000, 15, 30),
        (Bench.preempt, {"kill_grace": 10}, 30_000, 20, 30),
        (Bench.preempt, {"warn_before": 5}, 30_000, 5, 30),
        (Bench.preempt, {}, 200_000, 170, 200),
        (Bench.drain, {}, 30_000, 30, 60),
        (lambda bench: bench.drain(max_grace_ms=10_000), {}, 30_000, 5, 10),
        (lambda bench: bench.drain(deadline_ms=100_000), {}, 30_000, 100, 130),
        (lambda bench: bench.drain(deadline_ms=2_000, max_grace_ms=10_000), {}, 30_000, 7, 12),
    ],
)
def test_the_warning_and_the_grace_share_the_operators_bound(
    stop: Callable[[Bench], None], keys: dict[str, Any], bound_ms: int, to_stop_s: int, to_kill_s: int
) -> None:
    bench = Bench(DEAF, WARNED | keys, preemption_max_grace_ms=bound_ms)

    stop(bench)

    assert bench.states() == ["KILLED", "FINISHED"]
    (warning_s,) = bench.warnings_s
    assert bench.stops_s[0][0] - warning_s == pytest.approx(to_stop_s, abs=1.1)
    assert min(kill_s for _, kill_s in bench.stops_s) - warning_s == pytest.approx(to_kill_s, abs=1.1)


@pytest.mark.parametrize("stop", STOPS)
def test_all_ranks_are_warned_together(stop: str) -> None:
    bench = Bench(DEAF, WARNED | {"gang": True, "instances": 2})

    STOPS[stop](bench)
    bench.sim.until(lambda: len(bench.warnings_s) == 2, within_s=200)

    assert bench.warnings_s[1] - bench.warnings_s[0] < 1
    assert bench.stops_s == []


@pytest.mark.parametrize(
    ("stop", "to_stop_s"),
    [(Bench.drain, 30), (STOPS["reboot"], 30), (lambda bench: bench.drain(deadline_ms=100_000), 100)],
)
def test_the_other_ranks_hold_their_hosts_no_longer_than_the_evicted_rank(
    stop: Callable[[Bench], None], to_stop_s: int
) -> None:
    bench = Bench(DEAF, WARNED | {"gang": True, "instances": 2})

    stop(bench)
    bench.sim.run(400)

    ended_s = [rank.end_s - bench.warnings_s[0] for rank in bench.sim.ledger()[:2]]
    assert ended_s == pytest.approx([to_stop_s + 30] * 2, abs=1.1)


@pytest.mark.parametrize(
    ("first", "signal"),
    [(SAVES, "TERM"), (Run(duration_us=None, term_status=1), "TERM"), (SAVES, "USR1")],
    ids=["exits with 0", "exits with 1", "is killed by the warning"],
)
def test_an_end_by_the_warning_of_the_time_limit_is_requeued(first: Run, signal: str) -> None:
    bench = Bench(first, {"time_limit": 100, "warn_before": 50, "warn_signal": signal, "requeues": 1})

    assert bench.states() == ["FAILED", "FINISHED"]


@pytest.mark.usefixtures("upgrade")
@pytest.mark.parametrize("cause", ["time limit", "drain"])
def test_a_restarted_agent_knows_that_an_exit_came_after_a_warning(cause: str) -> None:
    saves_slowly = Run(duration_us=60 * SECOND_US, ignores_term=True)
    time_limit_s = 100 if cause == "time limit" else 1_000
    bench = Bench(saves_slowly, {"time_limit": time_limit_s, "warn_before": 50, "warn_signal": "TERM", "requeues": 1})
    if cause == "drain":
        bench.sim.run(35)
        bench.drain()
    bench.sim.until(lambda: bool(bench.warnings_s), within_s=100)

    bench.sim.run(1)
    bench.agent.crash(machine=False)
    bench.sim.run(20)
    bench.agent.start()

    assert bench.states()[1:] == ["FINISHED"]
