"""Messages about a batch or service whose scheduler is disconnected, with the command to resume it."""

from __future__ import annotations

from ....actors.master_parts.membership.agent_conditions import lasting
from ..output import Row

PATIENCE_S = 5.0
"""Delay before `wait` reports a disconnected scheduler: after a leader change it reconnects within 1 to 2 s."""


def away_s(framework: Row) -> float:
    """Return how long the scheduler has been disconnected. Returns 0 if it is connected, or is neither a job's nor a
    local scheduler (which sets a host name)."""
    if framework["state"] != "disconnected" or not ("job" in framework or (_kind(framework) and framework["hostname"])):
        return 0.0
    since_ms: int = framework["failover_timeout_ms"] - framework["left_ms"]
    return max(0.001, since_ms / 1000)


def away_text(framework: Row) -> str:
    """Return advice for a framework whose scheduler is disconnected, or an empty string."""
    if not (since_s := away_s(framework)):
        return ""
    from .detached import process_of

    framework_id = framework["framework_id"]
    what = f"{_kind(framework)} {framework['name']} ({framework_id}): its scheduler"
    for_long = lasting(0, round(since_s * 1e6))
    if job := framework.get("job"):
        if not job["complete"]:
            fix = f"mesos-actor teardown {framework_id}"
            return f"{what} waits for the rest of the submission; if that was interrupted, remove the job with: {fix}"
        failure = f"; its last failure: {job['problem']}" if job["problem"] else ""
        return f"{what} is being started by the leading master{failure}"
    if process := process_of(framework_id):
        return f"{what}, process {process} on this host, has not reached the leading master {for_long}"
    left = lasting(0, framework["left_ms"] * 1000).removeprefix("for ")
    return (
        f"{what} has been away {for_long}; take it up again on {framework['hostname']} with: "
        f"mesos-actor submit --resume {framework_id} (otherwise its tasks are ended in {left})"
    )


def _kind(framework: Row) -> str:
    return str(framework["labels"].get("mesos-actor/kind", ""))
