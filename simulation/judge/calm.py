"""Computes the trouble-free periods of a run, in which the promises about time must hold. The table says which troubles
postpone which promise.

| the promise is about                     | it is put off by                                                       |
|------------------------------------------|------------------------------------------------------------------------|
| what happens on certain hosts            | the troubles of these hosts, and of masters and schedulers             |
| starts, updates, and what `status` says  | the first five minutes of a host's trouble; not a pull or a provider   |
| the rest, such as turns and preemptions  | any trouble, except that of a host which has long been silent          |

A host in trouble can delay any start at first, because the leader may have sent the task there. The last row needs to
know which hosts the leader counts on, and only a silent host is certainly not among them.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from mesos_actor.simulation.judge.outages import (
    LASTING_S,
    RECOVERY_S,
    calm_deadline_s,
    recovered_s,
    suspicions,
    waits_after_restores,
)
from mesos_actor.simulation.judge.record import NEVER, Record, Trouble, TroubleKind

_OF_ABSENCE = (TroubleKind.AWAY, TroubleKind.REST, TroubleKind.LAUNCH)
_DELAY_NO_START = (TroubleKind.REST, TroubleKind.PULL, TroubleKind.PROVIDER)


class Calm:
    """The periods of a run that are free of a given set of troubles (faults)."""

    def __init__(self, troubles: Iterable[Trouble]) -> None:
        self._troubles = sorted(troubles, key=lambda trouble: trouble.start_s)

    def holds(self, from_s: float, to_s: float) -> bool:
        """Whether there was no trouble in between, and the cluster has had time to recover before."""
        return not any(trouble.start_s <= to_s and recovered_s(trouble) >= from_s for trouble in self._troubles)

    def deadline_s(self, since_s: float, patience_s: float) -> float:
        """The time by which the cluster has had `patience_s` in one piece without trouble, from `since_s` on."""
        return calm_deadline_s(self._troubles, since_s, patience_s)


class Calms:
    """The trouble-free periods of one run, for each of the three kinds of promise about time in this module's table."""

    def __init__(self, record: Record) -> None:
        self._record = record
        self._on_hosts: dict[tuple[str, ...], Calm] = {}
        away = (trouble for trouble in record.troubles if trouble.kind is TroubleKind.AWAY and not trouble.is_heard)
        self.silences = list(filter(_is_lasting, away))
        """The lasting troubles in which the leader must give a host up."""
        absences = list(filter(_is_lasting, _join_troubles(record.troubles)))

        beside_silences = _beside(record.troubles, self.silences)
        as_if_lost = _with_losses(replace(record, troubles=beside_silences), self.silences)
        self._waits = [*suspicions(as_if_lost), *waits_after_restores(as_if_lost)]

        self.everywhere = Calm([*beside_silences, *self._waits])
        of_starts = [trouble for trouble in record.troubles if trouble.kind not in _DELAY_NO_START]
        self.for_starts = Calm([*_beside(of_starts, absences), *self._waits])

    def on(self, *hosts: str) -> Calm:
        """Return the calm that matters to what happens on these hosts."""
        if hosts not in self._on_hosts:
            others = {host.name for host in self._record.hosts}.difference(hosts)
            near = (trouble for trouble in self._record.troubles if trouble.host not in others)
            troubles = [trouble for trouble in near if trouble.kind not in _DELAY_NO_START]
            self._on_hosts[hosts] = Calm([*troubles, *self._waits])
        return self._on_hosts[hosts]

    def silent_since_s(self, host: str, time_s: float) -> float:
        """Return when the host fell silent, if it has been so for five minutes by then; otherwise NEVER."""
        for silence in self.silences:
            if silence.host == host and silence.start_s + LASTING_S <= time_s < silence.end_s:
                return silence.start_s
        return NEVER


def _is_lasting(trouble: Trouble) -> bool:
    return trouble.end_s - trouble.start_s > LASTING_S


def _join_troubles(troubles: Iterable[Trouble]) -> Iterator[Trouble]:
    """Yield as one the troubles of a host between which the cluster could not recover, such as crash upon crash."""
    latest: dict[str, Trouble] = {}
    for trouble in sorted(troubles, key=lambda trouble: trouble.start_s):
        if trouble.kind not in _OF_ABSENCE:
            continue
        joined = latest.get(trouble.host)
        if joined is not None and trouble.start_s <= recovered_s(joined):
            joined.end_s = max(joined.end_s, trouble.end_s)
            continue

        if joined is not None:
            yield joined
        latest[trouble.host] = replace(trouble)
    yield from latest.values()


def _beside(troubles: list[Trouble], absences: list[Trouble]) -> list[Trouble]:
    """Return the troubles without the times in which their hosts count as absent. A return is a trouble again."""
    for absence in absences:
        until_s = absence.start_s + LASTING_S - RECOVERY_S
        kept = []
        for trouble in troubles:
            is_part = trouble.kind in _OF_ABSENCE and until_s < trouble.end_s <= absence.end_s
            if trouble.host != absence.host or not is_part:
                kept.append(trouble)
                continue
            if trouble.start_s <= until_s:
                kept.append(replace(trouble, end_s=until_s))
            if trouble.end_s < NEVER and (trouble.end_s == absence.end_s or _is_lasting(trouble)):
                kept.append(replace(trouble, start_s=trouble.end_s))
        troubles = kept
    return troubles


def _with_losses(record: Record, silences: list[Trouble]) -> Record:
    """Return the record as the leader sees it, who cannot tell a silent host from one that is lost for good."""
    losses = [Trouble(TroubleKind.LOSS, silence.host, silence.start_s, silence.start_s) for silence in silences]
    lost_s = {loss.host: loss.start_s for loss in reversed(losses)}
    hosts = [replace(host, gone_s=lost_s.get(host.name, host.gone_s)) for host in record.hosts]
    troubles = sorted([*record.troubles, *losses], key=lambda trouble: trouble.start_s)
    return replace(record, hosts=hosts, troubles=troubles)
