"""The results of an allocation run: resources to offer, or the reason why a framework got nothing of a host."""

from collections import Counter
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.protocol.resources.bundle import Resources

Assigned = tuple[tuple[str, int], ...]
"""The tasks that an offer is for, as in `Offer.assigned`."""


class Allocation(msgspec.Struct, frozen=True, gc=False):
    """The scheduler core's decision to offer `resources` of one agent to one framework in one role. `resources` keep
    the roles they are reserved for (`*` when unreserved).
    """

    framework_id: FrameworkId
    agent_id: AgentId
    role: Role
    resources: Resources
    assigned: Assigned = ()


def sum_assigned(offers: Sequence[Offer | Allocation]) -> Assigned:
    """Return the tasks that these offers are for together."""
    if len(offers) == 1:
        return offers[0].assigned
    return tuple(sum((Counter(dict(offer.assigned)) for offer in offers), Counter[str]()).items())


def merged(allocations: list[Allocation]) -> list[Allocation]:
    """Join a job's assignments on one host, which a spread makes in several steps."""
    joined: dict[object, Allocation] = {}
    for number, allocation in enumerate(allocations):
        key = (allocation.framework_id, allocation.agent_id, allocation.role) if allocation.assigned else number
        if (earlier := joined.setdefault(key, allocation)) is not allocation:
            resources = earlier.resources + allocation.resources
            joined[key] = replace(earlier, resources=resources, assigned=sum_assigned((earlier, allocation)))
    return list(joined.values())


class Refusal(msgspec.Struct, frozen=True, gc=False):
    """The reason why a framework was not offered an agent when it was last considered.

    `reason`: `filtered` (it declined), `inactive-agent`, `too-small` (less than the smallest allocatable), `taken`
    (nothing free), `suppressed`, `inactive-framework`, `reserved` (free only for another role), `share` (another
    framework with a smaller share went first), `demand` (its offers and launches make up all that it asked for),
    `quota` (a limit, or the guarantees of other roles), `claimed` (kept for another framework),
    `gang` (not all of it fits), `priority` (another of its team goes first),
    `constraint` (the agent suits none of its demands), `planned` (kept for a planned start), `maintenance` (a task
    would run into it), `port` (a port is taken or closed), `exclusive` (an exclusive task has the host),
    `outlasts` (the host ends before a task's time limit).
    """

    agent_id: AgentId
    role: Role
    reason: str
    text: str
    anonymous_text: str = ""
    """With `quota`: the text for a viewer who may not see other roles."""
