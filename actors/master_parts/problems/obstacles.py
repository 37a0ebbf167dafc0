"""Finds the obstacle that would keep a task from every host even if all were empty, and answers the query `fit`."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.constraints import KEEPS_LIMITS, RELEASE, Constraint, Operator
from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, agent_mode, are_hosts_checked, postpone
from mesos_actor.actors.master_parts.inspection.supply import PossibleHosts
from mesos_actor.actors.master_parts.problems.problem import command, quoted
from mesos_actor.actors.master_parts.scheduling import LOOKUPS_PER_WORK, HostSpec, Misfit, Peers, ResourceRequest, fit
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, Role, node_of
from mesos_actor.protocol.messages.clients import Needs
from mesos_actor.protocol.messages.hosts import HOST_STOPS
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.registry import AgentRecord
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import MILLI, Resources
from mesos_actor.protocol.resources.text import SIZED_NAMES, amount_text
from mesos_actor.protocol.validation.quotas import lineage

MAX_WORK = 200_000
"""The work budget of one query for obstacles, in units of about 1 us. Beyond it, no further search begins. At twice as
much, a search is given up.
"""
WORK_PER_SEARCH = 30
"""The fixed cost of one search for an obstacle, in the units of MAX_WORK."""
WORK_PER_HOST = 10
"""The cost of comparing a task with one host, in the units of MAX_WORK."""
AWAY_GRACE_US = 5 * SECOND_US
"""The time within which an agent that restarts, or looks for a new leader, is expected back."""
type AnyAgent = AgentEntry | AgentRecord
_OF_SIZE = (Misfit.TOO_SMALL, Misfit.PORT_CLOSED, Misfit.PORT_TAKEN, Misfit.TOO_FEW_PORTS)


class Obstacle(NamedTuple):
    """The reason why a task cannot start, and the remedy, each as a part of a sentence."""

    text: str
    remedy: str
    command: str = ""
    is_lasting: bool = True
    """False if a host could hold the task, but takes none now."""


def limit_obstacle(quotas: Mapping[Role, Quota], needs: Needs) -> Obstacle | None:
    """Return the limit that is too low for the task even if nothing else runs, or None."""
    wanted = needs.resources.scalars()
    who = "a task" if needs.together == 1 else "the gang"
    for quota in filter(None, (quotas.get(Role(name)) for name in lineage(needs.role))):
        for name, limit, rule in _limits_of(quota):
            needed = needs.together * wanted.get(name, 0)
            if needed > limit:
                text = f"{who} needs {_amount(name, needed)}, and {rule}"
                return Obstacle(text, "ask for less, or raise the quota", command("quota", "list"))
    return None


def _limits_of(quota: Quota) -> Iterator[tuple[str, int, str]]:
    """Yield each limit as the resource's name, the amount in thousandths, and the rule in words."""
    for name, limit in quota.limits.items():
        yield name, limit, f"the quota of the role '{quota.role}' allows {_amount(name, limit)} in all"
    for name, limit in quota.user_limits.items():
        yield name, limit, f"the role '{quota.role}' allows each user {_amount(name, limit)}"


class ObstacleFinder:
    """A search for the reason why no host can take a task. It examines the hosts of one view, including those that may
    return or be started.
    """

    def __init__(self, view: View) -> None:
        self._cluster = cluster = view.cluster
        lost = (agent for agent in cluster.inactive_agents.values() if agent.state == "unreachable")
        self._hosts: list[AnyAgent] = [*cluster.agents.values(), *lost]
        for possible in view.possible_hosts():
            self._hosts += _imagine(possible)
        self._work_left = MAX_WORK
        self.is_cut_short = False
        """Whether a search was left unfinished because the work budget ran out."""
        self._found: dict[tuple[Needs, bool], Obstacle | None] = {}
        self._has_unlisted_ports = not cluster.access.enforced or cluster.access.has(view.viewer.principal, "all")

    def obstacle(self, needs: Needs, of_volume: bool = False) -> Obstacle | None:
        """Return why no host can take the task; None if one can, or there is none, or see `is_cut_short`.
        With `of_volume`, the constraints name the host of the task's volume.
        Raises InvalidInput for a malformed constraint."""
        question = (needs, of_volume)
        if question not in self._found and self._work_left > 0:
            self._found[question] = self._search(needs, of_volume)
        self.is_cut_short |= question not in self._found
        return self._found.get(question)

    def _search(self, needs: Needs, of_volume: bool) -> Obstacle | None:
        self._work_left -= WORK_PER_SEARCH
        matching = self._cluster.scheduling.state.matching
        request = ResourceRequest.of(needs.demand(), may_use_unlisted_ports=self._has_unlisted_ports)
        work_before = matching.work
        is_checked = matching.check(request.conditions)
        self._work_left -= matching.work - work_before
        if not is_checked:
            self.is_cut_short = True
            return None

        hosts, unmet = self._select_hosts(request)
        peers = Peers(request)
        too_small: list[Resources] = []
        closed: list[AnyAgent] = []
        fitting_count = 0
        for host in hosts:
            is_known = host.agent_id in self._cluster.agents
            self._work_left -= WORK_PER_HOST * (1 if is_known else 1 + len(request.conditions))
            if self._work_left < -MAX_WORK:
                self.is_cut_short = True
                return None

            spec = HostSpec.of(host.agent_id, host.info)
            resources = (host.total if isinstance(host, AgentEntry) else host.info.resources).for_role(needs.role)
            result = fit(
                request.without_conditions() if is_known else request,
                spec,
                request.free_capacity_in(spec, resources),
                peers,
            )
            if result.reason is Misfit.CONSTRAINT and result.constraint is not None:
                unmet[result.constraint] = None
            elif result.reason in _OF_SIZE:
                too_small.append(resources)
            elif result and not (isinstance(host, AgentEntry) and host.connected and host.ready):
                closed.append(host)
            elif result:
                fitting_count += result.count
                peers.add(spec, result.count)
                if fitting_count >= needs.together:
                    return limit_obstacle(self._cluster.quotas, needs)

        if fitting_count:
            # Under CLUSTER or GROUP_BY, the count depends on the order of the hosts, and so proves nothing.
            if any(relation.operator in (Operator.CLUSTER, Operator.GROUP_BY) for relation in request.relations):
                return None
            text = (
                f"the gang has {needs.together} tasks, and the hosts that take tasks can hold {fitting_count} at once"
            )
            return Obstacle(text, "ask for fewer or smaller tasks, or add hosts", command("hosts"))
        if closed:
            return self._of_closed(closed, of_volume)
        if too_small:
            return _of_size(needs, too_small, "no host that meets the task's constraints" if unmet else "no host")
        if needs.needs_lasting_host and self._hosts and all(host.info.ephemeral for host in self._hosts):
            text = "all hosts are ephemeral, and ephemeral hosts take no volume and no service with at_most_one"
            return Obstacle(text, "add a host that is not ephemeral", command("hosts"))
        return _of_constraints(list(unmet)) if unmet else None

    def _select_hosts(self, request: ResourceRequest) -> tuple[list[AnyAgent], dict[Constraint, None]]:
        """Return the hosts that are not known to miss a constraint, and the constraints that exclude the others."""
        matching = self._cluster.scheduling.state.matching
        hosts = self._hosts
        unmet: dict[Constraint, None] = {}
        for constraint in request.conditions:
            self._work_left -= len(hosts) // LOOKUPS_PER_WORK
            selected = matching.select(hosts, [constraint])
            if len(selected) < len(hosts):
                unmet[constraint] = None
            hosts = selected
        return hosts, unmet

    def _of_closed(self, hosts: Sequence[AnyAgent], of_volume: bool) -> Obstacle:
        host = hosts[0]
        name = hosts[0].info.hostname
        mode = agent_mode(self._cluster, host)
        if mode == "down":
            state = "down for maintenance"
            remedy = "end the host's maintenance"
            line = command("maintenance", "up", name)
        elif host.cordon is not None:
            state = mode
            remedy = "let the host take tasks again"
            line = command("uncordon", name)
        elif (
            host.has_condition(HOST_STOPS)
            if isinstance(host, AgentEntry)
            else self._cluster.absences.get(host.agent_id) == HOST_STOPS
        ):
            state = "being stopped" if isinstance(host, AgentEntry) and host.connected else "stopped"
            remedy = "start that host again"
            line = command("why", name)
        else:
            state = "unhealthy" if isinstance(host, AgentEntry) and host.connected else "away"
            remedy = "bring that host back"
            line = command("why", name)
        text = f"the only host that can hold the task, {name}, is {state}"
        if of_volume:
            text = f"the task's volume is on {name}, which is {state}"
        elif len(hosts) > 1:
            text = f"none of the {len(hosts):,} hosts that can hold the task takes tasks: {name} is {state}"
        return Obstacle(text, remedy, line, is_lasting=False)


def _imagine(possible: PossibleHosts) -> Iterator[AgentEntry]:
    """The hosts that a pool could start. Each has a name of its own, for relations such as `hostname:UNIQUE`."""
    for number in range(possible.number):
        name = f"{possible.info.hostname}-{number}"
        yield AgentEntry(0, AgentId(name), msgspec.structs.replace(possible.info, hostname=name), "", connected=True)


def _of_constraints(unmet: Sequence[Constraint]) -> Obstacle:
    if unmet == [KEEPS_LIMITS]:
        text = "the task has limits, and no host can enforce them: that needs cgroup v2"
        return Obstacle(text, "leave the limits out, or add a host with cgroup v2", command("hosts"))
    which = "the constraint" if len(unmet) == 1 else "all of the constraints"
    text = f"no host meets {which} {quoted(', '.join(map(str, unmet)))}"
    if len(unmet) == 1 and unmet[0].name == RELEASE:  # usually the user has not written this constraint
        remedy = "leave out that release's new keys, or upgrade a host and drain it if its launcher is old"
        return Obstacle(text, remedy, command("hosts"))
    return Obstacle(text, "change the constraints, or add such a host", command("hosts"))


def _of_size(needs: Needs, hosts: Sequence[Resources], nobody: str) -> Obstacle:
    wanted = needs.resources.scalars()
    if needs.ports:
        wanted["ports"] = needs.ports * MILLI
    sizes = [host.scalars() | {"ports": ranges.size(host.ranges("ports")) * MILLI} for host in hosts]

    remedy = "ask for less, or add a larger host"
    line = command("hosts")
    for name, milli in wanted.items():
        if milli > (most := max(size.get(name, 0) for size in sizes)):
            if not most:
                return Obstacle(f"{nobody} has any {name}", "leave that resource out, or add such a host", line)
            return Obstacle(f"{nobody} has {_amount(name, milli)}: the largest has {_amount(name, most)}", remedy, line)
    if needs.resources.ranges("ports"):
        remedy = "choose ports among the hosts' resources, or add them there"
        line = command("hosts", "-o", "wide")
    return Obstacle(f"{nobody} has all of {quoted(needs.resources.with_units())}", remedy, line)


def _amount(name: str, milli: int) -> str:
    of = " of" if name in SIZED_NAMES else ""
    return f"{amount_text(name, milli)}{of} {name}"


def read_needs(view: View, match: Mapping[str, str]) -> Needs:
    """Return the `needs` of a query, with the asker's role in place of `*`. Raises InvalidInput."""
    try:
        needs = msgspec.json.decode(match.get("needs", ""), type=Needs)
    except msgspec.DecodeError as error:
        raise InvalidInput(f"needs: {error}") from None
    if problem := needs.resources.error():
        raise InvalidInput(f"needs: {problem}")
    return msgspec.structs.replace(needs, role=view.cluster.access.resolve_role(view.viewer.principal, needs.role))


def fit_rows(view: View, match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    """One row whose `text` says why a task with the `needs` of `match` cannot start; none if nothing is known against
    it. Raises InvalidInput."""
    needs = read_needs(view, match)
    cluster = view.cluster
    text = None
    if after < 1 and cluster.access.may_use_role(view.viewer.principal, needs.role):
        if not are_hosts_checked(view, needs):
            return postpone()
        text = cluster.secrets.resolve(needs.role, needs.secrets, {})
        if found := ObstacleFinder(view).obstacle(needs):
            text = f"{found.text}; {found.remedy}" + ("" if found.is_lasting else f": {found.command}")
        elif view.lacks_hosts and view.now_us - view.elected_us >= AWAY_GRACE_US:
            text = f"the cluster has no hosts; add one with: {start_agent_command(view)}"
    return [("1", {"text": text}.copy, 1)] if text else []


def start_agent_command(view: View) -> str:
    """Return the command that makes a host join this cluster."""
    return command("start", "--as", "agent", "--masters", node_of(view.leader).removeprefix("tcp://"))
