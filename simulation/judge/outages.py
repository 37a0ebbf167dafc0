"""The judge's rules for outages: how long the cluster may take to recover, and which outages must cost no
work at all.
"""

from collections.abc import Iterator, Sequence

from mesos_actor.simulation.judge.record import NEVER, Host, Record, Trouble, TroubleKind

RECOVERY_S = 40
"""The time that the cluster gets after a trouble, before the promises about time apply again. It takes 25 s to give up
a host.
"""
LOST_MESSAGE_S = 1_000
"""The time that the cluster gets to recover from a lost message, which a scheduler may notice only when it reconciles,
every 15 minutes.
"""
LASTING_S = 300
"""The duration of a trouble after which a host, or a minority of the masters, counts as absent."""
TOGETHER_S = 2
"""The largest difference between the starts, and between the ends, of several hosts' outages that count as
one outage.
"""
_OF_CONTACT = (TroubleKind.AWAY, TroubleKind.LOSS, TroubleKind.MESSAGE, TroubleKind.LEADER)


def recovered_s(trouble: Trouble) -> float:
    """Return the time by which the cluster must have recovered from the trouble."""
    return trouble.end_s + (LOST_MESSAGE_S if trouble.kind is TroubleKind.MESSAGE else RECOVERY_S)


def calm_deadline_s(troubles: Sequence[Trouble], since_s: float, patience_s: float) -> float:
    """Return the time by which the cluster has had `patience_s` in one piece without trouble, from `since_s` on.
    The `troubles` are in the order of their starts."""
    for trouble in troubles:
        if trouble.start_s <= since_s + patience_s:
            since_s = max(since_s, recovered_s(trouble))
    return since_s + patience_s


def suspicions(record: Record) -> Iterator[Trouble]:
    """Yield the times in which the leader gives up no host, because most hosts were lost for good at once. That is
    `Exemption.SUSPECTS_NETWORK`."""
    losses: dict[float, list[Trouble]] = {}
    for trouble in record.troubles:
        if trouble.kind is TroubleKind.LOSS:
            losses.setdefault(calm_deadline_s(record.troubles, trouble.start_s, 0), []).append(trouble)

    elections = [trouble for trouble in record.troubles if trouble.kind is TroubleKind.LEADER]
    for calm_s, together in losses.items():
        start_s = together[0].start_s
        others = [host for host in record.hosts if host.since_s <= start_s and _stays(record, host, start_s, calm_s)]
        if len(together) <= len(others):
            continue

        end_s = calm_s + record.outage_window_s if len(together) > 1 else calm_s
        for election in elections:  # each new leader begins to wait anew
            if election.start_s <= end_s and recovered_s(election) >= start_s:
                end_s = max(end_s, election.end_s + record.reregister_window_s)
        if end_s > calm_s:
            yield Trouble(TroubleKind.LEADER, "", start_s, end_s)


def waits_after_restores(record: Record) -> Iterator[Trouble]:
    """Yield the times in which restored masters wait for a host that never returns. That is
    `Exemption.RESTORE_AWAITS_HOSTS`."""
    for restore in record.restores:
        calm_s = calm_deadline_s(record.troubles, restore.lost_s, 0)
        if any(restore.backup_s - RECOVERY_S <= host.gone_s <= calm_s for host in record.hosts):
            yield Trouble(TroubleKind.LEADER, "", restore.lost_s, calm_s + record.reregister_window_s)


def _stays(record: Record, host: Host, from_s: float, to_s: float) -> bool:
    """Whether the host is certainly there in between, and is not about to leave."""
    cordons = (cordon for cordon in record.cordons if cordon.host == host.name)
    is_cordoned = any(cordon.sent_s <= to_s and cordon.lifted_s >= from_s for cordon in cordons)
    return min(host.gone_s, host.ends_s - 2 * RECOVERY_S) > to_s and not is_cordoned


def ridden_out(record: Record) -> set[Trouble]:
    """Return the outages in which the leader must give up no host: most hosts were cut off together, for less than the
    leader waits then, and nothing else went wrong."""
    troubles = [trouble for trouble in record.troubles if trouble.kind in _OF_CONTACT]
    outages = (trouble for trouble in troubles if trouble.kind is TroubleKind.AWAY and trouble.end_s < NEVER)
    return {outage for outage in outages if _is_ridden_out(record, outage, troubles)}


def _is_ridden_out(record: Record, outage: Trouble, troubles: Sequence[Trouble]) -> bool:
    from_s = outage.start_s - RECOVERY_S
    to_s = outage.end_s + RECOVERY_S
    if to_s - outage.start_s > record.outage_window_s:
        return False

    near = [other for other in troubles if other.start_s <= to_s and recovered_s(other) >= outage.start_s]
    if not all(_is_same_outage(other, outage) for other in near):
        return False

    names = {other.host for other in near}
    present = [host for host in record.hosts if host.since_s <= to_s and host.gone_s >= from_s]
    silent = [host for host in present if host.name in names and host.since_s < outage.start_s - TOGETHER_S]
    silent = [host for host in silent if _stays(record, host, from_s, to_s)]
    return len(silent) > 1 and 2 * len(silent) > len(present)


def _is_same_outage(trouble: Trouble, outage: Trouble) -> bool:
    is_together = max(abs(trouble.start_s - outage.start_s), abs(trouble.end_s - outage.end_s)) <= TOGETHER_S
    return trouble.kind is TroubleKind.AWAY and not trouble.is_power_cut and is_together
