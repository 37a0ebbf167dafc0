"""Builds quotas for tests."""

from __future__ import annotations

from mesos_actor.actors.allocator.drf_allocator import DrfAllocator
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.resources.bundle import Attributes, Resources


def quota(role: str, guarantees: str = "", limits: str = "") -> Quota:
    return Quota(Role(role), Resources.parse(guarantees).scalars(), Resources.parse(limits).scalars())


def build(agents: list[str], roles: list[str], *quotas: Quota) -> DrfAllocator:
    """Each role has one framework of its name."""
    allocator = DrfAllocator()
    allocator.state.set_quotas({one.role: one for one in quotas})
    for number, total in enumerate(agents):
        allocator.add_agent(AgentId(f"a{number}"), Resources.parse(total), Attributes(), {})
    for role in roles:
        allocator.add_framework(FrameworkId(role), (Role(role),), ())
    return allocator
