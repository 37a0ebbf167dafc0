"""Reads a job's definition back from the cluster, as a file that `apply` takes."""

from collections.abc import Mapping
from typing import Any

import msgspec

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.admitting.time_limits import with_default_time_limits
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, label
from mesos_actor.features.job_extensions import load_origin
from mesos_actor.features.jobs.batch.scheduler import with_changes
from mesos_actor.features.jobs.cron import SPEC_KEY
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.service.instances import ServiceInstances
from mesos_actor.features.jobs.specs.definition import definition_text
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.features.jobs.summary import CRON_LABEL, has_ended, submitted_kind
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.protocol.rows.jobs import JobRow


def read_definition(cluster: Connection, job: JobRow) -> bytes:
    """Return the job's file as TOML, or the script of a job of `sbatch`. Raises NotFound if the cluster has neither,
    InvalidInput if the reader may not have it, and Unavailable."""
    kind = submitted_kind(job)
    if kind == "batch":
        return _read_batch(cluster, job)
    if kind not in ("service", "cron"):
        raise NotFound(f"the cluster has no definition of {label(job)}; it keeps those of submit, apply and sbatch")

    if has_ended(job):
        spec = _last_spec(*jobs.read(cluster, job["framework_id"]))
    else:
        spec = jobs.instruct(cluster, job["framework_id"], instructions.Show())["spec"]
    return definition_text(kind, spec, is_whole=True).encode()


def _last_spec(submission: Submission, kept: Mapping[str, bytes]) -> Any:
    """Return the last applied spec. The submission of a service or a cron job has only its first version."""
    if submission.kind == "service":
        return msgspec.to_builtins(ServiceInstances(service_spec(submission.spec), kept).spec)
    return msgspec.json.decode(kept[SPEC_KEY]) if SPEC_KEY in kept else submission.spec


def _read_batch(cluster: Connection, job: JobRow) -> bytes:
    attempts = cluster.ask(lambda client: attempts_of(client, job))
    first = attempts[0]
    job = attempts[-1]  # the newest has the user's corrections
    submission, kept = jobs.read(cluster, job["framework_id"])
    script = load_origin(job, batch_spec(submission.spec)).script()
    if script == b"":
        raise NotFound(f"the cluster has no script of {label(job)}; see: {command('show', job['number'])}")
    if script:
        return script

    data = _with_default_limits(cluster, job, with_changes(submission.spec, kept))
    if first["framework_id"] != job["framework_id"]:
        data = _as_whole_job(data, jobs.read(cluster, first["framework_id"])[0].spec)
    return definition_text("batch", data, is_whole=True).encode()


def _as_whole_job(rerun: dict[str, Any], first: dict[str, Any]) -> dict[str, Any]:
    """Return a rerun's definition with the instances and the dependencies of the job's first attempt."""
    indexes = {group["name"]: group.get("indexes") for group in first["task"]}
    groups = [group | {"indexes": indexes.get(group["name"])} for group in rerun["task"]]
    return rerun | {"task": groups, "after": first.get("after", [])}


def _with_default_limits(cluster: Connection, job: JobRow, data: dict[str, Any]) -> dict[str, Any]:
    """Add the default time limits to the run of a cron job. Other batches got theirs from the client."""
    if has_ended(job) or CRON_LABEL not in job["labels"]:
        return data
    try:
        return cluster.ask(lambda client: with_default_time_limits(client, batch_spec(data), data))
    except InvalidInput:  # its own limit is above a newer maximum, which `why` reports
        return data
