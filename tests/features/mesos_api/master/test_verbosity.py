"""The logging level calls."""

from tests.features.mesos_api.mesos_client import Client


def test_only_an_operator_raises_the_level_and_it_expires() -> None:
    client = Client().operate("SET_LOGGING_LEVEL", level=2, duration={"nanoseconds": 5 * 10**9})
    refused = [
        client.gateway.request("/logging/toggle?level=1&duration=1days", b"", {"user-agent": agent}, principal, "GET")
        for principal, agent in (("alice", "curl"), ("cluster", "Mozilla/5.0"))
    ]
    assert '"level":2' in client.operate("GET_LOGGING_LEVEL").seen[0]["text"]
    assert '"level":0' in client.wait(5).operate("GET_LOGGING_LEVEL").seen[0]["text"]
    assert [one.status for one in refused] == [403, 403]
