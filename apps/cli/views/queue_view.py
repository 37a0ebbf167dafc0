"""A job's place in the queue in words, and the columns of `shares`."""

import time
from collections.abc import Sequence

from mesos_actor.apps.cli.views.columns import resource_columns
from mesos_actor.apps.terminal.cells import Quantity, duration, percent
from mesos_actor.apps.terminal.table import Column
lazy from mesos_actor.protocol.rows.queue import QueueRow, ShareRow

MAX_NAMED_HOSTS = 3
"""The most hosts that the text about an expected start names."""


def queue_text(row: QueueRow, now_s: float) -> str:
    """Return the row as text: `place 2 of 5: jobs ahead in the queue go first; estimated start in 3h0m on n1`."""
    text = f"place {row['place']:,} of {row['length']:,}: {row['text']}"
    if row["start_us"] is not None:
        kind = "planned" if row["planned"] else "estimated"
        text += f"; {kind} start in {duration(row['start_us'] / 1e6 - now_s)}"

    hosts = row["hosts"]
    if len(hosts) > MAX_NAMED_HOSTS:
        text += f" on {len(hosts):,} hosts"
    elif hosts:
        text += f" on {', '.join(hosts)}"

    if row["backfill_limit_ms"]:
        text += f"; with a time limit under {duration(row['backfill_limit_ms'] / 1000.0)} the job would fit now"
    return text


def starts_in(row: QueueRow | None) -> str:
    """Return the time until the start, with `~` for an estimate."""
    if row is None or row["start_us"] is None:
        return ""
    left_s = row["start_us"] / 1e6 - time.time()
    return duration(left_s) if row["planned"] else Quantity(f"~{duration(left_s)}", left_s)


def _weight(row: ShareRow) -> str:
    return "" if row["principal"] else Quantity(f"{row['weight_milli'] / 1000:g}", row["weight_milli"])


SHARES: Sequence[Column[ShareRow]] = [
    Column("ROLE", lambda row: row["role"]),
    Column("USER", lambda row: row["principal"]),
    Column("RANK", lambda row: row["rank"], right=True),
    Column("WEIGHT", _weight, right=True, optional=2),
    Column("SHARE", lambda row: percent(row["share"]), right=True),
    # A minute of the whole cluster is 0.007 % of a week, and already decides the order.
    Column("PAST USE", lambda row: Quantity(f"{row['past_use'] * 100:.4f} %", row["past_use"]), right=True),
    Column("WAITING", lambda row: row["waiting"], right=True, optional=1),
    *resource_columns(lambda row: row["held"], rank=1),
]
"""The columns of `shares`."""
