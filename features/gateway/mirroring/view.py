"""The part of a gateway's mirrored state that one principal may see."""

from __future__ import annotations

from copy import copy

from msgspec.structs import replace

from ....actors.access.client_changes import restricted_agent
from .mirrored_state import MirroredAgent, MirroredState


def restricted(state: MirroredState, principal: str) -> MirroredState:
    """Return a copy of `state` with all agents, but only the principal's visible frameworks and roles."""
    access, view = state.access, copy(state)
    view.agents, view.tasks, view.executors, view.offers, view.census = {}, {}, {}, {}, {}
    view.weights = {role: weight for role, weight in state.weights.items() if access.may_see_role(principal, role)}
    view.quotas = {role: quota for role, quota in state.quotas.items() if access.may_see_role(principal, role)}
    visible = (one for one in state.frameworks.values() if access.may_see(principal, one.row.info))
    view.frameworks = {one.row.framework_id: one.copy() for one in visible}
    for known in state.agents.values():
        row = known.row
        shown = restricted_agent(access, row, principal)
        if len(answers := tuple(one for one in row.answers if one[0] in view.frameworks)) < len(row.answers):
            shown = replace(shown, answers=answers)
        agent = view.agents[row.agent_id] = MirroredAgent(shown)
        if shown is row:
            agent.described = known.described
    for framework in view.frameworks.values():
        view.index_tasks((*framework.tasks.values(), *framework.unreachable.values(), *framework.ended.values()))
        for executor in list(framework.executors.values()):
            view.put_executor(executor)
        for offer in list(framework.offers.values()):
            view.put_offer(offer)
    return view
