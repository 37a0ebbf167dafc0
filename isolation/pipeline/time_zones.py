"""Puts a task into a time zone. The C library silently takes UTC for a zone that it has no file for."""

import re
from functools import lru_cache
from importlib.util import find_spec
from pathlib import Path

from mesos_actor.protocol.environment import TIME_ZONE
from mesos_actor.protocol.messages.values import Command

ZONE_FILES = "/usr/share/zoneinfo"
"""Where the C library looks for a zone's file."""
_IS_ZONE = re.compile(r":?([A-Za-z][\w+-]*(?:/[\w+-]{1,50}){0,3})", re.ASCII).fullmatch


def zone_variables(command: Command) -> dict[str, str]:
    """Return the variables that put a task into the zone that its job asks for."""
    zone = command.env.get(TIME_ZONE)
    if not zone:
        return {}
    return {"TZ": zone} if command.image else {"TZ": zone, **zone_files(zone)}


def find_zone_mount(command: Command) -> tuple[Path, str] | None:
    """Return the file of the job's zone, and the path at which an image needs it; None if it needs none. Many images
    have no such files, and a rule in `TZ` would not do: Node and Go understand only names."""
    zone = command.env.get(TIME_ZONE, "")
    packaged = _find_packaged(zone) if zone != "UTC" else None
    if packaged is None:
        return None
    folder, file = packaged
    return file, str(Path(ZONE_FILES, file.relative_to(folder)))


@lru_cache(100)
def zone_files(zone: str) -> dict[str, str]:
    """Return the variable with which the C library finds a zone that this host has no file for."""
    packaged = _find_packaged(zone)
    if packaged is None:
        return {}
    folder, file = packaged
    return {} if Path(ZONE_FILES, file.relative_to(folder)).exists() else {"TZDIR": str(folder)}


def _find_packaged(zone: str) -> tuple[Path, Path] | None:
    """Return the folder of the package tzdata, which has all zones, and this zone's file in it."""
    named = _IS_ZONE(zone)
    package = find_spec("tzdata") if named else None
    if named is None or package is None:
        return None
    folder = Path(str(package.origin)).with_name("zoneinfo")
    return (folder, folder / named[1]) if (folder / named[1]).is_file() else None
