"""Puts into words why a job waits, from the rows of the query `why`. The command `why` and the web page show that."""

from collections.abc import Iterator, Sequence

from mesos_actor.actors.master_parts.problems.problem import named
from mesos_actor.features.jobs.summary import away_text
lazy from mesos_actor.protocol.rows.explanations import ExplainedJob, Explanation, HostRefusal

MAX_TEXTS = 3
"""The most different texts that are shown for one kind of reason."""


def refusals_in(rows: Sequence[Explanation]) -> list[HostRefusal]:
    return [row for row in rows if row["kind"] == "agent"]


def is_content(refusals: Sequence[HostRefusal]) -> bool:
    """Whether the scheduler suppresses offers, as it does with nothing to launch. Then no host is to blame."""
    return bool(refusals) and all(row["reason"] == "suppressed" for row in refusals)


def obstacles_of(job: ExplainedJob, refusals: Sequence[HostRefusal]) -> Iterator[str]:
    """Yield the sentences on what holds the job back on all hosts."""
    yield from job.get("declined", ())
    if hosts := job.get("kept_on"):
        yield f"Capacity is kept for the service's instances that are down, being updated or moving, on {named(hosts)}."
    if unexplained := job.get("unexplained_hosts"):
        yield f"The hosts below are a sample; --all also looks at the other {unexplained:,}."
    if quota := job.get("limit") or next((row["text"] for row in refusals if row["reason"] == "quota"), ""):
        yield f"A quota holds the job back: {quota}."
    if away := away_text(job):
        yield away


def reasons_with_hosts(refusals: Sequence[HostRefusal]) -> Iterator[str]:
    """Yield each reason once, with its hosts. The hosts that lack least come first, and excluded hosts last."""
    has_roles = len({row["role"] for row in refusals}) > 1
    by_reason: dict[str, dict[str, list[str]]] = {}
    for row in sorted(sorted(refusals, key=_lack), key=lambda row: row["reason"] == "constraint"):
        text = row["text"] + (f". To fix: {row['advice']}" if "advice" in row else "")
        if has_roles:
            text = f"in role '{row['role']}', {text}"
        by_reason.setdefault(row["reason"], {}).setdefault(text, []).append(row["hostname"])

    for reason, hosts_by_text in by_reason.items():
        groups = list(hosts_by_text.items())
        for text, hosts in groups[:MAX_TEXTS]:
            yield f"On {named(hosts)} ({reason}): {text}"
        others = [host for _, hosts in groups[MAX_TEXTS:] for host in hosts]
        if others:
            yield f"On {named(others)} ({reason}): likewise; --all lists every host"


def _lack(row: HostRefusal) -> tuple[float, ...]:
    """Orders hosts: those that could take the task after others have ended come first, by what must be freed."""
    missing = row.get("missing", {})
    return (not row.get("holders"), len(missing), *(missing[name] for name in sorted(missing)))
