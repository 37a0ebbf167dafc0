"""Health checks, readiness checks and general checks of a running task."""

from ..base import Value
from ..bounds import Few, Id, Text

COMMAND = "command"
HTTP = "http"
HTTPS = "https"
TCP = "tcp"
KINDS = (COMMAND, HTTP, HTTPS, TCP)

HEALTH = "health_check"
READINESS = "readiness_check"
GENERAL = "check"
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
    """A port in the task's network, on loopback or the task's address. Readiness of its main port needs the latter."""
    path: Text = "/"
    """What `http` and `https` ask for."""
    ipv6: bool = False
    """Whether probes connect to `::1` instead of `127.0.0.1`."""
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
    headers: Few[tuple[Text, Text]] = ()
    """Names and values of headers for `http` and `https`. They replace the probe's own, such as `Host`."""

    def passes(self, code: int | None) -> bool:
        """Return whether a probe with this `CheckStatus.code` has passed."""
        if self.kind in (HTTP, HTTPS):
            return code is not None and 200 <= code < 400
        return code == 0


class CheckStatus(Value, frozen=True):
    """The latest result of a general check. (Mesos: CheckStatusInfo)"""

    kind: Id[str]
    """The `kind` of the check."""
    code: int | None = None
    """The exit status, the HTTP status, or for TCP 0 (connected) or 1. None: no result yet, a timeout or an error."""
