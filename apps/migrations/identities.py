"""Gives the instances with volumes that 0.4 or 0.5 has launched their identities, so that they keep their ports.

A store's members have each other's ports on their disks. Those releases kept them only in an instance's own record.
"""

from collections.abc import Mapping

import msgspec

from mesos_actor.features.jobs.service.instances import Desired
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.service.volumes import ServiceVolumes
from mesos_actor.features.jobs.specs.services import ServiceSpec
from mesos_actor.protocol.messages.records import USER_KEY


def missing_identities(log_state: Mapping[str, bytes]) -> dict[str, bytes | None]:
    """Return the records that a service's log lacks. Raises InvalidInput or msgspec.DecodeError if it is malformed."""
    kept = {key.removeprefix(USER_KEY): data for key, data in log_state.items() if key.startswith(USER_KEY)}
    with_home = [key.removeprefix("home/") for key in kept if key.startswith("home/")]
    indexes = sorted(int(index) for index in with_home if f"identity/{index}" not in kept)
    if not indexes or "desired" not in kept:
        return {}

    added: dict[str, bytes | None] = {}
    state = ServiceState(msgspec.msgpack.decode(kept["desired"], type=Desired).spec, kept)
    volumes = ServiceVolumes(state, kept, lambda key, data: added.update({USER_KEY + key: data}))
    for index in filter(state.instances.__contains__, indexes):
        spec, ports = _last_launch(state, index)
        if ports is not None and len(ports) == len(spec.port_list()):
            volumes.identities.note_address(index, spec, volumes.homes[index], "", ports)
            volumes.identities.note_running(index)
    return added


def _last_launch(state: ServiceState, index: int) -> tuple[ServiceSpec, tuple[int, ...] | None]:
    """Return the spec and the ports of the instance's last task; None for ports that were not stored."""
    instance = state.instances[index]
    spec = state.version_for(instance).spec
    if instance.task_id:
        return spec, instance.ports
    if instance.successor is not None and instance.successor.task_id:
        return state.spec, instance.successor.ports
    return spec, None if instance.room is None else instance.room.ports
