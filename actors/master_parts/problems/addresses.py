"""Detects problems with agents' addresses and network links. The leader compares what agents announce with what it
sees.
"""

from collections.abc import Iterator, Sequence
from functools import partial

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, named
from mesos_actor.actors.master_parts.state.entries import MAX_BREAKS, AgentEntry
from mesos_actor.protocol.ids import host_of
from mesos_actor.protocol.validation.network import is_loopback

SHOWN_US = 300 * SECOND_US
"""How long the break of an agent's link, or a clash of addresses, counts towards a problem."""
MIN_BREAKS = 3
"""The number of recent breaks of an agent's link that make a problem."""
MAX_SHARED = 5
"""The most addresses shared by several hosts that get a problem each."""
_ADVERTISE = "with --advertise and an address by which other hosts reach it"


def of_addresses(view: View) -> Iterator[Problem]:
    """Yield the problems of all agents' addresses and links."""
    agents = view.cluster.agents.values()
    since_us = view.now_us - SHOWN_US
    if not is_loopback(host_of(view.leader)) and (found := [agent for agent in agents if agent.is_on_loopback]):
        yield _problem(
            view.asked_first(found),
            "agent-loopback",
            "Other hosts cannot reach {}",
            f"The agent announces {host_of(found[0].info.address)}, so the endpoints of its tasks are wrong elsewhere.",
            f"Start the agent with the masters' real addresses, or {_ADVERTISE}. Its tasks keep running.",
        )
    for found in _sharing(view, since_us)[:MAX_SHARED]:
        yield _problem(
            view.asked_first(found),
            "agent-address-shared",
            "{} announce the same address",
            f"The agents are on different hosts, but each announces {host_of(found[0].info.address)}, as containers "
            "do.",
            f"Start each agent {_ADVERTISE}; behind NAT, any name of its own will do.",
        )
    breaking = [
        agent for agent in agents if len(agent.breaks) >= MIN_BREAKS and agent.breaks[-MIN_BREAKS][0] > since_us
    ]
    if breaking:
        yield _of_breaks(view.asked_first(breaking), since_us)


def _sharing(view: View, since_us: int) -> list[list[AgentEntry]]:
    """Return the groups of agents that announce one host, but have displaced each other or come from different ones."""
    agents = view.cluster.agents.values()
    doubtful = {host_of(agent.info.address) for agent in agents if agent.origin or agent.clashed_us > since_us}
    groups: dict[str, list[AgentEntry]] = {}
    for agent in agents if doubtful else ():
        if (agent.connected or agent.clashed_us > since_us) and not agent.is_on_loopback:
            groups.setdefault(host_of(agent.info.address), []).append(agent)

    def is_shared(group: Sequence[AgentEntry]) -> bool:
        clashed = [agent.info.address for agent in group if agent.clashed_us > since_us]
        are_apart = len({agent.origin for agent in group}) > 1 and len({agent.info.hostname for agent in group}) > 1
        return are_apart or len(set(clashed)) < len(clashed)

    return [group for host, group in groups.items() if host in doubtful and is_shared(group)]


def _of_breaks(agents: Sequence[AgentEntry], since_us: int) -> Problem:
    lost = [has_lost_launch for at_us, has_lost_launch in agents[0].breaks if at_us > since_us]
    times = f"{len(lost)} times in {SHOWN_US // (60 * SECOND_US)} minutes"
    if len(lost) == MAX_BREAKS:
        times = f"at least {times}"
    problem = partial(_problem, agents, "agent-link-unstable", "The link to {} keeps breaking")
    if 2 * sum(lost) > len(lost):
        return problem(
            f"The link broke {times}, while tasks were sent. Small messages pass, so probably large packets are lost.",
            f"Try `ping -M do -s 1472 {host_of(agents[0].info.address)}` on a master. If only smaller sizes pass, "
            "lower the MTU of the host's interface or tunnel, or let ICMP through.",
        )
    return problem(
        f"The link broke {times}, although the agent kept running.",
        "Look for lost packets (only large ones: lower the MTU), a firewall that ends connections, or overload.",
    )


def _problem(agents: Sequence[AgentEntry], kind: str, title: str, text: str, remedy: str) -> Problem:
    names = [agent.info.hostname for agent in agents]
    return Problem(
        kind=kind,
        severity="warning",
        title=title.format(named(names)),
        text=text,
        remedy=remedy,
        command=command("why", names[0]),
        count=len(agents),
        agent_id=agents[0].agent_id,
    )
