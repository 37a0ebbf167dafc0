"""Durations and sizes are spelled alike wherever they are read."""

from collections.abc import Callable

import pytest
from typer import BadParameter

from mesos_actor.apps.cli.options import seconds
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import ConfigError, InvalidInput
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.limit_text import parse_limits
from mesos_actor.protocol.validation.output_limit import parse_output
from mesos_actor.runtime.config_values import measure

MILLISECONDS: dict[str, Callable[[str], float]] = {
    "job file": lambda text: duration_ms(text, "x"),
    "option": lambda text: seconds(0)(text) * 1_000,
    "setting": lambda text: measure("x", "x_ms", text, bare=False),
}
BYTES: dict[str, Callable[[str], int | None]] = {
    "job file": lambda text: service_spec({"name": "s", "shell": "x", "mem": text}).resources("x").mem_bytes(),
    "resources": lambda text: Resources.parse(f"disk:{text}").disk_bytes(),
    "limit": lambda text: parse_limits(f"mem:{text}").mem_bytes,
    "output": lambda text: parse_output(text).file_bytes,
    "setting": lambda text: measure("x", "x_bytes", text, bare=False),
}


@pytest.mark.parametrize("reader", MILLISECONDS)
def test_durations(reader: str) -> None:
    expected_s = {"500ms": 0.5, "1m30s": 90, "1h 30m": 5_400, "1.5h": 5_400, "10min": 600, "15secs": 15, "2H": 7_200}
    expected_s |= {"1w": 604_800, "1:00:00": 3_600, "48:00:01": 172_801, "1-00:00:00": 86_400, "1-12:30": 131_400}

    assert {text: MILLISECONDS[reader](text) / 1_000 for text in expected_s} == expected_s


@pytest.mark.parametrize("reader", MILLISECONDS)
def test_an_ambiguous_duration_is_refused(reader: str) -> None:
    refused = dict.fromkeys(("1m30", "30s1m", "1m1m", "1M", "0:60:00", "1-12", "-1s", "1y", "", "1s" * 999), "is not a")
    refused |= {"1:30": "'1:30' is ambiguous; write 1h30m or 1m30s", "36501d": "is longer than"}

    for text, words in refused.items():
        with pytest.raises((InvalidInput, ConfigError, BadParameter), match=words):
            MILLISECONDS[reader](text)


@pytest.mark.parametrize("reader", BYTES)
def test_sizes(reader: str) -> None:
    expected_mib = {"1G": 1_024, "1g": 1_024, "1Gi": 1_024, "1GB": 1_024, "0.5 GiB": 512, "512M": 512, "2048K": 2}

    assert {text: BYTES[reader](text) for text in expected_mib} == {text: n << 20 for text, n in expected_mib.items()}
    for text in ("1X", "G", "1GG", "1iB", "-1G"):
        with pytest.raises((InvalidInput, ConfigError)):
            BYTES[reader](text)
