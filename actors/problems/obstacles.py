"""Finds what keeps a task from every host even if all were empty, and answers the query `fit`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import repeat
from typing import NamedTuple

import msgspec

from ...protocol.errors import InvalidInput
from ...protocol.ids import AgentId, OfferId, Role, node_of
from ...protocol.messages.clients import Needs
from ...protocol.messages.registry import AgentRecord
from ...protocol.messages.values import Offer
from ...protocol.resources import ranges
from ...protocol.resources.bundle import MILLI
from ...protocol.resources.text import scalar_text
from ...protocol.validation.quotas import lineage
from ..actor import SECOND_US
from ..constraints import KEEPS_LIMITS, Constraint, is_one_per_agent, parse_constraint
from ..inspection.queries import Candidate, View, agent_mode
from ..scheduling.queue.demand import WORK_PER_PATTERN, is_pattern
from ..tables.entries import AgentEntry
from .problem import command, quoted

MAX_WORK = 200_000
WORK_PER_HOST = 10
"""The work of one query, in the allocator's units of about 1 us. Beyond it, no obstacle is found."""
AWAY_GRACE_US = 5 * SECOND_US
"""An agent that restarts, or looks for a new leader, is back within this time."""
Host = AgentEntry | AgentRecord


class Obstacle(NamedTuple):
    """Why a task cannot start, and what would help, each as a part of a sentence."""

    text: str
    remedy: str
    command: str = ""
    is_lasting: bool = True
    """False if a host could hold the task, but takes none now."""


class Fit:
    """Compares tasks with the hosts of one view. Those that may return or be started count too."""

    def __init__(self, view: View) -> None:
        self._cluster = cluster = view.cluster
        lost = (agent for agent in cluster.inactive_agents.values() if agent.state == "unreachable")
        self._hosts: list[Host] = [*cluster.agents.values(), *lost]
        for possible in view.possible_hosts():
            self._hosts += repeat(AgentEntry(0, AgentId(""), possible.info, "", connected=True), possible.number)
        self._work_left = MAX_WORK
        self._has_unlisted_ports = not cluster.access.enforced or cluster.access.has(view.viewer.principal, "all")

    def obstacle(self, needs: Needs, of_volume: bool = False) -> Obstacle | None:
        """Return why no host can take the task; None if one can, or there is none. With `of_volume`, the constraints
        name the host of the task's volume. Raises InvalidInput for a malformed constraint."""
        hosts = self._hosts
        if needs.needs_lasting_host and hosts:
            hosts = [host for host in hosts if not host.info.ephemeral]
            if not hosts:
                return Obstacle("it has a volume, and all hosts are ephemeral", "add a lasting host", command("hosts"))
        return self._obstacle_among(hosts, needs, of_volume)

    def _obstacle_among(self, hosts: Sequence[Host], needs: Needs, of_volume: bool) -> Obstacle | None:
        constraints = [parse_constraint(text) for text in needs.constraints]
        work = WORK_PER_HOST + sum(WORK_PER_PATTERN if is_pattern(text) else 1 for text in needs.constraints)
        wanted = needs.resources.scalars() | ({"ports": needs.ports * MILLI} if needs.ports else {})
        unmet: dict[Constraint, None] = {}
        sizes: list[dict[str, int]] = []
        closed: list[Host] = []
        room = 0
        is_unique = any(map(is_one_per_agent, constraints))
        for host in hosts:
            self._work_left -= work
            if self._work_left < 0:
                return None
            offer = whole_offer(host, needs.role)
            if failed := next((constraint for constraint in constraints if constraint.matches(offer)), None):
                unmet[failed] = None
                continue
            ports = offer.resources.ranges("ports")
            size = offer.resources.scalars() | {"ports": ranges.size(ports) * MILLI}
            sizes.append(size)
            is_large = all(size.get(name, 0) >= milli for name, milli in wanted.items())
            if not is_large or not ranges.contains(ports, self._fixed_ports(needs, host)):
                continue
            if not (isinstance(host, AgentEntry) and host.connected and host.ready):
                closed.append(host)
                continue

            counts = (size[name] // milli for name, milli in wanted.items() if milli > 0)
            room += 1 if is_unique or needs.resources.ranges("ports") else min(counts, default=1)
            if room >= needs.together:
                return self._of_limit(needs.role, wanted)

        if room:
            text = f"the gang has {needs.together} tasks, and the hosts that take tasks can hold {room} at once"
            return Obstacle(text, "ask for fewer or smaller ones, or add hosts", command("agents"))
        if closed:
            return self._of_closed(closed, of_volume)
        if sizes:
            return _of_size(needs, wanted, sizes, "no host that meets its constraints" if unmet else "no host")
        return _of_constraints(list(unmet)) if unmet else None

    def _fixed_ports(self, needs: Needs, host: Host) -> ranges.Ranges:
        """The task's fixed ports that must be among what its role can get on the host."""
        fixed = needs.resources.ranges("ports")
        if self._has_unlisted_ports:
            return ranges.intersect(fixed, host.info.resources.ranges("ports"))
        return fixed

    def _of_limit(self, role: str, wanted: Mapping[str, int]) -> Obstacle | None:
        for quota in filter(None, (self._cluster.quotas.get(Role(name)) for name in lineage(role))):
            for name, limit in quota.limits.items():
                if wanted.get(name, 0) > limit:
                    text = (
                        f"a task needs {_amount(name, wanted[name])}, and the quota of the role '{quota.role}' allows"
                    )
                    remedy = "ask for less, or raise the quota"
                    return Obstacle(f"{text} {_amount(name, limit)} in all", remedy, command("quota", "list"))
        return None

    def _of_closed(self, hosts: Sequence[Host], of_volume: bool) -> Obstacle:
        host = hosts[0]
        name = hosts[0].info.hostname
        mode = agent_mode(self._cluster, host)
        if mode == "down":
            state = "down for maintenance"
            remedy = "end its maintenance"
            line = command("maintenance", "up", name)
        elif host.cordon is not None:
            state = mode
            remedy = "let it take tasks again"
            line = command("uncordon", name)
        else:
            state = "unhealthy" if isinstance(host, AgentEntry) and host.connected else "away"
            remedy = "bring that host back"
            line = command("why", name)
        text = f"the only host that can hold it, {name}, is {state}"
        if of_volume:
            text = f"its volume is on {name}, which is {state}"
        elif len(hosts) > 1:
            text = f"none of the {len(hosts):,} hosts that can hold it takes tasks: {name} is {state}"
        return Obstacle(text, remedy, line, is_lasting=False)


def whole_offer(host: Host, role: Role) -> Offer:
    """An offer of all that `role` could get on the host."""
    info = host.info
    resources = (host.total if isinstance(host, AgentEntry) else info.resources).for_role(role)
    return Offer(OfferId(""), host.agent_id, info.hostname, role, resources, info.attributes, isolation=info.isolation)


def _of_constraints(unmet: Sequence[Constraint]) -> Obstacle:
    if unmet == [KEEPS_LIMITS]:
        text = "it has limits, and no host can enforce them: that needs cgroup v2"
        return Obstacle(text, "leave the limits out, or add such a host", command("hosts"))
    which = "the constraint" if len(unmet) == 1 else "all of the constraints"
    text = f"no host meets {which} {quoted(', '.join(map(str, unmet)))}"
    return Obstacle(text, "change that, or add such a host", command("hosts"))


def _of_size(needs: Needs, wanted: Mapping[str, int], sizes: Sequence[Mapping[str, int]], nobody: str) -> Obstacle:
    remedy = "ask for less, or add a larger host"
    line = command("hosts")
    for name, milli in wanted.items():
        if milli > (most := max(size.get(name, 0) for size in sizes)):
            if not most:
                return Obstacle(f"{nobody} has any {name}", "leave that out, or add such a host", line)
            return Obstacle(f"{nobody} has {_amount(name, milli)}: the largest has {_amount(name, most)}", remedy, line)
    if needs.resources.ranges("ports"):
        remedy = "choose ports among the hosts' resources, or add them there"
        line = command("hosts", "-o", "wide")
    return Obstacle(f"{nobody} has all of {quoted(str(needs.resources))}", remedy, line)


def _amount(name: str, milli: int) -> str:
    unit = " MiB of" if name in ("mem", "disk") else ""
    return f"{scalar_text(milli)}{unit} {name}"


def fit_rows(view: View, match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    """One row whose `text` says why a task with the `needs` of `match` cannot start; none if nothing is known against
    it. Raises InvalidInput."""
    try:
        needs = msgspec.json.decode(match.get("needs", ""), type=Needs)
    except msgspec.DecodeError as error:
        raise InvalidInput(f"needs: {error}") from None
    if problem := needs.resources.error():
        raise InvalidInput(f"needs: {problem}")
    cluster = view.cluster
    needs = msgspec.structs.replace(needs, role=cluster.access.resolve_role(view.viewer.principal, needs.role))
    text = None
    if after < 1 and cluster.access.may_use_role(view.viewer.principal, needs.role):
        text = cluster.secrets.resolve(needs.role, needs.secrets, {})
        if found := Fit(view).obstacle(needs):
            text = f"{found.text}; {found.remedy}" + ("" if found.is_lasting else f": {found.command}")
        elif view.lacks_hosts and view.now_us - view.elected_us >= AWAY_GRACE_US:
            text = f"the cluster has no hosts; add one with: {start_agent_command(view)}"
    return [("1", {"text": text}.copy, 1)] if text else []


def start_agent_command(view: View) -> str:
    """Return the command that makes a host join this cluster."""
    return command("start", "--as", "agent", "--masters", node_of(view.leader).removeprefix("tcp://"))
