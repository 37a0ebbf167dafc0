"""What goes wrong during the day, with the faults that only the lab's own jobs can have."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Generator

from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.record import (
    MoveRequest,
)
from tests.cluster.separate_hosts import Host, wait_until
from tests.rig.faults import disks, links, operators, processes, victims
from tests.rig.lab.layout import DRAINED_HOST, STEADY_HOST, VANISHING_HOST
from tests.rig.lab.sweeps import GROUP
from tests.rig.ledger import read_ledger
from tests.rig.premises import LONGEST_JOB_S, Premises
from tests.rig.schedules import Fault

REPORT_S = 1
"""About the time from a task's end to the report that it has finished. Linux by itself writes files after 30 s."""
HANG_S = 210
"""Longer than the jobs' time limits, and about as long as the leader waits before it gives up the host."""


def _find_host_of(premises: Premises, service: str) -> Host:
    (row,) = premises.members["finn"].rows(f"endpoints {service}")
    return next(host for host in premises.network.hosts.values() if row["address"].startswith(f"{host.ip}:"))


@contextlib.contextmanager
def crash_databases(premises: Premises) -> Generator[None]:
    """The queue is waiting for their cpus."""
    _find_host_of(premises, "db").run("pkill", "-KILL", "--exact", "postgres")
    _find_host_of(premises, "cache").run("pkill", "-KILL", "--full", "^redis-server")
    yield


@contextlib.contextmanager
def hang_a_mount(premises: Premises) -> Generator[None]:
    """A file server dies, and a job needs it. That excuses nothing, so the judge is not told."""
    path = premises.shared / "nfs"
    mount = f"mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other none {path}"
    wait = "touch hangs; while [ -e hangs ]; do sleep 1; done"
    hang = f"exec 3<>/dev/fuse; {mount}; {wait}; exec 3>&-; umount -lc {path}"
    hosts = [agent.host for agent in premises.list_nodes("agent")]
    for host in hosts:
        host.spawn("sh", "-ec", hang)
        wait_until((host.disk / "hangs").exists, f"the mount hangs on {host.name}")

    member = premises.members["eve"]
    # Any host with the mount will do. On a full cluster, a job for one given host may wait for minutes.
    job = member.run(f"mesos-actor submit --constraint hostname:LIKE:a. --mem 64 --cwd {path}/project -- true")
    wait_until(lambda: str(path) in member.attempt("mesos-actor status").stdout, "status names the mount", 180, 5)
    yield
    member.run(f"mesos-actor cancel {job}")
    for host in hosts:
        (host.disk / "hangs").unlink()


@contextlib.contextmanager
def move_volume(premises: Premises) -> Generator[None]:
    source = _find_host_of(premises, "db").name
    targets = itertools.cycle(name for name in ("a2", "a3", STEADY_HOST) if name != source)
    owner = premises.members["finn"]

    def are_hosts_back() -> bool:
        return not any("recovering" in row["state"] for row in premises.operator.rows("agents"))

    def try_next_host() -> bool:
        """A host that is full of services is refused at once, since only batch tasks are waited for."""
        request = MoveRequest(sent_s=premises.now_s(), volume="bio/db.data.0")
        line = f"mesos-actor volume move db.data.0 --to {next(targets)}"
        ended = owner.attempt(line)
        if "add --new-ports" in ended.stderr:  # a member of etcd keeps the same port there
            ended = owner.attempt(f"{line} --new-ports")
        if "free up capacity there first" in ended.stderr:
            return False

        assert ended.returncode == 0, f"status {ended.returncode}: {ended.stderr}"
        request.done_s = premises.now_s()
        premises.record.moves.append(request)
        return True

    # A move is refused while its hosts are finding a new leader, and the incident before this one has ended a leader.
    wait_until(are_hosts_back, "the hosts have found the leader", RECOVERY_S, pause_s=1)
    wait_until(try_next_host, "a host has capacity for the database", LONGEST_JOB_S, pause_s=5)
    yield


@contextlib.contextmanager
def cut_power_after_a_training(premises: Premises) -> Generator[None]:
    """The host has just written a model, which its owner fetches only in the evening."""
    agents = {agent.name: agent for agent in premises.list_nodes("agent") if agent.name != VANISHING_HOST}
    hosts: list[str] = []

    with premises.ledger.open() as ledger:
        lines: list[str] = []
        start_s = premises.now_s()

        def has_training_finished() -> bool:
            lines.extend(line for line in ledger if " alive" not in line)
            for process in read_ledger(lines, premises.record):
                if process.task_id.startswith(f"{GROUP}.") and process.has_succeeded and process.end_s > start_s:
                    hosts.extend({process.host} & agents.keys())
            return bool(hosts)

        wait_until(has_training_finished, "a training finishes on a permanent host", LONGEST_JOB_S, pause_s=0.5)

    time.sleep(REPORT_S)
    premises.say(f"{hosts[0]} loses its power")
    with processes.cut_power(premises, agents[hosts[0]]):
        yield


INCIDENTS = (
    Fault("kill-leader", processes.kill, victims.leader),
    Fault("crash-databases", crash_databases, interrupts=("orders",)),
    Fault("kill-agent", processes.kill, victims.named("a2")),
    Fault("cut-all-links", links.cut_all_links, lasts_s=(50, 50), interrupts=("orders", "ssh")),
    Fault("power-off-agent", cut_power_after_a_training, lasts_s=(5, 5), interrupts=("orders", "ssh")),
    Fault("hang-mount", hang_a_mount),
    Fault("drain", operators.drain_and_reboot, victims.named(DRAINED_HOST)),
    Fault("hang-disk", disks.hang_disk, victims.named(DRAINED_HOST), (HANG_S, HANG_S)),
    Fault("power-off-leader", processes.cut_power, victims.leader, (15, 15)),
    Fault("move-volume", move_volume, interrupts=("orders",)),
    Fault("reboot-agents", operators.reboot_in_turn, victims.all_agents, interrupts=("orders", "ssh")),
    Fault("kill-agent", processes.kill, victims.named(STEADY_HOST), interrupts=("ssh",)),
    Fault("lose-host", operators.lose_host, victims.named(VANISHING_HOST)),
    Fault("kill-leader", processes.kill, victims.leader),
)
