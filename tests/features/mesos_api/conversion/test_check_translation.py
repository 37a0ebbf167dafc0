"""Checks through Mesos' scheduler API, with the updates and error texts of Mesos 1.11."""

import pytest

from mesos_actor.features.mesos_api.conversion.translation import (
    Json,
    check_json,
    check_of,
    check_status_json,
    check_status_of,
)
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import GENERAL, HEALTH, Check, CheckStatus
from tests.features.mesos_api.mesos_client import Client


def test_a_failing_health_check_kills_after_the_default_times() -> None:
    client = Client().subscribe().launch(health_check={"command": {"value": "false"}})
    assert client.all("UPDATE", "state", "healthy") == ["TASK_STARTING|-", "TASK_RUNNING|-"]
    failed = "TASK_RUNNING|False|REASON_TASK_HEALTH_CHECK_STATUS_UPDATED|SOURCE_EXECUTOR"
    fields = ("state", "healthy", "reason", "source")

    assert client.wait(30).all("UPDATE", *fields)[-2:] == [failed] * 2
    assert client.wait(7).all("UPDATE", *fields)[-2:] == [failed, "TASK_KILLED|False|-|SOURCE_EXECUTOR"]


def test_the_check_status_is_empty_at_the_start_and_at_the_end() -> None:
    client = Client().subscribe().launch("sleep 0.05", check={"type": "TCP", "tcp": {"port": 1}, "delay_seconds": 0})
    empty = "-|{'type': 'TCP', 'tcp': {}}"
    changed = "REASON_TASK_CHECK_STATUS_UPDATED|{'type': 'TCP', 'tcp': {'succeeded': True}}"

    assert client.all("UPDATE", "reason", "check_status") == [empty, empty, changed, empty]


@pytest.mark.parametrize(
    ("purpose", "info", "text"),
    [
        (GENERAL, {}, "invalid check: CheckInfo must specify 'type'"),
        (HEALTH, {}, "invalid health check: HealthCheck must specify 'type'"),
        (HEALTH, {"type": "COMMAND"}, "Expecting 'command' to be set for COMMAND health check"),
        (HEALTH, {"http": {"port": 1, "scheme": "ftp"}}, "Unsupported HTTP health check scheme: 'ftp'"),
        (HEALTH, {"http": {"port": 1}, "delay_seconds": -1}, "Expecting 'delay_seconds' to be non-negative"),
    ],
)
def test_errors_have_mesos_texts(purpose: str, info: Json, text: str) -> None:
    with pytest.raises(InvalidInput, match=text):
        check_of({purpose: info}, purpose)


@pytest.mark.parametrize(
    ("purpose", "check"),
    [
        (HEALTH, Check("https", port=1, path="/x", ipv6=True, grace_ms=5, consecutive_failures=9)),
        (HEALTH, Check("command", ("a", "b"), (("K", "v"),))),
        (GENERAL, Check("command", ("/bin/sh", "-c", "x"))),
        (GENERAL, Check("tcp", port=2, timeout_ms=0)),
    ],
)
def test_checks_and_results_reach_and_leave_a_custom_executor_unchanged(purpose: str, check: Check) -> None:
    statuses = [CheckStatus(check.kind.removesuffix("s"), code) for code in (None, 0, 1)]

    assert check_of({purpose: check_json(check, purpose)}, purpose) == check
    assert [check_status_of(check_status_json(status)) for status in statuses] == statuses
