"""Invariants of the gateways' mirrors of the cluster state."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from ...actors.master import Master
from ...features.gateway.mirroring.mirror import Mirror
from ...features.gateway.mirroring.mirrored_state import (
    Holder,
    MirroredAgent,
    MirroredFramework,
    MirroredState,
)
from ...protocol.ids import Term
from ...protocol.messages.watching import Changes


def copy_of(master: Master) -> MirroredState:
    """Return a fresh mirror of the master's state."""
    mirror, rows = Mirror(), master.led.watchers.rows
    rest = rows.everything()
    while rest:
        fields, told = rows.page(rest)
        del rest[:told]
        question = mirror.question
        restarted = not question.copied
        mirror.take(Changes(question.operation_id, Term(1), 1, len(rest), restarted, **fields))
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
