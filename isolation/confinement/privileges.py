"""Drops a container's privileges just before exec: sets its limits, user, capabilities, no_new_privs and system call
filter.

The kernel dictates the order: raise limits and change the user while still privileged, then drop capabilities, then
install the filter. Standard library only. Raises SpawnError. Kernel documents: capabilities(7), prctl(2), seccomp(2).
Mesos: src/slave/containerizer/mesos/launch.cpp.
"""

import errno
import os
import resource
from typing import Any

from mesos_actor.isolation.launcher.limits import set_limit
from mesos_actor.isolation.privacy.hiding import enter_landlock_domain
from mesos_actor.isolation.spawn_errors import step
from mesos_actor.runtime.system import syscalls as linux_calls

MAX_CAPABILITIES = 64
"""The number of bits in the kernel's capability sets; about 41 are in use."""
_JOIN_SESSION_KEYRING = 1
_NO_KEYRING = (errno.ENOSYS, errno.EPERM, errno.EDQUOT)
"""The errors that are accepted when a new session keyring cannot be joined. The kernel has no keyrings, or a filter
forbids them to the task too. Or the 200 keys of an agent that is not root are used up; all its tasks have one user, and
share that user's keyring anyway.
"""


def reduce(fields: dict[str, Any], user_namespace: int | None = None) -> None:
    """Apply the limits, user and privileges in `fields`, and drop all other privileges. The capabilities apply in
    `user_namespace`, which is a descriptor of one or of a process in it."""
    _hide_memory()
    for name, (soft, hard) in fields.get("rlimits", {}).items():
        with step(f"set the resource limit {name} to {soft}:{hard}"):
            set_limit(getattr(resource, f"RLIMIT_{name.upper()}"), (soft, hard))
    _leave_session_keyring()
    if user_namespace is not None:
        _join_as(fields["user"], user_namespace)
    bounding = fields.get("bounding")
    effective = fields.get("effective")
    retained = fields.get("retained", 0)
    no_new_privs = bool(fields.get("no_new_privs"))
    program = fields.get("seccomp") or b""
    if bounding is not None and bounding != effective:
        with step("make root no exception from capabilities"):
            linux_calls.prctl(linux_calls.PR_SET_SECUREBITS, linux_calls.SECBIT_NOROOT_LOCKED)
    if bounding is not None:
        _bound(bounding)
    if user_namespace is None:
        _become(fields.get("user"), keep=bool(effective or retained))
    _hide_memory()  # a change of user resets it to fs.suid_dumpable
    if effective is not None or retained:
        _keep_only(effective or 0, retained)
    if no_new_privs:
        with step("set no_new_privs"):
            linux_calls.prctl(linux_calls.PR_SET_NO_NEW_PRIVS, 1)
        if fields.get("landlock"):
            enter_landlock_domain(required=fields["landlock"] == "required")
        if program:
            _filter(program)


def reduce_init(fields: dict[str, Any]) -> None:
    """Install the system call filter in init, which has already dropped its other privileges."""
    if fields.get("seccomp"):
        _filter(fields["seccomp"])


def _hide_memory() -> None:
    """Allow no core dump and no tracing until exec. This process has a copy of the launcher's memory, with other tasks'
    variables and secrets, and the task's own rlimits can end it with a dump into its sandbox."""
    with step("forbid core dumps"):
        linux_calls.prctl(linux_calls.PR_SET_DUMPABLE, 0)


def _leave_session_keyring() -> None:
    """Join a new session keyring (session-keyring(7)). systemd gives the agent one, and all processes that inherit it
    may read each other's keys in it, whatever their users. Call it as the agent's user, whose quota of keys it uses."""
    with step("leave the agent's session keyring"):
        try:
            linux_calls.syscall(linux_calls.SYS_KEYCTL, _JOIN_SESSION_KEYRING, 0)
        except OSError as error:
            if error.errno not in _NO_KEYRING:
                raise


def _filter(program: bytes) -> None:
    with step("load the system call filter"):
        linux_calls.set_seccomp_filter(program)


def _bound(bounding: int) -> None:
    with step("drop capabilities from the bounding set"):
        for number in range(MAX_CAPABILITIES):
            if bounding >> number & 1:
                continue
            try:
                linux_calls.prctl(linux_calls.PR_CAPBSET_DROP, number)
            except OSError as error:
                if error.errno == errno.EINVAL:
                    return  # past this kernel's last capability
                raise


def _join_as(user: list[Any], user_namespace: int) -> None:
    """The user changes first, so the command is never in the namespace as the host's root. Joining gives up all
    capabilities on the host, and resets the secure bits and the bounding set."""
    with step("join the container's user namespace"):
        linux_calls.prctl(linux_calls.PR_SET_SECUREBITS, linux_calls.SECBIT_NO_SETUID_FIXUP)
        _become(user, keep=False)
        _hide_memory()
        linux_calls.setns(user_namespace, linux_calls.CLONE_NEWUSER)


def _become(user: list[Any] | None, *, keep: bool) -> None:
    if user is None:
        return
    user_id, group_id, groups = user
    if keep and user_id != 0:
        with step("keep capabilities across the change of user"):
            linux_calls.prctl(linux_calls.PR_SET_KEEPCAPS, 1)
    with step(f"become user {user_id} and group {group_id}"):
        try:
            os.setgroups(groups)
        except PermissionError:
            # The kernel denies setgroups in an unprivileged user namespace, so that groups cannot be dropped.
            if groups:
                raise
        os.setresgid(group_id, group_id, group_id)
        os.setresuid(user_id, user_id, user_id)


def _keep_only(effective: int, retained: int) -> None:
    """Keep only the `effective` capabilities. They are made ambient, so they survive exec for any user and program. (An
    exec as root grants the whole bounding set, unless SECBIT_NOROOT is set.)"""
    with step("set the capabilities"):
        linux_calls.set_capabilities(effective, effective | retained, effective)
        linux_calls.prctl(linux_calls.PR_CAP_AMBIENT, linux_calls.PR_CAP_AMBIENT_CLEAR_ALL)
        for number in range(MAX_CAPABILITIES):
            if effective >> number & 1:
                linux_calls.prctl(linux_calls.PR_CAP_AMBIENT, linux_calls.PR_CAP_AMBIENT_RAISE, number)
