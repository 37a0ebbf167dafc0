"""Small clusters and job files for the tests of the judge."""

import contextlib
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation import recording
from mesos_actor.simulation.judge.record import NEVER, EndedBy, Process
from mesos_actor.testing import SimCluster, cluster, workload
from tests.actors.master_parts.problems import listing

BATCH_KEYS = ("role", "priority", "preemptible", "hold", "nice", "service")
POOL = {
    "name": "cloud",
    "resources": "cpus:2;mem:1024",
    "max": 1,
    "idle_time": "20s",
    "list_delay": "10s",
    "commands": {"launch": "up", "terminate": "down"},
}
SHAPES: dict[str, dict[str, Any]] = {
    "plain": {},
    "fixed port": {"ports": {"http": 1_050}},
    "unlisted port": {"ports": {"http": 80}},
    "scaled": {"ports": 1, "scale": {"min": 1, "max": 1, "http": "/"}},
    "sidecar": {"cpus": 0.5, "sidecar": [{"name": "proxy", "command": ["sleep", "100000"], "cpus": 0.5, "mem": 32}]},
    "at most one": {"at_most_one": True},
    "every host": {"every_host": True},
}
"""Keys of a service that takes one cpu."""


def hosts(*resources: str) -> SimCluster:
    """A cluster with one agent for each text, all in one rack."""
    sim = cluster(agents=0, master={"preemption_min_age_ms": 10_000})
    sim.cloud.weather.boot_s = 10
    for text in resources:
        sim.add_agent(f"{text};mem:1024;ports:[1000-1099]", {"rack": "a"})
    return sim


def batch(at_s: float, name: str, seconds: float, user: str = "ann", **keys: Any) -> workload.RunJob:
    """A batch of one group, `t`, whose tasks sleep."""
    file = {key: keys.pop(key) for key in BATCH_KEYS if key in keys}
    task = {"name": "t", "command": ["sleep", str(seconds)], "mem": 32, **keys}
    return workload.RunJob(round(at_s * SECOND_US), {"name": name, "task": [task], **file}, user)


def service(at_s: float, name: str, user: str = "ann", **keys: Any) -> workload.RunJob:
    """A service whose instances sleep for longer than any test."""
    file = {"name": name, "command": ["sleep", "100000"], "mem": 32, **keys}
    return workload.RunJob(round(at_s * SECOND_US), file, user)


def runs_of(sim: SimCluster, prefix: str) -> list[Process]:
    return [process for process in sim.ledger() if process.task_id.startswith(prefix) and not process.is_helper]


def running_on(process: Process) -> Process:
    return replace(process, ordered_s=NEVER, signalled_s=NEVER, end_s=NEVER, ended_by=EndedBy.NOBODY, exit_status=None)


def problems(sim: SimCluster) -> str:
    return " ".join(str(row) for row in listing.rows(sim, "problems"))


def promises_broken_in(scenario: Callable[[], object], for_s: float = 100) -> set[str]:
    """Play a test's scenario until it ends or its own assertion fails, and run on. Return the promises that the judge
    finds broken."""
    with contextlib.suppress(AssertionError):
        scenario()
    assert recording.current is not None
    sim = recording.current.sims.pop()
    sim.run(for_s)
    return {breach.promise for breach in sim.breaches()}
