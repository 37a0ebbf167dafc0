"""Logs are lines that people and machines can read, and never a reason to fail."""

import io
import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from mesos_actor import InProcessCluster, Ref
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.runtime.logs import BURST, BURST_OF_KIND, MAX_FIELD_CHARS, MAX_WATCHED, WINDOW_S, Log, ProgramLog


class Clock:
    def __init__(self) -> None:
        self.now_s = 1_700_000_000.25

    def __call__(self) -> float:
        return self.now_s


def written(as_json: bool = False, level: str = "info") -> tuple[Log, io.StringIO, Clock]:
    stream, clock = io.StringIO(), Clock()
    return Log(stream, json=as_json, level=level, wall_s=clock), stream, clock


def test_a_json_line_holds_every_field() -> None:
    log, stream, _ = written(as_json=True)

    log.event("info", "task_launched", {"task": "t 1", "offer": "m-O1"}, actor="master", cause="accept")

    assert json.loads(stream.getvalue()) == {
        "time": "2023-11-14T22:13:20.250000Z",
        "level": "info",
        "event": "task_launched",
        "actor": "master",
        "cause": "accept",
        "task": "t 1",
        "offer": "m-O1",
    }


def test_a_text_line_quotes_what_would_mislead() -> None:
    log, stream, _ = written()

    log.event("warning", "task_lost", {"task": "t 1", "agent": "a-S1"}, actor="master")

    assert stream.getvalue().endswith('.250 warning master        task_lost task="t 1" agent=a-S1\n')


def test_a_text_line_has_no_control_characters() -> None:
    log, stream, _ = written()

    log.event("info", "named", {"short": "a\x85", "long": "a\r\nb\a"})

    assert stream.getvalue().endswith('short="a\\u0085"\n  long: a\\u000d\n  b\\u0007\n')


def test_an_error_is_told_with_its_traceback() -> None:
    log, stream, _ = written()

    try:
        raise ValueError("no such offer")
    except ValueError as error:
        log.event("error", "actor_failed", {"error": error}, actor="master")

    assert "Traceback" in stream.getvalue()
    assert "no such offer" in stream.getvalue()


def test_levels_below_are_dropped() -> None:
    log, stream, _ = written(level="warning")

    log.event("info", "quiet")
    log.event("error", "loud")

    assert "quiet" not in stream.getvalue()
    assert "loud" in stream.getvalue()
    with pytest.raises(ConfigError, match="log level 'chatty'"):
        Log(level="chatty")


def test_repeated_events_are_counted_instead() -> None:
    log, stream, clock = written(as_json=True)

    for _ in range(BURST + 7):
        log.event("warning", "message_dropped", {"peer": "x"}, actor="master")
    clock.now_s += 11
    log.event("info", "other")
    lines = [json.loads(line) for line in stream.getvalue().splitlines()]

    assert [line["event"] for line in lines] == ["message_dropped"] * BURST + ["repeated", "other"]
    assert lines[-2] | {"time": ""} == {
        "time": "",
        "level": "warning",
        "event": "repeated",
        "actor": "master",
        "field_event": "message_dropped",
        "count": 7,
        "window_s": 10,
    }


def test_one_event_with_varying_texts_does_not_fill_the_disk() -> None:
    log, stream, clock = written(as_json=True)
    for number in range(3 * BURST_OF_KIND):
        log.event("warning", "refused", {"framework": f"f{number}"})
    assert stream.getvalue().count('"refused"') == BURST_OF_KIND
    log.event("warning", "other")
    assert stream.getvalue().count('"other"') == 1

    clock.now_s += WINDOW_S + 1
    log.event("warning", "refused", {"framework": "late"})
    lines = [json.loads(line) for line in stream.getvalue().splitlines()]
    assert lines[-1]["framework"] == "late"
    (left_out,) = [line for line in lines if line["event"] == "left_out"]
    assert left_out["field_event"] == "refused"
    assert left_out["count"] == 2 * BURST_OF_KIND


def test_close_tells_the_counts_held_back() -> None:
    log, stream, _ = written()

    for _ in range(BURST + 2):
        log.event("info", "again")
    log.close()

    assert "repeated event=again count=2" in stream.getvalue()


def test_what_is_remembered_is_bounded() -> None:
    log, _, _ = written()

    for number in range(MAX_WATCHED + 50):
        log.event("info", "different", {"number": number})

    assert len(log._seen) == MAX_WATCHED


def test_long_values_are_cut() -> None:
    log, stream, _ = written()

    log.event("info", "big", {"data": "x" * (MAX_FIELD_CHARS + 1)})

    assert stream.getvalue().endswith('x... (cut)"\n')


def test_a_closed_stream_is_counted_not_raised() -> None:
    log, stream, _ = written()
    stream.close()

    log.event("info", "nobody_reads_this")

    assert log.lost == 1


class Unprintable:
    def __repr__(self) -> str:
        raise RuntimeError("no")


@given(
    st.booleans(), st.dictionaries(st.text(max_size=5), st.one_of(st.text(), st.binary(), st.integers(), st.floats()))
)
@example(as_json=True, fields={"text": "\x85\x9b\u2028"})
def test_any_field_makes_one_line(as_json: bool, fields: dict[str, Any]) -> None:
    log, stream, _ = written(as_json)

    log.event("info", "event", fields, actor="a")
    log.event("info", "event", {"x": Unprintable()})

    assert log.lost == 1
    if as_json:
        assert json.loads(stream.getvalue().splitlines()[0])["event"] == "event"


def test_a_flood_of_requests_leaves_out_only_its_principals_lines() -> None:
    stream = io.StringIO()
    log = Log(stream, wall_s=lambda: 0.0)
    for number in range(BURST_OF_KIND + 1):
        log.event("info", "order", {"principal": "eve", "order": number})
    log.event("info", "order", {"principal": "ann"})

    assert [stream.getvalue().count(name) for name in ("eve", "ann")] == [BURST_OF_KIND, 1]


def test_numbered_actors_share_the_limit_of_an_event() -> None:
    log, stream, _ = written()
    for number in range(BURST_OF_KIND + 1):
        log.event("info", "refused", actor=f"http-framework-{number}")
    log.event("info", "refused", actor="master")

    assert [stream.getvalue().count(name) for name in ("http-framework", "master")] == [BURST_OF_KIND, 1]


def test_an_embedding_program_gets_the_warnings_through_logging(caplog: pytest.LogCaptureFixture) -> None:
    with InProcessCluster() as cluster:
        Ref("nobody", cluster).tell("greet")

    (record,) = caplog.records
    assert record.name == "mesos_actor"
    assert record.levelname == "WARNING"
    assert vars(record)["event"] == "actors"
    assert "nobody" in record.getMessage()


@pytest.mark.parametrize(
    ("event", "fields"), [("slow_callback", {"took_s": 1}), ("master_silent", None), ("clock_jumped", {"text": "9 s"})]
)
def test_a_program_sees_our_own_log_lines_only_if_it_asks(
    event: str, fields: dict[str, object] | None, caplog: pytest.LogCaptureFixture
) -> None:
    log = ProgramLog()
    log.event("warning", event, fields)
    log.event("error", "callback_failed")
    caplog.set_level("INFO", logger="mesos_actor")
    log.event("warning", event, fields)

    assert [vars(record)["event"] for record in caplog.records] == ["callback_failed", event]


def test_advice_for_a_programs_user_is_a_plain_sentence(caplog: pytest.LogCaptureFixture) -> None:
    ProgramLog().event("warning", "jobs_wait", {"text": "no host has 9 gpus\x1b"})

    assert caplog.messages == ["no host has 9 gpus\\u001b"]


def test_the_program_chooses_the_level_at_any_time(caplog: pytest.LogCaptureFixture) -> None:
    log = ProgramLog()
    log.event("info", "unwanted")
    caplog.set_level("INFO", logger="mesos_actor")
    log.event("info", "wanted", {"name": "100%s"})

    assert caplog.messages == ["wanted name=100%s"]


def test_only_the_journal_gets_the_level_of_each_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    journal, other = tmp_path / "journal", tmp_path / "other"
    journal.touch()
    monkeypatch.setenv("JOURNAL_STREAM", f"{journal.stat().st_dev}:{journal.stat().st_ino}")
    for path in (journal, other):
        with path.open("w") as stream:
            Log(stream).event("info", "began")
            Log(stream, json=True).event("warning", "slow")
            Log(stream).event("error", "failed", {"text": "two\nlines"})

    assert [line[:3] for line in journal.read_text().splitlines()] == ["<6>", "<4>", "<3>", "<3>", "<3>"]
    assert "<" not in other.read_text()
