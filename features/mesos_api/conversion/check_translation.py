"""Conversion of Mesos' HealthCheck, CheckInfo and CheckStatusInfo to and from this cluster's types."""

from __future__ import annotations

import math
from typing import Any

from ....protocol.errors import InvalidInput
from ....protocol.messages.check_values import COMMAND, GENERAL, HEALTH, HTTP, HTTPS, TCP, Check, CheckStatus
from ....protocol.validation.checks import RANGES, check_error

Json = dict[str, Any]

CHECK_REASONS = {HEALTH: "TASK_HEALTH_CHECK_STATUS_UPDATED", GENERAL: "TASK_CHECK_STATUS_UPDATED"}
_TIMES = {
    "delay_seconds": "delay_ms",
    "interval_seconds": "interval_ms",
    "timeout_seconds": "timeout_ms",
    "grace_period_seconds": "grace_ms",
}
_RESULTS = {COMMAND: "exit_code", HTTP: "status_code", TCP: "succeeded"}
_SHELL = ("/bin/sh", "-c")


def check_of(task: Json, purpose: str) -> Check | None:
    """Convert the field `purpose` of a TaskInfo; None if it is not set. Raises InvalidInput, with Mesos' texts."""
    if purpose not in task:
        return None
    noun = purpose.replace("_", " ")
    try:
        check = Check(**_probe_fields(task[purpose], purpose, noun), **_schedule_fields(task[purpose]))
    except InvalidInput as error:
        raise InvalidInput(f"Task uses invalid {noun}: {error}") from None
    if problem := check_error(check, None):
        raise InvalidInput(f"Task uses invalid {noun}: {problem}")
    return check


def _probe_fields(info: Json, purpose: str, noun: str) -> Json:
    kind = info.get("type", "").lower()
    if not kind and purpose == HEALTH and (COMMAND in info) != (HTTP in info):
        kind = COMMAND if COMMAND in info else HTTP  # the form before Mesos 1.1
    if not kind:
        raise InvalidInput(f"{'HealthCheck' if purpose == HEALTH else 'CheckInfo'} must specify 'type'")
    if kind not in _RESULTS:
        raise InvalidInput(f"'{kind.upper()}' is not a valid {noun} type")
    if kind not in info:
        raise InvalidInput(f"Expecting '{kind}' to be set for {kind.upper()} {noun}")
    own = info[kind]
    if kind == COMMAND:
        return _command_fields(own if purpose == HEALTH else own[COMMAND], noun)
    if kind == HTTP and (kind := own.get("scheme", HTTP)) not in (HTTP, HTTPS):
        raise InvalidInput(f"Unsupported HTTP {noun} scheme: '{kind:.100}'")
    return {"kind": kind, "port": own["port"], "path": own.get("path", "/"), "ipv6": own.get("protocol") == "IPv6"}


def _command_fields(info: Json, noun: str) -> Json:
    shell = info.get("shell", True)
    if "value" not in info:
        raise InvalidInput(f"Command {noun} must contain '{'shell command' if shell else 'executable path'}'")
    argv = (*_SHELL, info["value"]) if shell else (info["value"], *info.get("arguments", ())[1:])
    variables = info.get("environment", {}).get("variables", ())
    return {"kind": COMMAND, "argv": argv, "env": tuple((one["name"], one.get("value", "")) for one in variables)}


def _schedule_fields(info: Json) -> Json:
    """Mesos accepts any time that is not negative, so times are moved into their ranges here."""
    found = {"consecutive_failures": max(1, info["consecutive_failures"])} if "consecutive_failures" in info else {}
    for theirs, ours in _TIMES.items():
        if theirs in info:
            if not info[theirs] >= 0:
                raise InvalidInput(f"Expecting '{theirs}' to be non-negative")
            least, most = RANGES[ours]
            found[ours] = math.ceil(min(max(least, info[theirs] * 1_000), most))
    return found


def check_json(check: Check, purpose: str) -> Json:
    """Return the HealthCheck or CheckInfo, for a custom executor."""
    own: Json = {"port": check.port}
    kind = HTTP if check.kind == HTTPS else check.kind
    if kind == COMMAND:
        is_shell = check.argv[:-1] == _SHELL
        own = {"value": check.argv[-1]} if is_shell else {"value": check.argv[0], "arguments": list(check.argv)}
        own["shell"] = is_shell
        if check.env:
            own["environment"] = {"variables": [{"name": name, "value": value} for name, value in check.env]}
    elif kind == HTTP:
        own["path"] = check.path
    found: Json = {theirs: getattr(check, ours) / 1_000 for theirs, ours in _TIMES.items()}
    if purpose == HEALTH:
        found["consecutive_failures"] = check.consecutive_failures
        if check.kind == HTTPS:
            own["scheme"] = HTTPS
        if check.ipv6 and kind != COMMAND:
            own["protocol"] = "IPv6"
    else:
        del found["grace_period_seconds"]
        own = {COMMAND: own} if kind == COMMAND else own
    return {"type": kind.upper(), kind: own, **found}


def check_status_json(status: CheckStatus) -> Json:
    """Return the CheckStatusInfo."""
    kind, code = HTTP if status.kind == HTTPS else status.kind, status.code
    if kind not in _RESULTS:  # a native executor may report any kind and any code
        return {"type": "UNKNOWN"}
    if code is None or not 0 <= code < 1 << 31:
        return {"type": kind.upper(), kind: {}}
    return {"type": kind.upper(), kind: {_RESULTS[kind]: code == 0 if kind == TCP else code}}


def check_status_of(info: Json) -> CheckStatus | None:
    """Convert a CheckStatusInfo; None if it has no known type."""
    kind = info.get("type", "").lower()
    if kind not in _RESULTS:
        return None
    code = info.get(kind, {}).get(_RESULTS[kind])
    return CheckStatus(kind, int(not code) if kind == TCP and code is not None else code)
