"""Looks up Unix users in a helper process, and caches the last answer for each. Thread-safe."""

import contextlib
import functools
import math
import os
import pwd
import threading
import time
from typing import NamedTuple

from mesos_actor.isolation.host_paths.processes import helper_of
from mesos_actor.isolation.host_paths.rights import Reader
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.team_accounts import ACCOUNT_PREFIX

MAX_AGE_S = 10.0
"""The oldest cached answer that a launch uses, so a change of an account applies within this time."""
PATIENCE_S = 2.0
"""How long a running task's exec session or check waits for a newer answer than the last one."""
MAX_WAIT_S = 60.0
"""How long an exec session or check waits for the first answer since the agent's start."""
MAX_ACCOUNTS = 10_000
"""The most accounts that are cached; the oldest is dropped."""


class AccountError(MesosActorError):
    """The error raised when a command cannot run as the requested Unix user. The text names the user and the fix."""


class Owner(NamedTuple):
    """The Unix account that a task runs as, if different from the agent's."""

    name: str
    user_id: int
    group_id: int
    groups: tuple[int, ...]
    home: str
    shell: str = ""

    def reader(self) -> Reader:
        return Reader(self.user_id, self.groups, self.group_id)


class _Answer(NamedTuple):
    owner: Owner | None
    time_s: float


_answers: dict[str, _Answer] = {}
"""The cached answers, by the name or number that was asked for, the oldest first."""
_lock = threading.Lock()


@functools.cache
def own_name() -> str:
    """The name of the agent's user; empty if it has none. The first call, at the agent's start, may block."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return ""


def is_own_user(user: str) -> bool:
    """Whether `user` means the agent's own, as far as that needs no lookup."""
    return not user or user in (own_name(), str(os.geteuid()))


def look_up(user: str, limit_s: float = math.inf) -> Owner | None:
    """Ask the host for `user`; None for the agent's own. Blocks. Raises AccountError, and OSError without an answer."""
    with helper_of(None) as helper:
        entry = helper.call("find_account", user, limit_s=limit_s)
    if entry is None:
        raise AccountError(f"user: there is no user {user!r} on this host")

    name, user_id, group_id, groups, home, shell = entry
    owner = None
    if user_id != os.geteuid():
        if os.geteuid() != 0:
            fix = "leave it empty"
            if user.startswith(ACCOUNT_PREFIX):
                fix = "ask an operator to run the agent as root, or to give the team users = [':agent']"
            raise AccountError(f"user: only an agent run by root can start a command as {user!r}; {fix}")
        owner = Owner(name, user_id, group_id, tuple(groups), home, shell)

    with _lock:
        _answers.pop(user, None)
        _answers[user] = _Answer(owner, time.monotonic())
        if len(_answers) > MAX_ACCOUNTS:
            del _answers[next(iter(_answers))]
    return owner


def last_account(user: str) -> Owner | None:
    """Return the last answer for `user`; None for the agent's own. Blocks only if there has been none, so the loop may
    call this for a launch that `AccountWaits` has let through. Raises AccountError."""
    if is_own_user(user):
        return None
    if (answer := _answers.get(user)) is not None:
        return answer.owner

    try:
        return look_up(user, MAX_WAIT_S)
    except OSError as error:
        raise AccountError(f"user: cannot ask this host's name service for {user!r}: {error.strerror}") from None


def refresh_account(user: str) -> None:
    """Look `user` up again if the last answer is old. Blocks for up to PATIENCE_S."""
    answer = _answers.get(user)
    if answer is None or time.monotonic() - answer.time_s < MAX_AGE_S:
        return

    # An outage of the name service must not fail the checks of running tasks, so the last answer then stays.
    _answers[user] = answer._replace(time_s=time.monotonic())
    with contextlib.suppress(AccountError, OSError):
        look_up(user, PATIENCE_S)
