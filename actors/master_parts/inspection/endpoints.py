"""The `endpoints` query: the addresses of a service's ready tasks, derived from the master's tables.

A service is named by `NAME` (a built-in service), by `TASK.FRAMEWORK` (the tasks of that name in any other framework,
as in Mesos-DNS), or by a framework id. A name may be followed by `.ROLE`. `N.NAME` is one instance of a
service, and `all.NAME` every instance; both list instances that are not ready yet. The first row has the kind
`service`, the others `endpoint`. An unknown service has no rows. If the leader changes between two pages, the list
starts again with a `service` row. With `parents` in the match, an unknown name in which a known one ends has one row of
the kind `parent`.

For a service with volumes, those two names answer from the instances' stable identities, whether the instances run or
not.

A leader that has lost nearly all agents at once is more likely cut off than they are dead, so it still lists their
tasks, until their replacements are ready. That does not hold for agents that were expected to leave.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import chain, islice

from mesos_actor.actors.endpoint_list import addresses_of
from mesos_actor.actors.master_parts.access.visibility import Viewer
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.disruption_budget import instance_index_of, is_ready
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.framework_index import ending_of
from mesos_actor.actors.task_ports import listed_ports
from mesos_actor.protocol.ids import AgentId, FrameworkId, dns_name, host_of, id_number, is_sidecar, qualified_name
from mesos_actor.protocol.messages.jobs import PARENT_LABEL, claimed_properties
from mesos_actor.protocol.messages.scheduler import IDENTITIES_LABEL, Identity
from mesos_actor.protocol.messages.values import NamedPort
from mesos_actor.protocol.resources.entry import MAX_ROLE_CHARS
from mesos_actor.protocol.task_state import TaskState
lazy from mesos_actor.protocol.rows import JsonObject

type Candidate = tuple[str, Callable[[], JsonObject] | None, int]


ALL = "all"
"""The label by which `all.NAME` names every instance of a service."""
MAX_FOR_AGENTS = 2_001
"""The most rows of a service's endpoints that an agent gets for its tasks' variables and templates."""
MAX_ENDING_CHARS = 1 + 2 * MAX_ROLE_CHARS
"""The most characters in the ending of a service's name: a dot and the longest `dns_name` of a role or a framework.
Lower case can double a name's length.
"""
AT_ONCE_US = 60_000_000
"""The time window within which agents that became unreachable count as lost together with the latest one."""
NEARLY_ALL = 4
"""The threshold for a loss of nearly all agents: at most one in this many is connected."""

type Source = tuple[FrameworkEntry, str]


def position(after: str) -> tuple[int, int]:
    """Parse a page's cursor into (term, task number). Raises ValueError."""
    term, number = (after or "-1.-1").split(".")
    return int(term), int(number)


def candidates(
    viewer: Viewer, cluster: ClusterState, term: int, match: Mapping[str, str], after: tuple[int, int], now_us: int
) -> Iterator[Candidate]:
    """Yield the rows of `match["service"]` after a cursor, as `queries.Candidate`s."""
    sources = _sources(viewer, cluster, match.get("service", ""))
    if not sources and "parents" in match and _has_names_below(viewer, cluster, match.get("service", "")):
        yield f"{term}.-1", lambda: {"kind": "parent"}, 1
        return

    last = after[1] if after[0] == term else -1
    if sources and _has_identities(sources[0]):
        yield from _identity_candidates(cluster, sources[0], term, after)
        return

    lost = _lost_at_once(cluster, now_us) if sources else {}
    if sources and after[0] != term:
        yield f"{term}.-1", partial(_service_row, cluster, sources[0], lost), 1
    tasks = [
        (task, name)
        for framework, name in sources
        for task in chain(framework.tasks.values(), framework.unreachable.values() if lost else ())
        if task.number > last
    ]
    # While an instance is replaced, its name stays with the task that is ready.
    of_instances = (framework for framework, name in sources if (name or lost) and _is_service(framework))
    ready = {
        instance_index_of(task.task_id)
        for framework in of_instances
        for task in framework.tasks.values()
        if is_ready(cluster, task)
    }
    for task, name in sorted(tasks, key=lambda pair: pair[0].number):
        if task.agent_id in lost:
            listed = _was_ready(task) and instance_index_of(task.task_id) not in ready
        else:
            listed = is_ready(cluster, task)
        if not name:
            listed = listed and not is_sidecar(task.task_id)
        elif _is_service(cluster.frameworks[task.framework_id]):
            instance = instance_index_of(task.task_id)
            is_wanted = name == ALL or instance not in ready
            listed = (
                bool(instance) and name in (ALL, instance) and (listed or (is_wanted and _is_starting(cluster, task)))
            )
        else:
            listed = listed and dns_name(_name_of(task)) == name
        yield f"{term}.{task.number}", partial(_endpoint_row, cluster, task) if listed else None, 1


def _service_row(cluster: ClusterState, source: Source, lost: Iterable[AgentId]) -> JsonObject:
    framework, _ = source
    return {
        "kind": "service",
        "recovering_agents": list(cluster.not_reregistered),
        "lost_agents": list(lost),
        "resting": list(islice(_resting_addresses(cluster, framework), MAX_FOR_AGENTS)),
        "awaits_identities": _has_identities((framework, ALL)) and framework.identities is None,
    }


def _resting_addresses(cluster: ClusterState, framework: FrameworkEntry) -> Iterator[str]:
    """Yield each `HOST:PORT` at which an instance is expected back while it is not ready."""
    if not _is_registered(framework):
        return
    if framework.identities is not None:
        for identity in framework.identities.members:
            yield from addresses_of(host_of_identity(cluster, identity), (port.number for port in identity.ports))
        return

    ready = {instance_index_of(task.task_id) for task in framework.tasks.values() if is_ready(cluster, task)}
    for task in framework.tasks.values():
        if task.is_live and not is_sidecar(task.task_id) and instance_index_of(task.task_id) not in ready:
            ports = listed_ports(task.summary.discovery, task.resources)
            yield from addresses_of(
                host_of(cluster.agents[task.agent_id].info.address), (port.number for port in ports)
            )

    state = cluster.scheduling.state
    for job in state.frameworks[framework.framework_id].jobs.values():
        for agent_id, keeping in state.kept.of(job).items():
            if agent_id in cluster.agents:
                ports = listed_ports(None, keeping.wanted())
                yield from addresses_of(host_of(cluster.agents[agent_id].info.address), (port.number for port in ports))


def _has_identities(source: Source) -> bool:
    framework, name = source
    return bool(name) and _is_registered(framework) and IDENTITIES_LABEL in framework.info.labels


def _identity_candidates(
    cluster: ClusterState, source: Source, term: int, after: tuple[int, int]
) -> Iterator[Candidate]:
    """Like `candidates`, with the instances' numbers as cursors. A part of `all` is never listed: a member that knows
    only some of its peers would found a store of its own."""
    framework, name = source
    declared = framework.identities
    is_awaited = declared is None or (name == ALL and not declared.is_complete)
    last = after[1] if after[0] == term else -1
    if after[0] != term:
        yield f"{term}.-1", lambda: {"kind": "service", "recovering_agents": [], "is_withheld": is_awaited}, 1
    if declared is None or is_awaited:
        return

    identities = {identity.index: identity for identity in declared.members}
    for task in framework.tasks.values():  # a launch at a new address comes just before that address is declared
        if instance_index_of(task.task_id).isdecimal() and _is_starting(cluster, task):
            index = int(instance_index_of(task.task_id))
            ports = listed_ports(task.summary.discovery, task.resources)
            identities[index] = Identity(index, task.agent_id, ports=tuple(ports))
    for index in sorted(identities):
        if index > last and name in (ALL, str(index)):
            yield f"{term}.{index}", partial(_identity_row, cluster, framework, identities[index]), 1


def host_of_identity(cluster: ClusterState, identity: Identity) -> str:
    """Return the IP address or the name under which the instance's host is reached."""
    agent = cluster.any_agent(identity.agent_id)
    return identity.host if agent is None else host_of(agent.info.address)


def _identity_row(cluster: ClusterState, framework: FrameworkEntry, identity: Identity) -> JsonObject:
    agent = cluster.any_agent(identity.agent_id)
    return {
        "kind": "endpoint",
        "task_id": f"{framework.info.name}.{identity.index}",
        "index": identity.index,
        "framework_id": framework.framework_id,
        "agent_id": identity.agent_id,
        "hostname": identity.host if agent is None else agent.info.hostname,
        "host": host_of_identity(cluster, identity),
        "ports": _port_rows(identity.ports),
    }


def _port_rows(ports: Iterable[NamedPort]) -> list[JsonObject]:
    return [{"number": port.number, "name": port.name, "protocol": port.protocol} for port in ports]


def _is_service(framework: FrameworkEntry) -> bool:
    return claimed_properties(framework.info.labels).has_service_instances


def _is_starting(cluster: ClusterState, task: TaskEntry) -> bool:
    """Whether the task runs or is about to, and is not being killed."""
    if not task.is_live or task.state is TaskState.KILLING:
        return False
    return (task.framework_id, task.task_id) not in cluster.agents[task.agent_id].kills


def _lost_at_once(cluster: ClusterState, now_us: int) -> dict[AgentId, None]:
    """The unreachable agents, if nearly all were lost together. While any other is connected, they count only for the
    re-registration window: by then their work has moved there."""
    most = (len(cluster.agents) + len(cluster.inactive_agents)) // NEARLY_ALL if cluster.inactive_agents else -1
    connected = len(list(islice((agent for agent in cluster.agents.values() if agent.connected), most + 1)))
    if connected > most:
        return {}
    unreachable = [agent for agent in cluster.inactive_agents.values() if agent.state == "unreachable"]
    unreachable = [agent for agent in unreachable if not (agent.cordon and agent.cordon.drain)]
    latest_us = max((agent.since_us for agent in unreachable), default=0)
    lost = dict.fromkeys(agent.agent_id for agent in unreachable if agent.since_us >= latest_us - AT_ONCE_US)
    is_over = connected and now_us - latest_us > cluster.settings.reregister_window_ms * 1_000
    return {} if is_over or connected * NEARLY_ALL > len(cluster.agents) + len(lost) else lost


def _was_ready(task: TaskEntry) -> bool:
    """Whether clients could use the task when its agent was lost."""
    states = [state for _, state, _, _ in task.history[-2:]]
    return (
        states == [TaskState.RUNNING, TaskState.UNREACHABLE] and task.healthy is not False and not task.summary.sidecar
    )


def _sources(viewer: Viewer, cluster: ClusterState, service: str) -> list[Source]:
    """The frameworks that `service` names, each with the name of the wanted tasks (empty: all but sidecars).

    A name belongs to the principal of the service that the registry has under it, and otherwise to that of the oldest
    such framework. Age alone is not enough: any framework can choose its name and labels. Frameworks that the
    viewer may not see take no part.
    """
    if (by_id := cluster.frameworks.get(FrameworkId(service))) is not None:
        return [(by_id, "")] if viewer.sees(service) else []
    found = [] if cluster.access.enforced else _named(viewer, cluster, dns_name(service))
    found = found or _qualified(viewer, cluster, dns_name(service))
    found.sort(
        key=lambda source: (
            not _is_registered(source[0]),
            _is_service(source[0]) and bool(source[1]),
            id_number(source[0].framework_id),
        )
    )
    owned = [source for source in found if source[0].info.principal == found[0][0].info.principal]
    if owned and _is_registered(owned[0][0]):  # a service of that name in another role is another service
        ending = ending_of(owned[0][0].info.roles)
        owned = [source for source in owned if ending_of(source[0].info.roles) == ending]
    return [source for source in owned if source[0].info.name == service] or owned


def _has_names_below(viewer: Viewer, cluster: ClusterState, name: str) -> bool:
    """Whether the viewer can look up a name that ends in `.NAME`."""
    if _sources(viewer, cluster, f"task.{name}"):  # any first label finds a framework that is no service
        return True

    below = cluster.framework_index.below(dns_name(name))
    if viewer.sees_all or not below:
        return bool(below)
    return any(framework.framework_id in below for framework in viewer.frameworks())


def name_for(job: FrameworkEntry, viewer: Viewer, cluster: ClusterState, service: str) -> str:
    """Return what `service` means in a job's definition: the service of its own role, if that has one. In the shared
    role `*`, only its owner's services count. Before those come its `parent`, and the services of its own job file."""
    parent_id = job.info.labels.get(PARENT_LABEL, "")
    if parent_id and service == "parent":
        return parent_id

    for driver_id in filter(None, (job.framework_id, parent_id)):
        ids = cluster.framework_index.named(dns_name(f"{service}-{id_number(driver_id)}"))
        for workers in filter(None, map(cluster.frameworks.get, ids)):
            if workers.info.labels.get(PARENT_LABEL) == driver_id and workers.info.principal == job.info.principal:
                return workers.framework_id

    qualified = qualified_name(service, job.info.roles)
    for other, _ in _sources(viewer, cluster, qualified):
        if _is_registered(other) and ("*" not in job.info.roles or other.info.principal == job.info.principal):
            return qualified

    # Staging must wait for its own database, and not use that of production meanwhile.
    others = (other for other, _ in _sources(viewer, cluster, service) if _is_registered(other))
    return qualified if any(_are_environments(cluster, job, other) for other in others) else service


def _are_environments(cluster: ClusterState, job: FrameworkEntry, other: FrameworkEntry) -> bool:
    """Whether the top-level roles of these jobs are two environments of one team: both have a service or a cron job
    of one name."""
    ending = ending_of(job.info.roles)
    other_ending = ending_of(other.info.roles)
    is_shared = "*" in (*job.info.roles, *other.info.roles)
    team_of = cluster.access.team_of
    if is_shared or ending == other_ending or team_of(job.info.principal) != team_of(other.info.principal):
        return False

    def deployed_names(role_ending: str) -> set[str]:
        entries = (
            cluster.frameworks[framework_id] for framework_id in cluster.framework_index.with_ending(role_ending)
        )
        return {entry.info.name for entry in entries if entry.job and entry.job.properties.name_unique_in == "team"}

    return not deployed_names(ending).isdisjoint(deployed_names(other_ending))


def _endings(name: str) -> list[str]:
    """Each end of `name` that begins with a dot, longest first."""
    return [name[at:] for at in range(max(0, len(name) - MAX_ENDING_CHARS), len(name)) if name[at] == "."]


def _named(viewer: Viewer, cluster: ClusterState, wanted: str) -> list[Source]:
    # A DNS server asks for any name that anybody sends, so an unknown one must be cheap. A team's own frameworks are
    # visited instead, or another team could make it pay for thousands of the same name.
    names = (wanted, *(ending[1:] for ending in _endings(wanted)))
    ids = chain.from_iterable(map(cluster.framework_index.named, names))
    frameworks = filter(None, map(cluster.frameworks.get, ids)) if viewer.sees_all else viewer.frameworks()
    found: list[Source] = []
    instance, _, rest = wanted.partition(".")
    for framework in frameworks:
        name = dns_name(framework.info.name)
        if _is_service(framework):
            if name == wanted:
                found.append((framework, ""))
            if name == rest and (instance == ALL or instance.isdecimal()):
                found.append((framework, instance))
        elif wanted.endswith(f".{name}"):
            found.append((framework, wanted.removesuffix(f".{name}")))
    return found


def _qualified(viewer: Viewer, cluster: ClusterState, wanted: str) -> list[Source]:
    """Like `_named`. A name that ends in a top-level role is only for that role's frameworks, and for those of
    principals with the right `all`. A name that several teams have is for these, or else for the viewer's team."""
    access = cluster.access
    listed = {ending_of((role,)) for role in access.top_roles}

    def is_ending(text: str) -> bool:
        ids = cluster.framework_index.with_ending(text)
        return text in listed or any(
            framework_id in cluster.frameworks and viewer.sees(framework_id) for framework_id in ids
        )

    ending = next(filter(is_ending, _endings(wanted)), "")

    def is_in_role(source: Source) -> bool:
        return ending_of(source[0].info.roles) == ending

    def is_operators(source: Source) -> bool:
        return access.has(source[0].info.principal, "all")

    def is_entitled(source: Source) -> bool:
        return access.roles_error(source[0].info.principal, source[0].info.roles[:1]) is None

    found = _named(viewer, cluster, wanted)
    if ending:
        qualified = list(filter(is_in_role, _named(viewer, cluster, wanted.removesuffix(ending))))
        found = qualified or [source for source in found if is_in_role(source) or is_operators(source)]
        found = list(filter(is_entitled, found)) or found  # a former member's framework keeps its role
    teams = [access.team_of(source[0].info.principal) for source in found]
    if len(set(teams)) < 2 or not access.enforced:
        return found
    own = [source for source, team in zip(found, teams, strict=True) if team == access.team_of(viewer.principal)]
    return list(filter(is_operators, found)) or own


def _is_registered(framework: FrameworkEntry) -> bool:
    return framework.job is not None and framework.job.properties.has_service_instances


def _name_of(task: TaskEntry) -> str:
    """The discovery name, or else the last part of the task's name: a batch names its tasks BATCH/GROUP."""
    discovery = task.summary.discovery
    return discovery.name if discovery is not None and discovery.name else task.summary.name.rpartition("/")[2]


def _endpoint_row(cluster: ClusterState, task: TaskEntry) -> JsonObject:
    agent = (cluster.agents.get(task.agent_id) or cluster.inactive_agents[task.agent_id]).info
    instance = instance_index_of(task.task_id) if task.framework_id in cluster.services else ""
    return {
        "kind": "endpoint",
        "task_id": task.task_id,
        "index": int(instance) if instance.isdecimal() else None,
        "framework_id": task.framework_id,
        "agent_id": task.agent_id,
        "hostname": agent.hostname,
        "host": host_of(agent.address),
        "ports": _port_rows(listed_ports(task.summary.discovery, task.resources)),
    }
