"""The rows of `top`."""

from mesos_actor.apps.cli.views.top_view import Sample, ranked
from mesos_actor.protocol.rows import JsonObject


def row(name: str, at_s: int, cpu_time_ms: int) -> JsonObject:
    return {
        "container_id": name,
        "task_id": name,
        "framework_id": "c-0001",
        "timestamp_us": at_s * 1_000_000,
        "cpu_time_ms": cpu_time_ms,
    }


def test_a_repeated_measurement_keeps_its_cpu_share_and_a_new_task_has_none() -> None:
    rows = ranked([row("[red]a", 3, 1_000)], [row("[red]a", 1, 0)])
    rows = ranked([row("b", 3, 5_000), row("[red]a", 3, 1_000)], rows)
    assert [line.split()[:2] for line in Sample(rows).lines()[3:]] == [["[red]a", "50.0"], ["b", "-"]]
