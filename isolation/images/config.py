"""Merges an image's configuration with the task's overrides to decide how the command runs. Pure.

As in `docker run`, the task's arguments replace the image's Cmd and follow its Entrypoint, and the task's environment
overrides the image's. A task entrypoint replaces both Entrypoint and Cmd. So does a shell command, which runs in the
image's /bin/sh (Mesos: isolators/docker/runtime.cpp, "shell=1").
"""

from __future__ import annotations

import posixpath
import re
import signal
from collections.abc import Sequence

import msgspec

from ...protocol.messages.values import Command
from ..pipeline.command import CommandError
from .manifest import ImageConfig

DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Docker's default, for images that set no PATH."""
MAX_ID = (1 << 32) - 2


class ImageRun(msgspec.Struct, frozen=True):
    """The command to execute in the image's root."""

    argv: tuple[str, ...]
    env: dict[str, str]
    working_dir: str
    """An absolute path in the image; `/` by default. Created if missing, as Docker does."""
    user: str
    """The user as given by the image or task; see `resolve_user`."""
    volumes: tuple[str, ...]
    """The absolute paths of the image's VOLUME directories. Created if missing."""
    stop_signal: int
    """The number of the signal that stops the image's program; 0 for the default, SIGTERM."""


class ImageUser(msgspec.Struct, frozen=True):
    """A user account in an image."""

    uid: int
    gid: int
    groups: tuple[int, ...]
    home: str


def run_in_image(command: Command, image: ImageConfig) -> ImageRun:
    """Merge `command` with `image`. Raises CommandError if neither specifies a program, or for an unknown
    stop signal."""
    own = None if command.container is None else command.container.entrypoint
    if command.shell:
        argv = ("/bin/sh", "-c", *command.argv)
    elif own is not None:
        argv = (*own, *command.argv)
    else:
        # ENTRYPOINT [""] removes the entrypoint of a base image.
        argv = (() if image.entrypoint == ("",) else image.entrypoint) + (command.argv or image.cmd)
    if not argv or not argv[0]:
        raise CommandError("command.argv: is empty, and the image names no program either; name one")
    env = {"PATH": DEFAULT_PATH}
    for item in image.env:
        name, equals, value = item.partition("=")
        if name and equals:
            env[name] = value
    env.update(command.env)
    volumes = tuple(map(_absolute, image.volumes))
    stop_signal = 0 if command.shell else _stop_signal(image.stop_signal)  # a shell would not pass it on
    return ImageRun(argv, env, _absolute(image.working_dir), command.user or image.user, volumes, stop_signal)


def _absolute(path: str) -> str:
    return posixpath.normpath("/" + path.lstrip("/"))


def _stop_signal(text: str) -> int:
    """Parse `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`. Returns 0 for SIGTERM or an empty text. Raises CommandError."""
    name, offset = text.upper().removeprefix("SIG") or "TERM", 0
    if real_time := re.fullmatch(r"(RTMIN|RTMAX)([+-][0-9]{1,2})", name):
        name, offset = real_time[1], int(real_time[2])
    number = _number(name) or signal.Signals.__members__.get(f"SIG{name}", 0) + offset
    if not 0 < number <= signal.SIGRTMAX:
        raise CommandError(f"image: its StopSignal {text!r:.40} is no signal; build it with a name such as SIGQUIT")
    return 0 if number == signal.SIGTERM else number


def resolve_user(user: str, passwd: str, group: str) -> ImageUser:
    """Resolve `USER[:GROUP]` (names or numbers) with the image's /etc/passwd and /etc/group. Empty means root.

    As in Docker, a number is never taken for a name, and a numeric user without an entry gets root's group and the home
    `/`. A trailing `:` is ignored. Raises CommandError.
    """
    name, _, group_name = user.partition(":")
    users = [line for line in _lines(passwd, 7) if _number(line[2]) is not None and _number(line[3]) is not None]
    groups = [line for line in _lines(group, 4) if _number(line[2]) is not None]
    number = _number(name or "0")
    entry = next((line for line in users if (line[0] == name if number is None else int(line[2]) == number)), None)
    if entry is not None:
        found = ImageUser(int(entry[2]), int(entry[3]), (), entry[5] or "/")
    elif number is not None:
        found = ImageUser(number, 0, (), "/")
    else:
        raise CommandError(f"user: the image's /etc/passwd has no user {name!r}; give a number, or a user that it has")
    if group_name:
        gid = _number(group_name)
        if gid is None:
            gid = next((int(line[2]) for line in groups if line[0] == group_name), None)
        if gid is None:
            raise CommandError(f"user: the image's /etc/group has no group {group_name!r}; give a number")
        found = msgspec.structs.replace(found, gid=gid)
    elif entry is not None:
        member_of = tuple(sorted({int(line[2]) for line in groups if entry[0] in line[3].split(",")} - {found.gid}))
        found = msgspec.structs.replace(found, groups=member_of)
    if max(found.uid, found.gid, *found.groups, 0) > MAX_ID:
        raise CommandError(f"user: {user!r} has a number above {MAX_ID}")
    return found


def _number(text: str) -> int | None:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 11 else None


def _lines(text: str, fields: int) -> Sequence[list[str]]:
    """Split each line into fields, padded with empty ones: some files omit the shell or the group members."""
    return [(line.split(":") + [""] * fields)[:fields] for line in text.splitlines()]
