"""Invariants of gateways, their mirrors, HTTP frameworks and web pages. They hold once a cluster has been free of
faults for some minutes."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from mesos_actor.actors.master import Master
from mesos_actor.features.gateway.mirroring.mirror import Mirror
from mesos_actor.features.gateway.mirroring.mirrored_state import (
    Holder,
    MirroredAgent,
    MirroredFramework,
    MirroredState,
)
from mesos_actor.protocol.ids import Term, id_number
from mesos_actor.protocol.messages.watching import Changes
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.interfaces.gateway import SimGateway
from mesos_actor.simulation.cluster.interfaces.mesos_user import HttpScheduler
from mesos_actor.simulation.world.world import InvariantViolation
from tests.simulation.gateways import SimPage

STEP_S = 5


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
    for framework in (*cluster.frameworks.values(), *cluster.completed.frameworks):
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
    if not page.exchange.is_open or page.parts.get("summary", {}).get("problems") is None:
        yield f"page-equals-leader: {page.principal} has no current list of problems"


def _action_faults(page: SimPage, leader: Master) -> Iterator[str]:
    cluster, name = leader.cluster, page.principal
    rights = {"name": name, "own": True} | {right: cluster.access.has(name, right) for right in ("kill", "hosts")}
    rights["is_member"] = not rights["hosts"]
    if page.parts.get("rights") != rights:
        yield f"page-acts-as-its-reader: {name} is shown the rights {page.parts.get('rights')}, and has {rights}"
    accepted = [line.order for line in cluster.audit.lines(name, ()) if line.answer == "ok"]
    for action, exchange in page.actions:
        if exchange.status == 200 and not any(action["id"] in request for request in accepted):
            yield f"page-acts-as-its-reader: {action} was accepted, and no audit line of {name} has it"


def copy_of(master: Master) -> MirroredState:
    """Return a fresh mirror of the master's state."""
    mirror, rows = Mirror(), master.led.watchers.rows
    rest = rows.everything()
    while rest:
        fields, told = rows.page(rest)
        del rest[:told]
        question = mirror.question
        restarted = not question.copied
        mirror.apply(Changes(question.operation_id, Term(1), 1, len(rest), restarted, **fields))
    return mirror.state


def differences(kept: MirroredState, master: Master) -> list[str]:
    """List where a mirror differs from the leading master's tables, or its indexes differ from its rows."""
    true = copy_of(master)
    found = [*_rows("master", {"": kept.master}, {"": true.master}), *_rows("weight", kept.weights, true.weights)]
    found += _rows("quota", kept.quotas, true.quotas)
    found += _rows("task", kept.tasks, true.tasks)
    found += _rows("offer", kept.offers, true.offers)
    found += _rows("executor", kept.executors, true.executors)
    found += _holders("agent", kept.agents, true.agents)
    found += _holders("framework", kept.frameworks, true.frameworks)
    return found


def _rows(kind: str, ours: Mapping[Any, Any], theirs: Mapping[Any, Any]) -> Iterator[str]:
    for key in ours.keys() - theirs.keys():
        yield f"{kind} {key} is not there any more: {ours[key]}"
    for key, row in theirs.items():
        if key not in ours:
            yield f"{kind} {key} is missing: {row}"
        elif ours[key] != row:
            yield f"{kind} {key} is kept as {ours[key]}, and is {row}"


def _holders(
    kind: str,
    ours: Mapping[Any, MirroredAgent | MirroredFramework],
    theirs: Mapping[Any, MirroredAgent | MirroredFramework],
) -> Iterator[str]:
    yield from _rows(
        kind, {name: one.row for name, one in ours.items()}, {name: one.row for name, one in theirs.items()}
    )
    for name in ours.keys() & theirs.keys():
        yield from _index(f"{kind} {name}", ours[name], theirs[name])


def _index(who: str, ours: Holder, theirs: Holder) -> Iterator[str]:
    for name in ("tasks", "unreachable", "ended", "offers", "executors"):
        mine, true = getattr(ours, name, {}), getattr(theirs, name, {})
        if mine != true:
            yield f"{who} lists as {name} {sorted(mine)}, and has {sorted(true)}"
    if Counter(ours.states) != Counter(theirs.states):
        yield f"{who} counts {dict(ours.states)}, and has {dict(theirs.states)}"


def settle(sim: SimCluster, gateways: Sequence[SimGateway], clients: Sequence[HttpScheduler], within_s: int) -> None:
    """End all faults and run until the clients are done and nothing of them is left. Raises InvariantViolation."""
    sim.calm()
    deadline_s = sim.now_s + within_s
    while problem := next(_problems(sim, gateways, clients), ""):
        if sim.now_s > deadline_s:
            raise InvariantViolation(problem)
        sim.run(STEP_S)
    sim.check()


def _problems(sim: SimCluster, gateways: Sequence[SimGateway], clients: Sequence[HttpScheduler]) -> Iterator[str]:
    for client in clients:
        if not client.ended:
            yield f"http-tasks-end: {client.framework_id} is not done; it awaits the end of {sorted(client.active)}"
    leader = sim.leading()
    if leader is None:
        yield "no master leads"
        return
    for framework in leader.cluster.frameworks.values():
        if framework.connected and framework.info.capabilities is not None:
            yield f"no-orphaned-subscription: {framework.framework_id} is connected and has no client"
    for gateway in gateways:
        process = gateway.host.process
        if process is None or process.alive() != ["gateway"] or gateway.actor.admission.subscribers:
            yield f"no-orphaned-subscription: {gateway.host.name} is down, or still serves a subscription"
        for difference in differences(gateway.actor.feed.mirror.state, leader):
            yield f"mirror-equals-leader: {difference}"
