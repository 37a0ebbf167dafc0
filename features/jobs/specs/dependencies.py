"""Dependencies of a batch's group: other groups, and the results that they must have.

`map`: every instance of `map` has finished. `map:failed`: `map` has ended, and an instance has failed. `map:ended`:
`map` has ended with any result. `map:same-index`: instance N waits only for instance N of `map` to succeed. (Slurm's
afterok, afternotok, afterany and aftercorr.)
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.task_state import CANCELLED

FINISHED = "finished"
"""The result of a group or instance that has succeeded."""
FAILED = "failed"
"""The result of a group or instance that has failed, or never ran because a dependency failed. What was cancelled has
neither finished nor failed.
"""
SKIPPED = "skipped"
"""The result of a group that waited for a failure that did not occur."""
ENDED = "ended"
"""The condition of a dependency that any result meets."""
SAME_INDEX = "same-index"
"""The condition with which instance N waits only for instance N of the other group."""

CONDITIONS = (FINISHED, FAILED, ENDED, SAME_INDEX)
"""The conditions that a dependency may name."""


class Dependency(NamedTuple):
    """A dependency on another group or batch: its name, and the result that it must have."""

    name: str
    condition: str


def parse_dependency(text: str, field: str) -> Dependency:
    """Parse a name, optionally followed by `:CONDITION`. Raises InvalidInput for an unknown condition; the
    caller checks that the name exists."""
    name, colon, condition = text.rpartition(":")
    if not colon:
        return Dependency(text, FINISHED)
    if condition not in CONDITIONS:
        raise InvalidInput(f"{field}: {text!r}: {condition!r} is not one of {', '.join(CONDITIONS)}")
    return Dependency(name, condition)


def verdict(dependencies: Collection[Dependency], results: Mapping[str, str]) -> str:
    """Evaluate the dependencies of a group that has not started: empty while it must wait, FINISHED if it may run,
    else the result with which it never will. `same-index` dependencies are evaluated per instance, not here."""
    verdicts = {_single_verdict(dependency, results[dependency.name]) for dependency in dependencies}
    for obstacle in ("", FAILED, CANCELLED, SKIPPED):  # in the order of precedence
        if obstacle in verdicts:
            return obstacle
    return FINISHED


def _single_verdict(dependency: Dependency, result: str) -> str:
    if dependency.condition == SAME_INDEX:
        if result == SKIPPED:
            return SKIPPED
        return FINISHED
    if not result:
        return ""
    if dependency.condition == ENDED:
        return FINISHED
    if dependency.condition == FAILED:
        if result == FAILED:
            return FINISHED
        return SKIPPED
    return result
