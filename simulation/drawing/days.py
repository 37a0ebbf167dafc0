"""Generates a random trial called a busy day: several users fill a small simulated cluster with long-running work,
while hosts and network fail.

A day has two shifts of six minutes. People and faults act in the first half of a shift. Then the cluster is left alone
with its services and its queue, for long enough that whatever the cluster owes must have happened. The second shift
meets what the first has left: services, past use, waiting jobs and lost hosts. At the end the operator cancels it all.
"""

import random
from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep, OrderJob, RunJob
from mesos_actor.simulation.drawing import job_files
from mesos_actor.simulation.drawing.job_files import Dice
from mesos_actor.simulation.runs.trial import ClusterShape, Machine, Trial
from mesos_actor.simulation.world.faults import Crash, Isolate, RandomFaults, Stop, Timed
from mesos_actor.simulation.world.schedule import START_US

BUSY_S = 70
"""The time from the start of a shift within which its jobs are submitted."""
FAULTS_S = (15, 100)
"""The earliest and the latest time in a shift at which a fault begins."""
SHIFT_S = 360
"""The length of a shift, which is half of a busy day."""
STATUS_S = (180, 260, 350)
"""The times in a shift at which the operator runs `status`."""
FAILOVER_SHARE = 0.25
"""The probability that the masters are restarted twice in a shift."""
REBOOT_SHARE = 0.12
"""The probability of an orderly reboot of the permanent hosts."""
CLIENT_SHARE = 0.15
"""The probability that a service with a port gets a client service."""
RIVAL_SHARE = 0.2
"""The probability that the change of a service or a cron job meets another deployment."""
SICKNESS_SHARE = 0.15
"""The share of the days on which a host fails its health check."""
SHORT_RETENTION_SHARE = 0.25
"""The share of the days on which the cluster keeps ended tasks only briefly."""
RANDOM_KINDS = ("crash", "stop", "cut", "isolate", "stall", "break", "pause", "full", "stuck", "sync", "launch")
"""The kinds of fault that the nemesis may draw on a busy day. Lost messages are left to the storms, since the cluster
has a quarter of an hour to notice such a loss.
"""
PORTABLE_FEATURES = {"time limits", "priorities", "preemptible", "order", "failures", "indexes", "services", "checks"}
"""The features of job files that work on any cluster."""
SERVICE_REQUESTS: tuple[instructions.AnyInstruction, ...] = (
    instructions.Restart(),
    instructions.Rollback(),
    instructions.Retire(),
    instructions.Retry(),
    instructions.Promote(),
    instructions.Pause(),
    instructions.Remove(),
)
"""The requests that an owner may send to a service."""
CRON_REQUESTS = (instructions.Trigger(), instructions.Suspend(), instructions.Resume())
"""The requests that an owner may send to a cron job."""


def draw_day(seed: int) -> Trial:
    """Return the busy day of a seed."""
    dice = Dice(random.Random(f"day {seed}"))
    shape = draw_shape(dice)
    endless = list(draw_endless_jobs(dice, BUSY_S))
    work: list[AnyStep] = [*endless, *draw_settings(dice, shape)]
    faults: list[Timed] = []
    for start_us in (0, SHIFT_S * SECOND_US):
        batches = list(draw_batches(dice, BUSY_S, start_us))
        steps = [*batches, *draw_requests(dice, [*endless, *batches], start_us), *draw_operations(dice, shape)]
        faults += _later(draw_faults(dice, shape, steps), start_us)
        reboots, masters_down = draw_reboots(Dice(random.Random(f"reboots {seed} {start_us}")), shape)
        steps += reboots
        faults += _later(masters_down, start_us)
        work += _later([*steps, *(workload.AskStatus(time_s * SECOND_US) for time_s in STATUS_S)], start_us)

    shape, sicknesses = draw_sickness(random.Random(f"sickness {seed}"), shape)
    work += sicknesses
    shape = draw_retention(random.Random(f"retention {seed}"), shape)
    work += draw_clients(random.Random(f"clients {seed}"), endless)
    work = draw_throttling(random.Random(f"throttling {seed}"), work)

    faults.sort(key=lambda fault: fault.at_us)
    return Trial(
        seed=seed,
        shape=shape,
        bad_us=2 * SHIFT_S * SECOND_US,
        work=tuple(sorted(work, key=lambda step: step.at_us)),
        faults=tuple(faults),
        cancels_jobs=True,
    )


def draw_clients(rng: random.Random, jobs: list[RunJob]) -> Iterator[RunJob]:
    """Draw small services that are given the address of another service."""
    for step in jobs:
        if step.file.get("ports") == 1 and rng.random() < CLIENT_SHARE:
            name = step.file["name"]
            file = job_files.File(name=f"{name}-user", role=step.file.get("role", "*"), cpus=0.25, mem=64)
            file["command"] = job_files.command(job_files.ENDLESS_S)
            file["env"] = {"PEER": f"{{{{ service.{name}.address }}}}"}
            yield replace(step, at_us=step.at_us + 10 * SECOND_US, file=file)


def draw_sickness(rng: random.Random, shape: ClusterShape) -> tuple[ClusterShape, list[workload.FallSick]]:
    """On some days all permanent hosts have a health check, and in each shift one host fails it: for a short time, or
    until the operator has looked at `status`."""
    if not shape.machines or rng.random() >= SICKNESS_SHARE:
        return shape, []

    sicknesses = []
    for start_s in (0, SHIFT_S):
        at_s = start_s + rng.randrange(1, BUSY_S)
        lasts_s = rng.choice((20, 60, STATUS_S[1]))
        agent = rng.randrange(len(shape.machines))
        sicknesses.append(workload.FallSick(at_s * SECOND_US, agent, lasts_s * SECOND_US, hangs=rng.random() < 0.3))
    machines = tuple(replace(machine, has_health_check=True) for machine in shape.machines)
    return replace(shape, machines=machines), sicknesses


def draw_throttling(rng: random.Random, work: list[AnyStep]) -> list[AnyStep]:
    """Return the work, on some days with a provider that turns calls of the pools away for now."""
    if not any(isinstance(step, workload.ApplyPool) for step in work) or rng.random() >= 0.3:
        return work

    weather = next((step for step in work if isinstance(step, workload.SetWeather)), workload.SetWeather(0))
    return [*(step for step in work if step is not weather), replace(weather, throttled_share=0.2)]


def _later[Event: AnyStep | Timed](events: Iterable[Event], by_us: int) -> Iterator[Event]:
    return (replace(event, at_us=event.at_us + by_us) for event in events)


def draw_faults(dice: Dice, shape: ClusterShape, steps: list[AnyStep]) -> Iterator[Timed]:
    """Draw what goes wrong during the shift that has these steps."""
    for _ in range(dice.one_of(*dice.theme.fault_counts)):
        (draw_group,) = dice.rng.choices(list(FAULT_GROUPS), list(FAULT_GROUPS.values()))
        yield from draw_group(dice, shape, draw_time_us(dice, *FAULTS_S))
    if dice.has("ephemeral hosts", 0.6) or dice.has("pools", 0.25):
        yield from cut_off_ephemeral_host(dice, shape, draw_time_us(dice, 40, FAULTS_S[1]))
    if dice.rng.random() < FAILOVER_SHARE:
        yield from _draw_failovers(dice, shape, steps)


def _draw_failovers(dice: Dice, shape: ClusterShape, steps: list[AnyStep]) -> Iterator[Timed]:
    """Let the masters restart soon after one step, while its effects are under way, and again after the last step.
    So whatever was not stored, or is not resumed, shows during the quiet part of the day."""
    times_us = [step.at_us for step in steps if step.at_us]
    yield from masters_restart(dice, shape, dice.one_of(*times_us) + draw_time_us(dice, 2, 12))
    yield from masters_restart(dice, shape, max(times_us) + 20 * SECOND_US)


def draw_retention(rng: random.Random, shape: ClusterShape) -> ClusterShape:
    """On some days the cluster forgets so soon that jobs outlive what it keeps, as they do after a year."""
    if rng.random() >= SHORT_RETENTION_SHARE:
        return shape
    return replace(shape, gc_delay_ms=rng.choice((15_000, 60_000)))


def draw_reboots(dice: Dice, shape: ClusterShape) -> tuple[list[AnyStep], list[Timed]]:
    """Draw an orderly reboot of the permanent hosts: one after another, or all at once and perhaps with the masters."""
    if dice.rng.random() >= REBOOT_SHARE:
        return [], []

    at_us = draw_time_us(dice, *FAULTS_S)
    down_us = dice.one_of(8, 40) * SECOND_US
    apart_us = dice.one_of(0, 0, 10) * SECOND_US
    agents = range(len(shape.machines))
    reboots: list[AnyStep] = [workload.RebootHost(at_us + agent * apart_us, agent, down_us) for agent in agents]
    if apart_us or dice.rng.random() < 0.4:
        return reboots, []

    # The masters go first, and so hear of the stops only afterwards. They may be back before the hosts, or after them.
    masters_down_us = dice.one_of(5, 20) * SECOND_US
    return reboots, [Stop(master, at_us - SECOND_US, masters_down_us) for master in shape.hosts()[: shape.masters]]


def draw_time_us(dice: Dice, from_s: float, to_s: float) -> int:
    """Draw a time from `from_s` to `to_s`, in whole tenths of a second, so that a failure's report is easy to read."""
    return dice.rng.randrange(round(from_s * 10), round(to_s * 10)) * SECOND_US // 10


def draw_shape(dice: Dice) -> ClusterShape:
    """Draw the masters and the permanent hosts."""
    machines = tuple(
        Machine(
            resources=job_files.resources(
                dice.one_of(*dice.theme.cpus), int(dice.has("gpus", 0.6)), int(dice.has("other resources", 0.6))
            ),
            rack=dice.one_of("a", "a", "b"),
            isolation=dice.one_of("cgroups", "cgroups", "process"),
            invited=dice.rng.random() < 0.5,
        )
        for _ in range(dice.one_of(*dice.theme.lasting_hosts))
    )
    return ClusterShape(
        masters=3 if dice.rng.random() < 0.02 else 1,  # three cost four times as much, and most storms have them
        agents=0,
        machines=machines,
        compact_entries=dice.one_of(30, 10_000),
        preemption_min_age_ms=10_000,
        boot_s=10,
    )


def draw_endless_jobs(dice: Dice, within_s: float) -> Iterator[RunJob]:
    """Draw the services and cron jobs that users submit within this time."""
    drawers: list[Callable[[Dice, str, str], job_files.File]] = []
    if dice.has("services"):
        drawers += [job_files.service] * dice.one_of(*dice.theme.services)
    drawers += [job_files.scaling_service] * sum(dice.has("scaling", chance) for chance in (1, 0.2))
    drawers += [job_files.daemon] * dice.has("every host")
    for number, draw in enumerate(drawers):
        user, role = dice.one_of(*dice.owners)
        at_us = draw_time_us(dice, 0, dice.one_of(within_s / 10, within_s / 10, within_s))
        file = draw(dice, f"service{number}", role)
        if file.get("at_most_one") or file.get("volume"):
            file["update"].pop("order", None)
        if number and dice.has("workers", 0.3):
            file["parent"] = "service0"
        yield RunJob(at_us, file, user)
        if "volume" in file:
            reader = job_files.File(name="t", command=job_files.command(15), mounts=[f"{file['name']}.data.0:data"])
            yield RunJob(at_us + 20 * SECOND_US, {"name": f"reader{number}", "role": role, "task": [reader]}, user)

    if dice.has("cron"):
        user, role = dice.one_of(*dice.owners)
        yield RunJob(draw_time_us(dice, 0, within_s), job_files.cron(dice, "cron", role), user)


def draw_batches(dice: Dice, within_s: float, start_us: int = 0) -> Iterator[RunJob]:
    """Draw the batches of the shift that starts at `start_us`. Their times count from that start."""
    prefix = "late" if start_us else "batch"
    names: list[str] = []
    count = dice.one_of(*dice.theme.batches)
    for at_us in sorted(draw_time_us(dice, within_s / 20, within_s) for _ in range(count)):
        user, role = dice.one_of(*dice.owners)
        name = f"{prefix}{len(names)}"
        now_s = (START_US + start_us + at_us) // SECOND_US
        yield RunJob(at_us, job_files.batch(dice, name, role, names, now_s), user)
        names.append(name)


def draw_guests(seed: int, within_s: float) -> list[RunJob]:
    """Draw jobs that keep an author's cluster busy, a batch first. They need nothing but cpus and memory, and no task
    needs more than one cpu, so that they end on any such cluster."""
    dice = Dice(random.Random(f"guests {seed}"))
    dice.features &= PORTABLE_FEATURES
    jobs = [*draw_batches(dice, max(1, within_s)), *draw_endless_jobs(dice, max(1, within_s))]
    for step in jobs:
        for key in ("hold", "after"):  # nobody would release it, or the other job is left out
            step.file.pop(key, None)
        for shape in step.file.get("task", [step.file]):
            shape["cpus"] = 1 if step.kind == "batch" else 0.25
    return jobs


def draw_requests(dice: Dice, jobs: list[RunJob], start_us: int) -> Iterator[AnyStep]:
    """Draw the owners' requests to their jobs, and crashes of single processes, for the shift that starts at
    `start_us`.
    """
    for step in jobs:
        name = step.file["name"]
        from_s = step.at_us / SECOND_US + 5
        for request in _REQUESTS[step.kind](dice, step.file, start_us // SECOND_US):
            yield from _as_deployed(OrderJob(draw_time_us(dice, from_s, from_s + BUSY_S + 30), name, request))
        if step.file.get("hold") and dice.rng.random() < 0.8:
            yield OrderJob(draw_time_us(dice, from_s, from_s + 50), name, instructions.Update(hold=False))
        if dice.has("orders", 0.12):
            yield workload.CancelJob(draw_time_us(dice, from_s, from_s + 50), name)
        if dice.rng.random() < (0.35 if step.kind == "service" else 0.04):
            yield workload.CrashTask(draw_time_us(dice, from_s + 10, from_s + 70), name)


def _as_deployed(order: OrderJob) -> Iterator[OrderJob]:
    """Give some changes a rival deployment whose plan has seen the same version. A generator of their own leaves the
    rest of a seed as it is."""
    rng = random.Random(f"rivals {order.at_us}")
    if not isinstance(order.order, instructions.Apply) or rng.random() >= RIVAL_SHARE:
        yield order
        return

    guarded = instructions.Apply(order.order.spec, instructions.Guard("", f"apply-{order.at_us}"))
    claim = instructions.Claim(instructions.Guard("", f"claim-{order.at_us}"))
    yield OrderJob(order.at_us, order.job, guarded)
    yield OrderJob(max(0, order.at_us + rng.randrange(-2 * SECOND_US, 20 * SECOND_US)), order.job, claim)


def _requests_for_batch(dice: Dice, _file: job_files.File, start_s: int) -> Iterator[instructions.AnyInstruction]:
    if dice.has("orders", 0.35):
        requests: tuple[instructions.AnyInstruction, ...] = (
            instructions.Requeue(),
            instructions.Cancel(),
            instructions.Update(hold=True),
            instructions.Update(priority=2),
            instructions.Update(nice=-9),
            instructions.Update(time_limit=dice.one_of(20, 200)),
            instructions.Update(max_running=1),
            instructions.Update(start_at=START_US // SECOND_US + start_s + 150),
        )
        yield dice.one_of(*requests)


def _requests_for_service(dice: Dice, file: job_files.File, start_s: int) -> Iterator[instructions.AnyInstruction]:
    if dice.has("updates", 0.6):
        good = job_files.command(job_files.ENDLESS_S + 10 + start_s)  # a version of this shift's own
        command = job_files.command(0.1, 1) if dice.rng.random() < 0.3 else good
        yield instructions.Apply(file | {"command": command})
    if "instances" in file and dice.has("orders", 0.4):
        yield instructions.Scale(dice.one_of(0, 1, 2, 4))
    if dice.has("orders", 0.4):
        request = dice.one_of(*SERVICE_REQUESTS)
        yield request
        if isinstance(request, instructions.Pause):
            yield instructions.Resume()


def _requests_for_cron(dice: Dice, file: job_files.File, _start_s: int) -> Iterator[instructions.AnyInstruction]:
    if dice.has("updates", 0.5):
        yield instructions.Apply(file | {"task": [file["task"][0] | {"command": job_files.command(5)}]})
    yield from (request for request in CRON_REQUESTS if dice.rng.random() < 0.3)


_REQUESTS = {"batch": _requests_for_batch, "service": _requests_for_service, "cron": _requests_for_cron}


def draw_settings(dice: Dice, shape: ClusterShape) -> Iterator[AnyStep]:
    """Draw what is set at the start of the day."""
    if dice.has("quotas", 0.05):
        yield workload.ReserveResources(SECOND_US, dice.rng.randrange(max(1, len(shape.machines))), "b")
    if dice.has("quotas", 0.1):
        yield workload.Weigh(0, 3_000, "b")
    if dice.has("time limits", 0.05):
        yield workload.SetTimeLimit(0, "a", default_ms=40_000, max_ms=dice.one_of(0, 200_000))

    if dice.has("pools"):
        yield workload.ApplyPool(0, job_files.pool(dice, "cloud"))
    weather = dice.some("pools", 0.12, dead_share=[0.5], life_s=[15])
    weather |= dice.some("pools", 0.03, refused_share=[0.3], unanswered_share=[0.3])
    if weather:
        yield workload.SetWeather(0, **weather)


def draw_operations(dice: Dice, shape: ClusterShape) -> Iterator[AnyStep]:
    """Draw what operators and providers do in one shift."""
    hosts = max(1, len(shape.machines))

    def when_us() -> int:
        return draw_time_us(dice, 5, FAULTS_S[1])

    for role in ("a", "b"):
        if dice.has("quotas", 0.7):
            guarantee = dice.rng.randint(0, hosts + 1)
            limit = dice.one_of(0, dice.rng.randint(max(2, guarantee), 2 * hosts + 2))
            set_us = dice.one_of(0, when_us())
            if limit % 2:  # no further draw, so that the seed's other steps stay the same
                yield workload.SetQuota(set_us, role, guarantee, limit, max(2, limit // 2), by_file=role == "b")
            else:
                yield workload.SetQuota(set_us, role, guarantee, limit)
            if dice.has("quotas", 0.15):
                yield workload.SetQuota(set_us + when_us(), role)  # removes it
    if dice.has("orders", 0.4):
        yield workload.KillTask(when_us(), dice.rng.randrange(10))
    if dice.has("checks", 0.7):
        yield workload.FailProbes(when_us(), dice.rng.randrange(hosts), dice.one_of(3, 20) * SECOND_US)

    if dice.features & {"scaling", "workers"}:
        yield workload.SetLoad(0, dice.one_of(3, 20, 20))
        yield from (workload.SetLoad(when_us(), dice.one_of(1, 3, 20)) for _ in range(dice.rng.randrange(2)))

    for chance in (0.9, 0.3):
        if dice.has("drains", chance):
            lasts_us = dice.one_of(5, 40) * SECOND_US
            keys = {"evicts": dice.rng.random() < 0.8, "force": dice.rng.random() < 0.3}
            yield workload.DrainAgent(
                when_us(), dice.rng.randrange(hosts), lasts_us, deadline_ms=dice.one_of(0, 20_000), **keys
            )
    if dice.has("drains", 0.15):
        yield workload.PlanMaintenance(when_us(), dice.rng.randrange(hosts), 60 * SECOND_US, 30 * SECOND_US)
    yield from _draw_rented_hosts(dice)


def _draw_rented_hosts(dice: Dice) -> Iterator[AnyStep]:
    for chance in (1, 0.3):
        if dice.has("ephemeral hosts", chance):
            at_us = dice.one_of(0, draw_time_us(dice, 0, 30))
            yield workload.AddAgent(at_us, dice.one_of(2, 4), dice.one_of(90, 200, 1_000, 1_000, 1_000) * SECOND_US)
    if dice.has("ephemeral hosts", 0.4):
        yield workload.AddAgent(draw_time_us(dice, 10, FAULTS_S[1]))  # a lasting one
    if dice.has("pools", 0.02):
        yield workload.RemovePool(draw_time_us(dice, *FAULTS_S))
    if dice.features & {"ephemeral hosts", "pools"} and dice.rng.random() < 0.25:
        yield workload.EndHost(draw_time_us(dice, 30, FAULTS_S[1]), dice.one_of(0, 25_000))


# -- groups of faults that come together ------------------------------------------------------------------------------


def _agents(shape: ClusterShape) -> list[str]:
    """The permanent hosts, or else the first host that will be rented."""
    return shape.hosts()[shape.masters :] or ["agent0"]


def switch_restarts(dice: Dice, shape: ClusterShape, at_us: int) -> list[Timed]:
    """Draw a partition between all permanent hosts and the masters, for a time just below or well above the 25 s after
    which a host is given up.
    """
    lasts_us = dice.one_of(10, 35, 60, 180) * SECOND_US
    return [Isolate(agent, at_us, lasts_us) for agent in _agents(shape)]


def cable_is_pulled(dice: Dice, shape: ClusterShape, at_us: int) -> list[Timed]:
    """Draw a partition that cuts one host off."""
    return [Isolate(dice.one_of(*_agents(shape)), at_us, dice.one_of(10, 35, 60) * SECOND_US)]


def host_dies(dice: Dice, shape: ClusterShape, at_us: int) -> list[Timed]:
    """One host loses power for good, unless it is the only one."""
    agents = _agents(shape)
    return [Crash(dice.one_of(*agents), at_us, None if len(agents) > 1 else 40 * SECOND_US, machine=True)]


def masters_restart(dice: Dice, shape: ClusterShape, at_us: int) -> list[Timed]:
    """All masters are killed, and are back at once."""
    return [Crash(master, at_us, dice.one_of(1, 3) * SECOND_US) for master in shape.hosts()[: shape.masters]]


def host_dies_with_its_master(dice: Dice, shape: ClusterShape, at_us: int) -> list[Timed]:
    """A host that also ran the leader loses power. Another leader takes over, and the host's agent stays away."""
    return [*host_dies(dice, shape, at_us), *masters_restart(dice, shape, at_us)]


def rolling_reboot(dice: Dice, shape: ClusterShape, at_us: int) -> list[Timed]:
    """One host after another reboots."""
    down_us = dice.one_of(8, 30) * SECOND_US
    return [
        Crash(agent, at_us + number * down_us, down_us, machine=True) for number, agent in enumerate(_agents(shape))
    ]


def agents_restart(dice: Dice, shape: ClusterShape, at_us: int) -> list[Timed]:
    """All agents are restarted, as in an upgrade, or killed. Their tasks run on."""
    kind = dice.one_of(Stop, Crash)
    return [kind(agent, at_us, dice.one_of(1, 5) * SECOND_US) for agent in _agents(shape)]


def bad_minute(dice: Dice, shape: ClusterShape, at_us: int) -> list[Timed]:
    """The nemesis strikes masters and permanent hosts at the moments that matter."""
    kinds = tuple(kind for kind in RANDOM_KINDS if kind == "crash" or dice.rng.random() < 0.4)
    seed = dice.rng.getrandbits(30)
    return [RandomFaults(seed, kinds, dice.one_of(2, 6), at_us // 4, 60 * SECOND_US, agents=len(shape.machines))]


def cut_off_ephemeral_host(dice: Dice, shape: ClusterShape, at_us: int) -> list[Timed]:
    """A host that has joined later loses its network, for longer than the cluster keeps it, or for less."""
    number = len(shape.machines) + dice.one_of(0, 0, 1)
    return [Isolate(f"agent{number}", at_us, dice.one_of(20, 130, 130) * SECOND_US)]


FAULT_GROUPS: dict[Callable[[Dice, ClusterShape, int], list[Timed]], float] = {
    switch_restarts: 2,
    cable_is_pulled: 3,
    host_dies: 1,
    masters_restart: 3,
    host_dies_with_its_master: 1.5,
    rolling_reboot: 1.5,
    agents_restart: 3,
    bad_minute: 3,
}
"""The generators of a shift's faults, each with its weight in the draw."""
