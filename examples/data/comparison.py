"""The Mesos paper's comparison, in small: the same jobs at the same times, on two fixed halves and on shared hosts."""

import time
from pathlib import Path
from typing import NamedTuple

import picture
import results
from teams import Teams, check, say

SPARK_PARTS = 100
SPARK_AT_S = 25
SECOND_BATCH_AT_S = 110
LEAST_SPEEDUP = 1.3


class Round(NamedTuple):
    total_s: float
    """The sum of the jobs' times, from the command that submits each to the end of its last task."""
    panel: picture.Panel


def _run_round(teams: Teams, title: str, spark_options: str, batch_options: str) -> Round:
    spark = f"{results.SPARK_SUBMIT} {spark_options} sum_clicks.py {SPARK_PARTS}"
    batch = f"mesos-actor submit --role web/batch {batch_options} --instances 40 -- sleep 5"
    schedule = ((0, teams.wendy, batch), (SPARK_AT_S, teams.alice, spark), (SECOND_BATCH_AT_S, teams.wendy, batch))

    start_s = time.time()
    submitted_s = {}
    for at_s, person, line in schedule:
        time.sleep(max(0, start_s + at_s - time.time()))
        submitted_s[person.type(line)] = start_s + at_s

    teams.operator.run(f"mesos-actor wait {' '.join(submitted_s)}")
    _, spark_job, _ = submitted_s
    results.check_sums(teams.alice, spark_job, SPARK_PARTS)

    times_s = []
    for job, since_s in submitted_s.items():
        tasks = teams.operator.rows(f"history --limit 0 --framework {job}")
        times_s.append(max(task["ended_us"] for task in tasks) / 1e6 - since_s)
    title += ": batch {:.0f} s, Spark {:.0f} s, batch {:.0f} s".format(*times_s)
    say(title)

    tasks = [task for task in teams.operator.history() if task["launched_us"] / 1e6 >= start_s]
    return Round(sum(times_s), picture.Panel(title, tasks, time.time(), []))


def compare(teams: Teams, picture_path: Path) -> None:
    """Exits if a result is wrong, or sharing gains too little."""
    own_half = "--constraint half==a --min-executors 2 --max-executors 2"
    halves = _run_round(teams, "Fixed halves", own_half, "--constraint half==b")
    shared = _run_round(teams, "Shared", "--max-executors 4", "--constraint kind==worker")
    picture.draw([halves.panel, shared.panel], picture_path)

    speedup = halves.total_s / shared.total_s
    check(speedup >= LEAST_SPEEDUP, f"on shared hosts the jobs were done {speedup:.2f} times as fast")
