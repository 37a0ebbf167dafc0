"""A lab's day: six members of two teams keep separate hosts full with every kind of work, while hosts fail.

The tasks of job files append to a ledger, and the simulator's judge holds that ledger against the promises
(docs/reference/promises.md). Results must be right too, and the teams must get their shares. The tasks mostly sleep,
since all hosts share this machine. They run as their teams' Unix users, without cgroups.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import pickle
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.simulation.judge.record import Problem, Record, StatusAnswer
from mesos_actor.simulation.judge.verdict import judge
from tests.cluster.separate_hosts import Network, why_impossible
from tests.release.lab_day.diary import Claim, Diary, Job, Mark, Sample
from tests.release.lab_day.incidents import INCIDENTS
from tests.release.lab_day.ledger import HistoryRow, add_history, read_ledger
from tests.release.lab_day.picture import draw
from tests.release.lab_day.premises import HOST_CPUS, TEAMS, Premises
from tests.release.lab_day.work import ROUTINES, Routine, Shop, open_workplace

HERE = Path(__file__).resolve().parent
EXAMPLES = HERE.parents[2] / "examples"
SAMPLE_S = 5
MIN_PAUSE_S = 30
"""Between two incidents, however short the day is."""
MIN_WEB_COPIES = 2
"""As in shop.toml. One more may be a replacement, and says nothing about scaling."""
CANNOT_RUN_HERE = 3


class Day:
    def __init__(self, premises: Premises) -> None:
        self.diary = Diary()
        self._premises = premises
        self._shop = Shop(premises.members["finn"])
        self._routines = (*ROUTINES, Routine("finn", "orders", self._shop.place_order, pause_s=5, is_request=True))
        self._numbers = itertools.count(1)
        self._is_evening = threading.Event()
        self._now_s = premises.now_s

    def _say(self, text: str) -> None:
        print(f"{self._now_s():5.0f} s  {text}", flush=True)

    def play(self, length_s: float) -> None:
        """Return when the jobs that were submitted within `length_s` have ended."""
        self._shop.open()
        open_workplace(self._premises.members["cy"])
        routines = [routine for routine in self._routines for _ in range(routine.at_once)]

        with ThreadPoolExecutor(len(routines) + 1) as threads:
            running = [threads.submit(self._repeat, routine) for routine in routines]
            running.append(threads.submit(self._sample_shares))
            try:
                self._cause_incidents(length_s)
            finally:
                self._say("evening: the open jobs end")
                self._is_evening.set()

        for thread in running:
            thread.result()

    def _cause_incidents(self, length_s: float) -> None:
        for number, incident in enumerate(INCIDENTS, start=1):
            self._sleep_until(length_s * number / (len(INCIDENTS) + 1))
            self._say(incident.title.replace("\n", " "))
            start_s = self._now_s()
            incident.cause(self._premises)
            self.diary.marks.append(Mark(start_s, incident.title, self._now_s(), incident.interrupts))
            time.sleep(MIN_PAUSE_S)
        self._sleep_until(length_s)

    def _sleep_until(self, at_s: float) -> None:
        time.sleep(max(0, at_s - self._now_s()))

    def _repeat(self, routine: Routine) -> None:
        while not self._is_evening.is_set():
            name = f"{routine.kind}-{next(self._numbers)}"
            submitted_s = self._now_s()
            error = ""
            try:
                routine.run(self._premises.members[routine.member], name)
            except (AssertionError, OSError, ValueError) as failure:
                error = f"{type(failure).__name__}: {failure}"

            job = Job(routine.kind, submitted_s, self._now_s() - submitted_s, error)
            self.diary.jobs.append(job)
            if error or not routine.is_request:
                self._say(f"{routine.member}'s {name} after {job.took_s:.0f} s: {error[-2000:] or 'right'}")
            self._is_evening.wait(routine.pause_s)

    def _sample_shares(self) -> None:
        operator = self._premises.operator
        while not self._is_evening.wait(SAMPLE_S):
            shares = operator.rows("shares")
            cpus = {row["principal"]: float(row["held"].get("cpus", 0)) for row in shares if row["principal"]}
            waiting = {row["role"] for row in shares if row["waiting"]}
            do_all_wait = all(team.name in waiting for team in TEAMS)

            total_cpus = HOST_CPUS * sum("unreachable" not in row["state"] for row in operator.rows("agents"))
            self.diary.samples.append(Sample(self._now_s(), total_cpus, cpus, do_all_wait))

            status = operator.attempt("mesos-actor status --json --timeout 3m")  # which fails if there are problems
            problems = msgspec.convert(json.loads(status.stdout)["problems"], tuple[Problem, ...])
            self._premises.record.answers.append(StatusAnswer(self._now_s(), problems))

    def check_results(self) -> list[Claim]:
        lost_orders = self._shop.count_lost_orders()
        copies = sorted(self._shop.copies_seen)
        rented = len(self._premises.rented_names)
        crashed = [host.name for host in self._premises.network.hosts.values() if "Traceback" in host.log.read_text()]
        return [
            *(self.diary.judge_jobs(routine.kind) for routine in self._routines),
            *self.diary.judge_shares(),
            Claim(lost_orders == 0, f"{lost_orders} orders lost"),
            Claim(copies[-1] > MIN_WEB_COPIES + 1, f"{copies[0]} to {copies[-1]} web copies"),
            Claim(rented > 0, f"{rented} hosts rented"),
            Claim(not crashed, f"tracebacks on {', '.join(crashed) or 'no host'}"),
        ]


def complete_record(premises: Premises) -> Record:
    record = premises.record
    record.end_s = premises.now_s()
    record.processes = read_ledger(premises.ledger.read_text().splitlines(), record)
    history = msgspec.convert(premises.operator.rows("history --limit 0"), list[HistoryRow])
    add_history(record, history, premises.rented_names)
    return record


def check_promises(record: Record) -> list[Claim]:
    breaches = judge(record)
    facts = Facts(record)
    steps = list(facts.steps())
    calm_share = sum(facts.is_calm(*step) for step in steps) / len(steps)
    text = f"{len(breaches)} promises broken to {len(record.jobs)} jobs with {len(facts.instance_of)} processes"
    summary = Claim(not breaches and bool(facts.instance_of), f"{text}; waits judged for {calm_share:.0%} of the day")
    return [summary, *(Claim(holds=False, text=str(breach)) for breach in breaches)]


def fill_shared_directory(directory: Path) -> None:
    shutil.copytree(HERE / "files", directory, dirs_exist_ok=True)
    shutil.copy(EXAMPLES / "data/sum_clicks.py", directory)
    (directory / "nfs").mkdir()
    subprocess.run(["mpicc", "-o", "sum_ranks", "sum_ranks.c"], cwd=directory, check=True)

    directory.chmod(0o755)
    (directory / "results").mkdir()
    (directory / "results").chmod(0o1777)


def keep_records(premises: Premises, output: Path) -> None:
    for host in premises.network.hosts.values():
        shutil.copy(host.log, output / f"{host.name}.log")
    shutil.copytree(premises.shared / "results", output / "results", dirs_exist_ok=True)

    for listing in ("status", "jobs --all", "history --limit 0"):
        ended = premises.operator.attempt(f"mesos-actor {listing}")
        (output / f"{listing.split()[0]}.txt").write_text(ended.stdout + ended.stderr)


def run_day(premises: Premises, length_s: float, output: Path) -> list[Claim]:
    premises.set_up()
    day = Day(premises)
    is_over = threading.Event()
    with ThreadPoolExecutor(1) as threads:
        pool = threads.submit(premises.serve_pool, is_over)
        try:
            day.play(length_s)
        finally:
            is_over.set()
    pool.result()

    record = complete_record(premises)
    (output / "record.pickle").write_bytes(pickle.dumps(record))  # to look into a breach without another day
    draw(day.diary, output / "day.png")
    return [*check_promises(record), *day.check_results()]


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/release/lab-day", description=__doc__)
    parser.add_argument("--minutes", type=float, default=30, help="for how long jobs are submitted (30)")
    parser.add_argument("--output", type=Path, default="build/lab-day", help="for the picture and the logs")
    options = parser.parse_args()
    if reason := why_impossible():
        parser.exit(CANNOT_RUN_HERE, f"{reason}\n")

    os.umask(0o022)
    options.output.mkdir(parents=True, exist_ok=True)
    print(f"starting the hosts; the picture and their logs go to {options.output}", flush=True)

    # Not in /tmp, since a team's task has its own.
    with tempfile.TemporaryDirectory(prefix="lab-day-", dir="/var/cache") as shared, Network() as network:
        fill_shared_directory(Path(shared))
        premises = Premises(network, Path(shared))
        try:
            claims = run_day(premises, 60 * options.minutes, options.output)
        finally:
            keep_records(premises, options.output)

    for claim in sorted(claims, key=lambda claim: not claim.holds):
        print(f"{'correct' if claim.holds else 'WRONG'}: {claim.text}")
    return 0 if all(claim.holds for claim in claims) else 1


if __name__ == "__main__":
    sys.exit(main())
