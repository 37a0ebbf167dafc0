"""The operator API's messages (`mesos.v1.master`), built from the mirror: agents, frameworks, executors and tasks."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.gateway.mirroring.mirror import Mirror, Transition
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredAgent, MirroredFramework, MirroredState
from mesos_actor.features.mesos_api.conversion.mesos_names import (
    AGENT_CAPABILITIES,
    MESOS_VERSION,
    RECOVERING,
    agent_port,
    capabilities_of,
    executors_for,
    is_active,
    is_listed,
    is_multi_role,
    pid_of,
    reason_of,
    source_of,
    transitions,
)
from mesos_actor.features.mesos_api.conversion.translation import (
    Json,
    add_address,
    attributes_json,
    discovery_json,
    domain_field,
    labels_json,
    present,
    url_json,
)
from mesos_actor.features.mesos_api.encoding.schema import Enum, definition
from mesos_actor.features.mesos_api.master.endpoint_json import full, full_by_role
from mesos_actor.features.mesos_api.master.hosts_and_quotas import cordon_fields
from mesos_actor.features.mesos_api.master.message_parts import KeptTexts, PartWriter
from mesos_actor.protocol.ids import Principal, Role
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.messages.watching import AgentRow, ExecutorRow, FrameworkRow, OfferRow, TaskRow
from mesos_actor.protocol.resources.bundle import MILLI, Resource, Resources, total


def time_info(time_us: int) -> Json:
    return {"nanoseconds": time_us * 1_000}


def plain(resources: Iterable[Resource], role: str = "") -> list[Json]:
    """Return Resource messages in the `reservations` format, allocated to `role`."""
    found = full(resources, role)
    for entry in found:
        entry.pop("role", None)
        entry.pop("reservation", None)
    return found


# -- agents -----------------------------------------------------------------------------------------------------------


def agent_info(row: AgentRow) -> Json:
    """A mesos.v1.AgentInfo."""
    return {
        "hostname": row.info.hostname,
        "port": agent_port(row.info),
        "resources": plain(row.info.resources),
        "id": {"value": row.agent_id},
        "checkpoint": True,
        **present(attributes=attributes_json(row.info.attributes)),
        **domain_field(row.info.attributes),
    }


def agent_message(agent: MirroredAgent) -> Json:
    """Return an agent as the operator API's GetAgents.Agent message."""
    row = agent.row
    return {
        "agent_info": agent_info(row),
        "active": is_active(row),
        **cordon_fields(row),
        "version": MESOS_VERSION,
        "pid": pid_of(row.info),
        "registered_time": time_info(row.registered_us),
        "total_resources": full(row.total),
        "capabilities": [{"type": name} for name in AGENT_CAPABILITIES],
        **present(reregistered_time=row.reregistered_us and time_info(row.reregistered_us)),
        **present(allocated_resources=full_by_role(agent.allocated()), offered_resources=full_by_role(agent.offered())),
    }


# -- frameworks -------------------------------------------------------------------------------------------------------


def framework_info(framework_id: str, info: FrameworkInfo) -> Json:
    """A mesos.v1.FrameworkInfo."""
    found: Json = {
        "user": info.user,
        "name": info.name,
        "id": {"value": framework_id},
        "failover_timeout": info.failover_timeout_ms / 1_000,
        "checkpoint": True,
    }
    if is_multi_role(info):
        found["roles"] = list(info.roles)
    elif info.roles != ("*",):
        found["role"] = next(iter(info.roles), "*")
    found |= present(hostname=info.hostname, principal=info.principal, webui_url=info.webui_url)
    # A ZeroMQ framework can name any capability, and an unknown one could not be encoded.
    known = definition("FrameworkInfo.Capability.Type")
    assert isinstance(known, Enum)
    capabilities = [{"type": name} for name in capabilities_of(info) if name in known.numbers]
    return found | present(capabilities=capabilities, labels=labels_json(info.labels.items()))


def framework_facts(row: FrameworkRow) -> Json:
    """A GetFrameworks.Framework without its offers and resources."""
    found: Json = {
        "framework_info": framework_info(row.framework_id, row.info),
        "active": row.connected,
        "connected": row.connected,
        "recovered": not (row.registered_us or row.unregistered_us),
    }
    if row.registered_us:
        found["registered_time"] = time_info(row.registered_us)
        found["reregistered_time"] = time_info(row.reregistered_us or row.registered_us)
    return found


def framework_message(framework: MirroredFramework, agents: Mapping[Any, MirroredAgent]) -> Json:
    """A GetFrameworks.Framework. `agents` supplies the addresses in its offers."""
    found = framework_facts(framework.row)
    if framework.row.unregistered_us:
        found["unregistered_time"] = time_info(framework.row.unregistered_us)
    held = present(
        offers=[offer_message(offer, agents[offer.agent_id].row, framework) for offer in framework.offers.values()],
        allocated_resources=full_by_role(framework.allocated()),
        offered_resources=full_by_role(framework.offered()),
    )
    return found | held | {"offer_constraints": {}}


def offer_message(offer: OfferRow, agent: AgentRow, framework: MirroredFramework) -> Json:
    """A mesos.v1.Offer to `framework`."""
    executors = [{"value": row.executor_id} for row in framework.executors.values() if row.agent_id == offer.agent_id]
    return {
        "id": {"value": offer.offer_id},
        "framework_id": {"value": offer.framework_id},
        "agent_id": {"value": offer.agent_id},
        "hostname": agent.info.hostname,
        "url": url_json(agent.info.hostname, agent.info.address, agent_port(agent.info)),
        "resources": plain(offer.resources, offer.role),
        "allocation_info": {"role": offer.role},
        **present(attributes=attributes_json(agent.info.attributes), executor_ids=executors),
    }


def executor_message(row: ExecutorRow) -> Json:
    """Return an executor as the operator API's GetExecutors.Executor message."""
    info: Json = {
        "type": "CUSTOM",
        "executor_id": {"value": row.executor_id},
        "framework_id": {"value": row.framework_id},
        "command": {"shell": True, "value": row.command},
        "resources": plain(row.resources, row.role),
    }
    return {"executor_info": info, "agent_id": {"value": row.agent_id}}


# -- tasks ------------------------------------------------------------------------------------------------------------


def task_message(row: TaskRow, agent_address: str, history: Sequence[Transition] | None = None) -> Json:
    """A mesos.v1.Task at the end of `history`; by default in its current state."""
    known = transitions(row.history if history is None else history)
    state = f"TASK_{row.state if history is None else history[-1][1]}"
    found: Json = {
        "name": row.name or row.task_id,
        "task_id": {"value": row.task_id},
        "framework_id": {"value": row.framework_id},
        "agent_id": {"value": row.agent_id},
        "state": state,
        "resources": plain(row.resources, row.role),
    }
    if row.executor_id:
        found["executor_id"] = {"value": row.executor_id}
    if known:
        found["statuses"] = [status_message(row, agent_address, framework) for framework in known]
        found["status_update_state"] = f"TASK_{known[-1][1]}"
        if history is None and row.healthy is not None:
            found["statuses"][-1]["healthy"] = row.healthy
    return found | present(
        labels=labels_json(row.labels.items()), discovery=row.discovery and discovery_json(row.discovery)
    )


def status_message(row: TaskRow, agent_address: str, transition: Transition) -> Json:
    """The mesos.v1.TaskStatus of a transition."""
    time_us, state, reason, message = transition
    found: Json = {
        "task_id": {"value": row.task_id},
        "state": f"TASK_{state}",
        "source": source_of(reason),
        "agent_id": {"value": row.agent_id},
        "timestamp": time_us / SECOND_US,
        **present(message=message, reason=reason_of(reason)),
    }
    if found["source"] != "SOURCE_MASTER":
        found["executor_id"] = {"value": row.executor_id or row.task_id}
        if row.container_id:
            found["container_status"] = {"container_id": {"value": row.container_id}}
    return add_address(found, agent_address)


# -- responses to read calls -------------------------------------------------------------------------------------------

GETS = "master.Response.Get"
"""The prefix of the names of the message types that answer GET calls."""
STATE_PARTS = ("GET_AGENTS", "GET_TASKS", "GET_FRAMEWORKS", "GET_EXECUTORS")
"""The calls whose answers make up the answer to GET_STATE."""
MAX_KEPT_BYTES = 24 << 20
"""Size of the cache of encoded tasks, about 1 kB each, for each media type."""


class OperatorReads:
    """An encoder of the operator API's responses to read calls, as JSON or as protobuf."""

    def __init__(self, mirror: Mirror, writer: PartWriter) -> None:
        self._mirror = mirror
        self.writer = writer
        self._tasks = KeptTexts(
            lambda row: writer.write("Task", task_message(row, mirror.state.address_of(row))), MAX_KEPT_BYTES
        )
        self.calls: dict[str, Callable[[Principal], bytes]] = {
            "GET_STATE": self.state,
            "GET_AGENTS": lambda _reader: self.agents(),
            "GET_TASKS": lambda _reader: self.tasks(),
            "GET_FRAMEWORKS": lambda _reader: self.frameworks(),
            "GET_EXECUTORS": self.executors,
            "GET_ROLES": lambda _reader: self.roles(),
        }

    def response(self, kind: str, reader: Principal) -> bytes:
        """Return the Response to the call `kind`, a key of `calls`."""
        return self.writer.joined("master.Response", {kind.lower(): self.calls[kind](reader)}, type=kind)

    def state(self, reader: Principal) -> bytes:
        """A GetState: agents, tasks, frameworks and executors."""
        return self.writer.joined(f"{GETS}State", {name.lower(): self.calls[name](reader) for name in STATE_PARTS})

    def roles(self) -> bytes:
        """Encode the GetRoles message."""
        return self.writer.write(f"{GETS}Roles", roles_message(self._mirror.state))

    def agents(self) -> bytes:
        """Encode the GetAgents message."""
        agents = self._mirror.state.agents.values()
        recovered = (agent_info(agent.row) for agent in agents if agent.row.state == RECOVERING)
        parts = {
            "agents": (self._agent(agent) for agent in agents if is_listed(agent.row)),
            "recovered_agents": (self.writer.write("AgentInfo", info) for info in recovered),
        }
        return self.writer.joined(f"{GETS}Agents", parts)

    def _agent(self, agent: MirroredAgent) -> bytes:
        made = agent.made.get(self.writer.media_type)
        if made is None:
            made = self.writer.write(f"{GETS}Agents.Agent", agent_message(agent))
            agent.made[self.writer.media_type] = made
        return made

    def tasks(self) -> bytes:
        """Encode the GetTasks message."""
        state = self._mirror.state
        self._tasks.keep(state.tasks)

        def written(place: str) -> Iterable[bytes]:
            rows = (row for framework in state.frameworks.values() for row in framework.group(place).values())
            return (self._tasks.text(row.number, row) for row in rows)

        parts = {"tasks": written(""), "unreachable_tasks": written("unreachable"), "completed_tasks": written("ended")}
        return self.writer.joined(f"{GETS}Tasks", parts)

    def frameworks(self) -> bytes:
        """Encode the GetFrameworks message."""
        state = self._mirror.state
        parts: dict[str, list[bytes]] = {"frameworks": [], "completed_frameworks": []}
        for framework in state.frameworks.values():
            written = self.writer.write(f"{GETS}Frameworks.Framework", framework_message(framework, state.agents))
            parts["completed_frameworks" if framework.row.unregistered_us else "frameworks"].append(written)
        return self.writer.joined(f"{GETS}Frameworks", parts)

    def executors(self, reader: Principal) -> bytes:
        """Encode the GetExecutors message, as `reader` may see it."""
        rows = (row for framework in self._mirror.state.frameworks.values() for row in executors_for(framework, reader))
        written = (self.writer.write(f"{GETS}Executors.Executor", executor_message(row)) for row in rows)
        return self.writer.joined(f"{GETS}Executors", {"executors": written})


def roles_of(state: MirroredState) -> dict[Role, list[str]]:
    """Return the framework ids of each role that has a framework, weight, quota or reservation, sorted by role."""
    found: dict[Role, list[str]] = {role: [] for role in (*state.weights, *state.quotas)}
    for agent in state.agents.values():
        found |= {Role(entry.role): [] for entry in agent.row.total if entry.role not in ("*", *found)}
    for framework in state.frameworks.values():
        if not framework.row.unregistered_us:
            for role in framework.row.info.roles:
                found.setdefault(role, []).append(framework.row.framework_id)
    return dict(sorted(found.items()))


def held_by_role(state: MirroredState) -> dict[Role, tuple[Resources, Resources]]:
    """Return the allocated and the offered resources of each role."""
    held: dict[Role, tuple[list[Resources], list[Resources]]] = {}
    for framework in state.frameworks.values():
        for place, resources in enumerate((framework.allocated(), framework.offered())):
            for role, own in resources.items():
                held.setdefault(role, ([], []))[place].append(own)
    return {role: (total(allocated), total(offered)) for role, (allocated, offered) in held.items()}


def roles_message(state: MirroredState) -> Json:
    """Return the roles as the operator API's GetRoles message."""
    held = held_by_role(state)
    found = []
    for role, frameworks in roles_of(state).items():
        ids = [{"value": framework} for framework in frameworks]
        resources = plain(total(held.get(role, ())))
        found.append({"name": role, "weight": weight_of(state, role), **present(frameworks=ids, resources=resources)})
    return present(roles=found)


def weight_of(state: MirroredState, role: Role) -> float:
    return state.weights.get(role, MILLI) / MILLI


def weights_message(state: MirroredState) -> Json:
    """Return the roles' weights as the operator API's GetWeights message."""
    return present(weight_infos=[{"role": role, "weight": milli / MILLI} for role, milli in state.weights.items()])
