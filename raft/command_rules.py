"""Size and authorization checks that run before a registry command is applied."""

from __future__ import annotations

from ..protocol.access import ORDER_RIGHTS
from ..protocol.ids import Principal
from ..protocol.messages.registry import (
    FIRST_VERSION,
    AdmitFramework,
    AppendToJob,
    Command,
    CreateJob,
    MarkUnreachable,
    RemoveFramework,
    SetAccess,
    SetSecret,
    UpdateFramework,
)
from ..protocol.ownership import may_act_for
from .accounts import size_of
from .registry_records import RegistryState
from .segment import MAX_COMMAND_BYTES

MAX_STRING_LENGTH = 255
"""The maximum characters of each id, name, role and registration in a command."""
MAX_INFO_BYTES = 64 << 10
"""The maximum size of a FrameworkInfo."""


def needed_version(command: Command) -> int:
    """The version to write the command with. Later versions only add commands: a downgrade works until one is used."""
    if isinstance(command, MarkUnreachable) and command.volumes != ():
        return 4
    if _creates_namespace(command):
        return 4
    return FIRST_VERSION.get(type(command), 2)


def _creates_namespace(command: Command) -> bool:
    return isinstance(command, CreateJob) and command.job.kind == "actors"


def entry_error(command: Command, version: int, size_bytes: int) -> str | None:
    """Why the command must not enter a log whose readers know the rules up to `version`, or None."""
    kind = type(command).__name__
    if (4 if _creates_namespace(command) else FIRST_VERSION.get(type(command), 1)) > version:
        return f"{kind} needs this release on every master: upgrade or start the others, and unset max_registry_version"
    if size_bytes > MAX_COMMAND_BYTES:
        return f"{kind} has {size_bytes} bytes; at most {MAX_COMMAND_BYTES} can be kept"
    return None


def size_error(command: Command) -> str | None:
    """Why a command is too large to store, or None. A framework's outcome is truncated instead, and a known framework's
    info is checked only when it changes."""
    kind = type(command).__name__
    for name in command.__struct_fields__:
        value = getattr(command, name)
        if type(value) is str and len(value) > MAX_STRING_LENGTH and name != "outcome":
            return f"{kind}.{name} has {len(value)} characters; at most {MAX_STRING_LENGTH} are kept: use a shorter one"
    if isinstance(command, CreateJob):
        return size_error(command.admit)
    return info_error(command) if isinstance(command, AdmitFramework) else None


def info_error(command: AdmitFramework | UpdateFramework) -> str | None:
    """Why a framework's info is too large to store, or None. (Agents hold the cluster's key; the master checks the size
    of their info.)"""
    size = size_of(command.info)
    if size <= MAX_INFO_BYTES:
        return None
    kind = type(command).__name__
    return f"{kind}.info has {size} bytes; at most {MAX_INFO_BYTES} are kept: shorten its labels or roles"


def ownership_error(state: RegistryState, command: Command, principal: Principal) -> str | None:
    """Why `principal` may not issue `command`, or None: a client may change only its own frameworks. (Ownership is
    certain only when commands are applied: another principal's framework may be admitted after the master's check.)"""
    match command:
        case AdmitFramework():
            allowed = may_act_for(command.info.principal, principal)
            text = f"A framework of '{command.info.principal}' is not for '{principal}' to subscribe"
        case CreateJob():
            return ownership_error(state, command.admit, principal)
        case UpdateFramework() | RemoveFramework() | AppendToJob():
            record = state.frameworks.get(command.framework_id)
            allowed = record is None or may_act_for(record.info.principal, principal)
            if record is not None and isinstance(command, RemoveFramework):
                allowed = state.access.may(principal, "kill", record.info)
            text = f"Framework {command.framework_id} belongs to another principal than '{principal}'"
        case SetSecret():
            text = state.access.roles_error(principal, [command.path.rpartition("/")[0]]) or ""
            allowed = not text
        case _:
            # The leader has checked the order's own right, but perhaps before a change of the table was committed.
            rights = ("all",) if isinstance(command, SetAccess) else ("all", *ORDER_RIGHTS.values())
            allowed = any(state.access.has(principal, right) for right in rights)
            text = f"{type(command).__name__} needs the cluster's key; '{principal}' holds another"
    return None if allowed else text
