"""Draws a drill: a few jobs, and one mishap or order that is aimed at them.

A busy day draws its jobs and its mishaps apart, so a mishap seldom meets the work that it could harm. A drill draws
both together, with random sizes and times. It is also several times cheaper than a day.
"""

from __future__ import annotations

import random
from typing import Any

from ...actors.actor import SECOND_US
from ..cluster import workload
from ..cluster.workload import AnyStep
from ..runs.trial import Machine, Shape, Trial
from ..world.faults import Crash, Isolate, Timed
from .job_files import ENDLESS_S, FIXED_PORT, File, command, resources

LENGTH_S = 330
LONG_S = 250


class _Drill:
    """A drill that is being drawn. Its jobs come at the start, and its mishap at `mishap_us`."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.cpus = rng.choice((2, 3, 4))
        """Of each host."""
        self.hosts = rng.choice((1, 2, 3))
        self.disk_mib = 1_024
        self.mishap_us = rng.randrange(30, 50) * SECOND_US
        self.work: list[AnyStep] = []
        self.faults: list[Timed] = []

    def draw_us(self, *seconds: float) -> int:
        return round(self.rng.choice(seconds) * SECOND_US)

    def add_service(self, name: str, **keys: Any) -> None:
        file = File(name=name, role="a", command=command(ENDLESS_S), mem=32, **keys)
        self.work.append(workload.RunJob(self.draw_us(1, 3), file, "ann"))

    def add_batch(self, at_us: int, task: File, user: str = "ann", **keys: Any) -> None:
        group = {"name": "t", "command": command(LONG_S), "mem": 32, **task}
        file = {"name": f"batch{len(self.work)}", "role": "a", "task": [group], **keys}
        self.work.append(workload.RunJob(at_us, file, user))

    def fill(self, **keys: Any) -> None:
        """Let a batch ask for all cpus."""
        self.add_batch(self.draw_us(6, 9), File(instances=self.hosts * self.cpus, **keys))

    def restart_master(self, at_us: int) -> None:
        self.faults.append(Crash("master0", at_us, self.draw_us(1, 3)))


def _cut_off_a_copy(drill: _Drill) -> None:
    """A service's host is away for longer than the leader waits. There may be room for a replacement, or none."""
    drill.add_service("db", instances=drill.hosts, cpus=0.5, at_most_one=drill.rng.random() < 0.5)
    drill.add_service("web", instances=drill.hosts, cpus=0.5, constraints=["hostname:UNIQUE"])
    if drill.rng.random() < 0.4:
        drill.fill()
    drill.faults.append(Isolate("agent0", drill.mishap_us, drill.draw_us(40, 70)))


def _restart_the_switch(drill: _Drill) -> None:
    """All hosts are cut off. An idle host returns first, and could take the work of the others."""
    drill.fill()
    drill.work.append(workload.AddAgent(15 * SECOND_US, drill.cpus))
    lasts_us = drill.draw_us(40, 60, 120)
    for number in range(drill.hosts + 1):
        later_us = drill.draw_us(1, 1.9) if number < drill.hosts else 0
        drill.faults.append(Isolate(f"agent{number}", drill.mishap_us, lasts_us + later_us))


def _lose_a_host_with_the_leader(drill: _Drill) -> None:
    drill.hosts = drill.rng.choice((3, 4))
    drill.add_service("web", instances=drill.hosts, cpus=0.25)
    for number in range(drill.hosts):
        drill.add_batch(drill.draw_us(5, 8), File(constraints=[f"hostname!=host{number}"]))
    drill.faults.append(Crash(f"agent{drill.rng.randrange(drill.hosts)}", drill.mishap_us, None, machine=True))
    drill.restart_master(drill.mishap_us)


def _restart_agents_under_time_limits(drill: _Drill) -> None:
    drill.fill(time_limit=drill.rng.choice((45, 80)))
    drill.faults += (Crash(f"agent{number}", drill.mishap_us, drill.draw_us(1, 5)) for number in range(drill.hosts))


def _crash_on_a_full_cluster(drill: _Drill) -> None:
    drill.add_service("db", cpus=drill.rng.choice((1, 2)), backoff=drill.rng.choice(("1s", "5s")))
    drill.fill()
    for number in range(drill.rng.choice((2, 3))):
        drill.work.append(workload.CrashTask(drill.mishap_us + number * 8 * SECOND_US, "db"))


def _move_a_database(drill: _Drill) -> None:
    drill.hosts = drill.rng.choice((2, 3))
    drill.add_service("db", volume={"name": "data", "size": 64}, shutdown_delay=drill.rng.choice(("2s", "5s")))
    if drill.rng.random() < 0.5:
        drill.add_batch(6 * SECOND_US, File(command=command(20), instances=4 * drill.hosts * drill.cpus))
    drill.work.append(workload.MoveVolume(drill.mishap_us, "db.data.0"))
    victim = drill.rng.choice(("master0", "agent0", "agent1"))
    drill.faults.append(Crash(victim, drill.mishap_us + drill.rng.randrange(20 * SECOND_US), drill.draw_us(1, 5)))


def _compete_in_a_team(drill: _Drill) -> None:
    """One member spreads over two roles, under a limit for each user. A colleague has an urgent task."""
    drill.disk_mib = 100_000  # each task of a team holds some
    total = drill.hosts * drill.cpus
    drill.work.append(workload.FormTeam(0, "a", ("ann", "al")))
    drill.work.append(workload.SetQuota(3 * SECOND_US, "a/small", limit_cpus=total))
    drill.work.append(workload.SetQuota(5 * SECOND_US, "a", each_user_cpus=max(drill.cpus, total - 1)))
    drill.add_batch(60 * SECOND_US, File(instances=total))
    drill.add_batch(65 * SECOND_US, File(), role="a/small")
    drill.add_batch(40 * SECOND_US + drill.mishap_us, File(cpus=drill.cpus), "al", priority=2)


def _preempt_among_mixed_tasks(drill: _Drill) -> None:
    """An urgent task needs the room of a large old task, or a port that no victim has."""
    drill.hosts = 1
    drill.cpus += 1
    urgent = File(command=command(30), cpus=drill.cpus - 1)
    if drill.rng.random() < 0.5:
        drill.add_service("web", ports={"http": FIXED_PORT}, priority=2)
        urgent["ports"] = {"http": FIXED_PORT}
    drill.add_batch(6 * SECOND_US, File(cpus=drill.cpus - 1))
    drill.add_batch(9 * SECOND_US, File())
    drill.add_batch(drill.mishap_us, urgent, priority=1)


def _rent_a_host(drill: _Drill) -> None:
    """The leader changes while a pool's hosts boot. Some of the hosts never join."""
    drill.hosts = 0
    pool = File(name="cloud", resources=resources(drill.cpus), max=3, idle_time="20s", boot_timeout="40s")
    drill.work.append(workload.ApplyPool(0, pool | {"commands": {"launch": "up", "terminate": "down"}}))
    drill.work.append(workload.SetWeather(0, dead_share=0.5))
    drill.add_batch(drill.mishap_us, File(command=command(10), cpus=drill.cpus, instances=3))
    drill.restart_master(drill.mishap_us + drill.draw_us(8, 20))


DRILLS = (
    _cut_off_a_copy,
    _restart_the_switch,
    _lose_a_host_with_the_leader,
    _restart_agents_under_time_limits,
    _crash_on_a_full_cluster,
    _move_a_database,
    _compete_in_a_team,
    _preempt_among_mixed_tasks,
    _rent_a_host,
)


def draw_drill(seed: int, turn: int) -> Trial:
    """Return the drill of a seed. The kinds take turns, so that a short search has all of them."""
    drill = _Drill(random.Random(f"drill {seed}"))
    DRILLS[turn % len(DRILLS)](drill)
    drill.work.append(workload.AskStatus((LENGTH_S - 10) * SECOND_US))
    drill.faults.sort(key=lambda fault: fault.at_us)

    machine = Machine(resources=resources(drill.cpus, disk_mib=drill.disk_mib), invited=drill.rng.random() < 0.5)
    return Trial(
        seed=seed,
        shape=Shape(masters=1, agents=0, machines=(machine,) * drill.hosts, boot_s=10),
        bad_us=LENGTH_S * SECOND_US,
        work=tuple(sorted(drill.work, key=lambda step: step.at_us)),
        faults=tuple(drill.faults),
        cancels_jobs=True,
    )
