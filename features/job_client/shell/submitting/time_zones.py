"""Chooses the time zone of a cron job whose file names none."""

import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo, available_timezones

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.own_process import time_zone

_NAMED_ZONE = Path("/etc/timezone")
"""The file in which Debian names the zone. In a container, /etc/localtime is often a copy, whose name is lost."""


def with_time_zone(data: dict[str, Any], stored: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return a cron job's keys with a zone: their own, or else that of the `stored` job, or else this user's. So
    applying a file again never moves its times, whoever does it. Raises InvalidInput."""
    if "time_zone" in data:
        return data
    return data | {"time_zone": stored["time_zone"] if stored else _own_zone()}


def _own_zone() -> str:
    if time.tzname[0] == "UTC" and not (time.timezone or time.daylight):
        return "UTC"

    known = available_timezones()
    name = time_zone().removeprefix("posix/")
    if name in known:
        return name

    with suppress(OSError, UnicodeDecodeError):
        name = _NAMED_ZONE.read_text().strip()
        if name in known and _is_local(name):
            return name
    raise InvalidInput('time_zone: the zone of this computer has no IANA name; write one, such as "Europe/Berlin"')


def _is_local(name: str) -> bool:
    """Whether the zone has the local offset now and in half a year."""
    moments = (datetime.now().astimezone(), (datetime.now() + timedelta(days=182)).astimezone())
    return all(moment.astimezone(ZoneInfo(name)).utcoffset() == moment.utcoffset() for moment in moments)
