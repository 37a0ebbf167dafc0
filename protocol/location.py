"""Detects whether a work directory is the original or a copy that is used elsewhere."""

from msgspec.structs import asdict, replace

from mesos_actor.protocol.messages.records import Location


def copied(before: Location, now: Location) -> str:
    """Return the evidence that the directory at `now` is a copy of the one at `before`; empty if there is none.

    The most reliable identifier that both have decides. A renamed directory keeps its inode; one that was moved to
    another disk and mounted in the same place keeps its path. Neither is a copy.
    """
    if before.hardware and now.hardware:
        if before.hardware != now.hardware:
            return "the machine's hardware id has changed"
    elif before.instance and now.instance and before.instance != now.instance:
        return "the cloud calls this machine by another id"
    elif before.network and now.network:
        if not set(before.network) & set(now.network):
            return "none of the machine's network cards is the same"
    elif before.system and now.system and before.system != now.system:
        return "/etc/machine-id has changed"
    other_disk = before.file_system and now.file_system and before.file_system != now.file_system
    if before.path and now.path and before.path != now.path and (before.inode != now.inode or other_disk):
        return f"it was made as {before.path}"
    return ""


def known(before: Location, now: Location) -> Location:
    """The location to persist: the identifiers in `now`, with missing ones taken from `before`."""
    return replace(before, **{name: value for name, value in asdict(now).items() if value})
