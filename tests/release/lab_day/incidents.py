"""What goes wrong during the day. Each incident is over when its function returns."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from tests.cluster.separate_hosts import Host, wait_until
from tests.release.lab_day.premises import DRAINED_HOST, STEADY_HOST, VANISHING_HOST, Premises

POWER_CUT_S = 15


class Incident(NamedTuple):
    title: str
    cause: Callable[[Premises], None]


def _kill_and_restart(premises: Premises, host: Host) -> None:
    host.run("pkill", "-KILL", "--oldest", "--full", "mesos_actor[.]apps[.]daemon")
    premises.start_again(host)


def kill_leader(premises: Premises) -> None:
    _kill_and_restart(premises, premises.find_leader())


def kill_agent(name: str, premises: Premises) -> None:
    _kill_and_restart(premises, premises.network.hosts[name])


def cut_leaders_power(premises: Premises) -> None:
    leader = premises.find_leader()
    leader.switch_off()
    time.sleep(POWER_CUT_S)
    leader.switch_on()
    premises.start_again(leader)


def drain_and_reboot(premises: Premises) -> None:
    premises.operator.run(f"mesos-actor drain {DRAINED_HOST} --deadline 1m --watch")

    host = premises.network.hosts[DRAINED_HOST]
    host.switch_off()
    host.switch_on()
    premises.start_again(host)
    premises.operator.run(f"mesos-actor uncordon {DRAINED_HOST}")


def lose_host(premises: Premises) -> None:
    def is_unreachable() -> bool:
        states = {row["hostname"]: row["state"] for row in premises.operator.rows("agents")}
        return "unreachable" in states[VANISHING_HOST]

    premises.network.hosts[VANISHING_HOST].switch_off()
    wait_until(is_unreachable, f"{VANISHING_HOST} is unreachable", limit_s=120, pause_s=5)
    premises.operator.run(f"mesos-actor gone {VANISHING_HOST}")


INCIDENTS = (
    Incident("leader\nkilled", kill_leader),
    Incident("agent a2\nkilled", partial(kill_agent, "a2")),
    Incident(f"{DRAINED_HOST}\ndrained", drain_and_reboot),
    Incident("leader loses\npower", cut_leaders_power),
    Incident(f"agent {STEADY_HOST}\nkilled", partial(kill_agent, STEADY_HOST)),
    Incident(f"{VANISHING_HOST}\nvanishes", lose_host),
    Incident("leader\nkilled", kill_leader),
    Incident("agent a3\nkilled", partial(kill_agent, "a3")),
)
