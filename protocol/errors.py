"""The exception hierarchy: every error that this project raises on purpose.

* MesosActorError
  x ProtocolError
    + LocalError         our side violated the protocol: the caller's mistake
    + PeerError          a peer violated the protocol; never crashes an actor
  + ConfigError          invalid setting: names the field, the value and the fix
  + InvalidInput         invalid external value: names the field, the value and the fix
    + NotFound           the named object does not exist, or no longer exists
  + StorageError         an I/O error, or data is corrupt, locked, or written by a newer version
    + DiskFull           the disk is full: nothing was lost, and the write may be retried
    + MasterRemoved      this master is no longer one of its cluster
  + SecurityError        a key is missing, unreadable or not the cluster's
  + Unavailable          no reply before the timeout
    + Unanswered         no master replied, not even with a refusal
  + InternalError        a bug in this project; the supervisor restarts the actor and logs it

`x` marks a base that is never raised itself. A test compares this drawing with the classes.
"""

LEASE_LOST = "the host lost touch with the leader during the launch, so the task may have moved; nothing was started"
"""The message of a launch that was dropped because its lease was over. Schedulers recognise that end by this text."""


class MesosActorError(Exception):
    """Base of all errors of this project."""


class ProtocolError(MesosActorError):
    """Base of protocol violations; the subclass tells which side is at fault. Never raised itself."""

    def __init__(self, *args: object) -> None:
        if type(self) is ProtocolError:
            raise TypeError("tried to directly instantiate ProtocolError")
        super().__init__(*args)


class LocalError(ProtocolError):
    """An error raised when the caller requests something that the protocol forbids."""


class PeerError(ProtocolError):
    """An error raised when a peer sends something that the protocol forbids."""


class ConfigError(MesosActorError):
    """An error raised when a setting cannot be used. The text names the field, the value and the fix."""


class InvalidInput(MesosActorError):
    """An error raised when an external value is invalid. The text names the field, the value and the fix."""


class NotFound(InvalidInput):
    """An error raised when the named task, agent, framework or file does not exist, or no longer exists. (Commands exit
    with status 1; status 2 is for arguments that can never be valid.)
    """


class StorageError(MesosActorError):
    """An I/O error, or data that is corrupt, locked by another process, or written by a newer version."""


class DiskFull(StorageError):
    """An error raised when the disk is full. Stored data is unchanged; retry the write when there is free space."""


class MasterRemoved(StorageError):
    """An error raised when this master was removed from its cluster, so its registry must not be used again."""


class SecurityError(MesosActorError):
    """An error raised when a key is missing, unreadable, has unsafe permissions, or belongs to another cluster."""


class Unavailable(MesosActorError):
    """An error raised when no reply arrives before the timeout."""


class Unanswered(Unavailable):
    """An error raised when no master answers a request, not even with a refusal."""


class InternalError(MesosActorError):
    """An error that indicates a bug in this project. Please report it, with the error text."""
