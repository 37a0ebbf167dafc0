"""No collection of a master, an agent or a scheduler grows without a bound.

The same round of work is repeated, each time with new users, roles, names and a passing host. All bounds and retention
times are so small that the first rounds reach them, so whatever still grows afterwards has no bound. If the test names
a collection that does have one, add that bound to SMALL_BOUNDS.
"""

import gc
from collections import Counter, deque
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.framework_parts.update_dedup import Deliveries
from mesos_actor.protocol import instructions
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.runtime.actor_system import Cell
from mesos_actor.simulation.world.kernel import WorldSettings
from mesos_actor.testing import SimCluster, cluster, workload

ROUND_S = 600
USERS_PER_ROUND = 7
FILLING_ROUNDS = 2
COUNTED_ROUNDS = 5
COLLECTIONS = (dict, list, set, frozenset, deque, tuple)
SMALL_BOUNDS = {
    "actors.master_parts.state.audit_log.MAX_LINES": 10,
    "actors.agent_parts.workload.MAX_FORMER_FRAMEWORKS": 2,
    "actors.framework_parts.requests.MAX_AGENTS": 3,
    "actors.framework_parts.requests.MAX_INSTRUCTIONS": 3,
    "actors.master_parts.state.cluster_state.MAX_LONGEST_RUNS": 3,
    "actors.master_parts.state.event_journal.MAX_EVENTS": 10,
    "actors.master_parts.state.registry_client.COLLECT_INTERVAL_US": 60 * SECOND_US,
    "actors.master_parts.leader_term.COLLECT_INTERVAL_US": 60 * SECOND_US,
    "actors.master_parts.scheduling.matching.MAX_UNUSED": 0,
    "actors.master_parts.scheduling.queue.usage.MAX_AVERAGES": 10,
    "features.history.accountant.DAY_US": 10 * SECOND_US,
    "features.history.usage.DAY_US": 10 * SECOND_US,
    "protocol.audit.MAX_LINES": 10,
    "raft.state_machine.MAX_REQUESTS": 2,
}
MASTER = {
    "registry_max_age_ms": 60_000,
    "history_max_age_ms": 60_000,
    "max_completed_frameworks": 2,
    "max_completed_tasks_per_framework": 2,
    "event_write_delay_ms": 1_000,
}
AGENT = {"max_completed_tasks": 2, "gc_delay_ms": 60_000}


def task(name: str, line: str, **keys: Any) -> dict[str, Any]:
    return {"name": name, "shell": line, "cpus": 0.1, "mem": 32, **keys}


def web(version: int) -> dict[str, Any]:
    return task("web", f"sleep {10**7 + version}", instances=2, ports=1)


def lasting_work() -> Iterator[workload.AnyStep]:
    yield workload.RunJob(0, web(0))
    yield workload.RunJob(0, task("crasher", "sim-task 1 1", ports=1))
    yield workload.RunJob(0, {"name": "tick", "schedule": "* * * * *", "history": 2, "task": [task("t", "true")]})


def round_of_work(number: int) -> Iterator[workload.AnyStep]:
    start_us = (number * ROUND_S + 5) * SECOND_US
    yield workload.AddAgent(start_us, 4, 150 * SECOND_US)
    yield workload.AskStatus(start_us + 50 * SECOND_US)
    yield workload.DrainAgent(start_us + 200 * SECOND_US, 0, 20 * SECOND_US)

    for turn in range(USERS_PER_ROUND):
        user = number * USERS_PER_ROUND + turn
        at_us = start_us + turn * 25 * SECOND_US
        group = task("t", f"sim-task 20 {turn % 2}", instances=2, mem=32 + user)
        yield workload.RunJob(at_us, {"name": f"b{user}", "role": f"team{user}/x", "task": [group]}, f"user{user}")
        yield workload.RunJob(at_us, task(f"s{user}", "sleep 9999", role=f"team{user}", ports=1), f"user{user}")
        yield workload.CancelJob(at_us + 20 * SECOND_US, f"s{user}")
        yield workload.OrderJob(at_us, "web", instructions.Apply(web(user + 1)))


def is_counted(kind: type) -> bool:
    """The simulator remembers everything by design, including messages and the settings of hosts that have left."""
    package, _, module = str(kind.__module__).partition(".")
    is_simulators = module.startswith(("simulation.", "protocol.messages.")) or kind.__name__ == "AgentSettings"
    return package == "mesos_actor" and not is_simulators


def take_census() -> Counter[str]:
    """Return the entries of `Class.attribute` in all live objects, with those of the collections in a dict."""
    gc.collect()
    objects = gc.get_objects()
    kinds = set(filter(is_counted, set(map(type, objects))))

    sizes = Counter[str]()
    for owner in (owner for owner in objects if type(owner) in kinds):
        if isinstance(owner, Cell) and not is_counted(type(owner.actor)):
            continue  # it runs one of the simulator's clients
        names = {
            name for listing in ("__dict__", "__struct_fields__", "__slots__") for name in getattr(owner, listing, ())
        }
        for name in names:
            value = getattr(owner, name, None)
            parts = [value, *value.values()] if isinstance(value, dict) else [value]
            sizes[f"{type(owner).__name__}.{name}"] += sum(len(part) for part in parts if isinstance(part, COLLECTIONS))
    return sizes


def find_growth(sim: SimCluster) -> dict[str, list[int]]:
    """Play all rounds, and return the sizes of each collection that has grown in every counted round."""
    steps = list(lasting_work())
    for number in range(FILLING_ROUNDS + COUNTED_ROUNDS):
        steps += round_of_work(number)
    sim.play(sorted(steps, key=lambda step: step.at_us))
    sim.run(FILLING_ROUNDS * ROUND_S)

    censuses = []
    for _ in range(COUNTED_ROUNDS):
        sim.run(ROUND_S)
        censuses.append(take_census())

    series = {name: [census[name] for census in censuses] for name in censuses[-1]}
    return {name: sizes for name, sizes in series.items() if all(old < new for old, new in pairwise(sizes))}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lifted", "growing"),
    [("", []), pytest.param("MAX_LONGEST_RUNS", ["ClusterState.longest_runs_us"], marks=pytest.mark.thorough)],
)
def test_only_a_collection_whose_bound_is_lifted_grows(
    monkeypatch: pytest.MonkeyPatch, lifted: str, growing: list[str]
) -> None:
    for path, bound in SMALL_BOUNDS.items():
        if path.rpartition(".")[2] != lifted:
            monkeypatch.setattr(f"mesos_actor.{path}", bound)
    monkeypatch.setattr(Deliveries.__init__, "__defaults__", (10,))
    sim = cluster(
        agents=2,
        resources="cpus:16;mem:16000;ports:[31000-32000]",
        registry=NodeSettings(compact_entries=4, keep_entries=1),  # a longer log could seem to grow by chance
        master=MASTER,
        agent=AGENT,
        settings=WorldSettings(keeps_trace=False),
        invariants=False,
    )

    growth = find_growth(sim)

    assert sorted(growth) == growing, str(growth)
