"""Compares Python calls and command tasks with Ray, dask, HyperQueue and the standard library's process pool.

    python -m benchmarks.peers.calls_against_peers [--calls 5000] [--commands 2000] [--rounds 3] [--peers ray dask ...]

Installs each pinned peer with pip into an environment of its own under .venv/peers. In each round the systems run in
turn on this host, with two warm workers and their default settings (peer_work.py). Prints the medians. The number in
brackets is the median of the rounds' speed ratios: above 1, mesos-actor is faster.
"""

import argparse
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path
from subprocess import PIPE, STDOUT

from benchmarks.measuring import quiet
from benchmarks.peers.peer_work import MANY_SLOTS, SLOW_CALLS, SYSTEMS, WORKERS, Figures
from benchmarks.peers.quiet_ray import OWN_NETWORK

HERE = Path(__file__).resolve().parent
PEERS = HERE.parents[1] / ".venv" / "peers"
IMPORTS = {"PYTHONPATH": str(HERE.parents[1])}
"""The environment in which a peer's Python finds benchmarks/."""
OURS = "mesos-actor"
RUN_LIMIT_S = 900
PINNED = {
    "ray": ("ray==2.61.0", "numpy"),
    "dask": ("dask==2026.11.0", "distributed==2026.11.0", "numpy"),
    "hyperqueue": ("hyperqueue==0.27.0",),
}
OLDER_PYTHON = {"ray": "3.14"}
"""The peers that have no build for our Python. uv finds the interpreter on the PATH, or downloads it."""
NOTES = {
    OURS: "encrypted; command tasks are queued and synced to disk; calls run at most once, and are not synced",
    "member": "the same for an invited member of a team, whose workers are confined and run as `nobody`; needs root",
    "no-lane": "ClusterExecutor(lane=False), with a tenth of the calls; every call is a task that is synced to disk; "
    "command tasks are not queued",
    "pool": "ProcessPoolExecutor; one host, nothing on disk; a dead worker fails all calls",
    "ray": "not encrypted, nothing synced; a lost call runs again; has no `map`, so both rows show the same run",
    "dask": "not encrypted, nothing synced; a lost call runs again",
    "hyperqueue": f"no journal; starts an interpreter for each call and returns no result, so {SLOW_CALLS} calls; the "
    "server and worker are those embedded in its Python package",
}
ROWS = {
    "map": "small calls a second, `map`",
    "submit": "small calls a second, `submit`",
    "idle": "one call on idle workers, ms",
    "large": "a result of 50 MiB, ms",
    "subprocess": "calls that run `/bin/true`, a second",
    f"tasks-{WORKERS}": f"`/bin/true` command tasks a second, {WORKERS} slots",
    f"tasks-{MANY_SLOTS}": f"`/bin/true` command tasks a second, {MANY_SLOTS} slots",
}


def interpreter(system: str, *, installs: bool = True) -> str:
    """Install a system if it is pinned and `installs` is set, and return the path of its Python."""
    if system not in PINNED:
        return sys.executable
    directory = PEERS / system
    python = directory / "bin" / "python"
    if not installs:
        return str(python)

    if not python.exists():
        base = OLDER_PYTHON.get(system, sys.executable)
        subprocess.run([sys.executable, "-m", "uv", "venv", "-q", "--seed", f"--python={base}", directory], check=True)
    subprocess.run([python, "-m", "pip", "install", "-q", "--disable-pip-version-check", *PINNED[system]], check=True)
    return str(python)


def measure(python: str, system: str, calls: int, commands: int) -> Figures:
    """Run one round of one system. Exits with the system's output if it fails."""
    with tempfile.TemporaryDirectory(prefix="peer-") as directory:
        output = Path(directory) / "figures.json"
        prefix = OWN_NETWORK if system == "ray" else ()
        command = [*prefix, python, str(HERE / "peer_work.py"), system, str(calls), str(commands), str(output)]
        env = os.environ | IMPORTS
        with subprocess.Popen(
            command, cwd=directory, env=env, stdout=PIPE, stderr=STDOUT, text=True, process_group=0
        ) as child:
            try:
                printed, _ = child.communicate(timeout=RUN_LIMIT_S)
            except KeyboardInterrupt, subprocess.TimeoutExpired:
                child.send_signal(signal.SIGINT)  # SIGKILL would leave its cluster running
                child.communicate()
                raise
        if child.returncode:
            sys.exit(f"{system} failed with status {child.returncode}:\n{printed}")
        return dict(json.loads(output.read_text()))


def cell(rounds: list[dict[str, Figures]], system: str, row: str) -> str:
    if row not in rounds[0][system]:
        return "-"
    each_s = statistics.median(figures[system][row] for figures in rounds)
    ratio = statistics.median(figures[system][row] / figures[OURS][row] for figures in rounds)
    value = rounded(1000 * each_s if ROWS[row].endswith(", ms") else 1 / each_s)
    return value if system == OURS else f"{value} ({rounded(ratio)})"


def rounded(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2f}"


def main() -> None:
    peers = [system for system in SYSTEMS if system != OURS]
    if os.geteuid() != 0:
        peers.remove("member")

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=5_000)
    parser.add_argument("--commands", type=int, default=2_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--peers", nargs="*", choices=peers, default=peers)
    options = parser.parse_args()
    pythons = {system: interpreter(system) for system in (OURS, *options.peers)}
    print(quiet(), flush=True)
    rounds: list[dict[str, Figures]] = [{} for _ in range(options.rounds)]
    for number, figures in enumerate(rounds):
        for system in reversed(pythons) if number % 2 else pythons:
            figures[system] = measure(pythons[system], system, options.calls, options.commands)
            shown = ", ".join(f"{row} {1000 * each_s:.3f}" for row, each_s in figures[system].items())
            print(f"  {system}, ms each: {shown}", flush=True)
    print(f"\n| | {' | '.join(pythons)} |\n|---|{'---|' * len(pythons)}")
    for row, title in ROWS.items():
        print(f"| {title} | {' | '.join(cell(rounds, system, row) for system in pythons)} |")
    print()
    for system in pythons:
        print(f"* {PINNED.get(system, (system,))[0]}: {NOTES[system]}.")


if __name__ == "__main__":
    main()
