"""The table `scale`."""

from typing import Any

import pytest

from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput

WEB = {"name": "web", "command": ["serve"], "ports": 1}


@pytest.mark.parametrize(
    ("table", "error"),
    [
        ({}, "has no source"),
        ({"cpu": 0.5, "http": "/"}, "has cpu and http"),
        ({"cpu": 70}, "write 0.7"),
        ({"cpu": float("nan")}, "write 0.7"),
        ({"cpu": 0.5, "min": 0}, "no instance to ask"),
        ({"cpu": 0.5, "min": 4}, "max: 3 is not from 4"),
        ({"cpu": 0.5, "per_copy": 2}, "per_copy: has no meaning"),
        ({"cpu": 0.5, "intervall": 2}, "did you mean 'interval'"),
        ({"cpu": 0.5, "interval": "10ms"}, "too short"),
        ({"http": "http://queue/"}, "is a URL"),
        ({"http": "/", "per_copy": 0}, "would handle nothing"),
        ({"http": "/", "port": "admin"}, "no port 'admin'"),
        ({"http": "/", "timeout": 0}, "'timeout' must"),
        ({"http": "/", "job": "web"}, "the service itself"),
        ({"http": "/", "metric": "rate(x[1m])"}, "PromQL"),
        ({"http": "/", "metric": 'x{a!="b"}'}, "PromQL"),
        ({"http": "/", "metric": "x", "json": "x"}, "has both"),
        ({"shell": "count {{ service.db.address }}"}, "not replaced"),
    ],
)
def test_a_table_that_would_mean_something_else_is_refused(table: dict[str, Any], error: str) -> None:
    with pytest.raises(InvalidInput, match=error):
        service_spec(WEB | {"scale": {"max": 3, **table}})


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_the_gauge_asks_for_the_given_path(scheme: str) -> None:
    table = service_spec(WEB | {"scale": {"max": 3, scheme: "/metrics"}}).scale

    assert table is not None
    assert table.to_gauge().check.path == "/metrics"
