"""Measures how long the leader plans a preemption among many tiny tasks, in the simulator.

    python benchmarks/preemption.py [TASKS ...]

One team fills 8 hosts with TASKS tasks (default: 2,000, 8,000 and 24,000). Another team's guaranteed gang then needs
just over half of each host. `plan` is the CPU time of the longest planning step, during which the leader answers
nobody. `ratio` is that time for each task, relative to the first size.
"""

from __future__ import annotations

import gc
import resource
import sys
from collections.abc import Sequence
from unittest.mock import patch

from mesos_actor import Framework, Offer, Resources, command_task
from mesos_actor.actors.actor import Context
from mesos_actor.actors.allocator.state import PriorityRanges
from mesos_actor.actors.sharing.preemption import Preemption
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import cluster

HOSTS = 8
SIZES = (2_000, 8_000, 24_000)


class Flood(Framework):
    """Fills each host once with tasks of a thousandth of a cpu."""

    roles = ("lab",)

    def __init__(self) -> None:
        super().__init__()
        self._filled: set[str] = set()

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if offer.hostname in self._filled:
                self.decline(offer, 999)
                continue
            self._filled.add(offer.hostname)
            names = (f"{offer.hostname}-{number}" for number in range(offer.resources.millicpus()))
            size = Resources.of(cpus="0.001", mem=32)
            self.accept(offer, [command_task(name, ["sleep", "9999"], size) for name in names])


def cpu_s() -> float:
    """This process's CPU time. The simulator forbids the module `time`."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


def running(framework: Framework) -> int:
    return sum(task.state is TaskState.RUNNING for task in framework.tasks.values())


def longest_plan_s(tasks: int) -> float:
    each = tasks // HOSTS
    resources = f"cpus:{each / 1_000};mem:{each * 32};ports:[31000-31009]"
    sim = cluster(HOSTS, resources=resources, invariants=False)
    rules = tuple(AccessRule(team, roles=(Role(team),), users=(":agent",)) for team in ("lab", "ads"))
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, rules))
    sim.run(1)
    flood = sim.add_framework(Flood, principal="lab")
    sim.run(10)
    assert running(flood.framework) == each * HOSTS, f"only {running(flood.framework)} tasks run"

    quota = Quota(Role("ads"), {"cpus": each * HOSTS, "mem": each * HOSTS * 32_000})
    sim.clients.ask(lambda operation_id: UpdateQuotas(operation_id, (quota,), force=True))
    sim.run(1)
    group = {"name": "t", "command": ["sleep", "999"], "instances": HOSTS, "gang": True}
    spec = batch_spec({"name": "gang", "role": "ads", "task": [group | {"cpus": (each // 2 + 1) / 1_000, "mem": 32}]})
    plans_s, plan_all = list[float](), Preemption._plan_all

    def timed(preemption: Preemption, ctx: Context, ranges: PriorityRanges) -> bool:
        began_s = cpu_s()
        is_finished = plan_all(preemption, ctx, ranges)
        plans_s.append(cpu_s() - began_s)
        return is_finished

    with patch.object(Preemption, "_plan_all", timed):
        gang = sim.add_framework(lambda: Batch(spec), principal="ads")
        sim.until(lambda: gang.up and running(gang.framework) == HOSTS)
    return max(plans_s)


def main() -> None:
    if not all(word.isdigit() and int(word) >= 4 * HOSTS for word in sys.argv[1:]):
        sys.exit(__doc__)
    print("  tasks  plan s  ratio")
    gc.disable()  # a collection would also walk the simulated agents and frameworks
    first_s = 0.0
    for tasks in [int(word) for word in sys.argv[1:]] or SIZES:
        gc.collect()
        plan_s = longest_plan_s(tasks)
        first_s = first_s or plan_s / tasks
        print(f"{tasks:7,} {plan_s:7.3f} {plan_s / tasks / first_s:6.2f}", flush=True)


if __name__ == "__main__":
    main()
