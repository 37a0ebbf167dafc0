"""Hosts that share nothing, on one Linux machine. Needs root, iproute2 and nftables.

A host has its own network, name, process ids, boot id, /etc/hosts, /run and disk. All hosts hang on one switch, where
number N is 10.77.0.N and fd77::N. The switch has a network of its own too, so the machine's is never touched. Each of
these namespaces lives as long as a pipe from this process, so nothing is left behind, however this process ends.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Literal, Self

MESOS_ACTOR = (sys.executable, "-m", "mesos_actor")
PATH = os.pathsep.join((str(Path(sys.executable).parent), "/usr/sbin", "/usr/bin", "/sbin", "/bin"))
_BOOT = """
hostname "$1"; cd "$2/$1"
mount --bind .boot_id /proc/sys/kernel/random/boot_id; mount --bind .hosts /etc/hosts
[ ! -e /etc/machine-id ] || mount --bind .machine-id /etc/machine-id
for place in /run /dev/shm; do mount -t tmpfs none $place; done
mount --rbind . "$2"
"""
_NAT = """
table ip nat {
  chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; }
  chain in { type filter hook forward priority 0; iifname eth0 ct state new drop; }
}
"""


def why_impossible() -> str:
    """Say what this machine lacks for separate hosts; empty if nothing."""
    if os.geteuid() != 0:
        return "separate hosts need root"
    if not all(shutil.which(program, path=PATH) for program in ("ip", "nft", "unshare", "nsenter")):
        return "separate hosts need: apt-get install iproute2 nftables util-linux"
    trial = ("unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "nft", "add", "table", "inet", "trial")
    refusal = subprocess.run(trial, env={"PATH": PATH}, capture_output=True, text=True, check=False).stderr.strip()
    return refusal and f"separate hosts need namespaces and nftables: {refusal}"


def wait_until(is_reached: Callable[[], object], what: str, limit_s: float = 60.0, pause_s: float = 0.2) -> None:
    """Raises TimeoutError."""
    until_s = time.monotonic() + limit_s
    while not is_reached():
        if time.monotonic() > until_s:
            raise TimeoutError(f"not within {limit_s:g} s: {what}")
        time.sleep(pause_s)


class _Namespaces:
    """A network namespace, and others of these `kinds`, in which the shell script `boot` has run."""

    def __init__(self, *kinds: str, boot: str = "", arguments: tuple[str, ...] = ()) -> None:
        script = f"{boot}\nip link set lo up; echo up; read -r _"  # as process 1, bash also reaps the orphans
        command = ("unshare", "--net", *kinds, "bash", "-ec", script, "-", *arguments)
        self._holder = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={"PATH": PATH}, start_new_session=True
        )
        self.pid = self._holder.pid
        assert self._holder.stdout is not None
        if self._holder.stdout.readline() != b"up\n":
            self.end()
            raise OSError(f"no namespaces for {arguments}; the cause is on standard error")

    def run(self, *command: str) -> None:
        self._feed("", *command)

    def _feed(self, text: str, *command: str) -> None:
        entering = ("nsenter", "-t", str(self.pid), "-n")
        subprocess.run((*entering, *command), input=text, text=True, env={"PATH": PATH}, check=True)

    def ip(self, *commands: str) -> None:
        self._feed("".join(f"{one}\n" for one in commands), "ip", "-batch", "-")

    def nft(self, rules: str) -> None:
        self._feed(f"{rules}\n", "nft", "-f", "-")

    def forward(self) -> None:
        self._feed("1", "sh", "-c", "cat >/proc/sys/net/ipv4/ip_forward")

    def end(self) -> None:
        self._holder.communicate()


class Host:
    """One host. Its `disk` is a directory here; on the host itself, that is `home`, where all commands start."""

    def __init__(self, network: Network, name: str, number: int, families: str, behind_nat: bool) -> None:
        self.name, self.number = name, number
        self.home, self.disk = network.directory, network.directory / name
        self.log = self.disk / "log"
        self._network, self._families, self._behind_nat = network, families, behind_nat
        # The same after each boot, or the neighbours would send to the old one for a while. Numbers may be used twice.
        self._hardware_address = f"02:00:00:00:{len(network.hosts):02x}:{number:02x}"
        self._running: list[_Namespaces] = []
        (self.disk / "tmp").mkdir(parents=True)
        self.log.touch()
        self.write(".machine-id", f"{uuid.uuid4().hex}\n")
        self.know()

    @property
    def ip(self) -> str:
        """The address that other hosts see."""
        return f"10.77.0.{self.number}" if "4" in self._families else f"fd77::{self.number}"

    def write(self, name: str, text: str) -> None:
        (self.disk / name).write_text(text)

    def know(self, *others: Host) -> None:
        """Write /etc/hosts as Debian's installer does, with the names of these hosts."""
        known = "".join(f"{one.ip} {one.name}\n" for one in others)
        self.write(".hosts", f"127.0.0.1 localhost\n::1 localhost\n127.0.1.1 {self.name}\n{known}")

    # -- power and network --------------------------------------------------------------------------------------------

    def switch_on(self) -> None:
        """Boot, with the disk as it was."""
        self.write(".boot_id", f"{uuid.uuid4()}\n")
        kinds = ("--uts", "--ipc", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
        self._running.append(own := _Namespaces(*kinds, boot=_BOOT, arguments=(self.name, str(self.home))))
        if self._behind_nat:
            self._running.append(router := _Namespaces())
            lan = f"192.168.{self.number}"
            router.ip(f"link add lan type veth peer eth0 netns {own.pid}", f"addr add {lan}.1/24 dev lan")
            router.ip("link set lan up")
            own.ip(f"addr add {lan}.2/24 dev eth0", "link set eth0 up", f"route add default via {lan}.1")
            router.forward()
            router.nft(_NAT)
        plug, edge, switch = f"to-{self.name}", self._running[-1], self._network.switch
        switch.ip(f"link add {plug} type veth peer eth0 netns {edge.pid}", f"link set {plug} master sw0 up")
        edge.ip(f"link set eth0 address {self._hardware_address} up", *self._addresses("add"))

    def switch_off(self) -> None:
        """Cut the power: no connection is closed, and no process gets a signal that it could handle."""
        if self._running:
            self._network.switch.ip(f"link del to-{self.name}")
        while self._running:
            self._running.pop().end()

    def _addresses(self, verb: str) -> list[str]:
        both = {"4": f"10.77.0.{self.number}/24 dev eth0", "6": f"fd77::{self.number}/64 dev eth0"}
        return [f"addr {verb} {both[family]}{' nodad' * (family + verb == '6add')}" for family in self._families]

    def renumber(self, number: int) -> None:
        """Take other addresses, as after a new lease. Behind NAT, the router does."""
        self._running[-1].ip(*self._addresses("del"))
        self.number = number
        self._running[-1].ip(*self._addresses("add"))

    def drop(self, chain: Literal["input", "output"], match: str = "") -> None:
        """Silently drop the packets to or from other hosts that match, such as `tcp dport != 5050`, until `heal`."""
        way = "iifname" if chain == "input" else "oifname"
        rules = f"type filter hook {chain} priority 0; {way} eth0 {match} drop;"
        self._running[0].nft(f"table inet faults {{ chain {chain} {{ {rules} }}; }}")

    def cut_from(self, *others: Host) -> None:
        """Drop all packets to and from these hosts, or without any, all hosts."""
        kind, listed = "ip" if "4" in self._families else "ip6", ", ".join(one.ip for one in others)
        self.drop("input", listed and f"{kind} saddr {{ {listed} }}")
        self.drop("output", listed and f"{kind} daddr {{ {listed} }}")

    def heal(self) -> None:
        self._running[0].nft("flush ruleset")

    def sleep(self) -> None:
        """Close the lid: no network, and all processes stand still."""
        self.cut_from()
        self.freeze()

    def freeze(self) -> None:
        """Let all processes stand still."""
        self._signal_all("STOP")

    def wake(self) -> None:
        """Open the lid. The network returns after the processes."""
        self._signal_all("CONT")
        self.heal()

    def _signal_all(self, name: str) -> None:
        """Not by `run`, whose `timeout` would be stopped too. The shell reaches only the processes of this host."""
        signalled = subprocess.run(self._inside("sh", "-c", f"kill -{name} -1"), capture_output=True, check=False)
        is_idle = b"No such process" in signalled.stderr
        if signalled.returncode and not is_idle:
            raise ChildProcessError(f"{self.name}: kill -{name}: {signalled.stderr.decode()}")

    # -- commands -----------------------------------------------------------------------------------------------------

    def _inside(self, *command: str) -> tuple[str, ...]:
        pid, home = self._running[0].pid, self.home
        entering = ("nsenter", "-t", str(pid), "-n", "-u", "-i", "-m", f"--pid=/proc/{pid}/ns/pid_for_children")
        own = {"PATH": PATH, "HOME": home, "TMPDIR": home / "tmp", "LANG": "C.UTF-8"}
        variables = [f"{name}={value}" for name, value in (own | self._network.variables).items()]
        return (*entering, "env", "-i", "-C", str(home), *variables, *command)

    def attempt(self, *command: str, limit_s: float = 60.0) -> subprocess.CompletedProcess[str]:
        """Run a command there to its end, or kill it after `limit_s`."""
        inside = self._inside("timeout", "--signal=KILL", str(limit_s), *command)
        return subprocess.run(inside, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    def run(self, *command: str, limit_s: float = 60.0) -> str:
        """Return a command's output. Raises ChildProcessError unless it succeeds."""
        ended = self.attempt(*command, limit_s=limit_s)
        if ended.returncode:
            raise ChildProcessError(f"{self.name}: {' '.join(command)}: status {ended.returncode}\n{ended.stderr}")
        return ended.stdout

    def cli(self, *arguments: str, limit_s: float = 60.0) -> str:
        return self.run(*MESOS_ACTOR, *arguments, limit_s=limit_s)

    def spawn(self, *command: str) -> None:
        """Start a command in the background. Its output is added to `log`."""
        with self.log.open("a") as log:
            inside = self._inside("setsid", "--fork", *command)
            subprocess.run(inside, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=True)


class Network:
    """The switch and its hosts. `variables` are set for all their commands. Leaving the block deletes all disks."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="hosts-"))
        self.directory.chmod(0o755)
        self.hosts: dict[str, Host] = {}
        self.variables: dict[str, str] = {}
        self.switch = _Namespaces()
        self.switch.ip("link add sw0 type bridge", "link set sw0 up")

    def add(self, name: str, number: int, families: str = "46", behind_nat: bool = False) -> Host:
        """Switch a new host on. `families` is 4, 6 or 46. Nobody can connect to a host behind NAT."""
        host = self.hosts[name] = Host(self, name, number, families, behind_nat)
        host.switch_on()
        return host

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for host in self.hosts.values():
            host.switch_off()
        self.switch.end()
        shutil.rmtree(self.directory)
