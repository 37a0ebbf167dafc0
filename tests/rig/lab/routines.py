"""What the members do, again and again. Each function runs one job or request with a new `name`.

The judge decides when and how often a task may run. The functions assert only what no ledger shows: the results.
"""

import json
import math
import time
import tomllib
from dataclasses import replace
from typing import Any

from mesos_actor.simulation.judge.outages import RECOVERY_S
from tests.cluster.separate_hosts import wait_until
from tests.rig.lab.layout import MEMBER_OF_BOTH, STEADY_HOST, TEAMS, VANISHING_HOST
from tests.rig.premises import LONGEST_JOB_S, RESULTS_LOST, Person
from tests.rig.work.job_files import make_batch, run_batch
from tests.rig.work.routines import Routine

INSTANCES = 30
SPARK_PARTS = 12
MPI_RANKS = 6
MPI_LIMIT_MINUTES = 2
CALLS = 60
WAVE_S = 480
SESSION_S = 90


def run_array_with_files(member: Person, name: str) -> None:
    numbers = [str(number) for number in range(1, INSTANCES + 1)]
    file = make_batch(name, "sleep 8; echo $(({} * {})) >{}.txt", each=numbers, output_files=["{}.txt"])

    squares = collect_numbers(member, name, file)
    assert squares == {number: number**2 for number in range(1, INSTANCES + 1)}, squares


def collect_numbers(member: Person, name: str, file: dict[str, Any]) -> dict[int, int]:
    """Run a batch whose instances write a number each, to 1.txt, 2.txt and so on, and return the numbers.

    The files come back to the laptop. Those that a vanished host had are made again.
    """
    batch = member.apply(file, f"~/{name}")
    job = batch.ids[0]

    ended = member.wait(batch, f"~/{name}")
    disks = member.premises.loop_disks.values()
    if ended.returncode == RESULTS_LOST and any(disk.is_hanging for disk in disks):
        # A host that is silent from the start is not waited for, so she repeats the command (docs/reference/output.md).
        wait_until(lambda: not any(disk.is_hanging for disk in disks), "the disk answers", LONGEST_JOB_S)
        time.sleep(RECOVERY_S)
        ended = member.wait(batch, f"~/{name}")

    if ended.returncode == RESULTS_LOST:
        _check_only_vanished_files_are_missing(member, name, job)
        member.run(f"while mesos-actor hosts | grep -qw {VANISHING_HOST}; do sleep 5; done")
        ended = member.attempt(f"cd ~/{name}; mesos-actor wait $(mesos-actor submit --again {job})")
    assert ended.returncode == 0, f"status {ended.returncode}: {ended.stderr}"

    return {int(path.stem): int(path.read_text()) for path in (member.host.disk / name).glob("*.txt")}


def _check_only_vanished_files_are_missing(member: Person, name: str, job: str) -> None:
    for task in member.rows(f"history --limit 0 --framework {job}"):
        number = int(task["task_id"].split(".")[1]) + 1
        if task["state"] == "FINISHED" and not (member.host.disk / name / f"{number}.txt").exists():
            assert task["hostname"] == VANISHING_HOST, f"{number}.txt from {task['hostname']} is lost"


def run_array(member: Person, name: str) -> None:
    """It keeps its team waiting while the guests pause. Few, long tasks leave the cores to the guests."""
    run_batch(member, make_batch(name, "exec sleep $((MESOS_ACTOR_INDEX % 3 * 16))", instances=INSTANCES // 2))


def run_training(member: Person, name: str) -> None:
    """A gang that runs for so long that it meets every incident."""
    run_batch(member, make_batch(name, "exec sleep 150", instances=2, gang=True, time_limit="3m"))


def open_workplace(member: Person) -> None:
    """Submit the jobs that `hold_session` and `list_queue` rely on."""
    member.run("sbatch --hold -J held --wrap true")
    member.run("mesos-actor ssh-config >~/ssh_config")
    member.apply(make_batch("dev", "exec sleep infinity", time_limit="2h", constraints=[f"hostname=={STEADY_HOST}"]))


def hold_session(member: Person, _name: str) -> None:
    """Types a line every second into a session, and must get each back."""
    typing = f"for line in $(seq {SESSION_S}); do echo $line; sleep 1; done"
    output = member.run(f"{typing} | ssh -F ~/ssh_config dev.mesos cat")
    assert output.split() == [str(line) for line in range(1, SESSION_S + 1)], output


def list_queue(member: Person, _name: str) -> None:
    output = member.run("squeue --noheader --format %j")
    assert "held" in output.split(), output


def run_mpi(member: Person, name: str) -> None:
    """It needs most of two hosts at once, among tasks that need one cpu."""
    options = f"-J {name} -N 2 -n {MPI_RANKS} -t {MPI_LIMIT_MINUTES} --mem 1G -o results/{name}"
    line = f"sbatch --wait {options} --wrap 'srun ./sum_ranks'"
    submitted_s = member.premises.now_s()
    ended = member.attempt(line)
    if ended.returncode and _has_timed_out_on_a_failing_host(member, name, submitted_s):
        ended = member.attempt(line)
    assert ended.returncode == 0, f"status {ended.returncode}: {ended.stderr}"

    output = (member.directory / "results" / name).read_text()
    assert output == f"{MPI_RANKS} ranks add up to {sum(range(MPI_RANKS))}\n", output


def _has_timed_out_on_a_failing_host(member: Person, name: str, submitted_s: float) -> bool:
    """A disk may hang for longer than the job's time limit. That limit holds all the same, as it does in Slurm."""
    premises = member.premises
    (job,) = (row for row in member.list_jobs() if row["name"] == name)
    tasks = member.rows(f"tasks --all {job['framework_id']}")
    hosts = {task["hostname"] for task in tasks}
    troubles = (trouble for trouble in premises.record.troubles if trouble.host in hosts)
    overlaps_s = (min(trouble.end_s, premises.now_s()) - max(trouble.start_s, submitted_s) for trouble in troubles)

    has_timed_out = any("time limit" in task["message"] for task in tasks)
    return has_timed_out and max(overlaps_s, default=0) > MPI_LIMIT_MINUTES * 60 / 2


def run_spark(member: Person, name: str) -> None:
    options = f"--name {name} --properties-file spark.conf --driver-constraint hostname=={STEADY_HOST}"
    # She soon holds more than her share of the full cluster, so only the minimum is safe from preemption.
    executors = "--min-executors 1 --max-executors 2"
    output = member.run(f"mesos-actor-spark-submit {options} {executors} sum_clicks.py {SPARK_PARTS}")

    expected = [[key, sum(range(key, 1000 * SPARK_PARTS, 97))] for key in range(97)]
    assert output, "the driver's output has not arrived"
    assert json.loads(output.rpartition("\n")[2]) == expected, output


def run_calls(member: Person, name: str) -> None:
    output = member.run(f"python3 cubes.py {name} {CALLS}")
    assert json.loads(output) == [number**3 for number in range(CALLS)], output


def store_team_secrets(member: Person) -> None:
    """Give each team the secret that `work_for_both_teams` reads, under the same name."""
    for team in TEAMS:
        member.run(f"echo token-of-{team.name} | mesos-actor secret set token --role {team.name}")


def work_for_both_teams(member: Person, name: str) -> None:
    """Each job of a member of two teams has the Unix user, the secret and the viewers of its own team alone."""
    for team, other in (TEAMS, reversed(TEAMS)):
        job_name = f"{name}-{team.name}"
        result = member.directory / "results" / job_name
        line = f"echo $(id -un) $(cat $MESOS_ACTOR_SECRETS/token) >{result}"
        run_batch(replace(member, role=team.name), make_batch(job_name, line, secrets=["token"]))
        told = result.read_text()
        assert told == f"{team.unix_user} token-of-{team.name}\n", told

        colleagues = (member.premises.members[one.members[0]] for one in (team, other))
        is_seen = [any(row["name"] == job_name for row in colleague.list_jobs()) for colleague in colleagues]
        assert is_seen == [True, False], f"whether {team.name} and {other.name} see {job_name}: {is_seen}"

        job = member.run(f"mesos-actor submit --role {team.name} --user {other.unix_user} --timeout 3m -- true")
        mixed = member.attempt(f"mesos-actor wait --timeout 3m {job}")
        assert mixed.returncode and other.unix_user in mixed.stderr, f"status {mixed.returncode}: {mixed.stderr}"


ROUTINES = (
    Routine("ada", "files", run_array_with_files, at_once=3),
    Routine("ben", "mpi", run_mpi, pause_s=20),
    Routine("cy", "spark", run_spark, pause_s=90),
    Routine("dee", "array", run_array, at_once=2),
    Routine("eve", "calls", run_calls, pause_s=15),
    Routine("eve", "training", run_training),
    Routine(MEMBER_OF_BOTH, "two-teams", work_for_both_teams, pause_s=120),
    Routine("cy", "squeue", list_queue, pause_s=2, is_request=True),
    Routine("cy", "ssh", hold_session, is_request=True),
)


class Shop:
    """PostgreSQL behind a web service, whose instances follow a wave of visitors."""

    def __init__(self, owner: Person) -> None:
        self.orders: list[str] = []
        """The ids that the web service has acknowledged."""
        self.instances_seen: set[int] = set()
        self._owner = owner
        self._opened_s = time.monotonic()

    def open(self) -> None:
        self._set_visitors()
        self._owner.run("head -c 18 /dev/urandom | base64 -w0 | mesos-actor secret set db-password")
        directory = self._owner.directory
        text = (directory / "shop.toml").read_text().replace("SHARED", str(directory))
        for file in tomllib.loads(text)["service"]:
            self._owner.apply(file)
        wait_until(
            lambda: self._owner.attempt("mesos-actor endpoints web | grep :3").stdout, "the shop is open", 180, 2
        )

    def _set_visitors(self) -> None:
        phase = math.tau * (time.monotonic() - self._opened_s) / WAVE_S
        draft = self._owner.directory / "visitors.draft"
        draft.write_text(str(round(350 - 250 * math.cos(phase))))
        draft.rename(draft.with_suffix(""))

    def place_order(self, customer: Person, _name: str) -> None:
        """Like a proxy, it goes on to the next instance if one does not answer."""
        self._set_visitors()
        addresses = [row["address"] for row in customer.rows("endpoints web")]
        self.instances_seen.add(len(addresses))

        for address in addresses:
            answer = customer.attempt(f"curl --fail --silent --max-time 10 --data '' {address}")
            if answer.returncode == 0:
                self.orders.append(answer.stdout.split()[-1])
                return
        raise AssertionError(f"no answer from {addresses}")

    def count_lost_orders(self) -> int:
        query = "psql -XAt -h 127.0.0.1 -U shop postgres -c 'SELECT id FROM orders'"
        stored = self._owner.run(f"mesos-actor exec db.0 -- {query}").split()
        return len(self.orders) - len(set(self.orders).intersection(stored))
