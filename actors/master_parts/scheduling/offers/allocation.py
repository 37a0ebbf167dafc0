"""The results of an allocation run: resources to offer, or the reason why a framework got nothing of a host."""

from __future__ import annotations

import msgspec

from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.resources.bundle import Resources


class Allocation(msgspec.Struct, frozen=True, gc=False):
    """The scheduler core's decision to offer `resources` of one agent to one framework in one role. `resources` keep
    the roles they are reserved for (`*` when unreserved).
    """

    framework_id: FrameworkId
    agent_id: AgentId
    role: Role
    resources: Resources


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
