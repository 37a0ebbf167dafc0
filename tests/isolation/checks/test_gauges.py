"""Finding a number in what a task answers."""

import pytest

from mesos_actor.isolation.checks.gauges import MAX_ANSWER_BYTES, MAX_VALUES, read_number
from mesos_actor.protocol.messages.containers import Gauge
from mesos_actor.protocol.messages.values import HTTP, Check

METRICS = '# HELP jobs 9\njobs_total 50\njobs{q="a",z="}"} 2 1700000000\njobs{q="b"} 3e0\nup 1\nbad NaN\n'
DOCUMENT = '{"gauges": {"app-1.driver.target": {"value": 4}}, "q": [{"n": 1}, {"n": "2.5"}], "on": true, "no": null}'


@pytest.mark.parametrize(
    ("answer", "selector", "value_milli"),
    [
        (" 2.007\n", {}, 2_007),
        ("0.0001", {}, 1),
        *((text, {}, None) for text in ("", "-1", "nan", "inf", "1e99", "3 4", "many")),
        (DOCUMENT, {"json_path": "gauges.*.target.value"}, 4_000),
        (DOCUMENT, {"json_path": "q.*.n"}, 3_500),
        (DOCUMENT, {"json_path": "q.0.n"}, 1_000),
        *((DOCUMENT, {"json_path": path}, None) for path in ("q", "on", "no", "typo", "q.[01].n")),
        ("<html>", {"json_path": "n"}, None),
        (METRICS, {"metric": "jobs"}, 5_000),
        (METRICS, {"metric": 'jobs{q="a"}'}, 2_000),
        (METRICS, {"metric": "up"}, 1_000),
        *((METRICS, {"metric": name}, None) for name in ("job", "bad", 'jobs{q="c"}')),
        pytest.param("1" + " " * MAX_ANSWER_BYTES, {}, None, id="long"),
        pytest.param(str([1] * (MAX_VALUES + 1)), {"json_path": "0"}, None, id="many values"),
        pytest.param("up 1\n" * (MAX_VALUES + 1), {"metric": "up"}, None, id="many series"),
    ],
)
def test_an_answer_gives_a_number_or_a_reason(answer: str, selector: dict[str, str], value_milli: int | None) -> None:
    found, error = read_number(answer.encode(), Gauge(Check(HTTP), **selector))
    assert found == value_milli and bool(error) == (found is None)
