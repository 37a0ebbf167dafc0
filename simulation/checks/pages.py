"""Invariants of the web page, checked once the cluster has been calm for a while."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ...actors.master import Master
from ...protocol.ids import id_number
from ...protocol.resources.bundle import MILLI
from ..cluster.cluster import SimCluster
from ..cluster.pages import SimPage
from ..world.world import InvariantViolation


def check_pages(sim: SimCluster, pages: Sequence[SimPage], within_s: int = 60) -> None:
    """Run until every page shows what the leader knows. Raises InvariantViolation if that takes longer than `within_s`,
    if a page was ever sent the id or name of a framework that its principal may not see, or if a page's action was
    accepted without an audit line of that principal. A failover within one write of an action may lose its line."""
    found: list[str] = []
    for _ in range(within_s):
        sim.run(1)
        for page in pages:
            page.read()
        leader = sim.leading()
        found = ["no master leads"] if leader is None else [one for page in pages for one in _faults(page, leader)]
        if not found:
            return
    raise InvariantViolation(found[0])


def _faults(page: SimPage, leader: Master) -> Iterator[str]:
    cluster = leader.cluster
    for framework in (*cluster.frameworks.values(), *cluster.completed):
        is_sent = any(word.encode() in page.received for word in (framework.framework_id, framework.info.name))
        if is_sent and not cluster.access.may_see(page.principal, framework.info):
            yield f"page-hides-other-teams: {page.principal} was told of {framework.info.name}"
    expected = {id_number(key): cluster.in_use(agent).scalar("cpus") for key, agent in cluster.agents.items()}
    expected |= {id_number(key): 0 for key, one in cluster.inactive_agents.items() if one.state != "gone"}
    shown = {number: round(MILLI * sum(load[1] for load in tile[6])) for number, tile in page.tiles.items()}
    if shown != expected:
        yield f"page-equals-leader: {page.principal} sees the millicpus {shown} in use, and the leader {expected}"
    yield from _action_faults(page, leader)
    if b'{"failure":' in page.received:
        yield f"page-equals-leader: a view of {page.principal} has failed"
    if not page.exchange.open or page.parts.get("summary", {}).get("problems") is None:
        yield f"page-equals-leader: {page.principal} has no current list of problems"


def _action_faults(page: SimPage, leader: Master) -> Iterator[str]:
    cluster, name = leader.cluster, page.principal
    rights = {"name": name, "own": True} | {right: cluster.access.has(name, right) for right in ("kill", "hosts")}
    if page.parts.get("rights") != rights:
        yield f"page-acts-as-its-reader: {name} is shown the rights {page.parts.get('rights')}, and has {rights}"
    accepted = [line.order for line in cluster.audit.lines(name, ()) if line.answer == "ok"]
    for action, exchange in page.actions:
        if exchange.status == 200 and not any(action["id"] in order for order in accepted):
            yield f"page-acts-as-its-reader: {action} was accepted, and no audit line of {name} has it"
