"""Builds quotas for tests."""

from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.resources.bundle import Attributes, Resources


def quota(role: str, guarantees: str = "", limits: str = "") -> Quota:
    return Quota(Role(role), Resources.parse(guarantees).scalars(), Resources.parse(limits).scalars())


def build(agents: list[str], roles: list[str], *quotas: Quota) -> SchedulerCore:
    """Each role has one framework of its name."""
    core = SchedulerCore()
    core.state.set_quotas({one.role: one for one in quotas})
    for number, total in enumerate(agents):
        core.add_agent(AgentId(f"a{number}"), Resources.parse(total), Attributes(), {})
    for role in roles:
        core.add_framework(FrameworkId(role), (Role(role),), ())
    return core
