"""The web page's access filter, which decides what one principal may see of the mirrored state. Every view asks here
before it names a framework or a role.
"""

from msgspec.structs import replace

from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredFramework, MirroredState
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role, id_number
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.messages.watching import HIDDEN

OTHERS = ""
"""The role under which the use of all hidden roles is summed."""


class Visibility:
    """The filter of the frameworks and roles that one principal may see in `state`, valid until the state changes."""

    def __init__(self, state: MirroredState, principal: str) -> None:
        self.state = state
        self.principal = principal
        self.sees_all = state.access.sees_all(principal)
        self.asker_key = "" if state.access.has(principal, "all") else f"{state.access.digest} {principal}"
        """A cache key that is equal for all principals whom the leader answers alike. It tells some problems only to
        their owner and to operators."""
        self.key = "" if self.sees_all else self.asker_key
        """A cache key that is equal for all principals who see the same of the mirrored state."""

    def sees(self, framework_id: str) -> bool:
        """Whether the framework is visible. One that the mirror no longer has is visible to those who see all."""
        if self.sees_all:
            return framework_id != HIDDEN
        known = self.state.frameworks.get(FrameworkId(framework_id))
        return known is not None and self.state.access.may_see(self.principal, known.row.info)

    def frameworks(self) -> list[MirroredFramework]:
        """The visible frameworks, oldest first."""
        return [framework for name, framework in self.state.frameworks.items() if self.sees(name)]

    def may_read_sandbox(self, job: FrameworkInfo, role: Role) -> bool:
        """Whether the output and files of the job's task in `role` may be read, by the rule that agents apply."""
        return self.state.access.may_read_sandboxes(self.principal, replace(job, roles=(*job.roles, role)))

    def role(self, role: str) -> str:
        """Return `role` if it is visible, and otherwise OTHERS."""
        return role if self.sees_all or self.state.access.may_see_role(self.principal, role) else OTHERS

    def name_of(self, framework_id: str) -> str:
        """The name of a visible framework; its number if the mirror no longer has it."""
        known = self.state.frameworks.get(FrameworkId(framework_id))
        return f"job {id_number(FrameworkId(framework_id))}" if known is None else known.row.info.name

    def host_of(self, agent_id: str) -> str:
        """The agent's host name; its id if the mirror no longer has it."""
        known = self.state.agents.get(AgentId(agent_id))
        return agent_id if known is None else known.row.info.hostname
