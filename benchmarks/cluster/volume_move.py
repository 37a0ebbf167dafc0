"""Measures `volume move` between two agents on this machine.

    python -m benchmarks.cluster.volume_move rate [--mib 1024] [--files 10000] [--rounds 3]
    python -m benchmarks.cluster.volume_move kills [--moves 30] [--seed 0]

`rate` compares the whole command with `tar` piped over TCP, with and without the flush to disk that a move includes.
`kills` moves a PostgreSQL that takes rows all the time, kills an agent or the leader at a random moment of each move,
and counts the confirmed rows that are missing. It needs Debian's package postgresql; as root, also its user.
"""

import argparse
import json
import os
import random
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections import Counter
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.measuring import fresh_cluster, quiet
from mesos_actor.runtime.local_processes import free_ports
from mesos_actor.testing import LocalCluster

COMMAND = (sys.executable, "-m", "mesos_actor")
VOLUME = "db.data.0"
HOSTS = ("h1", "h2")
LIMIT_S = 300


def run(cluster: LocalCluster, *arguments: str) -> str:
    return subprocess.check_output([*COMMAND, *arguments], env=cluster.environment(), text=True, timeout=LIMIT_S)


def rows(cluster: LocalCluster, *arguments: str) -> Any:
    return json.loads(run(cluster, *arguments, "--json", "--timeout", "60s"))


def directories(cluster: LocalCluster) -> list[Path]:
    return [path for host in HOSTS for path in cluster.file(host).glob(f"agent/volumes/roles/db/{VOLUME}.*")]


def other_host(cluster: LocalCluster) -> str:
    """Wait until the volume exists once and is at rest, and return the host that lacks it."""

    def is_at_rest() -> bool:
        is_whole = all(host["state"] == "active" for host in rows(cluster, "hosts"))
        return is_whole and ["move" in row for row in rows(cluster, "volume", "list")] == [False]

    cluster.until(lambda: is_at_rest() and len(directories(cluster)) == 1, LIMIT_S)
    return next(host for host in HOSTS if not directories(cluster)[0].is_relative_to(cluster.file(host)))


def time_move_s(cluster: LocalCluster) -> float:
    target = other_host(cluster)
    os.sync()
    began_s = time.monotonic()
    run(cluster, "volume", "move", VOLUME, "--to", target)
    return time.monotonic() - began_s


def time_tar_s(source: Path, parent: Path) -> tuple[float, float]:
    """Return the time until tar has ended, and until its files are on the disk."""
    os.sync()
    with TemporaryDirectory(dir=parent) as target, socket.create_server(("127.0.0.1", 0)) as server:
        began_s = time.monotonic()
        with socket.create_connection(server.getsockname()) as sending, server.accept()[0] as receiving:
            unpacking = subprocess.Popen(["tar", "xpf", "-", "-C", target], stdin=receiving.fileno())
            subprocess.run(["tar", "cf", "-", "-C", source, "."], stdout=sending.fileno(), check=True)
        if unpacking.wait():
            sys.exit("tar has failed")
        ended_s = time.monotonic()
        subprocess.run(["sync", "--file-system", target], check=True)
        return ended_s - began_s, time.monotonic() - began_s


def measure_rate(cluster: LocalCluster, mib: int, files: int, rounds: int) -> None:
    run(cluster, "volume", "create", VOLUME, "--host", HOSTS[0], "--role", "db", "--size", str(2 * mib))
    other_host(cluster)
    (volume,) = directories(cluster)
    for number in range(files):
        path = volume / str(number % 100) / str(number)
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(os.urandom((mib << 20) // files))

    times_s = []
    for _ in range(rounds):
        other_host(cluster)
        times_s.append((*time_tar_s(directories(cluster)[0], cluster.directory), time_move_s(cluster)))
        print("tar {:.1f} s, with its flush {:.1f} s; volume move {:.1f} s".format(*times_s[-1]), flush=True)
    tar_s, flushed_s, move_s = map(statistics.median, zip(*times_s, strict=True))
    print(f"{mib / move_s:.0f} MiB/s: {tar_s / move_s:.2f} of tar's rate, {flushed_s / move_s:.2f} with tar's flush")


class Database:
    """A PostgreSQL service, and a client that remembers each row whose commit was confirmed."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
        (self._port,) = free_ports(1)
        self.confirmed: set[int] = set()
        self.over = threading.Event()

        prepare = f"test -d data/pg || {self._programs}/initdb -U postgres -A trust data/pg"
        serve = f"exec {self._programs}/postgres -D data/pg -h 127.0.0.1 -p {self._port} -k ''"
        service = {"name": "db", "shell": f"{prepare}; {serve}", "mem": 512, "volume": {"name": "data", "size": 1_000}}
        if os.geteuid() == 0:
            service["user"] = "postgres"
            for directory in (cluster.directory, cluster.directory.parent):
                directory.chmod(0o711)
        cluster.file("db.json").write_text(json.dumps(service))
        run(cluster, "service", "apply", str(cluster.file("db.json")), "--wait")
        cluster.until(lambda: self.ask("create table orders (id int primary key)") is not None, LIMIT_S)

    def ask(self, statement: str) -> str | None:
        """None if the statement has failed."""
        command = [f"{self._programs}/psql", f"postgresql://postgres@127.0.0.1:{self._port}", "-Atc", statement]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return None if done.returncode else done.stdout

    def insert_rows(self) -> None:
        for number in count():
            if self.over.wait(0.02):
                return
            if self.ask(f"insert into orders values ({number})") is not None:
                self.confirmed.add(number)

    def count_lost(self, cluster: LocalCluster) -> int:
        """Wait until the database takes rows again, and count the confirmed ones that it lacks."""
        confirmed = set(self.confirmed)
        cluster.until(lambda: len(self.confirmed) > len(confirmed), LIMIT_S)
        return len(confirmed - set(map(int, (self.ask("select id from orders") or "").split())))


def move_with_kill(cluster: LocalCluster, victim: str, after_s: float) -> str:
    """Kill and restart a daemon during a move, and repeat the request if it has failed. Returns which it was."""
    target = other_host(cluster)
    command = [*COMMAND, "volume", "move", VOLUME, "--to", target]
    with subprocess.Popen(command, env=cluster.environment(), stdout=subprocess.PIPE) as moving:
        assert moving.stdout is not None
        moving.stdout.readline()  # the move has begun
        time.sleep(after_s)
        outcome = "went on" if moving.poll() is None else "was over"
        cluster.members[victim].crash()
        cluster.members[victim].start()
        moving.communicate(timeout=LIMIT_S)

    if other_host(cluster) == target:
        run(cluster, "volume", "move", VOLUME, "--to", target)
        return "was repeated"
    return outcome


def measure_kills(cluster: LocalCluster, moves: int, rng: random.Random) -> int:
    """Return the number of lost rows."""
    database = Database(cluster)
    threading.Thread(target=database.insert_rows, daemon=True).start()
    usual_s = time_move_s(cluster)
    outcomes: Counter[str] = Counter()
    lost = 0
    while outcomes.total() < moves:
        victim = rng.choice(("master", *HOSTS))
        after_s = rng.uniform(0, usual_s)
        outcome = move_with_kill(cluster, victim, after_s)
        lost = max(lost, database.count_lost(cluster))
        print(f"{victim} killed after {after_s:.1f} s: the move {outcome}; {lost} rows lost", flush=True)
        if outcome != "was over":
            outcomes[outcome] += 1
    database.over.set()
    print(f"{lost} of {len(database.confirmed):,} confirmed rows lost in {moves} moves: {dict(outcomes)}")
    return lost


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    modes = parser.add_subparsers(dest="mode", required=True)
    rate = modes.add_parser("rate")
    rate.add_argument("--mib", type=int, default=1_024)
    rate.add_argument("--files", type=int, default=10_000)
    rate.add_argument("--rounds", type=int, default=3)
    kills = modes.add_parser("kills")
    kills.add_argument("--moves", type=int, default=30)
    kills.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()

    print(quiet())
    with fresh_cluster() as cluster:
        for host in HOSTS:
            cluster.start_agent(host, resources="cpus:2;mem:1024;disk:1000000")
        if options.mode == "rate":
            measure_rate(cluster, options.mib, options.files, options.rounds)
        elif measure_kills(cluster, options.moves, random.Random(options.seed)):
            sys.exit(1)


if __name__ == "__main__":
    main()
