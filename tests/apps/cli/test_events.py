"""The times of `--since` and `--until`, and how `events` and `why` sum up many rows."""

from datetime import datetime
from typing import Any

import pytest

from mesos_actor.apps.cli.events import event_texts
from mesos_actor.apps.cli.views.why_view import print_answer
from mesos_actor.apps.terminal.style import PLAIN, Style
from mesos_actor.features.jobs.summary import AGAIN_LABEL
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.moments import period_us

NOW = datetime(2026, 6, 10, 3, 12)


@pytest.mark.parametrize(
    ("since", "until", "start", "end"),
    [
        ("03:05", "3:15", "10T03:05", "10T03:15"),
        ("23:50", "00:10:30", "09T23:50", "10T00:10:30"),
        ("14:00", "15:00", "09T14:00", "09T15:00"),
        ("2026-06-01T08:00", "09:00", "01T08:00", "01T09:00"),
        ("1h", "10m", "10T02:12", "10T03:02"),
    ],
)
def test_a_time_of_day_is_the_latest_one(since: str, until: str, start: str, end: str) -> None:
    expected = tuple(datetime.fromisoformat(f"2026-06-{one}").timestamp() * 1e6 for one in (start, end))

    assert period_us(since, until, NOW) == expected


@pytest.mark.parametrize(("since", "until"), [("25:00", ""), ("2026-13-01", ""), ("soon", ""), ("10m", "1h")])
def test_a_wrong_period_is_refused(since: str, until: str) -> None:
    with pytest.raises(InvalidInput, match="--since"):
        period_us(since, until, NOW)


def test_only_a_terminal_gets_a_long_run_of_events_summed_up() -> None:
    row = {"time_us": 0, "kind": "agent-added", "task_id": "", "framework_id": "", "cause": "joined"}
    rows = [row | {"hostname": f"h{number}"} for number in range(9)] + [row | {"hostname": "h3", "kind": "agent-gone"}]

    first, more, last, gone = event_texts(rows, Style(100), {}, sums_up=True)

    assert "h0" in first
    assert "h8" in last
    assert "agent-gone" in gone
    assert more.strip() == "... 7 more; see: mesos-actor events --kind agent-added"
    assert len(list(event_texts(rows, PLAIN, {}, True))) == len(list(event_texts(rows, Style(100), {}, False))) == 10


def test_why_gives_each_reason_once_with_the_closest_of_its_hosts(capsys: pytest.CaptureFixture[str]) -> None:
    host: dict[str, object] = {"kind": "agent", "holders": [{}]}
    host |= {"agent_id": "S", "role": "*", "text": "no", "reason": "too-small"}
    rows: list[Any] = [
        {"kind": "framework", "framework_id": "F", "number": 1, "name": "web", "state": "active", "text": "It waits"},
        *({**host, "hostname": f"far{number}", "reason": "constraint"} for number in range(30)),
        *({**host, "hostname": f"lacks{cpus}", "missing": {"cpus": cpus}} for cpus in (40, 2, 16, 8)),
    ]

    print_answer(rows, (), {}, in_full=False)
    _, *reasons = capsys.readouterr().out.splitlines()
    print_answer(rows, (), {}, in_full=True)

    assert reasons == [
        "On lacks2, lacks8, lacks16 and 1 more (too-small): no",
        "On far0, far1, far2 and 27 more (constraint): no",
    ]
    assert len(capsys.readouterr().out.splitlines()) == len(rows) + 1


def test_why_does_not_count_tasks_that_wait_for_their_image_as_running(capsys: pytest.CaptureFixture[str]) -> None:
    job: Any = {"kind": "framework", "number": 1, "name": "train", "state": "active", "text": "It runs"}
    job["job"] = {"kind": "batch"}
    job["progress"] = {"wanted": 3, "running": 3, "ready": 0, "done": 0, "failed": 0, "skipped": 0}
    pulling: Any = {"hostname": "h1", "message": "pulling the image ml: 1.0 MiB"}

    print_answer([job], (), {}, in_full=False, staging=[pulling, pulling])

    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "2 tasks have not started yet, because h1 is pulling the image ml: 1.0 MiB."
    assert "Progress: 0/3 finished, 1 running, 2 starting." in lines


def test_why_says_that_it_counts_only_the_running_tasks_of_a_rerun(capsys: pytest.CaptureFixture[str]) -> None:
    job: Any = {"kind": "framework", "number": 4, "name": "train", "state": "active", "text": "It waits"}
    job |= {"job": {"kind": "batch"}, "labels": {AGAIN_LABEL: "F"}, "paused": "waits for job 3"}
    job["progress"] = {"wanted": 6, "running": 0, "ready": 0, "done": 4, "failed": 0, "skipped": 0}

    print_answer([job], (), {}, in_full=False)

    assert "Progress: 4/6 finished, 0 running in this rerun.\nIt waits for job 3." in capsys.readouterr().out
