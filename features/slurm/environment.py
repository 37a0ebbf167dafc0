"""Distinguishes the `SLURM_*` variables that a user has set from those that describe the job in which a
command runs.
"""

from collections.abc import Mapping

from mesos_actor.features.slurm.allocation import REQUEST, Allocation
from mesos_actor.features.slurm.known_options.variables import describes_job

_NOT_FOR_STEPS = {"SLURM_DEPENDENCY", "SLURM_SIGNAL", "SLURM_JOB_NAME", "SLURM_NNODES", "SLURM_NPROCS", "SLURM_NTASKS"}
"""The variables that are no options of a step. A step takes only its nodes' share of SLURM_NTASKS, which `step_shape`
works out.
"""


def _is_in_job(env: Mapping[str, str]) -> bool:
    return REQUEST in env or "SLURM_JOB_ID" in env


def without_enclosing_job(env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables but for those that describe the job in which this runs."""
    if not _is_in_job(env):
        return dict(env)
    return {name: value for name, value in env.items() if not describes_job(name)}


def input_variables(env: Mapping[str, str]) -> Mapping[str, str]:
    """Return the variables that count as options of `srun`. A step takes its defaults from its job, so one that
    describes the job counts only if the script has changed it."""
    if not _is_in_job(env):
        return env

    if REQUEST in env:
        original = Allocation.of(env).variables()
        chosen = {name: value for name, value in env.items() if value != original.get(name)}
    else:
        chosen = without_enclosing_job(env)
    return {name: value for name, value in chosen.items() if name not in _NOT_FOR_STEPS}
