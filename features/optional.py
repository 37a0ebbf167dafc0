"""The features that can be deleted, and what they add to jobs.

Apart from `extensions`, because a scheduler process must not load the master, nor a master the schedulers.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Literal

if TYPE_CHECKING:
    from ..actors.framework import Framework
    from ..protocol.rows.jobs import JobRow
    from .jobs.report.origin import Origin
    from .jobs.specs.jobs import BatchSpec

OptionalFeature = Literal["slurm", "user_actors"]
"""The features whose folder can be deleted without any other change."""


def has_feature(name: OptionalFeature) -> bool:
    """Whether the feature's folder is there."""
    spec = find_spec(f"{__package__}.{name}")
    return spec is not None and spec.has_location  # a folder with nothing but `__pycache__` has none


def load_schedulers() -> dict[str, Callable[[Any], Framework]]:
    """Return, for each kind of job or `Submission.scheduler`, the function that makes a scheduler from a spec."""
    schedulers: dict[str, Callable[[Any], Framework]] = {}
    if has_feature("user_actors"):
        from .user_actors.supervisor import supervisor_of

        schedulers["actors"] = supervisor_of
    if has_feature("slurm"):
        from .slurm.scheduler import SlurmJob

        schedulers["slurm"] = SlurmJob
    return schedulers


def load_origin(job: JobRow, spec: BatchSpec | None) -> Origin:
    """Return what tells the job's report how the job was submitted."""
    from .jobs.report.origin import Origin

    if has_feature("slurm"):
        from .slurm.report import slurm_origin

        if origin := slurm_origin(job, spec):
            return origin
    return Origin(job, spec)
