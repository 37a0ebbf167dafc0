"""The errors with which a call to an actor can end. Each says whether the call has run."""

from __future__ import annotations

from ...protocol.errors import MesosActorError


class ActorError(MesosActorError):
    """Base of the errors of a call to an actor."""


class Rejected(ActorError):
    """The actor refused the call, and keeps running. Raise it in a handler for an expected error.

    Also raised for an unknown handler, and for arguments that do not match the handler's annotations.
    """


class ActorCrashed(ActorError):
    """The handler raised an exception, so the actor is left to its supervisor. The text has the traceback."""


class NotDelivered(ActorError):
    """The call has not run and never will: the actor has ended or does not exist, or the timeout came first."""


class OutcomeUnknown(ActorError):
    """The call may or may not have run: the actor's process or host was lost, or the timeout came first."""
