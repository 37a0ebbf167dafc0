"""Reports to hypothesis which events the user's scheduler or executor has met in an example, for its statistics and to
steer its search.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from typing import Any

import hypothesis
from hypothesis.errors import InvalidArgument

from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.ownership import DRAIN, PREEMPTION
from mesos_actor.protocol.task_state import TERMINAL, Reason, TaskState
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.callbacks import Callback
from mesos_actor.simulation.world.faults import RandomFaults

RARITY = {
    "scheduler": {
        **{f"task {state}": 0 for state in TaskState},
        "task FAILED": 1,
        "task DROPPED": 1,
        "task GONE": 1,
        "task UNREACHABLE": 2,
        "task UNKNOWN": 3,
        "task DROPPED by an agent's restart": 3,
        "task back from UNREACHABLE": 4,
        "task's end told twice": 3,
        "task killed by an operator": 1,
        "task drained": 1,
        "task preempted": 1,
        "inverse offer": 2,
        "operation done": 0,
        "operation refused": 2,
        "operation's outcome unknown": 2,
        "its own restart": 1,
        "master failover": 1,
        "on_disconnected": 0,
        "on_rescinded": 1,
        "on_agent_lost": 0,
        "on_executor_lost": 1,
    },
    "executor": {"on_disconnected": 1, "agent's return": 2, "on_kill": 2, "on_shutdown": 1},
    "actor": {"its own restart": 2, "ActorCrashed": 1, "NotDelivered": 2, "OutcomeUnknown": 2},
}
"""The events that each kind of code can meet, and how much each adds to an example's score."""
_EVICTIONS = {DRAIN: "task drained", PREEMPTION: "task preempted"}


def report_coverage(sim: SimCluster) -> None:
    """Report on this cluster from now on, if it has drawn faults and is made inside a test of hypothesis."""
    requests = [fault for fault in sim.world.plan.timed if isinstance(fault, RandomFaults)]
    if not requests or not hypothesis.currently_in_test_context():
        return
    coverage = _Coverage(sim)
    sim.world.callbacks.listeners.append(coverage.on_callback)
    sim.world.callbacks.when_watched.append(coverage.watch_overrides)

    # Hypothesis takes one score, and tells nobody of an example's end. So it is given when the faults end.
    sim.when_calm.append(coverage.give_score)
    sim.world.schedule.after(max(request.at_us + request.lasts_us for request in requests), coverage.give_score)


def _run_override(label: str, method: Callable[..., object], /, *args: Any, **kwargs: Any) -> object:
    if hypothesis.currently_in_test_context():
        hypothesis.event(label, "ran")
    return method(*args, **kwargs)


class _Coverage:
    def __init__(self, sim: SimCluster) -> None:
        self._sim = sim
        #: Kind of code that the test has -> what it has met.
        self._met: dict[str, set[str]] = {}
        #: (host, task) -> the latest state that `on_update` got.
        self._states: dict[tuple[str, str], TaskState] = {}
        #: Host -> the leader's term at its latest `on_registered`.
        self._terms: dict[str, int] = {}
        #: The author's callbacks, as `Class.method`.
        self._overrides: set[str] = set()

    def watch_overrides(self, author: object) -> None:
        """Give each callback that the author has written a line in the statistics."""
        if not hypothesis.currently_in_test_context():
            return
        kind = type(author)
        for name in dir(Framework if isinstance(author, Framework) else Executor):
            if not name.startswith("on_") or getattr(getattr(kind, name), "__module__", "").startswith("mesos_actor."):
                continue
            label = f"{kind.__name__}.{name}"
            if label not in self._overrides:
                self._overrides.add(label)
                hypothesis.event(label, "never ran")
            setattr(author, name, partial(_run_override, label, getattr(author, name)))

    def give_score(self) -> None:
        if hypothesis.currently_in_test_context():
            hypothesis.event("cluster, a fault of the plan", "met" if self._sim.world.plan.met else "not met")
        score = sum(RARITY[code][situation] for code, met in self._met.items() for situation in met)
        with contextlib.suppress(InvalidArgument):  # this example has its score, from an earlier `calm` or cluster
            hypothesis.target(score, label="rare situations")

    def on_callback(self, callback: Callback) -> None:
        if not hypothesis.currently_in_test_context():  # a test may keep its cluster, and run it later
            return
        host = self._sim.world.hosts[callback.host]
        if callback.name == "ask":
            _handler, error_name = callback.arguments
            self._meet("actor", error_name)
        elif not host.principal.startswith("executor:"):
            self._on_scheduler(callback)
        elif callback.name == "on_launch":  # recorded only for actors, whose tasks end with their incarnation's number
            (task,) = callback.arguments
            self._meet("actor", "start" if task.task_id.endswith(".1") else "its own restart")
        elif not host.node.startswith("tcp://"):  # those that listen are the actors' workers, which are ours
            self._on_executor(callback)

    def _on_executor(self, callback: Callback) -> None:
        self._meet("executor", callback.name)
        if callback.name == "on_registered":
            if callback.host in self._terms:
                self._meet("executor", "agent's return")
            self._terms[callback.host] = self._term()

    def _on_scheduler(self, callback: Callback) -> None:
        host = callback.host
        is_first_start = callback.name == "on_start" and self._sim.world.hosts[host].incarnation == 1
        if is_first_start or any(ours.name == host for play in self._sim.plays for ours in play.frameworks):
            return

        self._meet("scheduler", callback.name)
        if callback.name == "on_start":
            self._meet("scheduler", "its own restart")
        elif callback.name == "on_update":
            self._on_update(host, *callback.arguments)
        elif callback.name == "on_inverse_offers" and callback.arguments[0]:
            self._meet("scheduler", "inverse offer")
        elif callback.name == "on_operation":
            (result,) = callback.arguments
            failure = "operation's outcome unknown" if result.reason == "unknown" else "operation refused"
            self._meet("scheduler", "operation done" if result.ok else failure)
        elif callback.name == "on_registered":
            term = self._term()
            if self._terms.get(host, term) != term:
                self._meet("scheduler", "master failover")
            self._terms[host] = term

    def _on_update(self, host: str, status: Status) -> None:
        before = self._states.get((host, status.task_id))
        self._states[host, status.task_id] = status.state

        self._meet("scheduler", f"task {status.state}")
        if status.state is TaskState.DROPPED and status.reason is Reason.AGENT_RESTARTED:
            self._meet("scheduler", "task DROPPED by an agent's restart")
        if status.killed_by and status.state in TERMINAL:
            self._meet("scheduler", _EVICTIONS.get(status.killed_by, "task killed by an operator"))
        if before is TaskState.UNREACHABLE and status.state in (TaskState.RUNNING, TaskState.FINISHED):
            self._meet("scheduler", "task back from UNREACHABLE")
        if before in TERMINAL and status.state in TERMINAL:
            self._meet("scheduler", "task's end told twice")

    def _term(self) -> int:
        return max(master.newest_term for master in self._sim.masters)

    def _meet(self, code: str, situation: str) -> None:
        # A later event of the same name replaces the earlier one.
        if code not in self._met:
            self._met[code] = set()
            for possible in RARITY[code]:
                hypothesis.event(f"{code}, {possible}", "not met")
        if situation in RARITY[code] and situation not in self._met[code]:
            self._met[code].add(situation)
            hypothesis.event(f"{code}, {situation}", "met")
