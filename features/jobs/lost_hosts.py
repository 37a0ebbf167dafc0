"""The rule that distinguishes a task that crashes its hosts from one that was merely on hosts that failed. Batches,
gangs and services share this rule.

One host that crashes again and again says nothing about a task, so only different hosts count. And a task that runs for
months will meet several power cuts, so running forgives.
"""

from mesos_actor.protocol.ids import AgentId

MAX_CUT_OFFS = 10
"""The number of times in a row that the end of a pool's host may cut work off before that counts as reaching a time
limit, although the work has had only a part of each host's life. Hosts that end in turns could otherwise pass it to and
fro for ever.
"""
FORGIVE_US = 8 * 3_600 * 1_000_000
"""The running time of an attempt that forgives one earlier loss of a host."""

type LostHosts = tuple[AgentId, ...]
"""The different agents that were lost under one instance, oldest first."""


def without_host(lost: LostHosts, agent_id: AgentId) -> LostHosts:
    """Return the losses without that of a host that was only cut off."""
    return tuple(other for other in lost if other != agent_id)


def with_host(lost: LostHosts, agent_id: AgentId, limit: int) -> LostHosts:
    """Return the losses with this one. `limit` is the key `max_agent_losses`; with 0, nothing is counted."""
    if not limit:
        return ()
    return (*without_host(lost, agent_id), agent_id)


def after_running(lost: LostHosts, ran_us: int) -> LostHosts:
    """Return the losses that are not forgiven by an attempt that has run for so long."""
    return lost[max(0, ran_us) // FORGIVE_US :]


def are_too_many(lost: LostHosts, limit: int) -> bool:
    """Whether the task may be what brings its hosts down."""
    return 0 < limit <= len(lost)


def give_up_text(name: str, lost: LostHosts) -> str:
    """Explain why `name` is not launched again."""
    return (
        f"{name} is not launched again: {len(lost)} agents in a row were lost while they ran it, last {lost[-1]}; "
        "see what it does to its host, or raise max_agent_losses"
    )
