"""JSON of agents, frameworks and tasks for the v0 endpoints: `/state`, `/slaves`, `/frameworks`, `/tasks`.

Fields are in Mesos' order. Objects are encoded one by one, so that they can be cached and concatenated: few of 10,000
agents change between two HTTP requests.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any

import msgspec
from msgspec.json import encode

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.gateway.mirroring.mirror import Mirror
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredAgent, MirroredFramework
from mesos_actor.features.mesos_api.conversion.mesos_names import (
    AGENT_CAPABILITIES,
    MESOS_VERSION,
    agent_port,
    capabilities_of,
    executors_for,
    is_active,
    is_multi_role,
    offered_by,
    pid_of,
    transitions,
    used_by,
)
from mesos_actor.features.mesos_api.conversion.translation import (
    Json,
    add_address,
    discovery_json,
    domain_field,
    labels_json,
)
from mesos_actor.features.mesos_api.master.hosts_and_quotas import cordon_fields
from mesos_actor.features.mesos_api.master.message_parts import KeptTexts, json_list
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.watching import ExecutorRow, OfferRow, TaskRow
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import MILLI, Attributes, Resource, Resources
from mesos_actor.protocol.resources.entry import json_of

MAX_KEPT_BYTES = 24 << 20
"""Size of the cache of encoded tasks, about 500 bytes each. Further tasks are encoded for each request."""
MAX_KEPT_BUNDLES = 128
"""Size of the cache of encoded resources, which many agents, offers and tasks have in common."""
SCALARS: tuple[str, ...] = ("disk", "mem", "gpus", "cpus")
"""Resources that every resource object lists, even with the amount 0."""
COUNTED = ("STAGING", "STARTING", "RUNNING", "KILLING", "FINISHED", "KILLED", "FAILED", "LOST", "ERROR", "UNREACHABLE")
"""Task states that summaries count."""


def more(encoded: bytes, others: Json) -> bytes:
    """Return the JSON object `encoded` with the fields `others` appended."""
    return encoded[:-1] + b"," + encode(others)[1:]


# -- resources --------------------------------------------------------------------------------------------------------


def resources_json(bundles: Iterable[Iterable[Resource]]) -> Json:
    """Return the sum of `bundles` over all roles."""
    scalars = dict.fromkeys(SCALARS, 0)
    others: dict[str, list[Resource]] = {}
    for bundle in bundles:
        for entry in bundle:
            if entry.scalar:
                scalars[entry.kind_name] = scalars.get(entry.kind_name, 0) + entry.scalar
            else:
                others.setdefault(entry.name, []).append(entry)
    found: Json = {name: milli / MILLI for name, milli in scalars.items()}
    for name in sorted(others):
        found[name] = _text_of(others[name])
    return found


@lru_cache(MAX_KEPT_BUNDLES)
def _bundle_json(resources: Resources) -> msgspec.Raw:
    return msgspec.Raw(encode(resources_json((resources,))))


def _text_of(entries: list[Resource]) -> str:
    if entries[0].ranges:
        return _ranges(ranges.canonical([span for entry in entries for span in entry.ranges]))
    return "{" + ", ".join(sorted({item for entry in entries for item in entry.items})) + "}"


def _ranges(found: Iterable[tuple[int, int]]) -> str:
    return "[" + ", ".join(f"{begin}-{end}" for begin, end in found) + "]"


def attributes_json(attributes: Attributes) -> Json:
    """Return each attribute as a number or a string."""
    values: dict[str, object] = {}
    for attribute in attributes:
        if attribute.scalar is not None:
            values[attribute.name] = attribute.scalar / MILLI
        elif attribute.ranges:
            values[attribute.name] = _ranges(attribute.ranges)
        else:
            values[attribute.name] = attribute.text
    return values


def by_role(resources: Iterable[Resource]) -> dict[str, list[Resource]]:
    """Return the reserved resources, by role."""
    found: dict[str, list[Resource]] = {}
    for entry in resources:
        if entry.role != "*":
            found.setdefault(entry.role, []).append(entry)
    return found


def full(resources: Iterable[Resource], role: str = "") -> list[Json]:
    """Return Resource messages in both reservation formats, allocated to `role`."""
    found = []
    for resource in resources:
        entry = json_of(resource, "both")
        if resource.scalar:
            entry["scalar"] = {"value": resource.scalar / MILLI}
        if role:
            entry["allocation_info"] = {"role": role}
        found.append(entry)
    return found


def full_by_role(held: Mapping[Any, Resources]) -> list[Json]:
    """Return the Resource messages of resources that are held in several roles."""
    return [entry for role, resources in held.items() for entry in full(resources, role)]


# -- agents -----------------------------------------------------------------------------------------------------------


def agent_json(agent: MirroredAgent) -> bytes:
    """Encode an agent for `/state`."""
    made = agent.made.get("agent")
    if made is None:
        known = agent.described.get("agent")
        if known is None:
            known = agent.described["agent"] = _description(agent)
        held = {
            "used_resources": _bundle_json(used_by(agent)),
            "offered_resources": _bundle_json(offered_by(agent)),
        }
        made = agent.made["agent"] = b",".join((known[0], encode(held)[1:-1], known[1]))
    return made


def _description(agent: MirroredAgent) -> tuple[bytes, bytes]:
    """Encode the fields before and after those that depend on the agent's tasks and offers."""
    row = agent.row
    resources = agent.row.total
    before = recovered_agent_json(agent)
    before["pid"] = pid_of(row.info)
    before["registered_time"] = row.registered_us / SECOND_US
    if row.reregistered_us:
        before["reregistered_time"] = row.reregistered_us / SECOND_US
    before["resources"] = _bundle_json(resources)
    behind = {
        "reserved_resources": {role: resources_json((own,)) for role, own in by_role(resources).items()},
        "unreserved_resources": _bundle_json(Resources(tuple(entry for entry in resources if entry.role == "*"))),
        "active": is_active(row),
        **cordon_fields(row, v0=True),
        "version": MESOS_VERSION,
        "capabilities": AGENT_CAPABILITIES,
    }
    return encode(before)[:-1], encode(behind)[1:]


def recovered_agent_json(agent: MirroredAgent) -> Json:
    """Describe an agent that is in the registry but has not reregistered yet."""
    info = agent.row.info
    return {
        "id": agent.row.agent_id,
        "hostname": info.hostname,
        "port": agent_port(info),
        "attributes": attributes_json(info.attributes),
        **domain_field(info.attributes),
    }


def agent_in_full(agent: MirroredAgent) -> bytes:
    """Encode an agent for `/slaves`, which also lists its resources as Resource messages."""
    resources = agent.row.total
    details = {
        "reserved_resources_full": {role: full(own) for role, own in by_role(resources).items()},
        "unreserved_resources_full": full(entry for entry in resources if entry.role == "*"),
        "used_resources_full": full_by_role(agent.allocated()),
        "offered_resources_full": full_by_role(agent.offered()),
    }
    return more(agent_json(agent), details)


# -- frameworks -------------------------------------------------------------------------------------------------------


def framework_summary(framework: MirroredFramework, used: Resources, offered: Resources) -> Json:
    """Describe a framework for `/state-summary`. `used` and `offered` are its totals."""
    row = framework.row
    return {
        "id": row.framework_id,
        "name": row.info.name,
        "used_resources": resources_json((used,)),
        "offered_resources": resources_json((offered,)),
        "capabilities": capabilities_of(row.info),
        "hostname": row.info.hostname,
        "webui_url": row.info.webui_url,
        "active": row.connected,
        "connected": row.connected,
        "recovered": not (row.registered_us or row.unregistered_us),
    }


def executor_json(executor: ExecutorRow) -> Json:
    return {
        "executor_id": executor.executor_id,
        "name": "",
        "framework_id": executor.framework_id,
        "command": {"value": executor.command, "argv": [], "uris": []},
        "resources": resources_json((executor.resources,)),
        "role": executor.role,
        "type": "CUSTOM",
        "slave_id": executor.agent_id,
    }


def offer_json(offer: OfferRow) -> Json:
    return {
        "id": offer.offer_id,
        "framework_id": offer.framework_id,
        "allocation_info": {"role": offer.role},
        "slave_id": offer.agent_id,
        "resources": _bundle_json(offer.resources),
    }


def states_json(holder_states: Mapping[Any, int]) -> dict[str, int]:
    """Return the number of tasks in each state, for summaries."""
    return {f"TASK_{name}": holder_states.get(name, 0) for name in COUNTED}


class EndpointJson:
    """A JSON encoder of frameworks and tasks for the master's v0 endpoints, with a cache of encoded tasks and
    offers.
    """

    def __init__(self, mirror: Mirror) -> None:
        self.tasks = KeptTexts(lambda row: encode(task_json(row, mirror.state.address_of(row))), MAX_KEPT_BYTES)
        self.offers = KeptTexts(lambda row: encode(offer_json(row)), MAX_KEPT_BYTES)

    def task(self, row: TaskRow) -> bytes:
        """Encode a task."""
        return self.tasks.text(row.number, row)

    def framework(self, framework: MirroredFramework, reader: Principal) -> bytes:
        """Encode a framework for `/state`, as `reader` may see it."""
        row = framework.row
        used = used_by(framework)
        offered = offered_by(framework)
        summary = framework_summary(framework, used, offered)
        summary["user"] = row.info.user
        summary["failover_timeout"] = row.info.failover_timeout_ms / 1_000
        summary["checkpoint"] = True
        summary["registered_time"] = row.registered_us / SECOND_US
        summary["unregistered_time"] = row.unregistered_us / SECOND_US
        if row.info.principal:
            summary["principal"] = row.info.principal
        summary["resources"] = resources_json((used, offered))
        if row.reregistered_us:
            summary["reregistered_time"] = row.reregistered_us / SECOND_US
        if is_multi_role(row.info):
            summary["roles"] = row.info.roles
        else:
            summary["role"] = next(iter(row.info.roles), "*")
        summary |= {
            "tasks": json_list(map(self.task, framework.tasks.values())),
            "unreachable_tasks": json_list(map(self.task, framework.unreachable.values())),
            "completed_tasks": json_list(map(self.task, framework.ended.values())),
            "offers": json_list(map(self.offers.text, framework.offers, framework.offers.values())),
            "executors": json_list(encode(executor_json(executor)) for executor in executors_for(framework, reader)),
            "offer_constraints": {},
        }
        return encode(summary | labels_json(row.info.labels.items()))


def task_json(row: TaskRow, agent_address: str) -> Json:
    """Return a task as `/state` shows it."""
    statuses = []
    for time_us, state, _reason, _message in transitions(row.history):
        status: Json = {"state": f"TASK_{state}", "timestamp": time_us / SECOND_US}
        if row.container_id:
            status["container_status"] = {"container_id": {"value": row.container_id}}
        statuses.append(add_address(status, agent_address))
    if statuses and row.healthy is not None:
        statuses[-1]["healthy"] = row.healthy
    found: Json = {
        "id": row.task_id,
        "name": row.name or row.task_id,
        "framework_id": row.framework_id,
        "executor_id": row.executor_id,
        "slave_id": row.agent_id,
        "state": f"TASK_{row.state}",
        "resources": _bundle_json(row.resources),
        "role": row.role,
        "statuses": statuses,
    }
    if row.labels:
        found |= labels_json(row.labels.items())
    if row.discovery is not None:
        found["discovery"] = discovery_json(row.discovery)
    return found
