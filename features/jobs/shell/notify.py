"""Asks the leader whether it can notify, before a job that wants that is submitted."""

from __future__ import annotations

from ....protocol.errors import InvalidInput
from ....runtime.connection import Connection
from ..specs.notify import NOTIFY_QUERY


def require_mail_program(cluster: Connection) -> None:
    """Raise InvalidInput if the leader has no mail program, and Unavailable if there is no leader."""
    try:
        cluster.query(NOTIFY_QUERY)
    except InvalidInput:
        raise InvalidInput(
            "notify: this cluster cannot send mail; leave it out, or ask an operator to start the masters with "
            "--mail-program"
        ) from None
