"""What goes wrong during the day, with the faults that only the lab's own jobs can have."""

import contextlib
import filecmp
import itertools
import json
import time
from collections.abc import Generator

from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.record import (
    MoveRequest,
)
from mesos_actor.simulation.judge.slowness import NOTICE_S
from tests.cluster.separate_hosts import Host, wait_until
from tests.rig.checks import Claim
from tests.rig.faults import disks, links, operators, processes, victims
from tests.rig.lab.layout import DRAINED_HOST, MEMBER_OF_BOTH, SLOW_HOST, STEADY_HOST, VANISHING_HOST
from tests.rig.lab.sweeps import GROUP, IMAGE, ITEMS, PLAIN, copy_repository
from tests.rig.ledger import read_ledger
from tests.rig.nodes import Node, program
from tests.rig.premises import HOST_CPUS, LONGEST_JOB_S, Person, Premises
from tests.rig.schedules import Fault
from tests.rig.trainings import list_running_tasks

REPORT_S = 1
"""About the time from a task's end to the report that it has finished. Linux by itself writes files after 30 s."""
HANG_S = 210
"""Longer than the jobs' time limits, and about as long as the leader waits before it gives up the host."""
RESUMED = "resumed"
"""The name of the training that is preempted."""
SLOW_SYNC_MS = 2_000
POLLING_S = 30
MIN_POLLS = 100 * POLLING_S
"""Fewer answers would be no burden for the leader."""
MAX_COMMAND_S = 5
"""The default of `--timeout`. Here it includes the start of the command, on a busy machine."""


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


@contextlib.contextmanager
def preempt_a_training(premises: Premises) -> Generator[None]:
    """An urgent job takes the host of a training with a checkpoint, whose options are as in docs/work/training.md."""
    member = premises.members[MEMBER_OF_BOTH]
    directory = member.host.disk / RESUMED
    copy_repository(directory, premises.shared / PLAIN / "corpus")
    options = f"--name {RESUMED} --role bio --image {IMAGE} --workdir . --mem 1GiB --preemptible --checkpoint state"
    options += " --time-limit 4h --warn-before 5m --warn-signal TERM --constraint hostname:LIKE:a."
    options += " --output-file out=results --output-file state/starts=starts"
    member.run(f"cd ~/{RESUMED}; mesos-actor submit {options} -- python3 train.py {ITEMS[0]}")
    waiting = premises.threads.submit(member.attempt, f"cd ~/{RESUMED}; mesos-actor wait --timeout 3m {RESUMED}")

    def preempt_if_under_way() -> bool:
        for task in list_running_tasks(member, RESUMED):
            if "starts after" in member.attempt(f"mesos-actor logs {task['task_id']}").stdout:
                _take_host(member, task["hostname"], task["task_id"])
                return True
        return waiting.done()

    wait_until(preempt_if_under_way, "the training is under way", LONGEST_JOB_S, pause_s=3)
    yield
    ended = waiting.result()
    said = ended.stdout + ended.stderr
    is_told = ended.returncode == 0 and "preemption" in said and "got the checkpoint folder" in said
    premises.claims.append(Claim(is_told, f"`wait {RESUMED}` says: {said.strip()}"))
    if ended.returncode:
        return

    starts = [int(steps) for steps in (directory / "starts").read_text().split()]
    has_gone_on = starts[0] == 0 < starts[-1]
    premises.claims.append(Claim(has_gone_on, f"the attempts of the preempted training began after {starts} steps"))

    names = ["losses.csv", "model.pt"]
    equal, _, _ = filecmp.cmpfiles(premises.shared / PLAIN / "results/0", directory / "results", names, shallow=False)
    premises.claims.append(Claim(equal == names, f"of that training's files, {equal} equal an undisturbed run's"))


def _take_host(member: Person, host: str, task_id: str) -> None:
    """Ask for all cpus of the host, until the training's task has stopped. The cluster chooses the victims."""
    options = f"--role bio --priority 10 --instances {HOST_CPUS} --mem 64 --constraint hostname=={host}"
    urgent = member.run(f"mesos-actor submit --name urgent {options} -- sleep infinity")

    def has_stopped() -> bool:
        return all(task["task_id"] != task_id for task in list_running_tasks(member, RESUMED))

    wait_until(has_stopped, "the training has stopped", LONGEST_JOB_S, pause_s=1)
    member.run(f"mesos-actor cancel {urgent}")


@contextlib.contextmanager
def slow_down_disk(premises: Premises, agent: Node) -> Generator[None]:
    """`status` must name the host while its disk is slow, and neither before nor long after."""

    def is_named() -> bool:
        status = json.loads(premises.operator.attempt("mesos-actor status --json --timeout 3m").stdout)
        titles = (problem["title"] for problem in status["problems"] if problem["kind"] == "agent-slow-disk")
        return any(agent.name in title for title in titles)

    def await_status(*, names_host: bool) -> None:
        start_s = premises.now_s()
        text = f"`status` {'names' if names_host else 'no longer names'} the slow disk of {agent.name}"
        try:
            wait_until(lambda: is_named() == names_host, text, NOTICE_S, pause_s=2)
        except TimeoutError as error:
            premises.claims.append(Claim(holds=False, text=str(error)))
        else:
            premises.claims.append(Claim(holds=True, text=f"{text} after {premises.now_s() - start_s:.0f} s"))

    premises.claims.append(Claim(not is_named(), f"`status` does not name the disk of {agent.name} while it is quick"))
    with disks.slow_disk(premises, agent, [SLOW_SYNC_MS]):
        await_status(names_host=True)
        yield
    await_status(names_host=False)


@contextlib.contextmanager
def poll_in_a_loop(premises: Premises) -> Generator[None]:
    """A member's script asks for her tasks without a pause. That excuses nothing, so the judge is not told."""
    poller = premises.members["ada"].host
    polling = premises.threads.submit(poller.run, *program("poller", str(POLLING_S)), limit_s=LONGEST_JOB_S)
    wait_until(lambda: (poller.disk / "polls").exists() or polling.done(), "the script polls")

    commands = ((premises.members["ben"], "squeue"), (premises.members["dee"], "mesos-actor jobs"))
    durations_s = []
    errors = []
    for person, line in itertools.cycle((*commands, (premises.operator, "mesos-actor hosts"))):
        if polling.done():
            break
        start_s = premises.now_s()
        ended = person.attempt(line)
        durations_s.append(premises.now_s() - start_s)
        if ended.returncode:
            errors.append(f"{line}: {ended.stderr}")

    polls = int(polling.result())
    longest_s = max(durations_s)
    text = f"{len(durations_s)} commands of others took at most {longest_s:.1f} s, and {len(errors)} failed"
    premises.claims.append(Claim(polls >= MIN_POLLS, f"a member's loop got {polls:,} answers in {POLLING_S} s"))
    premises.claims.append(Claim(longest_s <= MAX_COMMAND_S and not errors, "\n    ".join([text, *errors])))
    yield


INCIDENTS = (
    Fault("preempt-training", preempt_a_training),
    Fault("crash-databases", crash_databases, interrupts=("orders",)),
    Fault("slow-disk", slow_down_disk, victims.named(SLOW_HOST), (20, 20)),
    Fault("cut-all-links", links.cut_all_links, lasts_s=(50, 50), interrupts=("orders", "ssh")),
    Fault("power-off-agent", cut_power_after_a_training, lasts_s=(5, 5), interrupts=("orders", "ssh")),
    Fault("hang-mount", hang_a_mount),
    Fault("drain", operators.drain_and_reboot, victims.named(DRAINED_HOST)),
    Fault("hang-disk", disks.hang_disk, victims.named(DRAINED_HOST), (HANG_S, HANG_S)),
    Fault("power-off-leader", processes.cut_power, victims.leader, (15, 15)),
    Fault("move-volume", move_volume, interrupts=("orders",)),
    Fault("reboot-agents", operators.reboot_in_turn, victims.all_agents, interrupts=("orders", "ssh")),
    Fault("kill-agent", processes.kill, victims.named(STEADY_HOST), interrupts=("ssh",)),
    # The web service only prefers to spread (docs/work/placement.md), so the lost host may have all its instances.
    Fault("lose-host", operators.lose_host, victims.named(VANISHING_HOST), interrupts=("orders",)),
    Fault("poll-in-a-loop", poll_in_a_loop),
)
