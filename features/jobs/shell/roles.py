"""Derives the default role from the leader's rules, where a client needs it before it submits anything."""

import msgspec

from mesos_actor.protocol.access import DEFAULT_ROLE, Access
from mesos_actor.protocol.messages.access import AccessTable
lazy from mesos_actor.runtime.client import Client


async def ask_role(client: Client, role: str = DEFAULT_ROLE, volume_owner: str = "") -> str:
    """Return the role that the asker's work gets if it names `role`. See `Access.default_role` for `volume_owner`."""
    if role != DEFAULT_ROLE:
        return role

    (row,) = await client.query("access")
    if not row["only_of"]:  # the asker may use every role
        return volume_owner or role

    access = Access(msgspec.convert(row, AccessTable))
    return access.default_role(row["only_of"], volume_owner)
