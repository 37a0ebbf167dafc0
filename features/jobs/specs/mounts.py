"""The key `mounts`, with which a batch or a service borrows volumes of its role."""

from collections.abc import Sequence

from msgspec.structs import replace

from mesos_actor.features.jobs.specs.fields import check_text
from mesos_actor.features.jobs.specs.sections import parse_group_volume
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Command, VolumeMount
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.details import volume_id_error
lazy from mesos_actor.protocol.validation.mounts import mounts_error


def parse_mounts(texts: Sequence[str], role: str, where: str) -> tuple[VolumeMount, ...]:
    """Return the mounts of a job in `role`. Raises InvalidInput."""
    volumes = (parse_group_volume(text, f"{where}.mounts") for text in texts)
    return tuple(VolumeMount(role, volume.name, volume.path, volume.read_only, borrowed=True) for volume in volumes)


def check_mounts(texts: Sequence[str], command: Command, where: str) -> None:
    """Raise InvalidInput unless the command can have these mounts beside its own."""
    check_text("".join(texts), f"{where}.mounts")
    mounts = parse_mounts(texts, "*", where)
    problems = [volume_id_error(mount.volume_id) for mount in mounts]
    problems.append(mounts_error(replace(command, mounts=(*command.mounts, *mounts)), Resources()))
    if any(problems):
        raise InvalidInput(f"{where}.mounts: {next(filter(None, problems))}")
