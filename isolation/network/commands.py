"""Configures the network by running `ip`, `tc` (iproute2), `nft` (nftables) and `conntrack`, without a shell.

Netlink is not used directly: importing pyroute2 takes 130 ms and 24 MiB, more than all other isolation code, and it
lacks nftables maps, dnat and fib. Calls block; use them only from a thread.
"""

import fcntl
import json
import os
import re
import shutil
import socket
import struct
import subprocess
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from mesos_actor.isolation.network.plan import INSIDE, NetworkPlan, overlap
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.validation.network import is_loopback

PROGRAMS = ("ip", "nft")
"""The programs that the bridge network needs on the host."""
SEARCHED_TOO = "/usr/sbin:/sbin"
"""The usual location of the programs, which may be missing from a service's PATH."""
PATIENCE_S = 60.0
"""Timeout of one command. Commands take milliseconds, except when the kernel must first load modules."""
MAX_OUTPUT = 1 << 20
"""The most of a program's standard output that is kept."""
DEFAULT_MTU = 1_500
"""The MTU of a link unless the host's uplink has another."""
MAX_MTU = 65_535
"""The highest MTU that a container's link gets."""
_SIOCGIFMTU = 0x8921
_MTU_REQUEST = struct.Struct("16si20x")
MAX_SAID = 500
"""Maximum characters of error output to report."""
NAMESPACES = "run/netns"
"""The directory in which `ip netns` keeps namespaces (ip-netns(8))."""
NAMESPACES_MODE = 0o711
"""The mode of the directory of network namespaces, with which no task can read and lock it."""


class NetworkError(MesosActorError):
    """The error raised when a network command or the kernel rejects an operation. The message gives the operation and
    the fix.
    """


class Ran(msgspec.Struct, frozen=True):
    """The result of running a network program: its exit status and its output."""

    status: int
    out: str = ""
    err: str = ""


class Connection(NamedTuple):
    """An entry of the kernel's connection tracker."""

    source: str
    destination: str
    reply_source: str
    """The destination after address translation."""
    udp_port: int = 0
    """The destination port before address translation; 0 for other protocols."""
    is_closed: bool = False
    tcp_port: int = 0
    """The destination port of a TCP connection before address translation; 0 for other protocols."""


_CONNECTION = re.compile(
    r"(\w+) .*?( TIME_WAIT| CLOSE)? src=(\S+) dst=(\S+) (?:sport=\d+ dport=(\d+))?.*?src=(\S+)"
).match

type Run = Callable[[Sequence[str], str], Ran]


def _environment() -> dict[str, str]:
    return {"PATH": f"{os.environ.get('PATH', os.defpath)}:{SEARCHED_TOO}", "LC_ALL": "C"}


def run_program(argv: Sequence[str], told: str) -> Ran:
    """Run `argv` with `told` as standard input. Raises NetworkError if it cannot start or times out."""
    try:
        done = subprocess.run(
            argv,
            input=told,
            capture_output=True,
            encoding="utf-8",
            errors="replace",  # names of links may hold any bytes
            check=False,
            timeout=PATIENCE_S,
            env=_environment(),
        )
    except subprocess.TimeoutExpired:
        raise NetworkError(f"`{' '.join(argv)}` did not end within {PATIENCE_S:g} s") from None
    except OSError as error:
        raise NetworkError(f"cannot start `{argv[0]}`: {error.strerror}") from None
    return Ran(done.returncode, done.stdout[:MAX_OUTPUT], done.stderr)


class NetworkHost:
    """Reads and changes this host's network configuration, by running programs such as `ip` and `nft`. Tests use `run`
    to fake the programs and `root` to relocate /proc and /run.
    """

    def __init__(self, run: Run = run_program, root: Path = Path("/"), path: str | None = None) -> None:
        self._run = run
        self._root = root
        self._path = f"{os.environ.get('PATH', os.defpath) if path is None else path}:{SEARCHED_TOO}"

    def missing(self) -> list[str]:
        """The required programs that are not installed."""
        return [name for name in PROGRAMS if not self.has_program(name)]

    def has_program(self, name: str) -> bool:
        return shutil.which(name, path=self._path) is not None

    def output_of(self, *argv: str) -> str:
        """Run a program that changes nothing, and return what it prints. Raises NetworkError."""
        ran = self._run(argv, "")
        if ran.status:
            raise NetworkError(f"`{' '.join(argv)}` has failed: {ran.err[:MAX_SAID].strip()}")
        return ran.out

    def has_ipv6(self) -> bool:
        return (self._root / "proc/sys/net/ipv6").exists()

    def has_link(self, name: str) -> bool:
        """Whether the link exists. Queries the kernel, because /sys may belong to another network namespace."""
        try:
            return socket.if_nametoindex(name) > 0
        except OSError:
            return False

    def has_rules(self, plan: NetworkPlan) -> bool:
        """Whether the agent's table exists and has not been flushed. Raises NetworkError."""
        return " drop" in self._run(["nft", "list", "chain", "ip", plan.table, "guard"], "").out

    def namespace_path(self, name: str) -> str:
        return str(self._root / NAMESPACES / name)

    def namespaces(self, prefix: str) -> list[str]:
        """The network namespaces whose names start with `prefix`."""
        try:
            return sorted(path.name for path in (self._root / NAMESPACES).iterdir() if path.name.startswith(prefix))
        except FileNotFoundError:
            return []

    def text(self, path: str) -> str:
        """Read a small file; empty if it does not exist."""
        try:
            with (self._root / path.lstrip("/")).open("rb") as file:
                return file.read(1 << 16).decode(errors="replace")
        except OSError:
            return ""

    # -- changes ------------------------------------------------------------------------------------------------------

    def make_bridge(self, plan: NetworkPlan) -> bool:
        """Create the agent's bridge. Returns whether IP forwarding had to be enabled. Raises NetworkError."""
        if other := overlap(plan.subnet, self._routes(), plan.prefix):
            raise NetworkError(
                f"container_subnet: {plan.subnet} overlaps with the route {other} of this host: start the agent with "
                "another --container-subnet"
            )
        self._batch(plan.bridge_lines(), "", "make the agent's bridge")
        self._route_loopback(plan.bridge)
        forwards = self.text("proc/sys/net/ipv4/ip_forward").strip() == "1"
        if not forwards:
            self._set("proc/sys/net/ipv4/ip_forward", "1")
        return not forwards

    def _route_loopback(self, link: str) -> None:
        """Make published ports reachable on 127.0.0.1. The rules block containers from other loopback services."""
        self._set(f"proc/sys/net/ipv4/conf/{link}/route_localnet", "1")

    def attach(self, plan: NetworkPlan, number: int, is_routed: bool = False) -> None:
        """Create a namespace and a veth pair that connects it to the bridge, or to the host. Raises NetworkError,
        OSError."""
        name = plan.link(number)
        if is_routed:
            # `ip netns add` waits for a lock on this directory, which any task that can read it could hold.
            (directory := self._root / NAMESPACES).mkdir(NAMESPACES_MODE, exist_ok=True)
            directory.chmod(NAMESPACES_MODE)
        self._do(["ip", "netns", "add", name], "", "make a network namespace")
        bridged = plan.cable_lines(number), plan.inside_lines(number)
        outside, inside = plan.routed_lines(number) if is_routed else bridged
        mtu = self._uplink_mtu(plan)
        if mtu != DEFAULT_MTU:  # the bridge follows its links
            outside.append(f"link set dev {name} mtu {mtu}")
            inside.append(f"link set dev {INSIDE} mtu {mtu}")
        self._batch(outside, "", "connect the container with the bridge")
        self._batch(inside, name, "give the container its address")
        if is_routed:
            self._route_loopback(name)
            if plan.ipv6:  # any user can send to a multicast group from a forged address, even without one of its own
                self._set(f"proc/sys/net/ipv6/conf/{name}/disable_ipv6", "1")

    def _uplink_mtu(self, plan: NetworkPlan) -> int:
        """The lowest MTU of the links that have the host's default route or its address in the cluster."""
        links = {link for destination, link in self._routes() if destination in ("default", plan.cluster_address)}
        return min(map(self.mtu_of, links - {"", "lo"}), default=DEFAULT_MTU)

    def mtu_of(self, link: str) -> int:
        """Return a link's MTU. Queries the kernel, because /sys may belong to another network namespace. Raises
        NetworkError.
        """
        with socket.socket(type=socket.SOCK_DGRAM) as control:
            try:
                answer = fcntl.ioctl(control, _SIOCGIFMTU, _MTU_REQUEST.pack(link.encode(), 0))
            except OSError as error:
                raise NetworkError(f"cannot read the MTU of {link}: {error.strerror}") from None
        return min(int(_MTU_REQUEST.unpack(answer)[1]), MAX_MTU)

    def shape(self, plan: NetworkPlan, number: int, kilobits: int) -> None:
        """Limit both directions of a link from `attach`. Raises NetworkError."""
        name = plan.link(number)
        for within, link in (((), name), (("-netns", name), INSIDE)):
            self._do(["tc", *within, "-batch", "-"], f"{plan.shaping_line(link, kilobits)}\n", "limit the bandwidth")

    def join(self, plan: NetworkPlan, numbers: Sequence[int]) -> None:
        """Connect the links from `attach` that still exist to a new bridge. Raises NetworkError."""
        there = [number for number in numbers if self.has_link(plan.link(number))]
        if there:
            self._batch(plan.joining_lines(there), "", "connect the containers with the bridge")

    def detach(self, plan: NetworkPlan, number: int) -> None:
        """Remove the namespace and veth pair, if they exist. Raises NetworkError."""
        name = plan.link(number)
        self.remove_link(name)
        if Path(self.namespace_path(name)).exists():
            self._do(["ip", "netns", "delete", name], "", "remove a network namespace")

    def remove_link(self, name: str) -> None:
        """Remove a network link. Raises NetworkError."""
        if self.has_link(name):
            ran = self._run(["ip", "link", "delete", "dev", name], "")
            if ran.status and self.has_link(name):  # the link may have disappeared with its veth peer
                raise NetworkError(_refusal("remove a network link", ["ip", "link", "delete", "dev", name], ran))

    def apply(self, rules: str) -> None:
        """Apply `rules` in one nftables transaction. Raises NetworkError."""
        self._do(["nft", "-f", "-"], rules, "publish ports")

    # -- tracked connections ------------------------------------------------------------------------------------------

    def connections(self) -> Iterator[Connection]:
        """The tracked IPv4 connections, read one by one because there may be millions. Raises NetworkError."""
        argv = ["conntrack", "-L", "-f", "ipv4"]
        try:
            with subprocess.Popen(
                argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=_environment(), errors="replace"
            ) as process:
                for line in process.stdout or ():
                    if found := _CONNECTION(line):
                        udp_port, tcp_port = (int(found[5]) if found[1] == kind else 0 for kind in ("udp", "tcp"))
                        yield Connection(found[3], found[4], found[6], udp_port, bool(found[2]), tcp_port)
                said = process.stderr.read(MAX_SAID) if process.stderr else ""  # it writes one line, at the end
        except OSError as error:
            raise NetworkError(f"cannot start `conntrack`: {error.strerror}") from None
        if process.returncode:
            raise NetworkError(_refusal("list the tracked connections", argv, Ran(process.returncode, said)))

    def forget_connections(self, selection: Sequence[str]) -> None:
        """Delete the entries that these arguments of `conntrack -D` select. Raises NetworkError."""
        ran = self._run(argv := ["conntrack", "-D", *selection], "")
        # It also fails if the entries have expired meanwhile.
        if ran.status and "have been deleted" not in ran.err and "doesn't exist" not in ran.err:
            raise NetworkError(_refusal("delete tracked connections", argv, ran))

    def is_local(self, address: str) -> bool:
        """Whether this host has the IPv4 address. Sends nothing."""
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            return not probe.connect_ex((address, 1)) and (probe.getsockname()[0] == address or is_loopback(address))

    # -- running commands ---------------------------------------------------------------------------------------------

    def _routes(self) -> list[tuple[str, str]]:
        said = self._do(["ip", "-json", "-4", "route", "show", "table", "all"], "", "read this host's routes")
        try:
            routes = json.loads(said or "[]")
            return [(str(route.get("dst", "")), str(route.get("dev", ""))) for route in routes]
        except ValueError, AttributeError, TypeError:
            raise NetworkError("`ip -json route` says nothing that is JSON: install iproute2 4.13 or newer") from None

    def _batch(self, lines: Sequence[str], namespace: str, what: str) -> None:
        within = ["-netns", namespace] if namespace else []
        self._do(["ip", *within, "-batch", "-"], "".join(f"{line}\n" for line in lines), what)

    def _do(self, argv: Sequence[str], told: str, what: str) -> str:
        ran = self._run(argv, told)
        if ran.status != 0:
            raise NetworkError(_refusal(what, argv, ran))
        return ran.out

    def _set(self, path: str, value: str) -> None:
        try:
            (self._root / path).write_text(value)
        except OSError as error:
            raise NetworkError(
                f"cannot set /{path} to {value}: {error.strerror}; if this agent runs in a container, let it have a "
                "/proc/sys that can be written to"
            ) from None


_FIXES = (
    ("not supported", "load the kernel's modules: modprobe -a bridge veth nf_tables nft_chain_nat nft_fib_ipv4"),
    ("Unknown device type", "load the kernel's modules: modprobe -a bridge veth"),
    ("Could not process rule: No such file", "load the kernel's modules: modprobe -a nft_chain_nat nft_nat nft_masq"),
    ("qdisc kind is unknown", "load the kernel's module: modprobe sch_tbf"),
    ("not permitted", "give the agent CAP_NET_ADMIN and CAP_SYS_ADMIN"),
)
"""Maps error messages of `ip` and `nft` to advice for the operator."""


def _refusal(what: str, argv: Sequence[str], ran: Ran) -> str:
    said = " ".join((ran.err or ran.out).split())[:MAX_SAID] or f"exit status {ran.status}"
    fix = next((f"; {advice}" for words, advice in _FIXES if words in said), "")
    return f"cannot {what}: `{' '.join(argv)}` says: {said}{fix}"
