"""Times what users type, in mesos-actor, Nomad, Slurm, HyperQueue, GNU parallel, xargs and make.

    python -m benchmarks.peers.against_peers --install                 # once; takes Debian, and micromamba for Nomad
    python -m benchmarks.peers.against_peers [--before OTHER/bin/mesos-actor] [--rounds 3]
    python -m benchmarks.peers.against_peers --rows status jobs submit run --only single nomad mesos-actor
    python -m benchmarks.peers.against_peers --rows array graph --only mesos-actor xargs make --scale 0.1

mesos-actor is the one beside this Python. Peers are looked for in `--peers` and on the PATH, and those that are missing
are left out. Each round starts fresh clusters, and the systems take turns at each row. The table has the medians of the
rounds; a round takes about five minutes. Slow peers get fewer tasks, as the notes under the table say.
Commands are repeated, so the resident process serves ours. The column `single` has it switched off.
"""

import argparse
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.measuring import quiet
from benchmarks.peers.calls_against_peers import PEERS, PINNED
from benchmarks.peers.contestants import (
    Contestant,
    Graph,
    HyperQueue,
    InvitedUser,
    Make,
    MesosActor,
    Nomad,
    Parallel,
    Slurm,
    WithoutResident,
    Xargs,
)
from benchmarks.peers.real_slurm import PACKAGES, find_slurm, unpack

REPEATS = 7
"""Of a command; the median counts."""
SETTLE_S, IDLE_S = 6, 10
HELD_TASKS = 20
THREE_MASTERS = 0
"""In place of a number of slots."""
type Entrant = tuple[type[Contestant], Path]


def layers(count: int) -> Graph:
    """Layers of 20, in which each task comes after two of the layer before."""
    return [[n - 20, n // 20 * 20 - 20 + (n + 7) % 20] if n >= 20 else [] for n in range(count)]


def chain(count: int) -> Graph:
    return [[n - 1] if n else [] for n in range(count)]


class Row(NamedTuple):
    """What calls `method` in a cluster of `slots`. With `tasks`, it gives a rate, and `work` makes the argument."""

    title: str
    method: str
    slots: int = 2
    tasks: int = 0
    work: Callable[[int], object] = int


ROWS = {
    "start": Row("from the start to the first finished task, s", "start"),
    "run": Row("`run -- true`, ms", "run"),
    "submit": Row("`submit -- true`, ms", "submit"),
    "status": Row("`status`, ms", "status"),
    "jobs": Row("`jobs`, ms", "jobs"),
    "tasks": Row("`tasks`, ms", "tasks"),
    "array": Row("{:,} short tasks on 2 slots, a second", "array", 2, 2_000),
    "sweep": Row("{:,} Python tasks with a workdir and a package, a second", "sweep", 2, 200),
    "graph": Row("a graph of {:,} tasks, a second", "graph", 2, 1_000, layers),
    "chain": Row("a chain of {:,} tasks, a second", "graph", 2, 200, chain),
    "wide": Row("{:,} short tasks on 64 slots, a second", "array", 64, 20_000),
    "memory": Row("memory for each further running task, MiB", "hold", 2 * HELD_TASKS),
    "idle": Row("three idle masters, % of a core", "start_three", THREE_MASTERS),
}


def install(peers: Path) -> None:
    """Put the peers into a folder. Nothing outside it changes."""
    unpack(peers / "debs", ["parallel", *PACKAGES])
    for command in (
        [sys.executable, "-m", "venv", "hyperqueue"],
        ["hyperqueue/bin/pip", "install", "-q", *PINNED["hyperqueue"]],
        ["micromamba", "create", "-y", "-q", "-p", str(peers / "nomad"), "-c", "conda-forge", "nomad=1.11"],
    ):
        subprocess.run(command, cwd=peers, check=True)


def find_entrants(peers: Path, before: Path | None) -> dict[str, Entrant]:
    """The systems that are installed, with their programs."""
    path = f"{peers}/nomad/bin:{peers}/debs/usr/bin:{os.environ['PATH']}"
    found: dict[str, tuple[type[Contestant], str | Path | None]] = {
        "mesos-actor": (MesosActor, shutil.which(Path(sys.executable).with_name("mesos-actor"))),
        "single": (WithoutResident, shutil.which(Path(sys.executable).with_name("mesos-actor"))),
        "user": (InvitedUser, shutil.which(Path(sys.executable).with_name("mesos-actor"))),
        "before": (MesosActor, before),
        "nomad": (Nomad, shutil.which("nomad", path=path)),
        "slurm": (Slurm, find_slurm(peers / "debs/usr")),
        "hyperqueue": (HyperQueue, shutil.which(peers / "hyperqueue/bin/python")),
        "parallel": (Parallel, shutil.which("parallel", path=path)),
        "xargs": (Xargs, shutil.which("xargs")),
        "make": (Make, shutil.which("make")),
    }
    return {name: (kind, Path(program).absolute()) for name, (kind, program) in found.items() if program}


def can_do(kind: type[Contestant], row: str) -> bool:
    return getattr(kind, ROWS[row].method, Contestant.start) is not Contestant.start


def task_count(kind: type[Contestant], row: str, scale: float) -> int:
    return min(max(1, round(ROWS[row].tasks * scale)), kind.max_tasks.get(row, sys.maxsize))


def start(system: Any, slots: int) -> float:
    """Start a cluster, and return the seconds until it has finished a task."""
    began_s = time.monotonic()
    if slots == THREE_MASTERS:
        system.start_three()
    else:
        system.start(slots)
        system.run() if hasattr(system, "run") else system.graph([[]])
    return time.monotonic() - began_s


def command_ms(command: Callable[[], Callable[[], object] | None]) -> float:
    began_s = time.monotonic()
    wait = command()
    took_s = time.monotonic() - began_s
    if wait is not None:
        wait()
    return 1_000 * took_s


def task_memory_mib(system: Any) -> float:
    """Return by how much the system's processes grow for each task, from HELD_TASKS tasks to twice as many."""
    totals_mib = []
    for running in (HELD_TASKS, 2 * HELD_TASKS):
        system.hold(HELD_TASKS)
        system.wait_for_sleepers(running)
        time.sleep(SETTLE_S)
        totals_mib.append(system.memory_mib())
    return float(totals_mib[1] - totals_mib[0]) / HELD_TASKS


def measure(system: Contestant, row: str, scale: float) -> float:
    if row == "memory":
        return task_memory_mib(system)
    method = getattr(system, ROWS[row].method)
    if not ROWS[row].tasks:
        return statistics.median(command_ms(method) for _ in range(REPEATS))
    count = task_count(type(system), row, scale)
    work = ROWS[row].work(count)
    if prepare := getattr(system, f"prepare_{row}", None):
        prepare()
    os.sync()  # or it would pay for the files of the system before it
    return 1_000 * count / command_ms(lambda: method(work))


def idle_percents(systems: dict[str, Contestant]) -> dict[str, float]:
    time.sleep(SETTLE_S)
    before_s = {name: system.cpu_s() for name, system in systems.items()}
    time.sleep(IDLE_S)
    return {name: 100 * (system.cpu_s() - before_s[name]) / IDLE_S for name, system in systems.items()}


def one_round(
    entrants: dict[str, Entrant], rows: list[str], scale: float, directory: Path
) -> Iterator[tuple[str, str, float]]:
    """Yield each row's and system's figure. Rows with as many slots share the clusters."""
    for slots in dict.fromkeys(ROWS[row].slots for row in rows):
        together = [row for row in rows if ROWS[row].slots == slots]
        with ExitStack() as stack:
            systems = {
                name: stack.enter_context(kind(directory / f"{name}{slots}", program))
                for name, (kind, program) in entrants.items()
                if any(can_do(kind, row) for row in together)
            }
            started_s = {name: start(system, slots) for name, system in systems.items()}
            for system in systems.values():
                system.warm_up()
            for row in together:
                known = started_s if row == "start" else idle_percents(systems) if row == "idle" else None
                for name, system in systems.items():
                    if can_do(type(system), row):
                        yield row, name, measure(system, row, scale) if known is None else known[name]


def shown(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2f}"


def print_table(figures: dict[str, dict[str, list[float]]], entrants: dict[str, Entrant], scale: float) -> None:
    print(f"\n| | {' | '.join(entrants)} |\n|---|{'---|' * len(entrants)}")
    for row, values in figures.items():
        cells = (shown(statistics.median(values[name])) if name in values else "" for name in entrants)
        print(f"| {ROWS[row].title.format(task_count(Contestant, row, scale))} | {' | '.join(cells)} |")
    print()
    for name, (kind, _) in entrants.items():
        counts = {row: task_count(kind, row, scale) for row in figures}
        fewer = [f"; {row} has {n:,} tasks" for row, n in counts.items() if n < task_count(Contestant, row, scale)]
        print(f"* {name}: {kind.note}{''.join(fewer)}.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--peers", type=Path, default=PEERS, help="their folder; as root, one that anybody may read")
    parser.add_argument("--install", action="store_true", help="install the peers there, and do nothing else")
    parser.add_argument("--before", type=Path, help="the command of another installation of mesos-actor")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS)
    parser.add_argument("--only", nargs="+", metavar="SYSTEM", help="columns; by default all that are installed")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the numbers of tasks")
    options = parser.parse_args()
    if options.install:
        return install(options.peers.absolute())
    entrants = find_entrants(options.peers.absolute(), options.before)
    if missing := set(options.only or ["mesos-actor"]) - entrants.keys():
        parser.error(f"not installed: {', '.join(sorted(missing))}; there are: {', '.join(entrants)}")
    entrants = {name: entrants[name] for name in options.only or entrants}
    rows = [row for row in ROWS if row in options.rows]
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the clusters are ended
    print(quiet(), flush=True)
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    # Below /tmp, a confined task would have to rebuild the path to its sandbox in its own /tmp.
    parent = None if os.getuid() else "/var/cache"
    with tempfile.TemporaryDirectory(prefix="peers-", dir=parent) as directory:
        Path(directory).chmod(0o711)  # Nomad does not run as root
        for number in range(options.rounds):
            in_turn = dict(reversed(entrants.items())) if number % 2 else entrants
            for row, name, value in one_round(in_turn, rows, options.scale, Path(directory, str(number))):
                figures[row][name].append(value)
                print(f"  {row}, {name}: {shown(value)}", flush=True)
    print_table(figures, entrants, options.scale)


if __name__ == "__main__":
    main()
