"""Value types of health checks, readiness checks and general checks."""

from __future__ import annotations

from .base import Value
from .bounds import Few, Id, Text

COMMAND, HTTP, HTTPS, TCP = KINDS = ("command", "http", "https", "tcp")
HEALTH, READINESS, GENERAL = PURPOSES = ("health_check", "readiness_check", "check")
"""The purposes of a check, each named after its field of Task."""


class Check(Value, frozen=True):
    """A periodic test of a running task. One run of a check is a probe. (Mesos: HealthCheck, CheckInfo)"""

    kind: Id[str]
    """`command` passes with exit status 0, `http` and `https` with a status from 200 to 399, `tcp` if it connects."""
    argv: Few[Text] = ()
    """The command, which runs in the task's container with the task's user and environment."""
    env: Few[tuple[Text, Text]] = ()
    """Names and values of further variables for the command."""
    port: int = 0
    """A port on the loopback address of the task's network namespace."""
    path: Text = "/"
    ipv6: bool = False
    delay_ms: int = 15_000
    """From the task's start to the first probe."""
    interval_ms: int = 10_000
    """From the end of a probe to the start of the next."""
    timeout_ms: int = 20_000
    """A probe that takes longer fails; 0: no limit."""
    grace_ms: int = 10_000
    """A health check that has never passed may fail for this long after the task's start."""
    consecutive_failures: int = 3
    """After this many failed probes, a health check kills the task and a readiness check reports it as not ready."""

    def passes(self, code: int | None) -> bool:
        """Return whether a probe with this `CheckStatus.code` has passed."""
        if self.kind in (HTTP, HTTPS):
            return code is not None and 200 <= code < 400
        return code == 0


class CheckStatus(Value, frozen=True):
    """The latest result of a general check. (Mesos: CheckStatusInfo)"""

    kind: Id[str]
    code: int | None = None
    """The exit status, the HTTP status, or for TCP 0 (connected) or 1. None: no result yet, a timeout or an error."""


class CheckState(Value, frozen=True):
    """The results of one task's checks, as its agent persists them."""

    has_passed: bool = False
    """The health check has passed once, which ends the grace period."""
    health_failures: int = 0
    is_ready: bool = False
    readiness_failures: int = 0
    code: int | None = None
    """The result of the general check."""
    fatal_failure: str = ""
    """Why the health check has killed the task; empty if it has not."""
    unreported: tuple[str, str] | None = None
    """The purpose and the message of the newest result that still needs a status update."""
