"""Conversion of agents, frameworks, executors and tasks to the operator API's messages (`mesos.v1.master`)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ....actors.actor import SECOND_US
from ....protocol.ids import Role
from ....protocol.messages.values import FrameworkInfo
from ....protocol.messages.watching import AgentRow, ExecutorRow, FrameworkRow, OfferRow, TaskRow
from ....protocol.resources.bundle import Resource, Resources
from ...gateway.mirroring.mirror_events import Transition
from ...gateway.mirroring.mirrored_state import MirroredAgent, MirroredFramework
from ..conversion.discovery import discovery_json
from ..conversion.domains import domain_field
from ..conversion.network_infos import add_address
from ..conversion.terms import (
    AGENT_CAPABILITIES,
    MESOS_VERSION,
    agent_port,
    capabilities_of,
    is_active,
    is_multi_role,
    pid_of,
    reason_of,
    source_of,
    transitions,
)
from ..conversion.translation import Json, attributes_json, labels_json, url_json
from ..encoding.schema import Enum, definition
from .endpoint_json import full
from .host_json import cordon_fields


def time_info(time_us: int) -> Json:
    return {"nanoseconds": time_us * 1_000}


def plain(resources: Iterable[Resource], role: str = "") -> list[Json]:
    """Return Resource messages in the `reservations` format, allocated to `role`."""
    found = full(resources, role)
    for entry in found:
        entry.pop("role", None)
        entry.pop("reservation", None)
    return found


def _held(by_role: Mapping[Role, Resources]) -> list[Json]:
    return [entry for role, resources in by_role.items() for entry in full(resources, role)]


# -- agents -----------------------------------------------------------------------------------------------------------


def agent_info(row: AgentRow) -> Json:
    """A mesos.v1.AgentInfo."""
    found: Json = {
        "hostname": row.info.hostname,
        "port": agent_port(row.info),
        "resources": plain(row.info.resources),
        "id": {"value": row.agent_id},
        "checkpoint": True,
    }
    if row.info.attributes.entries:
        found["attributes"] = attributes_json(row.info.attributes)
        found |= domain_field(row.info.attributes)
    return found


def agent_message(agent: MirroredAgent) -> Json:
    """A GetAgents.Agent."""
    row = agent.row
    found: Json = {
        "agent_info": agent_info(row),
        "active": is_active(row),
        **cordon_fields(row),
        "version": MESOS_VERSION,
        "pid": pid_of(row.info),
        "registered_time": time_info(row.registered_us),
        "total_resources": full(row.total),
        "capabilities": [{"type": name} for name in AGENT_CAPABILITIES],
    }
    if row.reregistered_us:
        found["reregistered_time"] = time_info(row.reregistered_us)
    if allocated := agent.allocated():
        found["allocated_resources"] = _held(allocated)
    if offered := agent.offered():
        found["offered_resources"] = _held(offered)
    return found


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
    for name in ("hostname", "principal", "webui_url"):
        if value := getattr(info, name):
            found[name] = value
    known = definition("FrameworkInfo.Capability.Type")
    assert isinstance(known, Enum)
    # A ZeroMQ framework can name any capability, and an unknown one could not be encoded.
    if capabilities := [name for name in capabilities_of(info) if name in known.numbers]:
        found["capabilities"] = [{"type": name} for name in capabilities]
    if info.labels:
        found["labels"] = labels_json(info.labels)
    return found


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
    offers = [offer_message(one, agents[one.agent_id].row, framework) for one in framework.offers.values()]
    held = {
        "offers": offers,
        "allocated_resources": _held(framework.allocated()),
        "offered_resources": _held(framework.offered()),
    }
    found.update((name, value) for name, value in held.items() if value)
    found["offer_constraints"] = {}
    return found


def offer_message(offer: OfferRow, agent: AgentRow, framework: MirroredFramework) -> Json:
    """A mesos.v1.Offer to `framework`."""
    found: Json = {
        "id": {"value": offer.offer_id},
        "framework_id": {"value": offer.framework_id},
        "agent_id": {"value": offer.agent_id},
        "hostname": agent.info.hostname,
        "url": url_json(agent.info.hostname, agent.info.address, agent_port(agent.info)),
        "resources": plain(offer.resources, offer.role),
        "allocation_info": {"role": offer.role},
    }
    if agent.info.attributes.entries:
        found["attributes"] = attributes_json(agent.info.attributes)
    executors = [row.executor_id for row in framework.executors.values() if row.agent_id == offer.agent_id]
    if executors:
        found["executor_ids"] = [{"value": executor_id} for executor_id in executors]
    return found


def executor_message(row: ExecutorRow) -> Json:
    """A GetExecutors.Executor."""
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
        found["statuses"] = [status_message(row, agent_address, one) for one in known]
        found["status_update_state"] = f"TASK_{known[-1][1]}"
        if history is None and row.healthy is not None:
            found["statuses"][-1]["healthy"] = row.healthy
    if row.labels:
        found["labels"] = labels_json(row.labels)
    if row.discovery is not None:
        found["discovery"] = discovery_json(row.discovery)
    return found


def status_message(row: TaskRow, agent_address: str, transition: Transition) -> Json:
    """The mesos.v1.TaskStatus of a transition."""
    time_us, state, reason, message = transition
    found: Json = {
        "task_id": {"value": row.task_id},
        "state": f"TASK_{state}",
        "source": source_of(reason),
        "agent_id": {"value": row.agent_id},
        "timestamp": time_us / SECOND_US,
    }
    if message:
        found["message"] = message
    if told := reason_of(reason):
        found["reason"] = told
    if found["source"] != "SOURCE_MASTER":
        found["executor_id"] = {"value": row.executor_id or row.task_id}
        if row.container_id:
            found["container_status"] = {"container_id": {"value": row.container_id}}
    return add_address(found, agent_address)
