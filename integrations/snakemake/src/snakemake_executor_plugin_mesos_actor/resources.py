"""Translates a Snakemake job's threads and resources into arguments of `Commands.start`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import mesos_actor

DEFAULT_MEM_MB = 1000
"""Snakemake's own default, for a job whose memory is unset."""
MIN_MEM_MB = 256
"""Each job runs a Snakemake process of its own, which a rule's author does not count."""
GPUS = ("gpu", "gpus", "nvidia_gpu")
"""The names that Snakemake's documentation and other plugins use."""
CONSTRAINTS, CUSTOM = "mesos_actor_constraints", "mesos_actor_resources"


def request_of(threads: int, resources: Mapping[str, Any]) -> dict[str, Any]:
    """Return the keyword arguments for one job. Raises InvalidInput.

    `disk` is not requested: a job writes to the shared directory, not to its sandbox, and Snakemake gives every rule
    without input a default of 50 GB.
    """
    return {
        "cpus": threads,
        "mem_mb": max(_number(resources, "mem_mib") or DEFAULT_MEM_MB, MIN_MEM_MB),  # our MB is a MiB
        "gpus": max(_number(resources, name) for name in GPUS),
        "time_limit_s": 60 * _number(resources, "runtime"),
        "constraints": _items(resources, CONSTRAINTS),
        "resources": dict(map(_amount, _items(resources, CUSTOM))),
    }


def _number(resources: Mapping[str, Any], name: str) -> float:
    value = resources.get(name) or 0
    if not isinstance(value, int | float):
        raise mesos_actor.InvalidInput(f"resources: {name} is {value!r}; give a number")
    return value


def _items(resources: Mapping[str, Any], name: str) -> list[str]:
    return [item.strip() for item in str(resources.get(name) or "").split(";") if item.strip()]


def _amount(item: str) -> tuple[str, float]:
    name, _, amount = item.partition("=")
    try:
        return name.strip(), float(amount)
    except ValueError:
        raise mesos_actor.InvalidInput(f"resources: {CUSTOM} has {item!r}; write NAME=NUMBER") from None
