"""How many short tasks a second a member of a team gets on two slots, from `submit` to the end of `wait`. Needs root.

    python -m benchmarks.cluster.short_tasks [COMMIT] [--rounds 3] [--tasks 1500] [--only array,sbatch]

The member was invited, and has a role and the Unix user `nobody`, who must be able to run this Python. With a COMMIT,
a cluster of that commit takes turns with this checkout's. The CPU time is the whole machine's, so keep that quiet.
"""

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.compare import ROOT, SLOTS, Version, unpack
from benchmarks.measuring import quiet
from benchmarks.peers.contestants import SHORT_SCRIPT, SHORT_TASK

ROWS = {
    "xargs": 1.0,
    "operator": 1.0,
    "array": 1.0,
    "each": 1.0,
    "files": 1.0,
    "max-running": 1.0,
    "failing": 1.0,
    "sbatch": 0.4,
    "graph": 0.5,
    "chain": 0.4,
    "run": 0.005,
}
"""Each row's share of --tasks. All but the first two are the member's. `run` types a command for each task."""
LAYER_TASKS = 50
ROLE = "lab"
SHARED_DIRECTORY = "/var/cache"
"""A team's task has a /tmp of its own, so its output files must go elsewhere."""


class Cost(NamedTuple):
    """Of one task."""

    wall_s: float
    cpu_s: float


def _busy_s() -> float:
    times = psutil.cpu_times()
    return float(times.user + times.nice + times.system + times.irq + times.softirq)


def _two_of_layer_before(index: int) -> list[int]:
    layer, place = divmod(index, LAYER_TASKS)
    if layer == 0:
        return []

    first = (layer - 1) * LAYER_TASKS
    return [first + place, first + (place + 1) % LAYER_TASKS]


class Lab(Version):
    """A cluster of one commit, which is used by its operator and then by a member."""

    _role = "*"

    def become_member(self) -> None:
        """Make all further commands a member's."""
        if self._role == ROLE:
            return

        token = self._cli("invite", "user", "ada").split("join ")[1].split()[0]
        self._cli("join", token, "--key-dir", self.directory / "ada")
        self._cli("access", "set", "@lab", "--members", "ada", "--roles", ROLE, "--users", "nobody")
        self._cli("slurm", "install", self.directory / "bin")
        self.env["MESOS_ACTOR_KEY_DIR"] = str(self.directory / "ada")
        self._role = ROLE

    def measure_row(self, row: str, count: int) -> Cost:
        """Run `count` tasks. Raises RuntimeError if a command fails, or an output file is missing."""
        output = Path(tempfile.mkdtemp(dir=self.directory))
        output.chmod(0o777)

        busy_before_s = _busy_s()
        began_s = time.monotonic()
        self._run_row(row, count, f"{output}/%a.txt")
        cost = Cost((time.monotonic() - began_s) / count, (_busy_s() - busy_before_s) / count)

        if row in ("files", "sbatch") and len(list(output.iterdir())) != count:
            raise RuntimeError(f"{row}: {output} does not have {count} files")
        return cost

    def _run_row(self, row: str, count: int, output: str) -> None:
        match row:
            case "xargs":
                self._call(
                    "env", "-C", Path(output).parent, "xargs", f"-P{SLOTS}", "-n1", *SHORT_TASK, stdin="x\n" * count
                )
            case "each":
                self._run_batch("--each", "--", *SHORT_TASK, "{}", ":::", *range(count))
            case "files":
                self._run_batch("--instances", count, "--stdout", output, "--", *SHORT_TASK)
            case "max-running":
                self._run_batch("--instances", count, "--max-running", SLOTS, "--", *SHORT_TASK)
            case "failing":
                self._run_with_failures(count)
            case "sbatch":
                options = ("--wait", f"--array=1-{count}", "--mem=128", f"--output={output}")
                self._call(self.directory / "bin/sbatch", *options, stdin="#!/bin/sh\necho a line\n")
            case "run":
                for _ in range(count):
                    self._cli("run", "--role", self._role, "--", *SHORT_TASK)
            case "graph":
                self._run_graph([_two_of_layer_before(index) for index in range(count)])
            case "chain":
                self._run_graph([[], *([index] for index in range(count - 1))])
            case _:
                self._run_batch("--instances", count, "--", *SHORT_TASK)

    def _submit(self, *arguments: object) -> str:
        return self._cli("submit", "--role", self._role, *arguments)

    def _run_batch(self, *arguments: object) -> None:
        self._cli("wait", self._submit(*arguments))

    def _run_with_failures(self, count: int) -> None:
        every_tenth_fails = f"{SHORT_SCRIPT}; exit $((MESOS_ACTOR_INDEX % 10 == 9))"
        job = self._submit("--instances", count, "--max-failures", count, "--shell", "--", every_tenth_fails)
        self._call("sh", "-c", '"$0" wait "$1" || [ $? = 1 ]', self.program, job)

    def _run_graph(self, graph: list[list[int]]) -> None:
        tasks = [
            {"name": f"t{index}", "command": SHORT_TASK, "after": [f"t{other}" for other in awaited]}
            for index, awaited in enumerate(graph)
        ]
        file = self._file("graph.json", json.dumps({"name": "graph", "role": self._role, "task": tasks}))
        self._cli("wait", self._cli("submit", file))


def measure_medians(labs: list[Lab], row: str, count: int, rounds: int) -> list[Cost]:
    """Let the clusters take turns, and return each one's median."""
    for lab in labs:
        if row not in ("xargs", "operator"):
            lab.become_member()
        lab.measure_row(row, SLOTS)  # starts the schedulers' process

    costs: dict[Lab, list[Cost]] = {lab: [] for lab in labs}
    order = list(labs)
    for _ in range(rounds):
        for lab in order:
            costs[lab].append(lab.measure_row(row, count))
        order.reverse()

    return [
        Cost(statistics.median(cost.wall_s for cost in own), statistics.median(cost.cpu_s for cost in own))
        for own in costs.values()
    ]


def format_row(row: str, count: int, costs: list[Cost]) -> str:
    """The line for this checkout's cost, and the other commit's if there is one."""
    cells = [f"{1 / cost.wall_s:7.2f}/s {cost.cpu_s * 1000:5.1f} CPU ms" for cost in costs]
    here, *others = costs
    for other in others:
        cells.append(f"{other.wall_s / here.wall_s:5.2f} times its rate, {here.cpu_s / other.cpu_s:.2f} of its CPU")
    return f"{row:12}{count:5} | {' | '.join(cells)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", nargs="?")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=1_500)
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(ROWS))
    options = parser.parse_args()
    if not set(options.only) <= set(ROWS):
        parser.error(f"--only takes some of {', '.join(ROWS)}")
    if os.geteuid() != 0:
        sys.exit("only root can run a team's tasks as another Unix user; use sudo")
    print(quiet(), flush=True)

    with tempfile.TemporaryDirectory(dir=SHARED_DIRECTORY) as name, ExitStack() as clusters:
        directory = Path(name)
        directory.chmod(0o755)
        trees = [ROOT]
        if options.commit:
            trees.append(unpack(options.commit, directory / "tree"))

        labs = [clusters.enter_context(Lab(tree, directory / str(number))) for number, tree in enumerate(trees)]
        for lab in labs:
            lab.start(SLOTS)

        for row, share in ROWS.items():
            if row in options.only:
                count = max(SLOTS, round(options.tasks * share))
                print(format_row(row, count, measure_medians(labs, row, count, options.rounds)), flush=True)


if __name__ == "__main__":
    main()
