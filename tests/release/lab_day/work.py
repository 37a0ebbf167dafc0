"""What the members do, again and again. Each function runs one job with a new `name`, and asserts its result."""

from __future__ import annotations

import json
import math
import time
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from tests.release.lab_day.premises import STEADY_HOST, VANISHING_HOST, Person

INSTANCES = 40
RESULTS_LOST = 74
SPARK_PARTS = 12
MPI_RANKS = 6
CALLS = 60
WAVE_S = 480


def run_array_with_files(member: Person, name: str) -> None:
    """Its files come back to the laptop. Those that a vanished host had are made again."""
    line = "'sleep 8; echo $(({} * {})) >{}.txt'"
    options = f"--name {name} --time-limit 1m --each --output-file {{}}.txt --shell"
    job = member.run(f"mkdir ~/{name}; cd ~/{name}; mesos-actor submit {options} -- {line} ::: $(seq {INSTANCES})")

    ended = member.attempt(f"cd ~/{name}; mesos-actor wait {job}")
    if ended.returncode == RESULTS_LOST:
        _check_only_vanished_files_are_missing(member, name, job)
        member.run(f"while mesos-actor hosts | grep -qw {VANISHING_HOST}; do sleep 5; done")
        ended = member.attempt(f"cd ~/{name}; mesos-actor wait $(mesos-actor submit --again {job})")
    assert ended.returncode == 0, f"status {ended.returncode}: {ended.stderr}"

    squares = {int(path.stem): int(path.read_text()) for path in (member.host.disk / name).glob("*.txt")}
    assert squares == {number: number**2 for number in range(1, INSTANCES + 1)}, squares


def _check_only_vanished_files_are_missing(member: Person, name: str, job: str) -> None:
    for task in member.rows(f"history --limit 0 --framework {job}"):
        number = int(task["task_id"].split(".")[1]) + 1
        if task["state"] == "FINISHED" and not (member.host.disk / name / f"{number}.txt").exists():
            assert task["hostname"] == VANISHING_HOST, f"{number}.txt from {task['hostname']} is lost"


def run_array(member: Person, name: str) -> None:
    """Each instance takes effect once, unless its host vanishes before it can report that."""
    effects = member.directory / "results" / name
    line = f"'sleep $((MESOS_ACTOR_INDEX % 3 * 8)); echo $MESOS_ACTOR_INDEX $(hostname) >>{effects}'"
    job = member.run(f"mesos-actor submit --name {name} --time-limit 1m --instances {INSTANCES} --shell -- {line}")
    member.run(f"mesos-actor wait {job}")

    hosts_by_index = defaultdict(list)
    for index, host in map(str.split, effects.read_text().splitlines()):
        hosts_by_index[int(index)].append(host)
    assert sorted(hosts_by_index) == list(range(INSTANCES)), f"only these ran: {sorted(hosts_by_index)}"
    for hosts in hosts_by_index.values():
        assert set(hosts[:-1]) <= {VANISHING_HOST}, f"an instance ran on {hosts}"


def run_mpi(member: Person, name: str) -> None:
    """It needs most of two hosts at once, among tasks that need one cpu."""
    options = f"-J {name} -N 2 -n {MPI_RANKS} -t 2 --mem 1G -o results/{name}"
    member.run(f"sbatch --wait {options} --wrap 'srun ./sum_ranks'")

    output = (member.directory / "results" / name).read_text()
    assert output == f"{MPI_RANKS} ranks add up to {sum(range(MPI_RANKS))}\n", output


def run_spark(member: Person, name: str) -> None:
    options = f"--name {name} --properties-file spark.conf --driver-constraint hostname=={STEADY_HOST}"
    output = member.run(f"mesos-actor-spark-submit {options} --max-executors 2 sum_clicks.py {SPARK_PARTS}")

    expected = [[key, sum(range(key, 1000 * SPARK_PARTS, 97))] for key in range(97)]
    assert json.loads(output.rpartition("\n")[2]) == expected, output


def run_calls(member: Person, name: str) -> None:
    output = member.run(f"python3 cubes.py {name} {CALLS}")
    assert json.loads(output) == [number**3 for number in range(CALLS)], output


class Routine(NamedTuple):
    member: str
    kind: str
    run: Callable[[Person, str], None]
    at_once: int = 1
    pause_s: float = 0


ROUTINES = (
    Routine("ada", "files", run_array_with_files, at_once=3),
    Routine("ben", "mpi", run_mpi, pause_s=20),
    Routine("cy", "spark", run_spark, pause_s=90),
    Routine("dee", "array", run_array, at_once=3),
    Routine("eve", "calls", run_calls, pause_s=15),
)


class Shop:
    """PostgreSQL behind a web service, whose copies follow a wave of visitors."""

    def __init__(self, owner: Person) -> None:
        self.orders: list[str] = []
        """The ids that the web service has acknowledged."""
        self.copies_seen: set[int] = set()
        self._owner = owner
        self._opened_s = time.monotonic()

    def open(self) -> None:
        self._set_visitors()
        self._owner.run("head -c 18 /dev/urandom | base64 -w0 | mesos-actor secret set db-password")
        self._owner.run('sed -i "s,SHARED,$PWD," shop.toml; mesos-actor service apply shop.toml --wait')

    def _set_visitors(self) -> None:
        phase = math.tau * (time.monotonic() - self._opened_s) / WAVE_S
        draft = self._owner.directory / "visitors.draft"
        draft.write_text(str(round(350 - 250 * math.cos(phase))))
        draft.rename(draft.with_suffix(""))

    def place_order(self, customer: Person, _name: str) -> None:
        """Like a proxy, it goes on to the next copy if one does not answer."""
        self._set_visitors()
        addresses = [row["address"] for row in customer.rows("endpoints web")]
        self.copies_seen.add(len(addresses))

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
