"""Checks that `status` names a host with a slow disk, and that this host is the last to get work."""

from collections.abc import Iterator

from mesos_actor.simulation.judge.calm import Calm
from mesos_actor.simulation.judge.facts import PATIENCE_S, Facts
from mesos_actor.simulation.judge.files import TaskSection
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import NEVER, Host, Process, Trouble, TroubleKind

NOTICE_S = 2 * PATIENCE_S
"""The time that the cluster gets to notice a slow disk. An agent whose tasks cause no records writes once a minute, and
needs three samples.
"""
SYNCS_BETWEEN_TASKS = 4
"""The approximate number of syncs from the end of one process to the start of the next. The host is not idle
meanwhile.
"""
SLOW_SYNC_S = 0.3
"""The least delay of a sync that the cluster must notice."""


def check_slow_hosts(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each slow host about which `status` is silent, or that gets work beside an idle host."""
    record = facts.record
    for slow in record.troubles:
        if slow.kind is not TroubleKind.SLOW or slow.host not in facts.hosts:
            continue
        if slow.sync_s < SLOW_SYNC_S or slow.handler_s:
            continue

        calm = Calm(trouble for trouble in record.troubles if trouble is not slow)
        for answer in record.answers:
            is_told = any(problem.kind == "agent-slow-disk" for problem in answer.problems)
            if not is_told and _is_known(facts, slow, calm, answer.time_s):
                text = f"{slow.host} has a slow disk, and `status` does not say so"
                yield Breach(Promise.STATUS_TELLS, answer.time_s, text)
                break
        for process in facts.on_host[slow.host]:
            if _is_known(facts, slow, calm, process.start_s) and (idle := _idle_host_for(facts, process)):
                text = f"{process.task_id} went to {slow.host}, whose disk is slow, although {idle.name} was idle"
                yield Breach(Promise.SLOW_HOSTS_COME_LAST, process.start_s, text, is_slow=True)
                break


def _is_known(facts: Facts, slow: Trouble, calm: Calm, time_s: float) -> bool:
    """Whether the host has had tasks for long enough to be compared with another, and nothing else was wrong."""
    from_s = time_s - NOTICE_S
    if not (slow.start_s <= from_s and time_s < slow.end_s and calm.holds(from_s, time_s)):
        return False

    has_peer = any(host.name != slow.host and _is_there(host, from_s, time_s) for host in facts.record.hosts)
    busy_until_s = from_s
    for process in facts.on_host[slow.host]:
        if process.start_s <= busy_until_s:
            busy_until_s = max(busy_until_s, process.end_s + SYNCS_BETWEEN_TASKS * slow.sync_s)
    return has_peer and busy_until_s >= time_s


def _is_there(host: Host, from_s: float, to_s: float) -> bool:
    return host.since_s <= from_s and to_s < min(host.gone_s, host.quit_s, host.ends_s)


def _idle_host_for(facts: Facts, process: Process) -> Host | None:
    """Return a host that was empty and as good for a batch's task, if the task asks for nothing but resources."""
    shape = facts.shape_of(process)
    record = facts.record
    if (
        not isinstance(shape, TaskSection)
        or record.has_other_frameworks
        or record.reserved_hosts
        or record.held_capacities
    ):
        return None
    is_bound = shape.constraints or shape.mounts or shape.container or shape.ports or shape.gang or shape.limits
    if is_bound or not shape.is_foreseeable or shape.placement != "pack" or len(record.jobs) > 1:
        return None

    from_s = process.start_s - PATIENCE_S
    for host in record.hosts:
        is_empty = not any(other.overlaps(from_s, process.start_s) for other in facts.on_host[host.name])
        is_open = not facts.cordons(host.name, 0, NEVER) and not facts.may_be_sick(host.name, 0, NEVER)
        is_alike = host.amounts == facts.hosts[process.host].amounts and not host.is_ephemeral
        if is_empty and is_open and is_alike and _is_there(host, from_s, process.start_s):
            return host
    return None
