"""Starts a batch as a job of the cluster or with a local scheduler, and moves local schedulers into the cluster."""

from __future__ import annotations

from typing import Any

from ....features.jobs.hosting.submission import Submission
from ....features.jobs.specs.jobs import batch_spec
from ....protocol.errors import InvalidInput, NotFound
from ....runtime.connection import Connection
from . import detached, jobs

AGAIN_LABEL = "mesos-actor/again"
"""The label of a batch that holds the id of the batch whose unfinished part it runs."""


def start(cluster: Connection, data: Any, is_local: bool, predecessor: str = "") -> str:
    """Start a batch and return its id. `predecessor` is the batch that it continues; the cluster creates only one job
    for each. Raises InvalidInput, Unavailable, StorageError."""
    labels = {AGAIN_LABEL: predecessor} if predecessor else {}
    if is_local:
        return detached.start(data, labels, str(cluster.masters or ""), str(cluster.key_dir or ""), *cluster[2:])
    return jobs.submit(cluster, Submission("batch", data, labels), f"again-{predecessor}" if predecessor else "")


def resume(cluster: Connection, framework_id: str, is_local: bool) -> str:
    """Continue a batch or service whose local scheduler has stopped, and return its id. It becomes a job, unless it is
    a batch that saves output or `is_local` is set. Raises InvalidInput, NotFound, Unavailable, StorageError."""
    try:
        directory = detached.submitted(framework_id, "--resume")
    except NotFound as error:
        raise NotFound(f"{error} with a local scheduler; the cluster restarts its own schedulers itself") from None
    with detached.stopped(
        directory, framework_id, str(cluster.masters or ""), str(cluster.key_dir or ""), *cluster[2:]
    ) as wanted:
        if wanted["kind"] == "batch" and (is_local or batch_spec(wanted["spec"]).saves_output):
            return detached.restart(directory, wanted, cluster.timeout_s)
        if is_local:
            raise InvalidInput(f"--local: {framework_id} is a service, which only the cluster runs; leave it out")
        cluster = Connection(wanted["masters"], wanted["key_dir"], wanted["insecure"], cluster.timeout_s)
        submission = Submission(wanted["kind"], wanted["spec"], wanted.get("labels", {}))
        jobs.submit(cluster, submission, framework_id=framework_id, kept=detached.kept_by(directory))
        (detached.home() / framework_id).unlink()  # the local records are out of date from now on
        return framework_id
