"""Tables fit the terminal and lose nothing that must be shown."""

import pytest

from mesos_actor.apps.terminal.cells import amount, duration, size, usage
from mesos_actor.apps.terminal.style import RED, YELLOW, Style, colour_of, text_width
from mesos_actor.apps.terminal.table import WIDE, Column, sorted_rows, table_lines
from mesos_actor.protocol.errors import InvalidInput

COLUMNS = (
    Column("ID", "id", optional=3),
    Column("HOST", "host"),
    Column("STATE", "state"),
    Column("MEM", lambda row: usage("mem", row["used"], row["total"]), right=True),
    Column("GPUS", "gpus", optional=1),
    Column("UP TIME", lambda row: duration(row["up_s"]), optional=WIDE),
    Column("REASON", "reason", prose=True),
)
REASON = "the disk of the work directory is full, and no task can start until there is space"
ROWS = [
    {"id": "0123456789abcdef-S0", "host": "n10", "state": "active", "used": 1536, "total": 2048, "up_s": 59},
    {"id": "0123456789abcdef-S1", "host": "n9", "state": "lost", "used": 2048, "total": 65536, "up_s": 3600},
    {
        "id": "0123456789abcdef-S2",
        "host": "東京",
        "state": "active",
        "used": 0,
        "total": 0,
        "up_s": 61,
        "reason": REASON,
    },
]


@pytest.mark.parametrize("width", range(20, 170, 7))
def test_every_width_is_kept_and_no_required_word_is_lost(width: int) -> None:
    lines = list(table_lines(ROWS, COLUMNS, Style(width)))

    assert max(map(text_width, lines)) <= width
    assert {"n10", "n9", "東京", "lost", "1.5/2", *REASON.split()} <= set(" ".join(lines).split())
    assert "TIME" not in lines[0]
    assert "GPUS" not in lines[0]


def test_bars_come_before_columns_of_a_later_rank() -> None:
    assert list(table_lines(ROWS[:2], COLUMNS, Style(40))) == [
        "HOST  STATE   MEM",
        "n10   active  ██████░░ 1.5/2 GiB",
        "n9    lost    █░░░░░░░  2/64 GiB",
    ]
    assert next(table_lines(ROWS[:2], COLUMNS, Style(60))).split() == ["ID", "HOST", "STATE", "MEM"]


def test_a_pipe_gets_every_column_on_one_line() -> None:
    heading, *lines = table_lines(ROWS, COLUMNS)

    assert heading.split() == ["ID", "HOST", "STATE", "MEM", "GPUS", "UP", "TIME", "REASON"]
    assert len(lines) == len(ROWS)
    assert lines[2].endswith(REASON)


@pytest.mark.parametrize(
    ("sort", "hosts"),
    [
        ("host", "n9 n10 東京"),
        ("mem", "n9 n10 東京"),
        ("-MEM", "n10 n9 東京"),
        ("up-time", "n10 東京 n9"),
        ("state,-up-time", "東京 n10 n9"),
    ],
)
def test_sorting_is_by_value_with_empty_cells_last(sort: str, hosts: str) -> None:
    assert [row["host"] for row in sorted_rows(ROWS, COLUMNS, sort)] == hosts.split()


def test_an_unknown_column_is_refused_even_without_rows() -> None:
    with pytest.raises(InvalidInput, match="no column 'cpu'; choose from id, host, state, mem, gpus, up-time, reason"):
        sorted_rows([], COLUMNS, "-cpu")


def test_numbers_have_units_and_a_small_one_is_not_zero() -> None:
    assert usage("cpus", 3.4, 4) == "3.4/4"
    assert usage("mem", 16, 65536) == "0.02/64 GiB"
    assert usage("cpus", 0, 1500) == "0/1500"
    assert amount("mem", 512) == "512 MiB"
    assert amount("disk", 3 << 20) == "3 TiB"
    assert amount("cpus", 0.001) == "0.001"
    assert size(1023) == "1023 B"
    assert size(1024) == "1.0 KiB"
    assert size(5 << 40) == "5.0 TiB"


def test_the_most_serious_word_gives_the_colour() -> None:
    assert [colour_of(state) for state in ("RUNNING,unhealthy", "active,draining", "other")] == [RED, YELLOW, ""]


def test_wide_characters_take_two_columns_and_accents_none() -> None:
    assert [text_width(text) for text in ("host", "東京", "e\u0301", "█░…", "🚀")] == [4, 4, 1, 3, 2]
