"""Messages about a job whose scheduler is disconnected."""

from __future__ import annotations

from ..output import Row

PATIENCE_S = 5.0
"""Delay before `wait` reports a disconnected scheduler: after a leader change it reconnects within 1 to 2 s."""


def away_s(framework: Row) -> float:
    """Return how long a job's scheduler has been disconnected; 0 if it is connected, or the framework is no job."""
    if framework["state"] != "disconnected" or "job" not in framework:
        return 0.0
    since_ms: int = framework["failover_timeout_ms"] - framework["left_ms"]
    return max(0.001, since_ms / 1000)


def away_text(framework: Row) -> str:
    """Return advice for a job whose scheduler is disconnected, or an empty string."""
    if not away_s(framework):
        return ""
    framework_id, job = framework["framework_id"], framework["job"]
    what = f"{job['kind']} {framework['name']} ({framework_id}): its scheduler"
    if not job["complete"]:
        fix = f"mesos-actor teardown {framework_id}"
        return f"{what} waits for the rest of the submission; if that was interrupted, remove the job with: {fix}"
    failure = f"; its last failure: {job['problem']}" if job["problem"] else ""
    return f"{what} is being started by the leading master{failure}"
