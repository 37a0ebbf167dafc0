"""Workloads of a simulated cluster: timed steps as plain data, so that a failing run can be shrunk and saved.

The frameworks are the built-in ones (`Batch`, `Service`), and one that uses the whole API (sample_frameworks.py).
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from typing import Any

import msgspec

from ...actors.actor import SECOND_US
from ...features.jobs.specs.dependencies import ENDED, FINISHED, SAME_INDEX
from ...features.jobs.specs.jobs import BatchSpec, TaskSpec
from ...protocol.ids import Role
from ...protocol.messages.jobs import JobKind
from ...protocol.messages.quotas import Quota
from .clients import PACE_US, PATIENCE_US


class Step(msgspec.Struct, frozen=True, tag_field="do", tag=lambda name: name.lower(), forbid_unknown_fields=True):
    """Base class of steps. A step runs `at_us` after the start of the simulation."""

    at_us: int


class Submit(Step, frozen=True):
    """Submit a batch of `tasks` tasks that sleep for `milliseconds`, `max_running` at a time. If `staged`, a second
    group of half the size runs after they succeed, or as `condition` specifies (by index: of the same size).

    Args:
        at_us: When, in microseconds since the start.
        tasks: The number of its tasks.
        milliseconds: How long each of them runs.
        cpus_milli: The thousandths of a cpu for each task.
        staged: Whether a second group follows.
        max_running: The most tasks at a time. 0: no limit.
        condition: What the second group waits for.
        team: Its role, after which its user is named. Empty: the defaults.
        priority: Its priority for preemption.
        gang: Whether its tasks start together.
        revocable: Whether it uses revocable resources.
    """

    tasks: int
    milliseconds: int
    cpus_milli: int = 1_000
    staged: bool = False
    max_running: int = 0
    condition: str = FINISHED
    team: str = ""
    """The batch's role and principal; empty: the role `*`, and a principal of its own."""
    priority: int = 0
    gang: bool = False
    revocable: bool = False

    def spec(self, name: str) -> BatchSpec:
        """Return the batch's spec."""
        command = ("sleep", f"{self.milliseconds / 1_000:g}")
        cpus = self.cpus_milli / 1_000
        groups = [TaskSpec(name="a", command=command, cpus=cpus, mem=32, retries=1_000, instances=self.tasks)]
        groups = [
            msgspec.structs.replace(groups[0], max_running=self.max_running, gang=self.gang, revocable=self.revocable)
        ]
        if self.staged:
            instances = self.tasks if self.condition == SAME_INDEX else max(1, self.tasks // 2)
            after = (f"a:{self.condition}",)
            groups.append(msgspec.structs.replace(groups[0], name="b", instances=instances, after=after))
        return BatchSpec(
            name=name, task=tuple(groups), role=self.team or "*", priority=self.priority, failover_timeout="10m"
        )


class Serve(Step, frozen=True):
    """Start a service, which is removed when faults end. If `checked`, it has a health check and a readiness check.
    With `volume_mb`, each copy has a persistent volume.

    Args:
        at_us: When, in microseconds since the start.
        instances: The number of copies or tasks.
        checked: Whether its copies have checks.
        volume_mb: The size of each copy's volume in MiB. 0: none.
    """

    instances: int
    checked: bool = False
    volume_mb: int = 0

    def spec(self, name: str) -> dict[str, Any]:
        """Return the service's definition."""
        check = {"command": ["true"], "timeout": "1s", "consecutive_failures": 2}
        checks = {"health_check": check | {"grace": "3s"}, "readiness_check": check} if self.checked else {}
        size = {"instances": self.instances, "cpus": 0.5, "mem": 32}
        volume = {"volume": {"name": "data", "size": self.volume_mb}} if self.volume_mb else {}
        return {"name": name, "command": ["sleep", "100000"], **size, **checks, **volume}


class Reserve(Step, frozen=True):
    """A framework in these roles applies random resource operations to `offers` offers, and runs tasks on volumes.

    Args:
        at_us: When, in microseconds since the start.
        roles: The framework's roles.
        offers: The number of offers after which it stops.
    """

    roles: tuple[str, ...] = ("eng", "eng/web")
    offers: int = 30


class RunJob(Step, frozen=True):
    """Submit a job, whose scheduler the leading master runs. A cron job runs its batch every minute. Services and cron
    jobs are removed when faults end.

    Args:
        at_us: When, in microseconds since the start.
        kind: `batch`, `service` or `cron`.
        instances: The number of copies or tasks.
        milliseconds: How long each of them runs.
    """

    kind: JobKind = "batch"
    instances: int = 2
    milliseconds: int = 3_000
    """How long each task of a batch sleeps."""

    def spec(self, name: str) -> dict[str, Any]:
        """Return the job's definition."""
        if self.kind == "service":
            return Serve(self.at_us, self.instances, checked=True).spec(name)
        command = ["sleep", f"{self.milliseconds / 1_000:g}"]
        task = {"name": "a", "command": command, "instances": self.instances, "mem": 32, "retries": 1_000}
        return {"name": name, "task": [task]} | ({"schedule": "* * * * *"} if self.kind == "cron" else {})


class FailProbes(Step, frozen=True):
    """All probes of an agent fail for `lasts_us`. If `hangs`, they time out instead.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
        lasts_us: For how many microseconds.
        hangs: Whether the probes time out.
    """

    agent: int
    lasts_us: int
    hangs: bool = False


class DrainAgent(Step, frozen=True):
    """An operator drains an agent, or only cordons it unless `evicts`, and uncordons it after `lasts_us`.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
        lasts_us: For how many microseconds.
        evicts: Whether the agent's tasks are moved away.
        deadline_ms: The drain's deadline, in milliseconds. 0: none.
        force: As for `mesos-actor drain --force`.
    """

    agent: int
    lasts_us: int
    evicts: bool = True
    deadline_ms: int = 0
    force: bool = False


class Redefine(Step, frozen=True):
    """An operator applies a new definition to an existing service. With `fails`, the new command exits with an
    error.

    Args:
        at_us: When, in microseconds since the start.
        fails: Whether the new definition's command fails.
        nth: Any number; it chooses which.
    """

    fails: bool = False
    nth: int = 0


class DoChores(Step, frozen=True):
    """A framework that uses everything: custom executors, messages, kills, reconciliation, files, demand.

    Args:
        at_us: When, in microseconds since the start.
    """


class RunCommands(Step, frozen=True):
    """A program starts `jobs` random commands through `Commands`, about one a second.

    Args:
        at_us: When, in microseconds since the start.
        jobs: The number of commands.
    """

    jobs: int = 12


class UseActors(Step, frozen=True):
    """A program makes `calls` calls, about three a second, to an actor with a child and a grandchild, and lets some of
    the three crash. If `shared`, they may share a worker.

    Args:
        at_us: When, in microseconds since the start.
        calls: The number of calls.
        shared: Whether the actors may share a worker.
    """

    calls: int = 30
    shared: bool = False


class AddAgent(Step, frozen=True):
    """One more machine.

    Args:
        at_us: When, in microseconds since the start.
        cpus: The new agent's cpus.
    """

    cpus: int = 4


class KillTask(Step, frozen=True):
    """An operator kills one of the live tasks.

    Args:
        at_us: When, in microseconds since the start.
        nth: Any number; it chooses which.
    """

    nth: int


class MarkGone(Step, frozen=True):
    """An operator marks an agent gone. It must not come back.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
    """

    agent: int


class Weigh(Step, frozen=True):
    """An operator changes the weight of the roles' tree.

    Args:
        at_us: When, in microseconds since the start.
        weight_milli: The new weight, in thousandths.
    """

    weight_milli: int


class SetQuota(Step, frozen=True):
    """An operator sets a role's guarantee and limit of cpus; 0: none.

    Args:
        at_us: When, in microseconds since the start.
        role: The role that gets the quota.
        guarantee_cpus: The cpus that are kept for it.
        limit_cpus: The most cpus that it may use.
    """

    role: str
    guarantee_cpus: int = 0
    limit_cpus: int = 0

    def quota(self) -> Quota:
        guarantees, limits = ({"cpus": cpus * 1_000} if cpus else {} for cpus in (self.guarantee_cpus, self.limit_cpus))
        return Quota(Role(self.role), guarantees, limits)


class Transfer(Step, frozen=True):
    """An operator transfers leadership to the given master, or to the most up-to-date one. The old leader keeps
    running, and its last orders may still be in flight.

    Args:
        at_us: When, in microseconds since the start.
        to: The new leader's index. None: the most up-to-date master.
    """

    to: int | None = None


class UseRegistry(Step, frozen=True):
    """Start clients that write and read role weights, one call at a time, until faults end.

    Args:
        at_us: When, in microseconds since the start.
        users: The number of clients.
        pace_us: Microseconds between two requests.
        patience_us: Microseconds that a client waits for an answer.
    """

    users: int = 2
    pace_us: int = 40_000
    patience_us: int = 500_000


class Intrude(Step, frozen=True):
    """Start a hostile client with a valid key (cluster/intruder.py). It sends every `pace_us` until faults end.

    Args:
        at_us: When, in microseconds since the start.
        pace_us: Microseconds between two requests.
    """

    pace_us: int = 100_000


AnyStep = (
    Submit | Serve | Redefine | DoChores | AddAgent | KillTask | MarkGone | Weigh | Transfer | UseRegistry | Intrude
) | (RunJob | FailProbes | DrainAgent | Reserve | SetQuota | RunCommands | UseActors)


# -- drawn by chance --------------------------------------------------------------------------------------------------


def draw(rng: random.Random, agents: int) -> tuple[AnyStep, ...]:
    """Generate a random workload for `agents` agents.

    Args:
        rng: The source of every random choice.
        agents: The number of agents.
    """
    steps: list[AnyStep] = [
        Submit(rng.randrange(3 * SECOND_US), rng.randrange(1, 25), rng.choice((100, 1_000, 3_000)), staged=bool(number))
        for number in range(rng.randrange(1, 3))
    ]
    steps = [_ordered(step) for step in steps]
    if rng.random() < 0.5:
        steps.append(DoChores(rng.randrange(3 * SECOND_US)))
    if rng.random() < 0.3:
        steps.append(Serve(rng.randrange(3 * SECOND_US), rng.randrange(1, 5)))
    if rng.random() < 0.3:
        steps.append(AddAgent(rng.randrange(20 * SECOND_US)))
    for _ in range(rng.choice((0, 0, 1, 3))):
        steps.append(KillTask(rng.randrange(25 * SECOND_US), rng.randrange(20)))
    if agents > 2 and rng.random() < 0.15:
        steps.append(MarkGone(rng.randrange(25 * SECOND_US), rng.randrange(agents)))
    if rng.random() < 0.2:
        steps.append(Weigh(rng.randrange(20 * SECOND_US), rng.choice((500, 2_000))))
    for _ in range(rng.choice((0, 0, 1, 2))):
        steps.append(Transfer(rng.randrange(10 * SECOND_US)))
    if rng.random() < 0.25:
        pace_us = rng.choice(PACE_US)
        patience_us = rng.choice(PATIENCE_US)
        steps.append(UseRegistry(rng.randrange(2 * SECOND_US), rng.randrange(1, 4), pace_us, patience_us))
    return tuple(sorted(steps, key=lambda step: step.at_us))


def draw_operations(rng: random.Random, work: Iterable[AnyStep], agents: int, within_us: int) -> tuple[AnyStep, ...]:
    """Return the workload with checks on its services, and with random jobs, failing probes and drains.

    Args:
        rng: The source of every random choice.
        work: The steps of a workload.
        agents: The number of agents.
        within_us: The microseconds within which the steps begin.
    """

    def episode() -> tuple[int, int, int]:
        return rng.randrange(within_us), rng.randrange(agents), rng.choice((1, 5, 20)) * SECOND_US

    steps = [msgspec.structs.replace(step, checked=True) if isinstance(step, Serve) else step for step in work]
    kinds: tuple[JobKind, ...] = ("batch", "service", "cron")
    steps += [RunJob(rng.randrange(within_us // 3), kind, rng.randrange(1, 5)) for kind in kinds if rng.random() < 0.5]
    steps += [FailProbes(*episode(), hangs=rng.random() < 0.3) for _ in range(rng.randrange(3))]
    for _ in range(rng.randrange(4)):
        steps.append(DrainAgent(*episode(), rng.random() < 0.8, rng.choice((0, 3_000)), rng.random() < 0.3))
    return tuple(sorted(steps, key=lambda step: step.at_us))


def draw_volumes(rng: random.Random) -> tuple[AnyStep, ...]:
    """Generate steps with reservations and volumes, for agents that have disk.

    Args:
        rng: The source of every random choice.
    """
    steps: list[AnyStep] = [Reserve(rng.randrange(5 * SECOND_US), offers=rng.choice((10, 40)))]
    if rng.random() < 0.6:
        steps.append(Reserve(rng.randrange(10 * SECOND_US), rng.choice((("eng",), ("ads",)))))
    if rng.random() < 0.6:
        steps.append(Serve(rng.randrange(3 * SECOND_US), rng.randrange(1, 4), volume_mb=64))
    return tuple(steps)


def draw_teams(rng: random.Random, within_us: int) -> list[AnyStep]:
    """Generate the work of teams that compete: a flood, quotas, priorities and gangs. All of it fits on two cpus.

    Args:
        rng: The source of every random choice.
        within_us: The microseconds within which the steps begin.
    """
    steps: list[AnyStep] = [Submit(rng.randrange(2 * SECOND_US), 30, 4_000, 500, team="ops")]
    for role, guarantee_cpus, limit_cpus in (("eng", 0, rng.choice((2, 3))), ("eng/web", 1, 0), ("ops", 0, 3)):
        if rng.random() < 0.7:
            steps.append(SetQuota(rng.randrange(within_us // 2), role, guarantee_cpus, limit_cpus))
    for _ in range(rng.randrange(2, 5)):
        at_us = rng.randrange(within_us)
        team = rng.choice(("eng", "eng/web", "ops"))
        gang = rng.random() < 0.4
        tasks = 2 if gang else rng.randrange(1, 9)
        priority = rng.randrange(-1, 3)
        steps.append(Submit(at_us, tasks, 2_000, 500, team=team, priority=priority, gang=gang))
    return steps


def _ordered(step: AnyStep) -> AnyStep:
    """Make some staged batches wait by index or for any outcome, and limit the concurrency of some. Uses values already
    drawn, because new draws would change the run of every seed."""
    if not isinstance(step, Submit) or not step.staged:
        return step
    condition = (FINISHED, SAME_INDEX, ENDED)[step.tasks % 3]
    return msgspec.structs.replace(step, condition=condition, max_running=(0, 5)[step.tasks % 2])


def framework_begins(work: Iterable[AnyStep]) -> dict[str, int]:
    """Map each framework's host name to its start time, in microseconds since the start of the simulation.

    Args:
        work: The steps of a workload.
    """
    times = sorted(step.at_us for step in work if isinstance(step, Submit | Serve | DoChores | Reserve | RunCommands))
    return {f"framework{number}": at_us for number, at_us in enumerate(times)}
