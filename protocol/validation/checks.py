"""Validation of a task's checks. (Mesos: src/common/validation.cpp `validateHealthCheck`, `validateCheckInfo`)"""

import re

from mesos_actor.protocol.messages.bounds import MAX_FEW, MAX_PATH_CHARS, MAX_TEXT_CHARS
from mesos_actor.protocol.messages.values import COMMAND, HTTP, HTTPS, KINDS, Check, ContainerSpec, Task
from mesos_actor.protocol.resources.text import shown

MIN_INTERVAL_MS = 100
"""The shortest interval between a check's probes."""
MAX_HEADER_CHARS = 1_000
"""The most characters in all HTTP headers of a check together."""
MAX_CHECK_MS = 365 * 24 * 3_600 * 1_000
"""The upper bound of each duration of a check."""
MAX_FAILURES = (1 << 32) - 1
"""The highest `consecutive_failures` of a check. Mesos' frameworks use a huge number for a health check that never
kills.
"""
RANGES = {
    "delay_ms": (0, MAX_CHECK_MS),
    "interval_ms": (MIN_INTERVAL_MS, MAX_CHECK_MS),
    "timeout_ms": (0, MAX_CHECK_MS),
    "grace_ms": (0, MAX_CHECK_MS),
    "consecutive_failures": (1, MAX_FAILURES),
}
"""The lowest and the highest value of each numeric field of a check."""


def checks_error(task: Task) -> str | None:
    """Return why one of the task's checks is invalid, or None."""
    if task.command is None and task.readiness_check is not None:
        return "Task uses a 'readiness_check' with a custom executor; let the executor report 'healthy' instead"
    for purpose, check in task.checks().items():
        if problem := check_error(check, None if task.command is None else task.command.container):
            return f"Task uses invalid {purpose.replace('_', ' ')}: {problem}"
    return None


def check_error(check: Check, container: ContainerSpec | None) -> str | None:
    """Return why the check cannot run for a task with this container, or None."""
    if check.kind not in KINDS:
        return f"'kind' {shown(check.kind)} is not one of {', '.join(KINDS)}"
    for field, (least, most) in RANGES.items():
        if not least <= (value := getattr(check, field)) <= most:
            return f"'{field}' must be from {least} to {most}, not {value}"
    if check.headers and (problem := _headers_error(check)):
        return problem
    if check.kind == COMMAND:
        return _command_error(check)
    if check.argv or check.env:
        return f"'argv' and 'env' are for the kind 'command', not '{check.kind}'; leave them out"
    if not 1 <= check.port <= 0xFFFF:
        return f"'port' must be from 1 to 65535, not {check.port}"
    if len(check.path) > MAX_PATH_CHARS or not re.fullmatch(r"/[!-~]*", check.path):
        return (
            f"'path' {shown(check.path)} must start with '/' and have at most {MAX_PATH_CHARS} visible ASCII "
            "characters; percent-encode all others"
        )
    if container is not None and container.network == "none":
        return "the container's network is 'none'; use a command check, or the network 'own'"
    return None


def _headers_error(check: Check) -> str | None:
    if check.kind not in (HTTP, HTTPS):
        return f"'headers' are for the kinds 'http' and 'https', not '{check.kind}'; leave them out"
    if sum(len(name) + len(value) for name, value in check.headers) > MAX_HEADER_CHARS:
        return f"'headers' have more than {MAX_HEADER_CHARS} characters; give fewer"
    for name, value in check.headers:
        if not re.fullmatch(r"[A-Za-z0-9_.-]+", name) or not re.fullmatch(r"[ -~]*", value):
            return f"'headers': {shown(name)} needs a name like 'X-Token', and a value of printable ASCII characters"
    return None


def _command_error(check: Check) -> str | None:
    if not check.argv or not check.argv[0]:
        return "the command is empty; name the program to run"
    if check.port:
        return f"'port' {check.port} is not used by a command; leave it out"
    text = "".join((*check.argv, *(name + value for name, value in check.env)))
    if len(text) > MAX_TEXT_CHARS or len(check.argv) + len(check.env) > MAX_FEW:
        return f"the command has more than {MAX_TEXT_CHARS} characters or {MAX_FEW} words; put it into a script"
    if "\0" in text:
        return "the command has a NUL character; leave it out"
    for name, _ in check.env:
        if not name or "=" in name:
            return f"'env': the name {shown(name)} must not be empty or contain '='"
    return None
