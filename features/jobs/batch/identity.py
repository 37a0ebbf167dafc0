"""The framework attributes with which a batch is submitted to the master. `submit` uses this instead of the scheduler,
whose modules take long to import.
"""

from msgspec.structs import replace

from mesos_actor.actors.framework_identity import FrameworkIdentity
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.summary import JOINED_LABEL
from mesos_actor.protocol import releases
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.labels import NICE_LABEL
from mesos_actor.protocol.messages.values import FrameworkInfo


def identity_of(spec: BatchSpec) -> FrameworkIdentity:
    """Return the attributes with which a batch's scheduler begins."""
    labels = {"mesos-actor/kind": "batch", **spec.labels()}
    if all(group.joins_streams() for group in spec.task):
        labels[JOINED_LABEL] = "true"

    return FrameworkIdentity(
        name=spec.name,
        roles=(spec.role,),
        labels=labels,
        priority=spec.priority,
        preemptible=spec.preemptible,
        takes_revocable=any(group.revocable for group in spec.task),
        failover_timeout_s=duration_ms(spec.failover_timeout, "failover_timeout") / 1000,
    )


def with_nice(info: FrameworkInfo, nice: int) -> FrameworkInfo:
    return replace(info, labels=info.labels | {NICE_LABEL: str(nice)}) if nice else info


class NewBatch:
    """A lightweight stand-in for the scheduler `Batch(spec)` in a submission."""

    def __init__(self, spec: BatchSpec) -> None:
        self._spec = spec
        self.name = spec.name
        self.addition = releases.find_addition(spec)

    def info(self) -> FrameworkInfo:
        return with_nice(identity_of(self._spec).info(), self._spec.nice)
