"""Times the work of large_values.py and pipeline.py on one system, in that system's own environment.

    python value_work.py mesos-actor|ray|dask|memory near|apart|laptop OUTPUT

Writes a JSON object with the figure of each row to OUTPUT. mesos-actor's cluster is that of the environment variables.
From a laptop, the other systems' clusters run already, at PEER_ADDRESS.
"""

import json
import os
import statistics
import sys
import time
from collections.abc import Callable
from functools import partial
from importlib import import_module
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.peers.quiet_ray import import_ray
lazy from mesos_actor import ClusterExecutor

WORKERS = 2
READERS = 8
READ_MIB = 500
CALLS = 100
PIPELINES = ["chain", "tree"]
REPEATED = ("result", "argument")
"""The rows that are timed REPEATS more times. A first transfer also pays for memory pages that were never used."""
REPEATS = 5


class System(NamedTuple):
    submit: Callable[..., Any]
    get: Callable[[Any], Any]
    put: Callable[[Any], Any]
    keep: Callable[..., Any]
    """Like `submit`, for a result that only another call needs."""


def make(mib: int) -> Any:
    return import_module("numpy").arange(mib << 17, dtype=float)


def look(array: Any, index: int) -> float:
    return float(array[index])


def step(array: Any) -> Any:
    return array + 1


def add(first: Any, second: Any) -> Any:
    return first + second


def warm_up() -> int:
    make(0)
    time.sleep(0.2)
    return os.getpid()


def time_rows(system: System, rows: list[str]) -> dict[str, float]:
    submit, get, put, keep = system
    make(0)
    while len(set(map(get, [submit(warm_up) for _ in range(2 * WORKERS)]))) < WORKERS:
        pass

    def share(value: Any, first: int) -> bool:
        futures = [submit(look, value, index) for index in range(CALLS)]
        return list(map(get, futures)) == list(range(first, first + CALLS))

    marks = count()

    def pass_new_array() -> bool:
        array = make(256)
        array[7] = mark = next(marks)  # a host would know the same bytes again
        return bool(get(submit(look, array, 7)) == mark)

    def chain() -> bool:
        future = keep(make, 100)
        for _ in range(3):
            future = keep(step, future)
        return bool(get(submit(look, future, 0)) == 3)

    def tree() -> bool:
        pairs = [keep(add, keep(make, 50), keep(make, 50)) for _ in range(2)]
        return bool(get(submit(look, keep(add, *pairs), 1)) == 4)

    work: dict[str, Callable[[], bool]] = {
        "argument": pass_new_array,
        "result": lambda: get(submit(make, 256)).sum() > 0,
        "put": lambda: share(put(make(90)), 0),
        "plain": lambda: share(make(90)[1:], 1),  # other bytes, which the host does not have yet
        "chain": chain,
        "tree": tree,
    }

    def took_s(row: str) -> float:
        began_s = time.perf_counter()
        if not work[row]():
            sys.exit(f"{row}: the result is wrong")
        return time.perf_counter() - began_s

    figures = {}
    for row in rows:
        figures[row] = took_s(row)
        if row in REPEATED:
            figures[f"{row} again"] = statistics.median(took_s(row) for _ in range(REPEATS))
    return figures


def time_ours(is_laptop: bool) -> dict[str, float]:
    with ClusterExecutor(WORKERS, mem=3_000) as pool:
        system = System(pool.submit, lambda future: future.result(), pool.put, pool.keep)
        return time_rows(system, PIPELINES if is_laptop else [*REPEATED, "put", "plain", "chain"])


def ray_system(ray: Any) -> System:
    remote = {function: ray.remote(function) for function in (make, look, step, add, warm_up)}

    def submit(function: Any, *args: Any) -> Any:
        return remote[function].remote(*args)

    return System(submit, ray.get, ray.put, keep=submit)


def time_ray(where: str) -> dict[str, float]:
    if where == "laptop":
        ray = import_ray()
        with ray.init(os.environ["PEER_ADDRESS"], _node_ip_address=os.environ["OWN_IP"], logging_level="ERROR"):
            return time_rows(ray_system(ray), PIPELINES)

    os.environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # loopback only
    ray = import_ray()
    cluster = import_module("ray.cluster_utils").Cluster()
    for cpus in (0, WORKERS) if where == "apart" else (WORKERS,):
        cluster.add_node(num_cpus=cpus, object_store_memory=1_500 << 20, include_dashboard=False)
    with ray.init(cluster.address):
        return time_rows(ray_system(ray), [*REPEATED, "put", "chain"])


def time_dask() -> dict[str, float]:
    with import_module("distributed").Client(os.environ["PEER_ADDRESS"], timeout=120) as client:
        client.wait_for_workers(WORKERS)
        submit = partial(client.submit, pure=False)
        return time_rows(System(submit, lambda future: future.result(), client.scatter, keep=submit), PIPELINES)


def meet(directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    (directory / str(os.getpid())).touch()
    while len(list(directory.iterdir())) < READERS:
        time.sleep(0.05)


def read_together(array: Any, directory: Path) -> float:
    """Return the MiB of this process and its worker while all readers have the array. Shared pages count in part."""
    array.sum()
    meet(directory / "read")
    rollups = [Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in (os.getpid(), os.getppid())]
    meet(directory / "measured")
    return sum(int(rollup.partition("\nPss:")[2].split()[0]) for rollup in rollups) / 1_024


def measure_memory() -> dict[str, float]:
    with ClusterExecutor(READERS, cpus=0.25, mem=1_000) as pool:
        idle_mib, busy_mib = (
            sum(pool.map(read_together, [make(mib)] * READERS, [Path.cwd() / str(mib)] * READERS))
            for mib in (0, READ_MIB)
        )
    return {"memory": (busy_mib - idle_mib) / READ_MIB}


if __name__ == "__main__":
    _, who, where, output = sys.argv
    parts: dict[str, Callable[[], dict[str, float]]] = {
        "mesos-actor": lambda: time_ours(where == "laptop"),
        "dask": time_dask,
        "memory": measure_memory,
        "ray": lambda: time_ray(where),
    }
    Path(output).write_text(json.dumps(parts[who]()))
