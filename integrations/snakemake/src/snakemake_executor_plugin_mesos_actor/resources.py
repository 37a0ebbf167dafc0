"""Translates the plugin's settings, and a Snakemake job's threads and resources, into the keys of a job file."""

import getpass
import json
from collections.abc import Mapping
from typing import Any

import mesos_actor
from snakemake_executor_plugin_mesos_actor.settings import ExecutorSettings
lazy from mesos_actor.features.commands.adapters import adapter_options

DEFAULT_MEM_MB = 1000
"""Snakemake's own default, for a job whose memory is unset."""
MIN_MEM_MB = 256
"""Each job runs a Snakemake process of its own, which a rule's author does not count."""
GPUS = ("gpu", "gpus", "nvidia_gpu")
"""The names that Snakemake's documentation and other plugins use."""
CONSTRAINTS, CUSTOM = "mesos_actor_constraints", "mesos_actor_resources"
REFUSED = {
    "cpus": "each rule has its own; set threads",
    "mem": "each rule has its own; set the resource mem, or --default-resources",
    "retries": "Snakemake does the retrying; give --retries",
}


def options_of(settings: ExecutorSettings, shared_directory: str | None) -> mesos_actor.JobOptions:
    """Return the options of all jobs. Raises InvalidInput."""
    try:
        given = json.loads(settings.job_options)
    except ValueError as error:
        raise mesos_actor.InvalidInput(f"--mesos-actor-job-options: {error}; write a JSON object") from None

    defaults = mesos_actor.JobOptions(user=getpass.getuser(), failover_timeout=60)
    refused = dict(REFUSED)
    for key in ("role", "priority", "user", "failover_timeout"):
        if (value := getattr(settings, key)) is not None:
            defaults[key] = value
            refused[key] = f"--mesos-actor-{key.replace('_', '-')} is given too; give only one of them"
    if shared_directory is not None:
        defaults["cwd"] = shared_directory
        refused |= dict.fromkeys(("cwd", "workdir"), "jobs run in Snakemake's shared directory; see --shared-fs-usage")
    return adapter_options(defaults, given, refused)


def request_of(threads: int, resources: Mapping[str, Any], options: mesos_actor.JobOptions) -> dict[str, Any]:
    """Return the keys that one job has besides the `options` of all. Raises InvalidInput.

    `disk` is not requested: a job writes to the shared directory, not to its sandbox, and Snakemake gives every rule
    without input a default of 50 GB.
    """
    request = {
        "mem": max(_number(resources, "mem_mib") or DEFAULT_MEM_MB, MIN_MEM_MB),  # our MB is a MiB
        "gpus": max(_number(resources, name) for name in GPUS),
        "time_limit": 60 * _number(resources, "runtime"),
        "constraints": _items(resources, CONSTRAINTS),
        "custom_resources": dict(map(_amount, _items(resources, CUSTOM))),
    }
    request = {key: value for key, value in request.items() if value}
    if twice := request.keys() & options.keys():
        raise mesos_actor.InvalidInput(f"{min(twice)}: the rule's resources and the job options both set it; keep one")
    return {"cpus": threads, **request}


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
