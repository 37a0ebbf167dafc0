"""The alert rules and the dashboard use only metrics that exist."""

import re
from pathlib import Path

import pytest

from mesos_actor.actors.metrics.series import parse_series

EXAMPLES = Path(__file__).resolve().parents[3] / "examples" / "monitoring"


@pytest.mark.parametrize("name", ["alerts.yml", "dashboard.json"])
def test_every_metric_in_a_query_exists(name: str) -> None:
    used = set(re.findall(r"mesos_actor_\w+", (EXAMPLES / name).read_text()))

    assert len(used) > 5
    assert [metric for metric in used if parse_series(metric) is None] == []
