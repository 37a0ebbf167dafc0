"""A made-up machine for a sample: namespaces in which one directory is /srv, and one installation is /srv/venv.

Stored data names paths, ports and its host. On this machine those are the same wherever and whenever a sample is made
or opened, and tell nothing about the real host. The machine has no network but its own loopback. Needs root.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from mesos_actor.runtime.local_processes import QUICK, Ended, LocalProcess
from tests.patience import PATIENCE_S

MASTER = "127.0.0.1:5050"
AGENTS = ("north", "spare")
"""The hosts that a sample has when it is stopped. Like `master`, each has /srv/etc/NAME.toml and /srv/work/NAME."""
PROGRAMS = Path(__file__).with_name("programs")
ENVIRONMENT = {
    "PATH": "/srv/bin:/srv/venv/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": "/srv/home",
    "LANG": "C.UTF-8",
    "TZ": "UTC",
    "TMPDIR": "/srv/tmp",
    "XDG_CACHE_HOME": "/srv/tmp",
    "XDG_RUNTIME_DIR": "/srv/tmp",
}
NAMESPACES = ("--net", "--mount", "--uts", "--ipc")

# A daemon stores what identifies its host, and its launcher trusts process ids for as long as the boot id is the same.
# Process 1 lasts until its input is closed, and takes all others with it. With SIGCHLD ignored, it leaves no zombies.
BOOT = """
mount --rbind "$2" "$1/venv"
mount --rbind "$1" /srv
mount -t tmpfs tmpfs /dev/shm
for mark in /etc/machine-id /var/lib/dbus/machine-id /var/lib/cloud/data/instance-id /sys/class/dmi/id/product_uuid; do
    if [ -e $mark ]; then mount --bind /dev/null $mark; fi
done
mount -t tmpfs tmpfs /sys/class/net
cat /proc/sys/kernel/random/uuid > /srv/tmp/boot_id
mount --bind /srv/tmp/boot_id /proc/sys/kernel/random/boot_id
echo localhost > /proc/sys/kernel/hostname
ip link set lo up
echo up
exec env --ignore-signal=CHLD cat
"""
COMMAND = """#!/bin/sh
exec /srv/venv/bin/python -m mesos_actor "$@"
"""
"""The installed command names its interpreter by the real path, which jobs would then store."""


def obstacle() -> str:
    """Why this host cannot make a machine; empty if it can."""
    if os.geteuid() != 0 or not all(map(shutil.which, ("unshare", "nsenter", "ip"))):
        return "a sample's machine needs root, unshare, nsenter and ip"
    if subprocess.run(["unshare", *NAMESPACES, "--pid", "--fork", "--mount-proc", "true"], check=False).returncode:
        return "a sample's machine needs namespaces"
    return ""


class Machine:
    """Runs commands and daemons on a machine that `booted` has made. `directory` is its /srv, as seen from outside."""

    def __init__(self, directory: Path, pid: int) -> None:
        self.directory = directory
        self.home = directory / "home"
        self.processes: list[LocalProcess] = []
        processes = f"--pid=/proc/{pid}/ns/pid_for_children"
        self._enter = ("nsenter", f"--target={pid}", *NAMESPACES, processes, "env", "--chdir=/srv/home")

    def attempt(self, line: str, *, user: str = "operator", stdin: str = "") -> Ended:
        """Run a line of shell in /srv/home, with the keys in /srv/keys/USER."""
        env = ENVIRONMENT | {"MESOS_ACTOR_MASTERS": MASTER, "MESOS_ACTOR_KEY_DIR": f"/srv/keys/{user}"}
        command = [*self._enter, "sh", "-ec", line]
        ran = subprocess.run(
            command, env=env, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S, check=False
        )
        return Ended(ran.returncode, ran.stdout, ran.stderr)

    def shell(self, line: str, *, user: str = "operator", stdin: str = "") -> str:
        """The output of a line of shell that must end well."""
        ended = self.attempt(line, user=user, stdin=stdin)
        assert ended.status == 0, f"{line}: {ended}"
        return ended.out

    def cli(self, arguments: str, *, user: str = "operator", stdin: str = "") -> str:
        """The output of `mesos-actor ARGUMENTS`, which must end well."""
        return self.shell(f"mesos-actor {arguments}", user=user, stdin=stdin)

    def json(self, arguments: str, *, user: str = "operator") -> Any:
        """The answer to `mesos-actor ARGUMENTS --json`. Any exit status is fine: `status` tells problems by it."""
        ended = self.attempt(f"mesos-actor {arguments} --json", user=user)
        assert ended.out, f"{arguments}: {ended}"
        return json.loads(ended.out)

    def spawn(self, name: str, command: Sequence[str]) -> LocalProcess:
        """Start a program in the background, with its output in logs/NAME.log. Signals do not reach the program."""
        process = LocalProcess(
            name, self.directory / "logs", [*self._enter, *command], ENVIRONMENT | QUICK, limit_s=PATIENCE_S
        )
        process.start()
        self.processes.append(process)
        return process

    def launch(self, name: str, *options: str, through: Sequence[str] = ()) -> LocalProcess:
        """Start the master or an agent, and do not wait for it. `through` is a program that runs it, such as strace."""
        start = shlex.split(f"mesos-actor start --config /srv/etc/{name}.toml --ready-file /srv/logs/{name}.ready")
        return self.spawn(name, [*through, *start, *options])

    def start(self, *names: str, options: Sequence[str] = ()) -> None:
        """Start daemons, and wait until they are ready. An unpacked directory needs `--moved` at its first start."""
        for daemon in [self.launch(name, *options) for name in names]:
            daemon.wait_ready()

    def stop(self, *names: str) -> None:
        """End daemons with their tasks, one after the other."""
        for name in names:
            self.cli(f"stop --config /srv/etc/{name}.toml")


@contextmanager
def booted(directory: Path, installation: Path = Path(sys.prefix)) -> Iterator[Machine]:
    """A machine with the mesos-actor of the virtual environment `installation`. Leaving it kills all its processes."""
    for name in ("bin", "home", "logs", "tmp", "venv"):
        (directory / name).mkdir(parents=True, exist_ok=True)
    (directory / "tmp").chmod(0o700)
    (directory / "bin/mesos-actor").write_text(COMMAND)
    (directory / "bin/mesos-actor").chmod(0o755)
    shutil.copytree(PROGRAMS, directory / "programs", dirs_exist_ok=True, ignore=shutil.ignore_patterns("__pycache__"))

    unshare = ["unshare", *NAMESPACES, "--pid", "--fork", "--kill-child", "--mount-proc"]
    boot = [*unshare, "sh", "-ec", BOOT, "sh", directory, installation]
    with subprocess.Popen(boot, env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as init:
        assert init.stdout.readline() == "up\n", "the machine has not booted"
        machine = Machine(directory, init.pid)
        try:
            yield machine
        finally:
            init.stdin.close()
            for process in machine.processes:
                process.ended()
