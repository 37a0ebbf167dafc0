"""Finds the hosts of the volumes in a service's `mounts`. Pure.

Nothing is stored, and the scheduler keeps asking. So the instances wait for a volume that does not exist yet, and
follow one that is moved or restored to another host.
"""

from collections.abc import Iterator

from mesos_actor.features.jobs.batch.mounts import find_home
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.features.jobs.service.volumes import ASK_AGAIN_US
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.clients import QueryResult

QUERY = "mount:"
"""The prefix of the id of a volume query, followed by the volume's id."""


class ServiceMounts:
    """The hosts of the volumes that a service mounts, in its desired version and in the one to which a rollback would
    return.
    """

    def __init__(self, state: ServiceState) -> None:
        self._state = state
        self.ask_at_us = 0
        #: volume id -> its agent; empty while that is not known
        self.homes: dict[str, AgentId] = {}
        self._errors: dict[str, str] = {}

    def due_volumes(self, now_us: int) -> Iterator[str]:
        """Yield the ids of the volumes to ask for now."""
        versions = filter(None, (self._state.wanted, self._state.former))
        volume_ids = [mount.volume_id for version in versions for mount in version.borrowed]
        if now_us >= self.ask_at_us or set(volume_ids) != self.homes.keys():
            self.ask_at_us = now_us + ASK_AGAIN_US
            self.homes = {volume_id: self.homes.get(volume_id, AgentId("")) for volume_id in volume_ids}
            self._errors = {volume_id: self._errors.get(volume_id, "") for volume_id in volume_ids}
            yield from self.homes

    def apply_rows(self, result: QueryResult) -> bool:
        """Take in the answer to a query. Returns whether the volume's host has changed."""
        volume_id = result.operation_id.removeprefix(QUERY)
        before = self.homes.get(volume_id)
        if before is None:
            return False

        try:
            self.homes[volume_id] = AgentId(
                find_home(result, self._state.spec.role, volume_id, known_home="") or before
            )
            self._errors[volume_id] = ""
        except InvalidInput as error:
            self.homes[volume_id] = AgentId("")
            self._errors[volume_id] = str(error)
        return self.homes[volume_id] != before

    def obstacle(self, version: Version, own_home: AgentId | None) -> str:
        """Why no host has all volumes of an instance whose own are on `own_home`; empty if one has."""
        home = own_home
        for volume_id in (mount.volume_id for mount in version.borrowed):
            found = self.homes.get(volume_id)
            if not found:
                return self._errors.get(volume_id) or f"no host has reported the volume {volume_id} yet"
            if home and found != home:
                return f"{volume_id} is not on the host of the instance's other volumes; move them together"
            home = found
        return ""
