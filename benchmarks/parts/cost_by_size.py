"""Cost against size, for work that could become quadratic. Every curve should be flat. No cluster runs.

python -m benchmarks.parts.cost_by_size                  # prints a table
python -m benchmarks.parts.cost_by_size --only graph     # the curves whose title has this word
python -m benchmarks.parts.cost_by_size --save           # also writes cost_by_size.json, for cost_by_size_plot.py
"""

from __future__ import annotations

import argparse
import json
import sqlite3
import time
from collections import deque
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from mesos_actor.features.history.shell.store import HistoryStore, answer
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.hosting.log import JobLog
from mesos_actor.features.jobs.service.drain import MovableService
from mesos_actor.features.jobs.service.plan import CopyCounts, ServicePlan
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.ids import Address, AgentId, OfferId, OperationId, Role
from mesos_actor.protocol.messages.clients import MAX_PAGE
from mesos_actor.protocol.messages.history import HistoryRows, QueryHistory, ReadHistory, TaskHistory
from mesos_actor.protocol.messages.values import Offer, Status, Task
from mesos_actor.protocol.resources.attributes import Attributes
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState

AGENT = AgentId("a05b104aa6ab3ec7-S0-2050c9ff2d")
SLOT = Offer(OfferId("o"), AGENT, "host", Role("*"), Resources.parse("cpus:1;mem:4096"))
SLOTS = 2
ZONE = Attributes.parse("zone:east")


def run_batch(groups: list[dict[str, Any]]) -> tuple[float, int]:
    """Check a batch and run its state to the end, with a write to the log for every launch and every end. Returns the
    CPU seconds and the bytes written, including compactions."""
    began_s, log, written_bytes = time.process_time(), JobLog(), 0
    state = BatchState(batch_spec({"name": "batch", "task": groups}))
    log.write({"submission": b""})
    running: deque[Task] = deque()
    while not state.outcome:
        if len(running) < SLOTS and state.waiting():
            running += state.place(SLOT, state.shares([SLOT])[0])
        else:
            state.apply_status(Status(running.popleft().task_id, TaskState.FINISHED, Source.AGENT))
        written_bytes += sum(map(len, log.write(dict(state.take_changes()))[0]))
    return time.process_time() - began_s, written_bytes


def graph(tasks: int, after: Callable[[int], list[int]]) -> list[dict[str, Any]]:
    """Groups of one task each, with commands that differ. `after` returns the tasks that one waits for."""
    return [
        {"name": f"t{number}", "command": ["true", str(number)], "after": [f"t{other}" for other in after(number)]}
        for number in range(tasks)
    ]


def layers(tasks: int) -> list[dict[str, Any]]:
    """Layers of 20, in which each task comes after two of the layer before."""
    return graph(tasks, lambda at: [at - 20, at // 20 * 20 - 20 + (at + 7) % 20] if at >= 20 else [])


def fan_in(tasks: int) -> list[dict[str, Any]]:
    """All tasks wait at once, and the last comes after the others."""
    return graph(tasks, lambda at: list(range(at)) if at == tasks - 1 else [])


def array(instances: int) -> list[dict[str, Any]]:
    return [{"name": "true", "command": ["true"], "instances": instances}]


def update_service(copies: int) -> float:
    """Replace the copies of a service one by one, each on a new host. Returns the CPU seconds."""
    spec = {"name": "web", "command": ["first"], "instances": copies, "cpus": 1, "mem": 1}
    state, now_us = MovableService(service_spec(spec)), 0
    counts, room = CopyCounts(state, {}), Resources.of(cpus=copies, mem=copies)
    for version in ("first", "second"):  # only the second is timed
        began_s = time.process_time()
        state.apply(service_spec(spec | {"command": [version]}))
        while state.is_updating:
            now_us += 10_000_000
            host = replace(SLOT, agent_id=AgentId(f"a{now_us}"), resources=room, attributes=ZONE)
            for task_id, _ in state.advance(now_us):
                state.apply_status(Status(task_id, TaskState.KILLED, Source.AGENT), now_us)
            for task in state.place(host, now_us, ServicePlan(counts, [host], 0, state.missing(now_us)).shares[0]):
                state.apply_status(Status(task.task_id, TaskState.RUNNING, Source.AGENT), now_us)
            state.progress(now_us)
            state.next_wake_us(now_us)
            state.take_changes()
    return time.process_time() - began_s


def use_history(tasks: int) -> float:
    """Write the rows of a batch's tasks, and read them page by page. Returns the CPU seconds."""
    began_s = time.process_time()
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        store = HistoryStore(db, "store", 0)
        for first in range(1, tasks, 500):
            rows = (TaskHistory(f"r{at}", AGENT, framework_id="f", launched_us=at) for at in range(first, first + 500))
            store.merge([HistoryRows(tuple(rows))])
        query = QueryHistory(OperationId("q"), "tasks", {"framework_id": "f"}, limit=MAX_PAGE)
        while after := answer(db, ReadHistory(Address(""), query, "", None, ()), 0)[1]:
            query = replace(query, after=after)
    return time.process_time() - began_s


class Curve(NamedTuple):
    title: str
    unit: str
    sizes: tuple[int, ...]
    cost: Callable[[int], float]
    """The cost of the whole, in `unit`, at a size."""


GRAPHS, ARRAYS = (250, 1_000, 10_000, 100_000), (1_000, 10_000, 100_000, 1_000_000)
CURVES = (
    Curve("a graph in layers: CPU a task", "µs", GRAPHS, lambda size: 1e6 * run_batch(layers(size))[0]),
    Curve("a graph with one fan-in: CPU a task", "µs", GRAPHS, lambda size: 1e6 * run_batch(fan_in(size))[0]),
    Curve("a graph in layers: log a task", "bytes", GRAPHS, lambda size: run_batch(layers(size))[1]),
    Curve("an array: log an instance", "bytes", ARRAYS, lambda size: run_batch(array(size))[1]),
    Curve("a service's update: CPU a copy", "µs", (100, 1_000, 10_000), lambda size: 1e6 * update_service(size)),
    Curve("the history: CPU a task, written and read", "µs", ARRAYS, lambda size: 1e6 * use_history(size)),
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", help="a part of the titles of the curves to measure")
    parser.add_argument("--largest", type=int, default=100_000, help="larger sizes are left out")
    parser.add_argument("--save", action="store_true", help="replace these curves in cost_by_size.json")
    options = parser.parse_args()
    path = Path(__file__).with_suffix(".json")
    saved = json.loads(path.read_text()) if path.exists() else {}
    print("| | size | cost | against the smallest |\n|---|---|---|---|")
    for curve in (curve for curve in CURVES if options.only in curve.title):
        curve.cost(curve.sizes[0])  # fills caches
        points = saved[title := f"{curve.title}, {curve.unit}"] = []
        for size in (size for size in curve.sizes if size <= options.largest):
            points.append((size, cost := round(curve.cost(size) / size, 2)))
            print(f"| {title} | {size:,} | {cost:,.1f} | {cost / points[0][1]:.2f} |", flush=True)
    if options.save:
        path.write_text(json.dumps(saved) + "\n")


if __name__ == "__main__":
    main()
