"""Measures quotas: `python benchmarks/quotas.py [allocator|flood]`.

`allocator`: a cycle in which every agent is offered, with and without quotas. The agents are those of allocator.py, and
every tenth has a static reservation. The roles are 20 teams of 10. Every role and every team has a quota of cpus and
mem: half of the cluster is guaranteed, and the limits of a fifth of the roles cut their offers.

`flood`: on a real cluster with an access table, one principal submits 100,000 tasks. Another runs one task within its
guarantee, and the time is from its `Batch`'s start to RUNNING. First the guarantee was kept free. Then it is set when
the cluster is full already, so that a task must go, which ignores SIGTERM for its grace period.
"""

from __future__ import annotations

import json
import random
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

from allocator import HALVES, TOTALS, timed_ms
from local_cluster import LocalCluster, local_cluster, quiet

import mesos_actor
from mesos_actor.actors.allocator.drf_allocator import DrfAllocator
from mesos_actor.apps.chaos.flood import make_key
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.protocol.task_state import TaskState

CASES = ((10_000, 1_000, 150), (20_000, 2_000, 400))
"""(agents, frameworks, the target in ms)"""
ROLES = [Role(f"team{team}/role{number}") for team in range(20) for number in range(10)]
ROUNDS = 7
"""The fastest round counts. With three, a host's noise moved the ratio between 1.3 and 1.55."""
FLOOD_TASKS, GRACE_S = 100_000, 2


def build(agents: int, frameworks: int, with_quotas: bool) -> DrfAllocator:
    allocator, rng = DrfAllocator(), random.Random(1)
    whole = {"cpus": 0, "mem": 0}
    for number in range(frameworks):
        allocator.add_framework(FrameworkId(f"f{number}"), (ROLES[number % len(ROLES)],), ())
    for number in range(agents):
        kind, user = rng.randrange(len(TOTALS)), rng.randrange(frameworks)
        total, role = TOTALS[kind], ROLES[user % len(ROLES)]
        total += Resources.of(cpus=2, mem=4_096, role=role) if number % 10 == 0 else Resources()
        used = {(FrameworkId(f"f{user}"), role): HALVES[kind]} if number % 2 else {}
        allocator.add_agent(AgentId(f"a{number}"), total, Attributes(), used)
        whole = {name: amount + total.scalar(name) for name, amount in whole.items()}

    def part(equal_shares: float) -> dict[str, int]:
        return {name: round(amount * equal_shares / len(ROLES)) for name, amount in whole.items()}

    quotas = [Quota(role, part(0.5), part(0.8 if number % 5 == 0 else 2)) for number, role in enumerate(ROLES)]
    quotas += [Quota(Role(team), part(5.01), part(15)) for team in {role.partition("/")[0] for role in ROLES}]
    allocator.state.set_quotas({quota.role: quota for quota in quotas if with_quotas})
    allocator.shares()  # sort the tree once the cluster is set up
    return allocator


def time_allocator() -> None:
    print(" agents frameworks  with quotas ms  target  without ms  ratio (target 1.5)  offers")
    for agents, frameworks, target_ms in CASES:
        best_ms, offers = {True: 1e9, False: 1e9}, 0
        for with_quotas in (False, True) * ROUNDS:
            allocator = build(agents, frameworks, with_quotas)
            spent_ms, made = timed_ms(partial(allocator.allocate_all, 0, random.Random(2)))
            best_ms[with_quotas], offers = min(best_ms[with_quotas], spent_ms), len(made)
        print(f"{agents:7,} {frameworks:10,} {best_ms[True]:15.0f} {target_ms:7} {best_ms[False]:11.0f}", end="")
        print(f" {best_ms[True] / best_ms[False]:6.2f} {offers:20,}", flush=True)


class TimedBatch(Batch):
    """One task in the role `web`."""

    def __init__(self) -> None:
        super().__init__(batch_spec({"name": "one", "role": "web", "task": [{"name": "t", "command": ["true"]}]}))
        self.began_s, self.waited_s = time.monotonic(), 0.0

    def on_update(self, status: Status) -> None:
        super().on_update(status)
        if status.state is TaskState.RUNNING:
            self.waited_s = time.monotonic() - self.began_s


def command(cluster: LocalCluster, key_dir: Path, *words: str) -> str:
    """Run a client command, and return its output."""
    where = {"MESOS_ACTOR_MASTERS": cluster.masters, "MESOS_ACTOR_KEY_DIR": str(key_dir)}
    argv = [sys.executable, "-m", "mesos_actor", *words]
    return subprocess.run(argv, env=cluster.environment() | where, check=True, stdout=subprocess.PIPE, text=True).stdout


def time_flood(cluster: LocalCluster) -> None:
    operator, keys = partial(command, cluster, Path(cluster.key_dir)), {}
    for name in ("flood", "web"):
        keys[name] = cluster.directory / f"keys-{name}"
        make_key(Path(cluster.key_dir), keys[name], name)
        operator("access", "set", name, "--roles", name, "--users", ":agent")
    cluster.add_agent("agent", "cpus:8;mem:4096")
    guarantee = partial(operator, "quota", "set", "web", "--guarantee")

    def flood(line: str, slots: int) -> str:
        group = {"name": "t", "shell": line, "instances": FLOOD_TASKS, "kill_grace": GRACE_S}
        spec = cluster.directory / "flood.json"
        spec.write_text(json.dumps({"name": "flood", "role": "flood", "task": [group]}))
        job = command(cluster, keys["flood"], "submit", str(spec)).strip()
        while operator("tasks", "--json").count('"RUNNING"') < slots:
            time.sleep(0.2)
        return job

    def one_task_s() -> float:
        batch = TimedBatch()
        mesos_actor.run(batch, masters=cluster.masters, key_dir=str(keys["web"]))
        return batch.waited_s

    guarantee("cpus:1,mem:128")
    job = flood("sleep 0.05", 1)
    print(f"guarantee kept free: started after {max(one_task_s() for _ in range(5)):.2f} s (worst of 5; target 1 s)")
    operator("teardown", job)
    guarantee("none")
    flood("trap '' TERM; sleep 600", 8)
    guarantee("cpus:1,mem:128")
    print(f"a task must go: started after {one_task_s():.2f} s (target: one grace period, {GRACE_S} s)")


def main() -> None:
    print(quiet())
    chosen = sys.argv[1:] or ["allocator", "flood"]
    if not set(chosen) <= {"allocator", "flood"}:
        sys.exit(__doc__)
    if "allocator" in chosen:
        time_allocator()
    if "flood" in chosen:
        with local_cluster() as cluster:
            time_flood(cluster)


if __name__ == "__main__":
    main()
