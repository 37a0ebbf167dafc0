"""Only the sides that listen are warned of a NAT."""

from typing import Any

import pytest

from mesos_actor.features.commands.shell.nat import Listening, obstacles

AGENTS: list[Any] = [
    {"hostname": "open", "address": "tcp://192.0.2.1:5052/agent"},
    {"hostname": "named", "address": "tcp://named:5052/agent", "origin": "192.0.2.2"},
    {"hostname": "hidden", "address": "tcp://192.168.0.2:5052/agent", "origin": "192.0.2.3"},
]


@pytest.mark.parametrize(
    ("listening", "origin", "told"),
    [
        ("program", "127.0.0.1", []),
        ("program", "203.0.113.9", ["sees it as 203.0.113.9"]),
        ("jobs", "203.0.113.9", ["NAT: hidden;"]),
        ("both", "203.0.113.9", ["sees it as 203.0.113.9", "NAT: hidden;"]),
    ],
)
def test_a_listening_side_behind_nat_is_named(listening: Listening, origin: str, told: list[str]) -> None:
    job: Any = {"name": "dask", "origin": origin}
    texts = obstacles(listening, job, AGENTS)

    assert all(part in text for part, text in zip(told, texts, strict=True))
