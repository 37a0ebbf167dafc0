"""A service's answers to `Plan` and `History`: what a file would change, and what each version changed. Pure."""

from collections.abc import Iterator
from typing import Any

import msgspec

from mesos_actor.features.jobs.service.desired import DesiredService
from mesos_actor.features.jobs.specs.differences import differences
from mesos_actor.features.jobs.specs.services import ServiceSpec


def plan_of(state: DesiredService, spec: ServiceSpec) -> dict[str, Any]:
    """Return what applying `spec` would do."""
    version = state.version_of(spec)
    staying = {instance.index for instance in state.staying(spec)}
    occupied = [instance for instance in state.slots() if instance.task_id]
    outdated = [instance for instance in occupied if instance.index in staying and instance.version != version.number]
    return {
        "version": version.number,
        "changes": differences(msgspec.to_builtins(state.spec), msgspec.to_builtins(spec)),
        "replaces": [instance.task_id for instance in outdated if not state.can_edit(instance, version)],
        "stops": [instance.task_id for instance in occupied if instance.index not in staying],
        "starts": spec.instances - len(staying),
    }


def history_of(state: DesiredService) -> Iterator[dict[str, Any]]:
    """Yield a row for each version that the service remembers, oldest first."""
    previous: ServiceSpec | None = None
    for number, revision in sorted(state.history.items()):
        changes = differences(msgspec.to_builtins(previous or revision.spec), msgspec.to_builtins(revision.spec))
        yield {
            "version": number,
            "current": number == state.version,
            "outcome": revision.outcome or ("updating" if number == state.version else "superseded"),
            "time_us": revision.at_us,
            "changed": [key for key, _, _ in changes if key.partition(".")[0] not in ServiceSpec.of_the_service],
            "why": revision.why,
        }
        previous = revision.spec
