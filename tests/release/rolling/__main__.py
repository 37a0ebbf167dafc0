"""An upgrade from the previous release to the checkout, one host at a time, under a member's work.

    python -m tests.release.rolling [--cgroups]

Three masters and three agents go there, back, and there again, and the leader is killed once. The upgrade is then
finished while one host still lags. If the release has a new key of job files (new_key.py), a job with that key must
wait for the finish and for that host. Needs root, etcd, and the previous release's commit in git.

With --cgroups the tasks are confined containers under user-mode Linux: one master and one agent, one way, and no image,
whose layers that kernel cannot mount. Under QEMU without KVM, this work had not all begun after 25 minutes.
"""

import argparse
import contextlib
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator, Sequence
from pathlib import Path

from mesos_actor.protocol.releases import THIS
from mesos_actor.runtime.local_processes import ClusterProcesses, free_ports
from mesos_actor.simulation.judge.record import NEVER, Record, Trouble, TroubleKind
from tests.cluster.real_cluster import until
from tests.release.building import ROOT, UV, build, output_of
from tests.release.rolling import new_key
from tests.release.rolling.host import PATIENCE_S, SMALL, Host
from tests.release.rolling.image import CachedImage
from tests.release.rolling.work import Work, pack_python
from tests.rig.premises import HOST_CPUS, describe_machine

CANNOT_RUN_HERE = 3
VM_LIMIT_S = 1_800
PREVIOUS_COMMIT = "3e9471179"
TRAINING = 'cat out/state || { echo "from $RIG_HOST" > out/state; echo begun; sleep infinity; }; echo "on $RIG_HOST"'
"""The first attempt saves a state and waits to be stopped. An attempt that finds the state prints it, and ends."""
WITH_CHECKPOINT = ("--checkpoint", "out", *SMALL, "--", TRAINING)
SERVICE = {"name": "newer", "cpus": 0.1, "mem": 64, "command": ["sleep", "infinity"]}


class Site(ClusterProcesses):
    """The hosts and their operator, who works on the first master's host. `member` is the home of Ann's laptops."""

    def __init__(self, directory: Path, member: ClusterProcesses, releases: Path, *, has_cgroups: bool) -> None:
        super().__init__(directory)
        self.has_cgroups = has_cgroups
        self.ports = free_ports(1 if has_cgroups else 3)
        self.masters = [Host(self, releases, f"m{index + 1}", "old") for index in range(len(self.ports))]
        self.agents = [Host(self, releases, f"a{index + 1}", "old") for index in range(len(self.ports))]
        self.by_address = {f"127.0.0.1:{port}": host for port, host in zip(self.ports, self.masters, strict=True)}
        self.operator = self.masters[0]
        self.old = Host(member, releases, "old", "old")
        self.new = Host(member, releases, "new", "new")
        self.record = Record(end_s=NEVER, epoch_s=time.time(), has_other_frameworks=True, has_teams=True)
        (directory / "shared").mkdir()
        self.trainings = 0
        self.work = Work(self.old, directory / "shared", self.record)

    def environment(self) -> dict[str, str]:
        env = super().environment() | {"MESOS_ACTOR_MASTERS": ",".join(self.by_address), "PYTHONPATH": ""}
        return env | {"MESOS_ACTOR_MASTER_MAX_MISSED_PINGS": "100"} if self.has_cgroups else env

    def say(self, text: str) -> None:
        print(f"{self.work.now_s():5.0f} s  {text}", flush=True)

    def form(self) -> None:
        self.operator.execute(*self.operator.program, "init")
        for port, master in zip(self.ports, self.masters, strict=True):
            master.start(f'as = "master"\nport = {port}', "--initialize")
        for index, agent in enumerate(self.agents):
            ports = f"[31{index}00-31{index}99]"  # the hosts share one network
            settings = (
                f'as = "agent"\nhostname = "{agent.name}"',
                f'resources = "cpus:{HOST_CPUS};mem:16GiB;disk:16GiB;ports:{ports}"',
                'isolation = "cgroups"\nconfine_all = true' if self.has_cgroups else 'isolation = "process"',
                f'[agent.env]\nRIG_HOST = "{agent.name}"',
            )
            agent.start("\n".join(settings))
            self.record.hosts.append(describe_machine(agent.name, 0))
        for host in (*self.masters, *self.agents):
            assert host.daemon is not None
            host.daemon.wait_ready(PATIENCE_S)

        self.operator.ok("access", "set", "@lab", "--members", "ann", "--roles", "lab", "--users", ":agent")
        self.old.ok(*shlex.split(self.operator.ok("invite", "user", "ann"))[1:])
        self.say(f"the cluster is up in {self.directory}")

    def _is_complete(self) -> bool:
        """Whether `hosts` and `masters` show every daemon at work, with the version that its host has."""
        shown = {row["hostname"]: row["version"] for row in self.operator.rows("hosts") if row["state"] == "active"}
        for row in self.operator.rows("masters"):
            if row["state"] in ("leader", "follower"):
                shown[self.by_address[row["master"]].name] = row["version"]
        return shown == {host.name: host.version for host in (*self.masters, *self.agents)}

    @contextlib.contextmanager
    def restarting(self, host: Host) -> Generator[None]:
        """Wait after the block until the host is back, and tell the judge for how long it was away."""
        start_s = self.work.now_s()
        yield
        until(self._is_complete, f"{host.name} is back", PATIENCE_S)
        kind, name = (TroubleKind.AWAY, host.name) if host in self.agents else (TroubleKind.LEADER, "")
        self.record.troubles.append(Trouble(kind, name, start_s, self.work.now_s()))

    @contextlib.contextmanager
    def training(self, first: Host) -> Generator[None]:
        """A task saves a checkpoint on this agent before the block. Afterwards, the next agent, if there is one, must
        get that checkpoint."""
        second = self.agents[(self.agents.index(first) + 1) % len(self.agents)]
        self.trainings += 1
        name = f"training-{self.trainings}"

        def submit(host: Host, *options: str) -> None:
            self.old.ok("submit", *options, "--name", name, "--constraint", f"hostname=={host.name}", *WITH_CHECKPOINT)

        submit(first)
        until(lambda: [row["state"] for row in self.old.rows("tasks", name)] == ["RUNNING"], "it runs", PATIENCE_S)
        until(lambda: self.old.ok("logs", "--stdout", name) == "begun\n", "the state is saved", PATIENCE_S)
        yield

        self.old.ok("cancel", name)
        submit(second, "--again", name)
        self.old.ok("wait", name)
        printed = self.old.ok("logs", "--stdout", name)
        assert printed == f"from {first.name}\non {second.name}\n", printed

    def move(self, hosts: Sequence[Host], release: str) -> None:
        for host in hosts:
            with self.training(host if host in self.agents else self.agents[0]), self.restarting(host):
                host.install(release)
            self.check_status()
            if host in self.agents:
                self.work.visit(host)
            self.work.check_alive()
            self.say(f"{host.name} runs {host.version}")

    def check_status(self) -> None:
        """`status` names exactly the daemons that lag."""
        daemons = self.by_address | {agent.name: agent for agent in self.agents}
        lagging = {name for name, host in daemons.items() if host.version == self.old.version}
        problems = json.loads(self.operator.attempt(*self.operator.command("status", "--json")).stdout)["problems"]
        text = " ".join(problem["text"] for problem in problems if problem["kind"] == "release-lags")
        named = {name for name in daemons if name in text}
        assert named == (set() if lagging == daemons.keys() else lagging), problems

    def kill_leader(self) -> None:
        (leader,) = (self.by_address[row["master"]] for row in self.operator.rows("masters") if row["leads"])
        assert leader.daemon is not None
        with self.restarting(leader):
            leader.daemon.kill()
            leader.daemon.start()
            leader.daemon.wait_ready(PATIENCE_S)
        self.say(f"the leader {leader.name} was killed")

    def check_new_client_refused(self) -> None:
        error = self.new.fails("jobs")
        assert f"install mesos-actor {THIS.previous} for the client" in error, error

    def check_new_key_refused(self) -> None:
        if not new_key.KEYS:
            return

        path = self.new.site.directory / "new-key.json"
        path.write_text(json.dumps(new_key.make_file()))
        attempts = [("apply", str(path))]
        if new_key.OPTIONS:
            attempts += [(verb, *new_key.OPTIONS, *SMALL, "--", new_key.LINE) for verb in ("submit", "run")]

        (key,) = new_key.KEYS
        for arguments in attempts:
            error = self.new.fails(*arguments)
            assert f"{key}: is new in mesos-actor {THIS}" in error and "finish-upgrade" in error, error
        self.say(f"the new key is refused: {error.strip()}")

    def go_there_and_back(self) -> None:
        self.move(self.masters[:2], "new")
        self.kill_leader()
        error = self.operator.fails("finish-upgrade")
        assert f"runs mesos-actor {THIS.previous}" in error, error
        self.move([*self.masters[2:], *self.agents], "new")
        self.work.apply(dict(SERVICE), self.new)  # the newer client may do all that the way back allows
        self.check_new_key_refused()
        self.move([*self.agents, *self.masters[::-1]], "old")
        assert [row["state"] for row in self.old.rows("tasks", "newer")] == ["RUNNING"]
        assert "infinity" in self.old.ok("show", "--definition", "newer")

    @contextlib.contextmanager
    def waiting_with_new_key(self, host: Host) -> Generator[None]:
        """A job with the new key waits for this agent, which the block upgrades. Its launcher is still the old one."""
        if not new_key.KEYS:
            self.say(f"{THIS} has no new key of job files, so no job has to wait for the upgrade")
            yield
            return

        self.new.ok("apply", "-", given=json.dumps(new_key.make_file(constraints=[f"hostname=={host.name}"])))
        reason = self.new.ok("why", new_key.NAME)
        assert f"mesos-actor>={THIS}" in reason, reason
        yield

        self.old.ok("wait", new_key.NAME)
        assert self.old.ok("logs", "--stdout", new_key.NAME) == "done\n"
        assert "1 finished" in self.old.ok("show", new_key.NAME)
        (key,) = new_key.KEYS
        assert key in self.new.ok("show", "--definition", new_key.NAME)
        assert f"install mesos-actor {THIS}" in self.old.fails("show", "--definition", new_key.NAME)
        self.say(f"the job with the new key has run on {host.name}")

    def finish(self) -> None:
        """Finish the upgrade before the last host has it."""
        last = self.agents[-1]
        self.check_new_key_refused()
        self.operator.ok("finish-upgrade")
        with self.waiting_with_new_key(last):
            self.move([last], "new")
        assert {row["release"] for row in self.old.rows("hosts")} == {str(THIS)}

    def check_no_way_back(self, host: Host) -> None:
        def read_files() -> dict[Path, int]:
            paths = (self.directory / host.name).rglob("*")
            return {path: path.lstat().st_ctime_ns for path in paths}

        host.stop()
        until(lambda: not self.launcher_pid(host.name), "the idle launcher exits", PATIENCE_S)
        before = read_files()
        ended = host.attempt(*self.old.program, "start", "--config", str(host.config))
        assert ended.returncode and f"install mesos-actor {THIS}" in ended.stderr, ended
        changes = read_files().items() ^ before.items()
        assert not changes, changes

    def play(self) -> None:
        image = CachedImage()
        self.form()
        older = self.old.installation.resolve()
        with contextlib.nullcontext() if self.has_cgroups else image.serve(pack_python(older)):
            options = {"python": f"{older}/bin/python"} if self.has_cgroups else {"container": {"image": image.name}}
            self.work.start([agent.name for agent in self.agents], "" if self.has_cgroups else image.name, options)
            self.check_new_client_refused()
            self.say("the work runs")
            if not self.has_cgroups:
                image.run(self.old, self.agents[0], image.name)
                self.go_there_and_back()
            self.move([*self.masters, *self.agents[:-1]], "new")
            self.finish()
            summary = self.work.end()
            self.say("the work has ended")
        if not self.has_cgroups:
            image.run_on_all(self.old, self.agents)

        verdict = self.work.judge(self.operator)
        self.check_no_way_back(self.agents[0])
        self.check_no_way_back(self.masters[0])
        logs = {log.stem: log.read_text() for log in self.directory.glob("*.log")}
        assert [name for name, text in logs.items() if "Traceback" in text] == []
        summary += f", {self.trainings} checkpoints, new key: {', '.join(new_key.KEYS) or 'none in this release'}"
        print(f"From {self.old.version} to {self.new.version} without a restart: {summary}; {verdict}")


def install_releases(directory: Path) -> None:
    """Make the environments `old` and `new`, from the wheels of the previous release and of the checkout."""
    for release, revision in (("old", PREVIOUS_COMMIT), ("new", "")):
        _, wheel = build(directory / f"{release}-dist", revision)
        environment = directory / release
        output_of(*UV, "venv", "--python", sys.executable, environment)
        output_of(*UV, "pip", "install", "--compile-bytecode", "-p", environment, wheel)
        (environment / "version").write_text(wheel.name.split("-")[1])


def rehearse(releases: Path, *, has_cgroups: bool) -> None:
    """Raises AssertionError, and then leaves the directories."""
    # A team's tasks have a /var/tmp of their own. So they see the hosts' installations, and not the laptops'.
    member = ClusterProcesses(Path(tempfile.mkdtemp(prefix="rolling-", dir="/var/tmp")))
    site = Site(Path(tempfile.mkdtemp(prefix="rolling-", dir="/var/cache")), member, releases, has_cgroups=has_cgroups)
    try:
        site.play()
    except BaseException:
        for log in (*site.directory.glob("*.log"), *member.directory.glob("*.err")):
            print(f"--- {log}\n{log.read_text()[-2_000:]}")
        raise
    finally:
        site.work.stop_file.touch()
        member.end()
        site.end()
    if not has_cgroups:  # the machine's files go with it
        shutil.rmtree(site.directory)
        shutil.rmtree(member.directory)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cgroups", action="store_true", help="with real containers, in a virtual machine")
    parser.add_argument("--releases", type=Path, default=None, metavar="DIR", help="has `old` and `new` already")
    options = parser.parse_args()
    new_key.check_keys()
    if not shutil.which("etcd") or (os.geteuid() and not options.cgroups):
        parser.exit(CANNOT_RUN_HERE, "needs root, and etcd: apt-get install etcd-server\n")

    if options.releases:
        releases = options.releases.absolute()
    else:
        releases = ROOT / "build/rolling-cgroups"
        if not options.cgroups:  # a team's tasks would not see the installations in a checkout under /tmp or /var/tmp
            releases = Path(tempfile.mkdtemp(prefix="rolling-releases-", dir="/var/cache"))
        shutil.rmtree(releases, ignore_errors=True)
        install_releases(releases)
    if options.cgroups and not os.environ.get("MESOS_ACTOR_IN_VM"):
        inside = ["python", "-m", "tests.release.rolling", "--cgroups", "--releases", str(releases)]
        # The interrupt prints the logs, which are gone when the machine ends.
        limit = ["timeout", "--signal", "INT", str(VM_LIMIT_S)]
        machine = ["--user-mode", "--timeout", str(VM_LIMIT_S + 300), "--memory", "4096"]
        return subprocess.call([ROOT / "scripts/vm", *machine, "--", *limit, *inside])
    rehearse(releases, has_cgroups=options.cgroups)
    if not options.releases:
        shutil.rmtree(releases)
    return 0


if __name__ == "__main__":
    sys.exit(main())
