"""The isolator for the `bridge` network: gives each container an address and forwards its published ports.

The network namespace is fully set up before the launch, and the launcher's child joins it, so a container never runs
without its network. Resources are recorded before they are created and removed in reverse order, so leftovers of an
agent crash can be found. The bridge exists only while it has containers. Afterwards only `ip_forward` stays enabled,
because other software may rely on it by then.

Runs before RootIsolator, which calls `joined` to get the namespace. Requires root, because it changes the host's links
and rules.

Mesos: isolators network/cni (with CNI's bridge and portmap plugins), network/port_mapping.

An entry of the kernel's connection tracker outlives its container, by up to five days, with its address translation. It
would fill the table, lead to the address's next container, or lead a client to a port's former owner.
`ConnectionSweeper` removes such entries, as kube-proxy does (pkg/proxy/conntrack/cleanup.go).
"""

import ipaddress
import itertools
import re
import socket
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import msgspec

from mesos_actor.isolation.network.commands import Connection, NetworkError, NetworkHost
from mesos_actor.isolation.network.host_address import has_address
from mesos_actor.isolation.network.plan import (
    BANDWIDTH,
    EXECUTOR_PORTS,
    FIRST,
    GATEWAY,
    Endpoint,
    NetworkPlan,
    described,
    free_number,
    resolver,
)
from mesos_actor.isolation.network.rules import no_rules, port_owners, rules
from mesos_actor.isolation.outlet import Outlet
from mesos_actor.isolation.pipeline.isolator import (
    BaseIsolator,
    Contribution,
    IsolatorContext,
    IsolatorError,
    Limitation,
    Warnings,
)
from mesos_actor.isolation.pipeline.paths import RESOLVER
from mesos_actor.isolation.pipeline.records import ContainerRecords
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, host_of
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, ContainerSpec, PortMapping
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.validation.network import (
    BRIDGE,
    DEFAULT_SUBNET,
    is_loopback,
    parse_subnet,
    ports_error,
    ports_text,
    published_error,
)
from mesos_actor.runtime.system.threads import Threads

UPSTREAM = "/run/systemd/resolve/resolv.conf"
"""The file that lists the upstream servers of systemd-resolved (systemd-resolved.service(8))."""
RESOLVER_ENDING = ".resolv"
"""Suffix of the file, stored beside a container's record, that becomes its /etc/resolv.conf."""
_NUMBER = re.compile(r"[0-9a-f]{1,4}")
MAX_NOTES = 100
"""Maximum log lines queued for the loop; the oldest are dropped first."""


class Joined(msgspec.Struct, frozen=True):
    """The network namespace and resolver configuration of a bridged container."""

    namespace: str
    """The path of its network namespace."""
    resolver: str
    """The host file to use as /etc/resolv.conf; if empty, the container keeps its own."""
    address: str = ""


class NetworkIsolator(BaseIsolator):
    """The isolator that connects containers to the agent's bridge network, and forwards their ports. `key` (8 hex
    digits) identifies the agent on its host. Raises InvalidInput for a bad subnet. `find_address` returns
    `NetworkPlan.cluster_address`, and may block.
    """

    name = "network"
    makes_networks = True

    def __init__(
        self,
        work_dir: Path,
        key: str,
        subnet: str = DEFAULT_SUBNET,
        host: NetworkHost | None = None,
        find_address: Callable[[], str] = lambda: "",
    ) -> None:
        try:
            written = str(parse_subnet(subnet))
        except ValueError as problem:
            raise InvalidInput(f"container_subnet: {subnet!r} {problem}") from None
        self._host = NetworkHost() if host is None else host
        self._plan = NetworkPlan(key, written, self._host.has_ipv6())
        self._find_address = find_address
        self._records = _records_in(work_dir)
        #: Serializes changes, because all containers share the bridge and the table.
        self._lock = threading.Lock()
        #: Containers whose address is not released yet.
        self._endpoints: dict[ContainerId, Endpoint] = {}
        self._resolvers: dict[ContainerId, str] = {}
        #: The containers whose `outlet` is in use -> whether their network is removed after that.
        self._outlets: dict[ContainerId, bool] = {}
        self._last = FIRST - 1
        #: Whether our nftables table may exist.
        self._has_rules = False
        self._notes: deque[tuple[str, dict[str, str]]] = deque(maxlen=MAX_NOTES)
        self._threads = Threads(1, "network")
        #: The ports that executors should have, as far as the thread has not published them yet. Only on the loop.
        self._wanted: dict[ContainerId, ranges.Ranges] = {}
        self._is_publishing = False
        self.subnet = written
        self.changes = 0
        """A counter of the changes that can make tracked connections stale."""

    def endpoints(self) -> tuple[Endpoint, ...]:
        """The containers that have an address. May be called on any thread."""
        return tuple(self._endpoints.values())

    def start(self, watch: IsolatorContext) -> None:
        """Raises OSError if the records directory is unusable."""
        self._watch = watch
        self._records.start()
        self._endpoints = {record.container_id: record for record in self._records.read()}
        self._has_rules = bool(self._endpoints)
        self._last = max((endpoint.number for endpoint in self._endpoints.values()), default=FIRST - 1)
        if missing := self._host.missing():
            watch.log("no_bridge_network", text=described(missing))

    def close(self) -> None:
        self._threads.close()

    def slow(self, launch: LaunchContainer) -> bool:
        return _is_ours(launch)

    def joined(self, container_id: ContainerId) -> Joined | None:
        """The network that a prepared container joins."""
        endpoint = self._endpoints.get(container_id)
        if endpoint is None:
            return None
        name = self._plan_of(endpoint).link(endpoint.number)
        return Joined(self._host.namespace_path(name), self._resolvers.get(container_id, ""), endpoint.address)

    @contextmanager
    def outlet(self, launch: LaunchContainer) -> Iterator[Outlet | None]:
        """Yield the container's network. If it has none, or none yet, it gets one without ports for that time.
        The network outlasts a `cleanup`: a killed launch's pull goes on, and the team's next launches wait for it."""
        if not (launch.team_name and launch.has_team_network):
            yield None
            return
        with self._lock:
            is_temporary = self._outlets[launch.container_id] = launch.container_id not in self._endpoints
        try:
            if is_temporary:
                command = Command(launch.command.argv, container=ContainerSpec(network=BRIDGE))
                alone = {"replaces_host_network": False, "group_container": ""}
                self.prepare(msgspec.structs.replace(launch, command=command, **alone), "")
            joined = self.joined(launch.container_id)
            assert joined is not None
            yield Outlet(joined.namespace, self._plan.address(GATEWAY))
        finally:
            with self._lock:
                is_over = self._outlets.pop(launch.container_id)
            if is_over:
                self.cleanup(launch.container_id)

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        spec = launch.command.container
        if spec is None or not _is_ours(launch):
            return Contribution()
        if problem := ports_error(spec) or published_error(launch.command, launch.resources):
            raise IsolatorError("spawn", f"container: {problem}")
        if missing := self._host.missing():
            raise IsolatorError("spawn", described(missing))
        agent = Address(launch.env.get(environment.AGENT_ADDRESS, ""))
        if launch.replaces_host_network and launch.executor and is_loopback(host_of(agent)):
            raise IsolatorError(
                "spawn",
                f"network: an executor on its team's network cannot reach this agent at {host_of(agent)}; let the "
                "agent listen on another address of its host",
            )
        for mapping in spec.ports:
            if mapping.host_ip and not has_address(mapping.host_ip):
                text = f"publish: this host has no address {mapping.host_ip}"
                raise IsolatorError("spawn", f"{text}; choose its host with `constraints`, or leave the address out")

        try:
            self._follow_address()
            with self._lock:
                endpoint = self._allocate(launch)
                self._make(endpoint)
                if kilobits := launch.resources.scalar(BANDWIDTH):
                    self._host.shape(self._plan, endpoint.number, kilobits)
        except NetworkError as error:
            raise IsolatorError("spawn", f"network: {error}") from None
        except OSError as error:
            raise IsolatorError("spawn", f"network: cannot write {error.filename}: {error.strerror}") from None
        env = {environment.CONTAINER_IP: endpoint.address}
        if endpoint.has_all_ports and endpoint.ports:
            env[environment.EXECUTOR_PORT] = str(endpoint.ports[0].host_port)
        elif endpoint.ports:
            env[environment.PORTS] = ports_text(endpoint.ports)
        return Contribution(env=env)

    def _allocate(self, launch: LaunchContainer) -> Endpoint:
        spec = launch.command.container
        assert spec is not None
        if launch.container_id in self._endpoints:  # left by an agent that died after preparing this launch
            self._remove(launch.container_id)
        others = [endpoint for endpoint in self._endpoints.values() if endpoint.subnet != self._plan.subnet]
        if others:
            raise NetworkError(
                f"container_subnet: {self._plan.subnet} is new, and {len(others)} containers at this agent's bridge "
                f"are still in {others[0].subnet}: start the agent with that --container-subnet, or wait for them to "
                "end"
            )
        taken = {endpoint.number for endpoint in self._endpoints.values()}
        group = launch.group_container
        shared = next(
            (endpoint.number for endpoint in self._endpoints.values() if group and endpoint.group_container == group),
            None,
        )
        number = shared or free_number(self._plan.subnet, taken, self._last)
        if number is None:
            raise NetworkError(
                f"container_subnet: all addresses of {self._plan.subnet} are taken by {len(taken)} containers: start "
                "the agent with a wider --container-subnet, or wait for one to end"
            )
        self._last = self._last if shared else number
        endpoint = Endpoint(
            container_id=launch.container_id,
            number=number,
            subnet=self._plan.subnet,
            ports=self._executor_port(launch) if launch.replaces_host_network and launch.executor else spec.ports,
            group_container=group,
            team=launch.team,
            team_number=self._team_number(launch, shared),
            has_all_ports=launch.replaces_host_network,
            port_ranges=launch.resources.ranges("ports") if launch.replaces_host_network else (),
            made_ns=self._later_ns(),
            segment=launch.segment,
            public_ports=ranges.canonical((port, port) for port in launch.command.fixed_ports),
            avoids_metadata=launch.avoids_metadata,
        )
        self._records.write(endpoint.container_id, endpoint)
        self._endpoints[launch.container_id] = endpoint
        return endpoint

    def _later_ns(self) -> int:
        return max(time.time_ns(), 1 + max((endpoint.made_ns for endpoint in self._endpoints.values()), default=0))

    def _team_number(self, launch: LaunchContainer, shared: int | None) -> int:
        """The number that its group or its team has on this host, or else the lowest free one."""
        if shared:
            return next(endpoint.team_number for endpoint in self._endpoints.values() if endpoint.number == shared)
        numbers = {endpoint.team: endpoint.team_number for endpoint in self._endpoints.values() if endpoint.is_routed}
        free = (number for number in itertools.count(1) if number not in numbers.values())
        return (numbers.get(launch.team) or next(free)) if launch.team_name else 0

    def _executor_port(self, launch: LaunchContainer) -> tuple[PortMapping]:
        taken = (
            (mapping.host_port, mapping.host_port)
            for endpoint in self._endpoints.values()
            for mapping in endpoint.ports
        )
        free = ranges.subtract((EXECUTOR_PORTS,), ranges.canonical((*taken, *launch.closed_ports)))
        if not free:
            raise NetworkError(
                f"no port from {EXECUTOR_PORTS[0]} to {EXECUTOR_PORTS[1]} is free for an executor: leave these out of "
                "the agent's `ports` resources"
            )
        return (PortMapping(free[0][0], free[0][0]),)

    def _make(self, endpoint: Endpoint) -> None:
        plan = self._plan
        if len(self._endpoints) == 1 or not self._host.has_link(plan.bridge):
            self._sweep(endpoint)
            self._host.remove_link(plan.bridge)
            self._create_bridge(plan, endpoint)
        if not self._is_shared(endpoint):
            self._host.attach(plan, endpoint.number, endpoint.is_routed)
        self._has_rules = True  # even on failure: a command that timed out may have applied them
        self._apply(plan)
        text = resolver(self._host.text(RESOLVER), self._host.text(UPSTREAM))
        if text:
            path = self._records.write_beside(endpoint.container_id, RESOLVER_ENDING, text)
            self._resolvers[endpoint.container_id] = path
        else:
            self._note(
                "no_nameserver",
                container=endpoint.container_id,
                text=f"{RESOLVER} names no name server that the container can reach",
            )

    def _apply(self, plan: NetworkPlan) -> None:
        self._host.apply(rules(plan, self._endpoints.values()))
        self.changes += 1

    def _is_shared(self, endpoint: Endpoint) -> bool:
        return any(
            existing.number == endpoint.number and existing is not endpoint for existing in self._endpoints.values()
        )

    def _create_bridge(self, plan: NetworkPlan, new: Endpoint | None = None) -> None:
        """Create the bridge and connect the veth links that belong to it and still exist."""
        if self._host.make_bridge(plan):
            self._note("forwarding_allowed", text="net.ipv4.ip_forward is 1 now, for containers of network bridge")
        bridged = (endpoint for endpoint in self._endpoints.values() if endpoint is not new and not endpoint.is_routed)
        self._host.join(plan, [endpoint.number for endpoint in bridged])

    def _sweep(self, newest: Endpoint) -> None:
        """Remove this agent's namespaces that have no record, which happens if its directory was emptied."""
        known = {self._plan.link(endpoint.number) for endpoint in self._endpoints.values() if endpoint is not newest}
        for name in self._host.namespaces(self._plan.prefix):
            number = name.removeprefix(self._plan.prefix)
            if name not in known and _NUMBER.fullmatch(number):  # other names are not ours
                self._host.detach(self._plan, int(number, 16))

    def started(self, container_id: ContainerId, pid: int) -> None:
        while self._notes:
            event, fields = self._notes.popleft()
            self._watch.log(event, "info", **fields)

    def _note(self, event: str, **fields: str) -> None:
        """Queue a log line on a thread, for `started` on the loop."""
        self._notes.append((event, fields))

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        """Publish the ports of an executor's present tasks, on a thread. A failure terminates the executor."""
        if (endpoint := self._endpoints.get(container_id)) is not None and endpoint.has_all_ports:
            self._wanted[container_id] = launch.resources.ranges("ports")
            self._publish_soon()

    def _publish_soon(self) -> None:
        if self._wanted and not self._is_publishing:
            wanted = self._wanted
            self._wanted = {}
            self._is_publishing = True
            self._threads.run(lambda: self._publish(wanted), self._on_published)

    def _publish(self, wanted: dict[ContainerId, ranges.Ranges]) -> dict[ContainerId, str]:
        """Returns the error for each container whose ports could not be changed."""
        with self._lock:
            changed = [
                endpoint
                for name, endpoint in self._endpoints.items()
                if wanted.get(name, endpoint.port_ranges) != endpoint.port_ranges
            ]
            try:
                for old in changed:
                    new = msgspec.structs.replace(old, port_ranges=wanted[old.container_id], made_ns=self._later_ns())
                    self._records.write(new.container_id, new)
                    self._endpoints[new.container_id] = new
                if changed:
                    self._apply(self._plan_of(changed[0]))
            except (NetworkError, OSError) as error:
                return {endpoint.container_id: f"network: {error}" for endpoint in changed}
        return {}

    def _on_published(self, errors: dict[ContainerId, str]) -> None:
        for container_id, text in errors.items():
            self._watch.limit(container_id, Limitation("update", text))
        self._is_publishing = False
        self._publish_soon()

    def cleanup(self, container_id: ContainerId) -> None:
        if container_id not in self._endpoints:
            return
        try:
            with self._lock:
                if container_id not in self._endpoints:  # `outlet` and the cleanup of a killed launch may both get here
                    return
                if container_id in self._outlets:
                    self._outlets[container_id] = True
                    self._unpublish(self._endpoints[container_id])
                else:
                    self._remove(container_id)
        except NetworkError as error:
            raise IsolatorError("spawn", f"network: {error}") from None
        except OSError as error:
            raise IsolatorError("spawn", f"network: cannot remove {error.filename}: {error.strerror}") from None

    def _unpublish(self, endpoint: Endpoint) -> None:
        closed = msgspec.structs.replace(endpoint, ports=(), port_ranges=(), has_all_ports=False)
        self._records.write(closed.container_id, closed)
        self._endpoints[closed.container_id] = closed
        self._apply(self._plan_of(closed))

    def _remove(self, container_id: ContainerId) -> None:
        """Remove the container's port forwarding, then its namespace, then its record."""
        endpoint = self._endpoints[container_id]
        plan = self._plan_of(endpoint)
        rest = [existing for existing in self._endpoints.values() if existing is not endpoint]
        if rest and (endpoint.ports or endpoint.port_ranges):
            self._host.apply(rules(plan, rest))
        elif not rest and self._has_rules:
            self._host.apply(no_rules(plan))
            self._has_rules = False
        if not self._is_shared(endpoint):
            self._host.detach(plan, endpoint.number)
        if not rest:
            self._host.remove_link(plan.bridge)
        self._records.remove(container_id)
        del self._endpoints[container_id]
        self._resolvers.pop(container_id, None)
        self.changes += 1

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        """Restore the addresses and ports of existing containers. `cleanup` removes the leftovers of the others."""
        wanted = set(kept)
        if not wanted.isdisjoint(self._endpoints):
            self._restore()
        return [name for name in tuple(self._endpoints) if name not in wanted]

    def _restore(self) -> None:
        """Restore host state lost while the agent was down. Restarting nftables.service, for one, clears all tables."""
        self._plan = msgspec.structs.replace(self._plan, cluster_address=self._find_address())
        plan = self._plan_of(next(iter(self._endpoints.values())))
        try:
            with self._lock:
                if not self._host.has_link(plan.bridge):
                    self._create_bridge(plan)
                self._apply(plan)
        except (NetworkError, OSError) as error:
            self._watch.log("network_not_restored", level="warning", text=str(error))

    def restore_rules(self) -> Warnings:
        """Write the table again if it has lost its rules, for example in a firewall's reload. Returns the log line
        for that. Blocks. Raises NetworkError."""
        if not self._has_rules:
            return []

        self._follow_address()
        if self._host.has_rules(self._plan):
            return []
        with self._lock:
            endpoints = self.endpoints()
            if not (endpoints and self._has_rules) or self._host.has_rules(self._plan):  # it has changed meanwhile
                return []
            self._apply(self._plan_of(endpoints[0]))
        return [("network_restored", "another program deleted the agent's rules")]

    def _follow_address(self) -> None:
        """Move the private ports if the host's address has changed. Blocks. Raises NetworkError."""
        address = self._find_address()
        if address == self._plan.cluster_address:
            return
        with self._lock:
            endpoints = self.endpoints()
            if endpoints:
                self._apply(msgspec.structs.replace(self._plan_of(endpoints[0]), cluster_address=address))
            self._plan = msgspec.structs.replace(self._plan, cluster_address=address)

    def _plan_of(self, endpoint: Endpoint) -> NetworkPlan:
        """The plan at the time of the container's launch; the agent's subnet may have changed since."""
        return msgspec.structs.replace(self._plan, subnet=endpoint.subnet)


def _records_in(work_dir: Path) -> ContainerRecords[Endpoint]:
    return ContainerRecords(work_dir / "networks", Endpoint, (RESOLVER_ENDING,))


def routed_address(work_dir: Path, container_id: ContainerId) -> str:
    """The address of a container on its team's network, which no other can forge; empty for any other container."""
    endpoint = _records_in(work_dir).of(container_id)
    return endpoint.address if endpoint is not None and endpoint.is_routed else ""


def _is_ours(launch: LaunchContainer) -> bool:
    spec = launch.command.container
    return spec is not None and spec.network == BRIDGE


MAX_DELETIONS = 32
"""The most runs of `conntrack -D` in one sweep; each reads the whole table. The rest waits for the next sweep."""
PAUSE_FACTOR = 5
"""The pause after a sweep, in multiples of the time that it took to read the table."""

Filter = tuple[str, ...]
"""Arguments of `conntrack -D`."""


class ConnectionSweeper:
    """Deletes the stale entries that containers leave in the kernel's connection tracker. Does nothing on a host
    without the program `conntrack`.
    """

    def __init__(self, network: NetworkIsolator, host: NetworkHost, now_s: Callable[[], float] = time.monotonic):
        self._network = network
        self._host = host
        self._now_s = now_s
        self._swept_changes = 0
        self._next_s = 0.0

    def sweep(self) -> Warnings:
        """Delete stale entries, if containers have changed. Blocks. Raises NetworkError."""
        changes = self._network.changes
        started_s = self._now_s()
        if changes == self._swept_changes or started_s < self._next_s or not self._host.has_program("conntrack"):
            return []
        census = Census(self._network.subnet, self._host.connections())
        self._next_s = (now_s := self._now_s()) + PAUSE_FACTOR * (now_s - started_s)
        stale = census.stale(self._network.endpoints(), self._host.is_local)
        for key, _ in stale.most_common(MAX_DELETIONS):
            self._host.forget_connections(key)
        if len(stale) <= MAX_DELETIONS:
            self._swept_changes = changes
        return []


class Census:
    """A summary of the connection tracker's entries that concern the containers' `subnet`. Closed TCP connections
    expire soon, and are left out.
    """

    def __init__(self, subnet: str, connections: Iterable[Connection]) -> None:
        network = ipaddress.IPv4Network(subnet)
        first = network[GATEWAY].packed
        last = network.broadcast_address.packed
        self._is_container: Callable[[str], bool] = lambda address: first < socket.inet_aton(address) < last
        self._opened = Counter[str]()
        self._accepted = Counter[str]()
        #: (protocol, port, the address that answers, whether it was translated) of entries that may concern a port
        self._of_ports = Counter[tuple[str, int, str, bool]]()
        for connection in connections:
            if connection.is_closed:
                continue
            if is_opened := self._is_container(connection.source):
                self._opened[connection.source] += 1
            if is_accepted := self._is_container(connection.reply_source):
                self._accepted[connection.reply_source] += 1
            # A container's own entries are left out unless they lead to a container: a team chooses their number.
            is_translated = connection.reply_source != connection.destination
            if connection.udp_port and (is_accepted or not is_opened):
                self._of_ports["udp", connection.udp_port, connection.reply_source, is_translated] += 1
            elif (
                connection.tcp_port and is_accepted and is_translated
            ):  # a new connection would take over an abandoned entry
                self._of_ports["tcp", connection.tcp_port, connection.reply_source, True] += 1

    def stale(self, endpoints: Sequence[Endpoint], is_local: Callable[[str], bool]) -> Counter[Filter]:
        """The filters of entries that belong to no endpoint or miss a port's owner, each with their number."""
        live = {endpoint.address for endpoint in endpoints}
        owners = {protocol: port_owners(endpoints, protocol) for protocol in ("udp", "tcp")}
        stale = Counter[Filter]()
        for option, counts in (("--orig-src", self._opened), ("--reply-src", self._accepted)):
            stale.update({(option, address): count for address, count in counts.items() if address not in live})
        for (protocol, port, answerer, is_translated), count in self._of_ports.items():
            if is_translated:
                is_stale = answerer in live and owners[protocol].get(port) != answerer
            else:
                is_stale = port in owners[protocol] and is_local(answerer)
            if is_stale:
                stale["--proto", protocol, "--orig-port-dst", str(port), "--reply-src", answerer] = count
        return stale
