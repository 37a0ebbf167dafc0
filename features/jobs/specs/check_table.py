"""The tables `health_check` and `readiness_check` of a spec."""

from __future__ import annotations

import msgspec

from ....protocol.errors import InvalidInput
from ....protocol.messages.values import COMMAND, HTTP, HTTPS, TCP, Check, Command
from ....protocol.resources.text import shown
from ....protocol.validation.checks import RANGES, check_error
from .checks import check_text
from .durations import Amount, duration_ms

_PROBES = (HTTP, HTTPS, TCP, COMMAND, "shell")


class CheckTable(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A readiness check. Exactly one of `http`, `https`, `tcp`, `command` and `shell` is given."""

    http: str = ""
    """The path to request."""
    https: str = ""
    tcp: bool = False
    command: tuple[str, ...] = ()
    shell: str = ""
    port: int | str | None = None
    """A number, or the variable that holds it; default: PORT0. A published variable means its container port."""
    delay: Amount = "1s"
    interval: Amount = "2s"
    timeout: Amount = "5s"
    consecutive_failures: int = 3

    def to_check(self, command: Command, where: str) -> Check:
        """Return the check for the task with this command, whose ports are assigned. Raises InvalidInput."""
        given = [name for name in _PROBES if getattr(self, name)]
        if len(given) != 1:
            raise InvalidInput(f"{where}: has {' and '.join(given) or 'no probe'}; give one of {', '.join(_PROBES)}")
        argv = ("/bin/sh", "-c", self.shell) if self.shell else self.command
        check_text("".join(argv), where)
        check = Check(
            COMMAND if argv else given[0],
            argv,
            port=0 if argv and self.port is None else self._port(command, where),
            path=self.http or self.https or "/",
            delay_ms=self._time_ms("delay", where),
            interval_ms=self._time_ms("interval", where),
            timeout_ms=self._time_ms("timeout", where),
            grace_ms=self._time_ms("grace", where) if isinstance(self, HealthCheckTable) else 0,
            consecutive_failures=self.consecutive_failures,
        )
        if problem := check_error(check, command.container):
            raise InvalidInput(f"{where}: {problem}")
        return check

    def _time_ms(self, field: str, where: str) -> int:
        value, (least, most) = getattr(self, field), RANGES[f"{field}_ms"]
        if not least <= (time_ms := duration_ms(value, f"{where}.{field}")) <= most:
            raise InvalidInput(f"{where}.{field}: {shown(value)} is not from {least}ms to {most // 86_400_000}d")
        return time_ms

    def _port(self, command: Command, where: str) -> int:
        if isinstance(self.port, int):
            return self.port
        name = "PORT0" if self.port is None else self.port
        digits = command.env.get(name, "")
        if not digits.isdecimal() or len(digits) > len("65535"):
            raise InvalidInput(f"{where}.port: the task has no port {shown(name)}; raise `ports`, or give a number")
        published = () if command.container is None else command.container.ports
        inside = {one.host_port: one.container_port for one in published if one.protocol == TCP}
        return inside.get(int(digits), int(digits))


class HealthCheckTable(CheckTable, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A health check."""

    grace: Amount = "1m"
    """Failures do not count for this long after the task's start, unless a probe has passed."""
