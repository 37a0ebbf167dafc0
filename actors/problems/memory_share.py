"""Answers the query `memory-share`: how much memory goes with a task's cpus.

It is the cpus' share of a host's memory. Of the hosts that could run the task, the smallest share counts, so the memory
keeps the task from none of them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice

from ...protocol.ids import AgentId, Role
from ...protocol.messages.clients import Needs
from ...protocol.resources.bundle import MILLI, Resources
from ...protocol.validation.quotas import lineage
from ..inspection.queries import Candidate, View
from ..scheduling import HostSpec, Peers, Request, constraint_work, fit
from .obstacles import MAX_WORK, WORK_PER_HOST, read_needs

MEM_PER_CPU_MIB = 1_024
"""For a cluster without hosts."""


def memory_share_rows(view: View, match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    """One row with `mem_mib` for the `needs` of `match`; none for another team's role. Raises InvalidInput."""
    needs = read_needs(view, match)
    if after >= 1 or not view.cluster.access.may_use_role(view.viewer.principal, needs.role):
        return []

    share_milli = min([_share_of_hosts(view, needs), *_shares_of_quotas(view, needs)])
    return [("1", {"mem_mib": share_milli // MILLI}.copy, 1)]


def _hosts(view: View, needs: Needs) -> Iterator[tuple[HostSpec, Resources]]:
    for possible in view.possible_hosts():
        yield HostSpec.of(AgentId(possible.info.hostname), possible.info), possible.info.resources

    # Only a constraint can tell the hosts of one kind apart.
    cluster = view.cluster
    count = len(cluster.agents) if needs.constraints else len(cluster.host_kinds.groups())
    for agent_id in cluster.host_kinds.sample(count):
        info = cluster.agents[agent_id].info
        yield HostSpec.of(agent_id, info), info.resources


def _share_of_hosts(view: View, needs: Needs) -> int:
    request = Request.of(needs.demand(), may_use_unlisted_ports=True)
    peers = Peers(request)
    millicpus = needs.resources.millicpus()
    max_hosts = MAX_WORK // (WORK_PER_HOST + constraint_work(needs.constraints))

    suitable: list[int] = []
    others: list[int] = []
    for spec, total in islice(_hosts(view, needs), max_hosts):
        resources = total.for_role(needs.role)
        if resources.millicpus():
            shares = suitable if fit(request, spec, request.room_in(spec, resources), peers) else others
            shares.append(resources.scalars().get("mem", 0) * millicpus // resources.millicpus())
    return min(suitable or others, default=millicpus * MEM_PER_CPU_MIB)


def _shares_of_quotas(view: View, needs: Needs) -> Iterator[int]:
    """A default must not be what keeps a task or a gang outside its quota."""
    for role in lineage(needs.role):
        quota = view.cluster.quotas.get(Role(role))
        for limits in () if quota is None else (quota.limits, quota.user_limits):
            if "mem" not in limits:
                continue
            yield limits["mem"] // max(1, needs.together)
            if limits.get("cpus"):
                yield limits["mem"] * needs.resources.millicpus() // limits["cpus"]
