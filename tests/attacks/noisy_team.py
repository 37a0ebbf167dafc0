"""Measures how much one team's floods on an agent slow another team's `run -- true` there.

    python -m tests.attacks.noisy_team [--runs 5] [FLOOD ...]

Prints, for each flood, the median time of the command and of its task alone, and their ratios to those of the quiet
cluster just before. The flooding client runs on the same host at the lowest priority. Needs root or user namespaces.
"""

import argparse
import asyncio
import io
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
from collections.abc import Sequence
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from msgspec.structs import replace

import mesos_actor
from mesos_actor import Command, Offer, Resources, command_task
from mesos_actor.protocol.messages.exec_sessions import ReadExec, StartExec
from mesos_actor.protocol.messages.values import Status, Uri
from mesos_actor.runtime import client
from mesos_actor.runtime.connection import Connection

FLOODS = ("launches", "queues", "downloads", "archives", "execs")
PROGRAM = (sys.executable, "-m", "mesos_actor")
SMALL = Resources.of(cpus="0.1", mem=32)
SESSIONS = 16
FLOOD_LIMIT_S = 120


class Flood(mesos_actor.Framework):
    """Fills every offer with tasks that do nothing."""

    roles = ("lab",)

    def __init__(self, is_queued: bool, uris: Sequence[Uri]) -> None:
        self.is_queued, self.uris, self.count = is_queued, uris, 0

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            free, tasks = offer.resources, []
            while share := free.take(SMALL):
                free -= share
                for place in range(1 + offer.max_queued * self.is_queued):
                    self.count += 1
                    task = command_task(f"t{self.count}", ["true"], share, uris=self.uris)
                    tasks.append(replace(task, queued=place > 0))
            self.accept(offer, tasks, refuse_s=0.1)


class Timed(mesos_actor.Framework):
    """Times one task from its launch to its end."""

    roles = ("ads",)
    began_s = took_s = 0.0

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if self.began_s or not (share := offer.resources.take(SMALL)):
                self.decline(offer)
            else:
                self.began_s = time.monotonic()
                self.accept(offer, [command_task("t", ["true"], share)])

    def on_update(self, status: Status) -> None:
        if mesos_actor.is_terminal(status.state):
            assert status.state == "FINISHED", status
            self.took_s = time.monotonic() - self.began_s
            self.stop()


async def start_sessions(session: client.Client) -> None:
    while not (rows := await session.query("tasks", {"state": "RUNNING", "role": "lab"})):
        await asyncio.sleep(0.1)
    (agent,) = await session.query("agents", {})

    async def repeat() -> None:
        while True:
            name = client.new_id()
            start = StartExec(client.new_id(), name, rows[0]["container_id"], Command(("true",)))
            for request in (start, ReadExec(client.new_id(), name, 0)):
                await session.ask(agent["address"], request, request.operation_id, 10)

    await asyncio.gather(*(repeat() for _ in range(SESSIONS)))


def flood(kind: str, top: Path, masters: str) -> None:
    """Flood until this process is terminated."""
    os.nice(19)
    uris = []
    if kind == "execs":
        Connection(masters, str(top / "eve"), timeout_s=10).call(start_sessions)
    elif kind == "downloads":
        (top / "file").write_bytes(bytes(1 << 20))
        server = ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=str(top)))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        uris = [Uri(f"http://127.0.0.1:{server.server_port}/file")]
    elif kind == "archives":
        with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w:gz") as archive:
            for number in range(500):
                archive.addfile(tarfile.TarInfo(f"file{number}"))
        uris = [Uri("files.tar.gz", data=packed.getvalue(), extract=True)]
    mesos_actor.run(Flood(kind == "queues", uris), masters=masters, key_dir=top / "eve")


class Bench:
    """A one-host cluster in `top`, with the teams `ads` (alice) and `lab` (eve)."""

    def __init__(self, top: Path) -> None:
        self.top = top
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.masters = f"127.0.0.1:{free.getsockname()[1]}"

    def cli(self, *arguments: str, who: str = "keys") -> str:
        env = os.environ | {"MESOS_ACTOR_KEY_DIR": str(self.top / who), "MESOS_ACTOR_MASTERS": self.masters}
        return subprocess.check_output((*PROGRAM, *arguments), env=env, text=True, stderr=subprocess.PIPE, timeout=120)

    def start(self) -> subprocess.Popen[bytes]:
        self.cli("init")
        for name in ("alice", "eve"):
            (self.top / f"keys/authorized/{name}.pub").write_text(self.cli("init", "--client", who=name))
            shutil.copy(self.top / "keys/cluster.pub", self.top / name)
        options = ("--port", self.masters.partition(":")[2], "--key-dir", "keys", "--work-dir", "work")
        command = (*PROGRAM, "start", *options, "--ready-file", "ready", "--resources", "cpus:8;mem:4096;disk:4096")
        daemon = subprocess.Popen(command, cwd=self.top, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        while daemon.poll() is None and not (self.top / "ready").exists():
            time.sleep(0.1)
        return daemon

    def times_s(self, runs: int) -> tuple[float, float]:
        """The medians of the command and of the task alone."""
        commands, tasks = [], []
        for _ in range(runs):
            began_s = time.monotonic()
            self.cli("run", "--role", "ads", "--cpus", "0.1", "--", "true", who="alice")
            commands.append(time.monotonic() - began_s)
            mesos_actor.run(timed := Timed(), masters=self.masters, key_dir=self.top / "alice")
            tasks.append(timed.took_s)
        return statistics.median(commands), statistics.median(tasks)

    def measure(self, kind: str, runs: int) -> None:
        quiet = self.times_s(runs)
        commands: list[tuple[str, ...]]
        commands = [(sys.executable, __file__, "--flood-in", str(self.top), "--masters", self.masters, kind)]
        if kind == "execs":
            keys = ("--masters", self.masters, "--key-dir", str(self.top / "eve"))
            commands.append((*PROGRAM, "run", *keys, "--role", "lab", "--", "sleep", str(FLOOD_LIMIT_S)))
        processes = [subprocess.Popen(one, stderr=subprocess.DEVNULL) for one in commands]
        try:
            time.sleep(3)
            loaded = self.times_s(runs)
            assert all(one.poll() is None for one in processes), f"the flood of {kind} has ended early"
        finally:
            for one in processes:
                one.terminate()
                one.wait()
        cells = (f"{b:.3f} s ({b / a:.1f} times {a:.3f})" for a, b in zip(quiet, loaded, strict=True))
        print("{:10} run: {}   task alone: {}".format(kind, *cells), flush=True)
        time.sleep(2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("floods", nargs="*", default=FLOODS, help=", ".join(FLOODS))
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--flood-in", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--masters", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.floods) - set(FLOODS):
        parser.error(f"no flood is named {min(unknown)}")
    if options.flood_in:
        flood(options.floods[0], options.flood_in, options.masters)
        return
    with tempfile.TemporaryDirectory(dir=Path.home()) as top, (bench := Bench(Path(top))).start() as daemon:
        try:
            for name, role in (("alice", "ads"), ("eve", "lab")):
                bench.cli("access", "set", name, "--roles", role, "--users", ":agent")
            for kind in options.floods:
                bench.measure(kind, options.runs)
        finally:
            daemon.terminate()


if __name__ == "__main__":
    main()
