"""What goes wrong during the day. Each incident tells the judge of itself, and is over when its function returns."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from mesos_actor.simulation.judge.record import Cordon, MoveOrder, Stop, TroubleKind
from tests.cluster.separate_hosts import Host, wait_until
from tests.release.lab_day.premises import AGENTS, DRAINED_HOST, STEADY_HOST, VANISHING_HOST, Premises

POWER_CUT_S = 15
OUTAGE_S = 50
DRAIN_S = 60


class Incident(NamedTuple):
    title: str
    cause: Callable[[Premises], None]
    interrupts: tuple[str, ...] = ()
    """The kinds of request that may fail meanwhile. No job may."""


def _kill_and_restart(premises: Premises, host: Host) -> None:
    host.run("pkill", "-KILL", "--oldest", "--full", "mesos_actor[.]apps[.]daemon")
    premises.start_again(host)


def kill_leader(premises: Premises) -> None:
    leader = premises.find_leader()
    with premises.trouble(TroubleKind.LEADER):
        _kill_and_restart(premises, leader)


def kill_agent(name: str, premises: Premises) -> None:
    with premises.trouble(TroubleKind.AWAY, name):
        _kill_and_restart(premises, premises.network.hosts[name])


def cut_leaders_power(premises: Premises) -> None:
    leader = premises.find_leader()
    with premises.trouble(TroubleKind.LEADER):
        leader.switch_off()
    time.sleep(POWER_CUT_S)
    leader.switch_on()
    premises.start_again(leader)


def _find_host_of(premises: Premises, service: str) -> Host:
    (row,) = premises.members["finn"].rows(f"endpoints {service}")
    return next(host for host in premises.network.hosts.values() if row["address"].startswith(f"{host.ip}:"))


def crash_databases(premises: Premises) -> None:
    """The queue is waiting for their cpus."""
    _find_host_of(premises, "db").run("pkill", "-KILL", "--exact", "postgres")
    _find_host_of(premises, "cache").run("pkill", "-KILL", "--full", "^redis-server")


def cut_all_links(premises: Premises) -> None:
    """Commands that are waiting must get over the outage. People type no new ones meanwhile."""
    premises.is_network_up.clear()
    time.sleep(10)
    with contextlib.ExitStack() as troubles:
        # The masters lose each other too. The judge is not told so, since it would then allow tasks to run again.
        for name in premises.list_live_hosts():
            troubles.enter_context(premises.trouble(TroubleKind.AWAY, name))
        premises.network.switch.ip("link set sw0 down")
        time.sleep(OUTAGE_S)
        premises.network.switch.ip("link set sw0 up")
    premises.find_leader()
    premises.is_network_up.set()


def _power_cycle(premises: Premises, host: Host) -> float:
    """Return when the power went."""
    with premises.trouble(TroubleKind.AWAY, host.name, is_power_cut=True) as trouble:
        host.switch_off()
        host.switch_on()
        premises.start_again(host)
    return trouble.start_s


def reboot_all_agents(premises: Premises) -> None:
    for name in AGENTS:
        host = premises.network.hosts[name]
        start_s = premises.now_s()
        host.run("mesos-actor", "stop", "--work-dir", "work", limit_s=120)
        premises.machines[name].stops += (Stop(start_s, _power_cycle(premises, host)),)
        time.sleep(5)


def drain_and_reboot(premises: Premises) -> None:
    cordon = Cordon(sent_s=premises.now_s(), host=DRAINED_HOST, deadline_s=premises.now_s() + DRAIN_S)
    premises.record.cordons.append(cordon)
    premises.operator.run(f"mesos-actor cordon {DRAINED_HOST}")
    cordon.done_s = premises.now_s()
    premises.operator.run(f"mesos-actor drain {DRAINED_HOST} --deadline {DRAIN_S}s --watch")

    _power_cycle(premises, premises.network.hosts[DRAINED_HOST])
    cordon.lifting_s = premises.now_s()
    premises.operator.run(f"mesos-actor uncordon {DRAINED_HOST}")
    cordon.lifted_s = premises.now_s()


def hang_a_mount(premises: Premises) -> None:
    """A file server dies, and a job needs it. That excuses nothing, so the judge is not told."""
    path = premises.shared / "nfs"
    mount = f"mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other none {path}"
    wait = "touch hangs; while [ -e hangs ]; do sleep 1; done"
    hang = f"exec 3<>/dev/fuse; {mount}; {wait}; exec 3>&-; umount -lc {path}"
    hosts = [premises.network.hosts[name] for name in premises.list_live_hosts() if name in AGENTS]
    for host in hosts:
        host.spawn("sh", "-ec", hang)
        wait_until((host.disk / "hangs").exists, f"the mount hangs on {host.name}")

    member = premises.members["eve"]
    job = member.run(f"mesos-actor submit --constraint hostname==a2 --mem 64 --cwd {path}/project -- true")
    wait_until(lambda: str(path) in member.attempt("mesos-actor status").stdout, "status names the mount", 180, 5)
    member.run(f"mesos-actor cancel {job}")
    for host in hosts:
        (host.disk / "hangs").unlink()


def move_volume(premises: Premises) -> None:
    target = "a3" if _find_host_of(premises, "db").name == "a2" else "a2"
    order = MoveOrder(sent_s=premises.now_s(), volume="bio/db.data.0")
    premises.record.moves.append(order)
    premises.members["finn"].run(f"mesos-actor volume move db.data.0 --to {target}")
    order.done_s = premises.now_s()


def lose_host(premises: Premises) -> None:
    def is_unreachable() -> bool:
        states = {row["hostname"]: row["state"] for row in premises.operator.rows("agents")}
        return "unreachable" in states[VANISHING_HOST]

    with premises.trouble(TroubleKind.LOSS, VANISHING_HOST) as trouble:
        premises.machines[VANISHING_HOST].gone_s = trouble.start_s
        premises.network.hosts[VANISHING_HOST].switch_off()
    wait_until(is_unreachable, f"{VANISHING_HOST} is unreachable", limit_s=120, pause_s=5)

    removal = Cordon(sent_s=premises.now_s(), host=VANISHING_HOST, is_removal=True)
    premises.record.cordons.append(removal)
    premises.operator.run(f"mesos-actor gone {VANISHING_HOST}")
    removal.done_s = premises.now_s()


INCIDENTS = (
    Incident("leader\nkilled", kill_leader),
    Incident("databases\ncrash", crash_databases, ("orders",)),
    Incident("agent a2\nkilled", partial(kill_agent, "a2")),
    Incident("all links\ndown", cut_all_links, ("orders", "ssh")),
    Incident("mount\nhangs", hang_a_mount),
    Incident(f"{DRAINED_HOST}\ndrained", drain_and_reboot),
    Incident("leader loses\npower", cut_leaders_power),
    Incident("volume\nmoved", move_volume, ("orders",)),
    Incident("rolling\nreboot", reboot_all_agents, ("orders", "ssh")),
    Incident(f"agent {STEADY_HOST}\nkilled", partial(kill_agent, STEADY_HOST), ("ssh",)),
    Incident(f"{VANISHING_HOST}\nvanishes", lose_host),
    Incident("leader\nkilled", kill_leader),
)
