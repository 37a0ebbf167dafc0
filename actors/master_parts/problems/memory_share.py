"""Answers the query `memory-share`: how much memory goes with a task's cpus.

It is the cpus' share of a host's memory. Of the hosts that could run the task, the smallest share counts, so the memory
keeps the task from none of them.
"""

from collections.abc import Container, Iterable, Iterator, Mapping

from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, are_hosts_checked, postpone
from mesos_actor.actors.master_parts.problems.obstacles import read_needs
from mesos_actor.actors.master_parts.scheduling import HostSpec, ResourceRequest, fit
from mesos_actor.protocol.ids import AgentId, Role
from mesos_actor.protocol.messages.clients import Needs
from mesos_actor.protocol.messages.values import AgentInfo
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.validation.quotas import lineage

MEM_PER_CPU_MIB = 1_024
"""The memory that goes with each cpu of a task, in a cluster without hosts."""


def memory_share_rows(view: View, match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    """One row with `mem_mib` for the `needs` of `match`; none for another team's role. Raises InvalidInput."""
    needs = read_needs(view, match)
    if after >= 1 or not view.cluster.access.may_use_role(view.viewer.principal, needs.role):
        return []
    if not are_hosts_checked(view, needs):
        return postpone()

    share_milli = min([_share_of_hosts(view, needs), *_shares_of_quotas(view, needs)])
    return [("1", {"mem_mib": share_milli // MILLI}.copy, 1)]


def _hosts(view: View, request: ResourceRequest) -> Iterator[tuple[AgentInfo, bool]]:
    """Yield a host of each kind, and whether any host of that kind meets the constraints."""
    for possible in view.possible_hosts():
        site = HostSpec.of(AgentId(possible.info.hostname), possible.info).site
        yield possible.info, all(constraint.holds_at(site) for constraint in request.conditions)

    state = view.scheduling.state
    agents = view.cluster.agents
    matching: Container[AgentId] = agents
    if request.conditions:
        matching = {agent.agent_id for agent in state.matching.select(agents.values(), request.conditions)}
    for members in view.cluster.host_kinds.groups():
        yield agents[next(iter(members))].info, any(agent_id in matching for agent_id in members)


def _share_of_hosts(view: View, needs: Needs) -> int:
    request = ResourceRequest.of(needs.demand(), may_use_unlisted_ports=True)
    checked = request.without_conditions()
    millicpus = needs.resources.millicpus()

    suitable: list[int] = []
    others: list[int] = []
    for info, meets_constraints in _hosts(view, request):
        resources = info.resources.for_role(needs.role)
        if resources.millicpus():
            spec = HostSpec.of(AgentId(info.hostname), info)
            shares = (
                suitable
                if meets_constraints and fit(checked, spec, checked.free_capacity_in(spec, resources))
                else others
            )
            shares.append(resources.scalars().get("mem", 0) * millicpus // resources.millicpus())
    return min(suitable or others, default=millicpus * MEM_PER_CPU_MIB)


def _shares_of_quotas(view: View, needs: Needs) -> Iterator[int]:
    """Yield each bound that a quota puts on the task's default memory. A default must not be what keeps a task or a
    gang outside its quota.
    """
    for role in lineage(needs.role):
        quota = view.cluster.quotas.get(Role(role))
        for limits in () if quota is None else (quota.limits, quota.user_limits):
            if "mem" not in limits:
                continue
            yield limits["mem"] // max(1, needs.together)
            if limits.get("cpus"):
                yield limits["mem"] * needs.resources.millicpus() // limits["cpus"]
