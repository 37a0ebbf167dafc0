"""A member's work, which must not notice the upgrade. Her laptop keeps the older release throughout."""

import json
import shutil
import sys
import sysconfig
import time
import tomllib
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import msgspec

from mesos_actor.runtime.local_processes import LocalProcess
from mesos_actor.simulation.judge.files import ServiceFile, read_file
from mesos_actor.simulation.judge.record import JobRequest, JobTrace, Record, Version
from tests.cluster.real_cluster import LIMIT_S, until
from tests.isolation.images.image_files import archive, member
from tests.release.building import ROOT
from tests.release.rolling.host import PATIENCE_S, SMALL, Host
from tests.release.rolling.image import find_libraries
from tests.rig.checks import check_promises
from tests.rig.ledger import HistoryRow, add_history, add_launches, read_ledger
from tests.rig.nodes import PROGRAMS
from tests.rig.work.job_files import make_batch

NOT_FOR_WORKERS = {"test", "site-packages", "dist-packages", "pip", "pygments", "rich", "simulation", "idlelib"}
WRITE_PAUSE_S = 0.2


def pack_python(environment: Path) -> bytes:
    """Return an image's layer with this machine's Python, and with the packages of `environment`."""
    python = Path(sys.executable).resolve()
    library = Path(sysconfig.get_path("stdlib"))
    (packages,) = environment.glob("lib/*/site-packages")
    files = {"bin/python3": python} | find_libraries(python, *library.glob("lib-dynload/*.so"), *packages.rglob("*.so"))
    for folder in (library, packages):
        for path in folder.rglob("*"):
            name = path.relative_to(folder)
            if path.is_file() and path.suffix != ".a" and NOT_FOR_WORKERS.isdisjoint(name.parts):
                files[str(library.relative_to("/") / name)] = path

    # Python uses a compiled file only while its source keeps its time.
    entries = (member(name, path.read_bytes(), mode=0o755, mtime=path.stat().st_mtime) for name, path in files.items())
    return archive(*entries)


class Work:
    """The tasks of job files write to a ledger in `shared`, as they do in tests/rig."""

    def __init__(self, laptop: Host, shared: Path, record: Record) -> None:
        self.laptop = laptop
        self.shared = shared
        self.record = record
        self.ledger = shared / "ledger"
        self.stop_file = shared / "stop"
        self.programs: dict[str, LocalProcess] = {}

    def now_s(self) -> float:
        return time.time() - self.record.epoch_s

    def apply(self, file: dict[str, Any], laptop: Host | None = None) -> None:
        """Submit a job file, and tell the judge of the job."""
        for shape in file.get("task", [file]):
            shape["command"] = ["python3", "-IS", str(self.shared / "witness.py"), str(self.ledger), *shape["command"]]
        file["role"] = "lab"
        version = Version(sent_s=self.now_s(), file=read_file(file))
        (laptop or self.laptop).ok("apply", "-", given=json.dumps(file))
        version.done_s = self.now_s()
        self.record.jobs.append(JobTrace(user="ann", versions=[version]))

    def _spawn(self, name: str, *command: str) -> None:
        home = self.laptop.site
        self.programs[name] = LocalProcess(name, home.directory, command, home.environment(), apart=True)
        self.programs[name].start()

    def start(self, hosts: Sequence[str], image: str, worker_options: dict[str, Any]) -> None:
        laptop = self.laptop
        shutil.copy(PROGRAMS / "witness.py", self.shared)
        self._start_gang()

        shutil.copytree(Path(__file__).with_name("laptop"), laptop.site.directory / "laptop")
        arguments = (str(PATIENCE_S), str(self.stop_file), json.dumps(worker_options), *hosts)
        self._spawn("program", laptop.program[0], "-m", "laptop", *arguments)
        line = 'cd "$MESOS_SANDBOX"; mkfifo go; echo begun; cat go'
        in_image = ("--image", image) if image else ()
        self._spawn("run", *laptop.command("run", "--name", "waiting", *in_image, *SMALL, "--", line))

        store = tomllib.loads((ROOT / "examples/etcd/etcd.toml").read_text())
        self.apply(store | {"instances": len(hosts), "min_instances": len(hosts) - 1})
        until(lambda: len(laptop.rows("endpoints", "etcd")) == len(hosts), "the store is ready", PATIENCE_S)
        addresses = [row.split()[0] for row in laptop.ok("endpoints", "etcd").splitlines()[1:]]
        writer = (sys.executable, str(PROGRAMS / "writer.py"))
        self._spawn("writer", *writer, "etcd", str(self.stop_file), str(WRITE_PAUSE_S), *addresses)

        self.sweeps = ThreadPoolExecutor(1).submit(self._run_sweeps)
        self._await(self.programs["run"].out, "the waiting command has begun")

    def _start_gang(self) -> None:
        """The ranks must start within seconds of each other. A virtual machine with one busy core cannot do that while
        it starts ten other containers, so the gang goes first."""
        line = f"until [ -e {self.stop_file} ]; do sleep 2; done"
        self.apply(make_batch("gang", line, instances=3, gang=True, cpus=0.1, mem=64, time_limit="3h"))
        until(self.ledger.exists, "a rank has started", PATIENCE_S)
        until(lambda: self.ledger.read_text().count(" start ") == 3, "all ranks have started", PATIENCE_S)

    def _run_sweeps(self) -> int:
        count = 0
        while not self.stop_file.exists():
            count += 1
            name = f"sweep-{count}"
            keys = {"instances": 6, "max_running": 3, "cpus": 0.1, "mem": 64, "time_limit": "1h"}
            self.apply(make_batch(name, f"sleep {LIMIT_S / 20}; echo result $MESOS_ACTOR_INDEX", **keys))
            self.laptop.ok("wait", name)
            assert self.laptop.ok("logs", "--stdout", f"{name}.4") == "result 4\n"
        return count

    def check_alive(self) -> None:
        """Raises AssertionError if any of the work has ended."""
        for program in self.programs.values():
            assert program.is_alive(), f"{program.name} has ended: {program.tail()}"
        if self.sweeps.done():
            self.sweeps.result()

    def _await(self, condition: Callable[[], object], what: str) -> None:
        until(
            lambda: condition() or not all(program.is_alive() for program in self.programs.values()), what, PATIENCE_S
        )
        self.check_alive()

    def visit(self, agent: Host) -> None:
        """Let the waiting program start new workers on this host."""
        draft = self.laptop.site.directory / agent.name
        draft.write_text(agent.version)
        request = draft.replace(draft.with_suffix(".visit"))
        self._await(lambda: not request.exists(), f"workers start on {agent.name}")

    def end(self) -> str:
        """End all work, check its results, and return a summary."""
        self.check_alive()
        self.stop_file.touch()
        (pipe,) = self.shared.parent.glob("*/agent/sandboxes/**/go")
        pipe.write_text("ended\n")
        for program in self.programs.values():
            ended = program.ended(PATIENCE_S)
            assert ended.status == 0, ended
        assert self.programs["run"].out() == "begun\nended\n"
        report = json.loads(self.programs["writer"].out())
        assert not report["lost"], report
        sweeps = self.sweeps.result()
        self.laptop.ok("wait", "gang")

        for job in self.record.jobs:
            if isinstance(job.file, ServiceFile):
                sent_s = self.now_s()
                self.laptop.ok("cancel", job.name)
                job.requests.append(JobRequest(sent_s=sent_s, done_s=self.now_s(), verb="cancel"))
        return f"{sweeps} sweeps, {report['writes']} writes to a store, {self.programs['program'].out().strip()}"

    def judge(self, operator: Host) -> str:
        """Check the ledger against the promises, and that no instance has started twice. Returns the judge's words."""
        record = self.record
        rows = {row["name"]: row for row in operator.rows("jobs", "--all")}
        for job in record.jobs:
            row = rows[job.name]
            job.ids = [row["framework_id"]]
            job.ended_s = row["ended_us"] / 1e6 - record.epoch_s
            job.outcome = row["outcome"]

        record.end_s = self.now_s()
        record.processes = read_ledger(self.ledger.read_text().splitlines(), record)
        starts = Counter((process.job_id, process.index) for process in record.processes)
        assert set(starts.values()) == {1}, starts.most_common(5)
        history = msgspec.convert(operator.rows("history", "--limit", "0"), list[HistoryRow])
        add_history(record, history, {})
        add_launches(record, history)
        claims = check_promises(record)
        assert all(claim.holds for claim in claims), "\n".join(claim.text for claim in claims)
        return claims[0].text
