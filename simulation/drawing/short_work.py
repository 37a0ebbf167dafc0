"""Generates the random workload of a storm, which is a trial with many faults. All of the work ends soon after the
faults do, on any cluster with two cpus.
"""

import random
from collections.abc import Iterable
from typing import Any

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.clients import PACE_US, PATIENCE_US
from mesos_actor.simulation.cluster.workload import AnyStep, RunJob, sleepers

ATTACHED_SHARE = 0.4
"""The share of the batches that run as with `mesos-actor run`, so that faults can strike their scheduler's host."""
ENDLESS = ["sleep", "100000"]
"""A command that runs until it is killed."""


def run_batch(rng: random.Random, at_us: int, file: dict[str, Any], user: str = "ann") -> RunJob:
    """Return the step that submits the batch, or runs it attached."""
    return RunJob(at_us, file | {"failover_timeout": "10m"}, user, attached=rng.random() < ATTACHED_SHARE)


def _service(name: str, instances: int, **keys: Any) -> dict[str, Any]:
    return {"name": name, "command": ENDLESS, "instances": instances, "cpus": 0.5, "mem": 32, **keys}


def _staged(rng: random.Random, name: str) -> dict[str, Any]:
    """A batch whose second group waits for its first."""
    instances = rng.randrange(1, 25)
    file = sleepers(instances, rng.choice((0.1, 1, 3)), name, max_running=rng.choice((0, 5)))
    condition = rng.choice(("finished", "same-index", "ended"))
    (first,) = file["task"]
    second = first | {"name": "b", "after": [f"a:{condition}"]}
    if condition != "same-index":
        second["instances"] = max(1, instances // 2)
    return file | {"task": [first, second]}


def draw(rng: random.Random, agents: int) -> tuple[AnyStep, ...]:
    """Draw the steps that every stormy trial begins with, for a cluster of `agents` agents."""
    files = [sleepers(rng.randrange(1, 25), rng.choice((0.1, 1, 3)), "plain")]
    if rng.random() < 0.5:
        files.append(_staged(rng, "staged"))
    steps: list[AnyStep] = [run_batch(rng, rng.randrange(3 * SECOND_US), file) for file in files]

    if rng.random() < 0.5:
        steps.append(workload.DoChores(rng.randrange(3 * SECOND_US)))
    if rng.random() < 0.3:
        steps.append(RunJob(rng.randrange(3 * SECOND_US), _service("web", rng.randrange(1, 5)), "bo"))
    if rng.random() < 0.3:
        steps.append(workload.AddAgent(rng.randrange(20 * SECOND_US)))
    for _ in range(rng.choice((0, 0, 1, 3))):
        steps.append(workload.KillTask(rng.randrange(25 * SECOND_US), rng.randrange(20)))
    if agents > 2 and rng.random() < 0.15:
        steps.append(workload.MarkGone(rng.randrange(25 * SECOND_US), rng.randrange(agents)))
    if rng.random() < 0.2:
        steps.append(workload.Weigh(rng.randrange(20 * SECOND_US), rng.choice((500, 2_000))))
    for _ in range(rng.choice((0, 0, 1, 2))):
        steps.append(workload.Transfer(rng.randrange(10 * SECOND_US)))
    if rng.random() < 0.25:
        at_us = rng.randrange(2 * SECOND_US)
        steps.append(workload.UseRegistry(at_us, rng.randrange(1, 4), rng.choice(PACE_US), rng.choice(PATIENCE_US)))
    return tuple(sorted(steps, key=lambda step: step.at_us))


def draw_operations(rng: random.Random, agents: int, within_us: int) -> list[AnyStep]:
    """Draw a batch, a service with checks, a cron job, failing probes and drains, which begin within this time."""

    def episode() -> tuple[int, int, int]:
        return rng.randrange(within_us), rng.randrange(agents), rng.choice((1, 5, 20)) * SECOND_US

    check = {"command": ["true"], "timeout": "1s", "consecutive_failures": 2}
    files = (
        sleepers(rng.randrange(1, 5), 3, "report"),
        _service("api", rng.randrange(1, 5), health_check=check | {"grace": "3s"}, readiness_check=check),
        sleepers(rng.randrange(1, 5), 3, "minutely") | {"schedule": "* * * * *"},
    )
    steps: list[AnyStep] = [RunJob(rng.randrange(within_us // 3), file, "bo") for file in files if rng.random() < 0.5]
    steps += [workload.FailProbes(*episode(), hangs=rng.random() < 0.3) for _ in range(rng.randrange(3))]
    for _ in range(rng.randrange(4)):
        steps.append(workload.DrainAgent(*episode(), rng.random() < 0.8, rng.choice((0, 3_000)), rng.random() < 0.3))
    return steps


def draw_updates(rng: random.Random, work: Iterable[AnyStep], within_us: int) -> list[AnyStep]:
    """Draw new versions of the workload's services, half of which fail."""
    steps: list[AnyStep] = []
    for step in work:
        for _ in range(rng.randrange(4) if isinstance(step, RunJob) and step.kind == "service" else 0):
            assert isinstance(step, RunJob)
            at_us = rng.randrange(step.at_us, max(within_us, step.at_us + 1))
            command = ["exit", "1"] if rng.random() < 0.5 else ["sleep", str(100_001 + at_us)]
            request = instructions.Apply(step.file | {"command": command})
            steps.append(workload.OrderJob(at_us, step.file["name"], request))
    return steps


def draw_volumes(rng: random.Random) -> list[AnyStep]:
    """Draw steps with reservations and volumes, for agents that have disk."""
    steps: list[AnyStep] = [workload.Reserve(rng.randrange(5 * SECOND_US), offers=rng.choice((10, 40)))]
    if rng.random() < 0.6:
        steps.append(workload.Reserve(rng.randrange(10 * SECOND_US), rng.choice((("eng",), ("ads",)))))
    if rng.random() < 0.6:
        file = _service("store", rng.randrange(1, 4), volume={"name": "data", "size": 64})
        steps.append(RunJob(rng.randrange(3 * SECOND_US), file, "bo"))
        for _ in range(rng.randrange(1, 5)):
            at_us = rng.randrange(4 * SECOND_US, 25 * SECOND_US)
            steps.append(workload.MoveVolume(at_us, "store.data.0", rng.choice((0, 1, 1, 1, 2))))
        if rng.random() < 0.3:
            file = _service("store-user", 1, role="store", cpus=0.1, mounts=["store.data.0:data"])
            steps.append(RunJob(rng.randrange(10 * SECOND_US), file, "bo"))
    return steps


def draw_teams(rng: random.Random, within_us: int) -> list[AnyStep]:
    """Draw the work of teams that compete: a flood, quotas, priorities and gangs. All of it fits on two cpus."""
    flood = sleepers(30, 4, "flood", cpus=0.5) | {"role": "ops"}
    steps: list[AnyStep] = [run_batch(rng, rng.randrange(2 * SECOND_US), flood, "ops")]
    for role, guarantee_cpus, limit_cpus in (("eng", 0, rng.choice((2, 3))), ("eng/web", 1, 0), ("ops", 0, 3)):
        if rng.random() < 0.7:
            steps.append(workload.SetQuota(rng.randrange(within_us // 2), role, guarantee_cpus, limit_cpus))

    for number in range(rng.randrange(2, 5)):
        team = rng.choice(("eng", "eng/web", "ops"))
        is_gang = rng.random() < 0.4
        file = sleepers(2 if is_gang else rng.randrange(1, 9), 2, f"team{number}", cpus=0.5, gang=is_gang)
        file |= {"role": team, "priority": rng.randrange(-1, 3)}
        steps.append(run_batch(rng, rng.randrange(within_us), file, team.replace("/", "-")))
    return steps
