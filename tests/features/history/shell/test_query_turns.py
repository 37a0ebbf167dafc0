"""Teams take turns in the history's queries, and one query's filters are bounded."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

from mesos_actor.features.history.shell.port import HistoryPort, Retention
from mesos_actor.features.history.shell.queries import MAX_FILTER_VALUES
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.history import HistoryRead, QueryHistory, ReadHistory
from mesos_actor.protocol.ownership import LOCAL


def answers(*queries: tuple[str, dict[str, str]]) -> list[HistoryRead]:
    """The answers to queries, each a team and its filters, that arrive before the first has ended."""
    pending: list[tuple[Callable[[], Any], Callable[[Any], None]]] = []
    database, outlet = Mock(run=lambda _reading, *both: pending.append(both)), Mock(now_us=lambda: 0)
    port = HistoryPort("m", ["m"], lambda _: database, Retention(1, 1))
    port.store, port._prune_at_us = Mock(), 1
    port.start(outlet)
    for number, (team, match) in enumerate(queries):
        query = QueryHistory(OperationId(f"{team}{number}"), "tasks", match=match)
        port.on_message(Address(""), "", LOCAL, ReadHistory(Address(team), query, team, None, (), team))
    for work, then in pending:
        then(work())
    return [call.args[1] for call in outlet.send.call_args_list]


def test_a_team_waits_for_one_query_of_another() -> None:
    order = [one.operation_id for one in answers(("lab", {}), ("lab", {}), ("lab", {}), ("ads", {}))]

    assert order == ["lab0", "ads3", "lab1", "lab2"]


def test_a_filter_with_too_many_values_is_refused() -> None:
    (answer,) = answers(("lab", {"role": "a," * MAX_FILTER_VALUES}))

    assert (answer.reason, answer.text) == ("invalid", "role: 101 values are too many; ask for at most 100 at once")
