"""An upgrade of all hosts at once from 0.5.0 to the checkout, under a full queue (docs/operate/maintenance.md).

    python -m tests.release.upgrade [--base REVISION] [--cgroups]

Every host has an installation of its own. As with the Debian package, an upgrade replaces it at the same path, under
the processes that keep running. Three masters and two agents are upgraded, taken back, and upgraded again. One agent
is forgotten at first, and it and the clients of the other release must be refused without harm.

Users' commands of the previous release make all that must stay: running tasks, a queue, ended jobs with their files,
a cached image, an actor, a store with a volume and ports, and a team with keys and secrets.
Users' commands then check each of these.

With --cgroups the tasks are confined containers in the slow machine of scripts/vm: one master and one agent, upgraded
once. That takes about 45 minutes of one core.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

import psutil

from mesos_actor.runtime.local_processes import ClusterProcesses, LocalProcess, free_ports
from tests.cluster.real_cluster import LIMIT_S, until
from tests.release.building import ROOT, UV, build, output_of
from tests.release.upgrade.ended_jobs import ANN, EndedJobs
from tests.release.upgrade.host import PATIENCE_S, SMALL, Host
from tests.release.upgrade.image import CachedImage

BASE = "7cbd9934"
"""The previous release: its tag or commit."""
JOBS = ("service", "batch", "command", "sbatch", "step", "image")
QUEUED = [f"queued-{number}" for number in range(12)]
"""Batches that wait throughout, because the service leaves too few cpus on every host."""
POSTPONED = QUEUED[2]
"""Has a lower priority, so the order of the queue is not simply the order of submission."""
IN_IMAGE = QUEUED[-1]
COUNTER_MODULE = """
from pathlib import Path
from mesos_actor import Actor

class Counter(Actor):
    def add(self) -> tuple[int, str]:
        self.persist("count", count := self.persisted("count", 0) + 1)
        stat = Path("/proc/self/stat").read_text()
        return count, f"{stat.split()[0]}@{stat.rpartition(')')[2].split()[19]}"
"""
"""The actor names its process by pid and start time: in a namespace, its successor would have the same pid."""
SPAWN_COUNTER = """
import sys
from mesos_actor import Cluster
from counting import Counter

with Cluster(timeout_s=float(sys.argv[1])) as cluster:
    print(*cluster.spawn(Counter, name="counter", detached=True).ask("add").result())
"""
CALL_COUNTER = """
import sys
from mesos_actor import Cluster

with Cluster(timeout_s=float(sys.argv[1])) as cluster:
    print(*cluster.lookup("counter").options(retry=True).ask("add").result())
"""
YOUNG_CLIENT = """
import msgspec
from mesos_actor.protocol.messages.exec_sessions import ExecResult
from mesos_actor.runtime import client
from mesos_actor.transport import codec

frame = codec.Frame(codec.PROTOCOL_VERSION, "node", 1, 1, "", [codec.Envelope("to", "from", "", ExecResult("o", "s"))])
input("loaded\\n")
assert all(codec.read_frame(msgspec.msgpack.encode(frame)) == (frame, []) for _ in range(200))
"""
"""Like an `srun` that began just before the upgrade, it has not loaded all of its modules by then."""


def waiting(job: str) -> str:
    """A line of shell that waits, without forking, for `release`. `$0` makes its process easy to find."""
    return f"""exec sh -c 'cd "$MESOS_SANDBOX"; mkfifo go; echo begun; read x <go; cat last-word' waiting-{job}"""


def tell(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


class Site(ClusterProcesses):
    """The hosts, two users' laptops with one release each, and the work that must not notice the upgrade."""

    def __init__(self, directory: Path, releases: Path, *, has_cgroups: bool) -> None:
        super().__init__(directory)
        self.releases, self.has_cgroups = releases, has_cgroups
        self.ports = free_ports(1 if has_cgroups else 3)
        self.masters = {
            f"127.0.0.1:{port}": Host(self, releases, f"m{n}", "old") for n, port in enumerate(self.ports, 1)
        }
        self.agents = [Host(self, releases, name, "old") for name in (["a1"] if has_cgroups else ["a1", "a2"])]
        self.old, self.new = Host(self, releases, "old-laptop", "old"), Host(self, releases, "new-laptop", "new")
        self.m1 = next(iter(self.masters.values()))
        self.command = LocalProcess("command", directory, self.old.program, self.environment(), apart=True)
        self.count = 0
        self.actor_process = ""
        self.invitation = self.http_secret = ""
        self.step_output = releases / f"{directory.name}-step.out"
        """Not in `directory`, because each task has a /var/tmp of its own once there is a team."""
        self.ended_jobs = EndedJobs(directory)
        self.image = CachedImage()

    def environment(self) -> dict[str, str]:
        env = super().environment() | {"MESOS_ACTOR_MASTERS": ",".join(self.masters), "PYTHONPATH": ""}
        return env | {"MESOS_ACTOR_MASTER_MAX_MISSED_PINGS": "100"} if self.has_cgroups else env

    def has(self, pid: int) -> bool:
        """Also the tasks, which have another HOME."""
        try:
            return super().has(pid) or Path(f"/proc/{pid}/cwd").readlink().is_relative_to(self.directory)
        except OSError:
            return False

    # -- the operator -------------------------------------------------------------------------------------------------

    def form(self) -> None:
        self.m1.execute(*self.m1.program, "init")
        for port, master in zip(self.ports, self.masters.values(), strict=True):
            master.start(f'as = "master"\nport = {port}\nhttp = "on"', "--initialize")
        isolation = '"cgroups"\nconfine_all = true' if self.has_cgroups else '"process"'
        resources = "cpus:6;mem:1500" if self.has_cgroups else "cpus:4;mem:1500"  # a single host holds all the work
        for agent in self.agents:
            agent.start(f'as = "agent"\nhostname = "{agent.name}"\nresources = "{resources}"\nisolation = {isolation}')
        for host in (*self.masters.values(), *self.agents):
            assert host.daemon is not None
            host.daemon.wait_ready(PATIENCE_S)
        self.await_order()

    def await_order(self) -> None:
        """Wait until all masters have the whole registry, and all agents are back with their installed versions."""

        def is_in_order() -> bool:
            agents, masters = self.m1.rows("agents"), self.m1.rows("masters")  # only the first waits for a leader
            found = sorted((row["hostname"], row["state"], row["version"]) for row in agents)
            caught_up = [row for row in masters if row["state"] in ("leader", "follower") and row["lag"] == 0]
            return len(caught_up) == len(self.masters) and found == [(a.name, "active", a.version) for a in self.agents]

        until(is_in_order, "masters and agents are back", PATIENCE_S)

    def move_to(self, laptop: Host, release: str) -> None:
        """Install `release`, which is that of `laptop`, on all hosts. Of two agents, the second comes late."""
        first, *forgotten = self.agents
        for master in self.masters.values():
            master.stop()
        for host in (first, *self.masters.values()):
            host.install(release)

        for agent in forgotten:
            self.await_refusal(agent)
            agent.install(release)
        self.await_order()
        self.check_refused(self.new if laptop is self.old else self.old)
        self.check(laptop)
        tell(f"all hosts run {laptop.version}; the work goes on, and the other release is refused")

    def names_both_releases(self, text: str) -> bool:
        versions = f"({re.escape(self.old.version)}|{re.escape(self.new.version)})"
        return re.search(f"runs mesos-actor {versions} and .* runs (?!\\1){versions}, so they", text) is not None

    def await_refusal(self, agent: Host) -> None:
        log = self.directory / f"{agent.name}.log"
        size_bytes = log.stat().st_size
        until(lambda: self.names_both_releases(log.read_bytes()[size_bytes:].decode()), "it is refused", PATIENCE_S)

    def check_refused(self, laptop: Host) -> None:
        """Each command fails with the sentence, and has no effect."""
        for arguments in (["status"], ["submit", "--name", "refused", "--", "true"], ["run", "--", "true"]):
            error = laptop.fails(*arguments)
            assert self.names_both_releases(error), error
        assert "refused" not in [row["name"] for row in self.m1.rows("jobs")]

    def finish(self) -> None:
        self.m1.ok("finish-upgrade")
        self.m1.ok("status")
        self.check(self.new)
        tell("the upgrade is finished")

    # -- the users ----------------------------------------------------------------------------------------------------

    def start_work(self) -> None:
        old = self.old
        old.ok("quota", "set", "ads", "--limit", "cpus:3")
        old.ok("secret", "set", "token", given="hush")
        self.admit_people()
        self.ended_jobs.make(old)
        self.image.run_on_all(old, self.agents)
        tell("the first jobs have ended, and the image is pulled")

        service: dict[str, Any] = {
            "name": "service",
            "instances": 2,
            "cpus": 1.1,
            "mem": 32,
            "ports": 2,  # the lowest ones, which the store would take later if it chose anew
            "shell": waiting("service"),
        }
        if len(self.agents) > 1:
            service["constraints"] = ["hostname:UNIQUE"]
        service["health_check"] = {"shell": "true", "interval": "20s", "timeout": "60s"}
        self.service_file = json.dumps(service)
        old.ok("service", "apply", "-", given=self.service_file)
        old.ok("submit", "--name", "batch", "--instances", "3", "--max-running", "2", *SMALL, "--", waiting("batch"))
        # By default the task outlives its `run` by 11 minutes, and the checks take longer in the emulated machine.
        patience = ("--timeout", f"{LIMIT_S}s", "--failover-timeout", "2h")
        self.command.start("run", *patience, "--name", "command", *SMALL, "--", waiting("command"))
        in_image = ("--image", self.image.name, "--env", f"HOME={self.home}")  # `has` knows the task by this HOME
        old.ok("submit", "--name", "image", *in_image, *SMALL, "--", waiting("image"))
        old.slurm("sbatch", "-J", "sbatch", "--mem=200", "-o", "/dev/null", "--wrap", waiting("sbatch"))
        steps = f"srun sh -c {shlex.quote(waiting('step'))} && srun echo next step"
        nodes = f"-N{len(self.agents)}"
        old.slurm("sbatch", "-J", "step", nodes, "--mem=200", "-o", str(self.step_output), "--wrap", steps)
        count = 7 + len(self.agents)
        until(lambda: len(self.waiters()) == count, "all tasks have begun", PATIENCE_S)
        self.pids = self.waiters()
        (self.quota,) = old.rows("quota", "list")
        until(lambda: len(self.tasks()) == count, "all tasks are known to run", PATIENCE_S)
        self.containers = self.tasks()
        if self.has_cgroups:
            assert len({Path(f"/proc/{pid}/cgroup").read_text() for pid in self.pids}) == count
            assert len({Path(f"/proc/{pid}/ns/mnt").readlink() for pid in self.pids}) == count
        tell("the long tasks run")

        self.spawn_actor()
        self.fill_volume()
        self.fill_queue()
        tell("the actor and the store run, and the queue is full")

    def admit_people(self) -> None:
        """Ann joins a team and stores a secret, Bob keeps his invitation, and a program gets an HTTP secret."""
        old = self.old
        self.join(old, "ann", old.ok("invite", "user", "ann"))
        old.ok("access", "set", "@lab", "--members", "ann", "--roles", "lab", "--users", ":agent")
        old.ok("secret", "set", "password", *ANN, given="swordfish")
        self.invitation = old.ok("invite", "user", "bob", "--expires", "1d")
        self.http_secret = old.execute(*old.program, "init", "--http", "robot").strip()

    def join(self, laptop: Host, name: str, invitation: str) -> None:
        laptop.ok(*shlex.split(invitation)[1:], "--key-dir", f"{name}-keys")

    def check_keys(self, laptop: Host) -> None:
        """Ann has her secret and no more than her team's rights, and the program's HTTP secret is accepted."""
        read_secret = ("--secret", "password", *SMALL, "--", "cat $MESOS_ACTOR_SECRETS/password")
        assert laptop.ok("run", *ANN, *read_secret) == "swordfish"
        assert "may not use the role 'ads'" in laptop.fails("run", *ANN, "--role", "ads", "--", "true")

        headers = {"Authorization": f"Bearer {self.http_secret}"}
        request = urllib.request.Request(f"http://127.0.0.1:{self.ports[0]}/master/state-summary", headers=headers)
        with urllib.request.urlopen(request, timeout=PATIENCE_S) as answer:
            assert len(json.load(answer)["slaves"]) == len(self.agents)

    def spawn_actor(self) -> None:
        """The actor's module is then deleted, so only the cluster has the code for a restart."""
        module = self.directory / "counting.py"
        module.write_text(COUNTER_MODULE)
        self.actor_process = self.count_once(self.old, SPAWN_COUNTER)
        module.unlink()

    def count_once(self, laptop: Host, program: str = CALL_COUNTER) -> str:
        """Check that the actor goes on from its last count. Returns the actor's process."""
        count, process = laptop.execute(laptop.program[0], "-c", program, str(PATIENCE_S)).split()
        self.count += 1
        assert int(count) == self.count, f"the actor has counted to {count} instead of {self.count}"
        return process

    def restart_actor(self) -> None:
        """The new release restarts the actor with the code and the state that the old release has stored."""
        (task,) = self.new.rows("tasks", "actors-default")
        self.new.ok("kill", task["task_id"])
        until(lambda: self.count_once(self.new) != self.actor_process, "the actor has restarted", PATIENCE_S)

    def fill_volume(self) -> None:
        """Each start of this service adds random bytes to its volume. It prints its ports, and all files' checksums."""
        add_data = "head -c 2M /dev/urandom >$(mktemp -p data)"
        self.store = {
            "name": "store",
            "role": "data",
            "cpus": 0.1,
            "mem": 32,
            "volume": {"name": "data", "size": "16MiB"},
            "ports": ["client", "peer"],
            "shell": f"echo $PORT0 $PORT1 >&2; {add_data}; sha256sum data/*; exec sleep 99999",
        }
        self.old.ok("service", "apply", "-", "--wait", given=json.dumps(self.store))
        until(lambda: self.read_checksums(self.old), "the store has written its data", PATIENCE_S)
        self.checksums = self.read_checksums(self.old)
        self.store_ports = self.read_ports(self.old)
        assert len(self.store_ports) == 2, self.store_ports

    def read_ports(self, laptop: Host) -> list[int]:
        return [int(port) for port in laptop.ok("logs", "--stderr", "store.0").split()]

    def read_checksums(self, laptop: Host) -> set[str]:
        return set(laptop.ok("logs", "--stdout", "store.0").splitlines())

    def check_store(self) -> None:
        """The store has not been restarted so far. After an update and a restart, it has its data and its ports."""
        assert self.read_checksums(self.new) == self.checksums

        self.new.ok("service", "apply", "-", "--wait", given=json.dumps(self.store | {"mem": 48}))
        self.await_store()
        self.new.ok("service", "restart", "store", "--wait")
        self.await_store()

    def await_store(self) -> None:
        until(lambda: self.read_checksums(self.new) > self.checksums, "the store has found its data", PATIENCE_S)
        self.checksums = self.read_checksums(self.new)
        ports = self.read_ports(self.new)
        assert ports == self.store_ports, f"the store has the ports {ports} instead of {self.store_ports}"

    def fill_queue(self) -> None:
        special = {POSTPONED: ["--priority=-1"], IN_IMAGE: ["--image", self.image.name]}
        for name in QUEUED:
            self.old.ok(
                "submit", "--name", name, "--cpus", "3", *special.get(name, []), "--shell", "--", f"echo {name}"
            )

    def empty_queue(self) -> None:
        """Once there is room, each job that has waited runs once: by priority, and then in the order of submission."""
        self.new.ok("cancel", "service")
        self.new.ok("wait", *QUEUED)

        tasks = [row for row in self.new.rows("tasks") if row["framework_name"] in QUEUED]
        tasks.sort(key=lambda row: row["launched_us"])
        expected = [name for name in QUEUED if name != POSTPONED] + [POSTPONED]
        assert [row["framework_name"] for row in tasks] == expected, tasks
        assert self.new.ok("logs", "--stdout", IN_IMAGE) == f"{IN_IMAGE}\n"

    def waiters(self) -> dict[int, str]:
        """The pid and the job of each process that waits."""
        found = (one.info for one in psutil.process_iter(["pid", "cmdline"]))
        words = {one["pid"]: one["cmdline"][-1] for one in found if one["cmdline"] and self.has(one["pid"])}
        return {pid: word.removeprefix("waiting-") for pid, word in words.items() if word.startswith("waiting-")}

    def tasks(self) -> dict[str, str]:
        """The container and the job of each such task that the leader calls running."""
        rows = self.m1.rows("tasks", "--state", "RUNNING")
        return {row["container_id"]: row["framework_name"] for row in rows if row["framework_name"] in JOBS}

    def check(self, laptop: Host) -> None:
        """Nothing has been restarted or lost, and `laptop` can start work."""
        assert self.waiters() == self.pids, f"{self.waiters()} were {self.pids}"
        until(lambda: self.tasks() == self.containers, f"the leader knows {self.containers}", PATIENCE_S)
        assert not [row for row in self.m1.rows("tasks") if row["framework_name"] in QUEUED], "there is no room yet"
        self.check_keys(laptop)
        self.ended_jobs.check(laptop)
        self.image.run_on_all(laptop, self.agents)
        assert self.count_once(laptop) == self.actor_process, "the actor has another process"

    def release(self, laptop: Host, job: str) -> None:
        """Leave their last word in the containers of the job's running tasks, and let them end."""
        for row in laptop.rows("tasks", job, "--state", "RUNNING"):
            laptop.ok("exec", "--job", job, row["task_id"], "--", "sh", "-c", 'echo ended >"$MESOS_SANDBOX/last-word"')
        for pid in [pid for pid, its_job in self.waiters().items() if its_job == job]:
            Path(f"/proc/{pid}/cwd/go").write_text("\n")

    def end_work(self) -> None:
        """Read, enter, kill and finish the containers that the old release has started."""
        new = self.new
        (quota,) = new.rows("quota", "list")
        assert {key: quota[key] for key in self.quota} == self.quota  # a release may add keys
        assert new.ok("run", "--secret", "token", *SMALL, "--", "cat $MESOS_ACTOR_SECRETS/token") == "hush"
        assert "the file is unchanged" in new.ok("service", "apply", "-", "--dry-run", given=self.service_file)
        for copy in ("service.0", "service.1"):
            assert new.ok("logs", "--stdout", copy) == "begun\n"
            new.ok("kill", copy)
        for job in ("batch", "sbatch", "step", "image", "command"):
            self.release(new, job)
        until(lambda: not self.waiters().keys() & self.pids.keys(), "the old processes have ended", PATIENCE_S)
        successors = ["batch", "service", "service"]
        until(
            lambda: sorted(self.waiters().values()) == sorted(self.tasks().values()) == successors, "more", PATIENCE_S
        )
        self.release(new, "batch")
        new.ok("wait", "batch", "sbatch", "step", "image")
        assert new.ok("logs", "--stdout", "image") == "begun\nended\n"
        assert new.ok("logs", "--stdout", "batch").count("ended") == 3
        assert [row["state"] for row in new.rows("tasks", "batch")] == ["FINISHED"] * 3
        assert new.slurm("sacct", "-nXP", "--name=sbatch,step", "--format=State") == "COMPLETED\n" * 2
        lines = sorted(self.step_output.read_text().splitlines())
        assert lines == sorted(["begun", "ended", "next step"] * len(self.agents)), lines

        # `run` is a client of the old release, so it has ended. The output of its task is still there.
        assert not self.command.is_alive() and self.names_both_releases(self.command.tail()), self.command.tail()
        assert new.ok("logs", "--stdout", "command") == "begun\nended\n"
        tell("the tasks of the old release have ended")

        self.restart_actor()
        self.ended_jobs.rerun_sweep(new)
        self.join(new, "bob", self.invitation)
        new.ok("jobs", "--key-dir", "bob-keys")
        self.empty_queue()
        tell("the queue is empty")

        self.check_store()
        assert [log.name for log in self.directory.glob("*.log") if "Traceback" in log.read_text()] == []


def install_releases(directory: Path, base: str) -> None:
    """Make the environments `old` and `new`, each from its wheel."""
    for release, revision in (("old", base), ("new", "")):
        tell(f"building and installing {revision or 'the checkout'}")
        _, wheel = build(directory / f"{release}-dist", revision)
        output_of(*UV, "venv", "--python", sys.executable, directory / release)
        output_of(*UV, "pip", "install", "--compile-bytecode", "--python", directory / release, wheel)
        (directory / release / "version").write_text(wheel.name.split("-")[1])


def upgrade_under_young_client(site: Site) -> None:
    host = Host(site, site.releases, "young", "old")
    command = [host.program[0], "-I", "-c", YOUNG_CLIENT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        assert client.stdout is not None and client.stdout.readline() == b"loaded\n"
        host.install("new")
        client.communicate(b"\n")
    assert client.returncode == 0


def rehearse(releases: Path, *, has_cgroups: bool) -> None:
    """Raises AssertionError, and then leaves the cluster's directory."""
    site = Site(Path(tempfile.mkdtemp(prefix="upgrade-", dir="/var/tmp")), releases, has_cgroups=has_cgroups)
    try:
        upgrade_under_young_client(site)
        site.form()
        tell("the cluster is up")
        with site.image.serve():
            site.start_work()
        site.check(site.old)
        tell(f"{len(site.pids)} tasks and an actor run on {site.old.version}, in {site.directory}")
        site.m1.ok("registry", "export", "before-upgrade.json")
        site.move_to(site.new, "new")
        if not has_cgroups:
            site.move_to(site.old, "old")
            site.move_to(site.new, "new")
        site.finish()
        site.end_work()
    except BaseException:
        for host in (*site.masters.values(), *site.agents):
            print(f"--- {host.name}\n{host.daemon.tail() if host.daemon else ''}")
        raise
    finally:
        site.end()
    if not has_cgroups:  # the machine's files go with it
        shutil.rmtree(site.directory)
    kind = "containers with cgroups" if has_cgroups else "processes"
    kept = f"{len(QUEUED)} waiting jobs kept their order; {len(site.pids)} {kind} and an actor kept their pids"
    stayed = "ended jobs, their files, a cached image, a store's volume and ports, and all keys stayed"
    print(f"From {site.old.version} to {site.new.version}: {stayed}; {kept}.")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--base", default=BASE, metavar="REVISION", help=f"the release to start from ({BASE})")
    parser.add_argument("--cgroups", action="store_true", help="with real containers, in a virtual machine")
    parser.add_argument("--releases", type=Path, metavar="DIR", help="use the two environments that are there already")
    options = parser.parse_args()
    (ROOT / "build").mkdir(exist_ok=True)  # the virtual machine has a /var/tmp of its own
    with tempfile.TemporaryDirectory(prefix="releases-", dir=ROOT / "build") as temporary:
        releases = (options.releases or Path(temporary)).absolute()
        if not options.releases:
            install_releases(releases, options.base)
        if options.cgroups and not os.environ.get("MESOS_ACTOR_IN_VM"):
            inside = ["python", "-m", "tests.release.upgrade", "--cgroups", "--releases", str(releases)]
            return subprocess.call([ROOT / "scripts/vm", "--timeout", "7200", "--memory", "3072", "--", *inside])
        rehearse(releases, has_cgroups=options.cgroups)
    return 0


if __name__ == "__main__":
    sys.exit(main())
