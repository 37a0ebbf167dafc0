"""The kinds of job, each with the properties by which the kernel treats it. The kernel never compares a kind's name.

Only the name is sent and stored. So no client chooses properties, and a replica applies an old log as its writer did,
whichever features it has. To change a property that the registry reads takes a new version of the registry's rules.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

import msgspec

KIND_LABEL = "mesos-actor/kind"
"""The label in which a framework names its kind."""


class KindProperties(msgspec.Struct, frozen=True, kw_only=True):
    """The defaults are those of a user's own framework. The registry reads the first four."""

    registry_version: int = 1
    """The first version of the registry's rules that knows this kind."""
    name_unique_in: Literal["team", "principal"] | None = None
    """Submitting a name that is in use there refers to the existing job. None: names may repeat."""
    runs_to_completion: bool = False
    """Its work is known from its submission on. So its end can be estimated, and its log is kept for another try."""
    has_copies: bool = False
    """It keeps numbered copies running under a name in DNS, and binds them to their volumes."""
    runs_until_stopped: bool = False
    """Waiting for its tasks to end makes no room for others."""
    may_fix_ports: bool = False
    """Its offers name the free ports outside an agent's resources, if its owner has the right to those."""
    polled_instruction: str = ""
    """An instruction that changes nothing, and that the owner sends too often for the audit log."""
    unit: tuple[str, str] = ("copy", "copies")
    """What it keeps ready, in the singular and the plural."""


PLAIN_FRAMEWORK = KindProperties()
KINDS = {
    "batch": KindProperties(runs_to_completion=True, may_fix_ports=True),
    "service": KindProperties(name_unique_in="team", has_copies=True, runs_until_stopped=True, may_fix_ports=True),
    "cron": KindProperties(name_unique_in="team"),
    "actors": KindProperties(
        registry_version=4, name_unique_in="principal", polled_instruction="locate", unit=("actor", "actors")
    ),
    "commands": KindProperties(may_fix_ports=True),
    "calls": PLAIN_FRAMEWORK,
}


def claimed_properties(labels: Mapping[str, str]) -> KindProperties:
    """Return the properties of the kind that a framework's labels name. Anybody can claim these, so they must grant
    no right. `Job.properties` has those of a job that the cluster runs."""
    return KINDS.get(labels.get(KIND_LABEL, ""), PLAIN_FRAMEWORK)
