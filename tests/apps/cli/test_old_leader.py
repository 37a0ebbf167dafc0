"""A job that a leader of 0.2.0 would store and never start is refused."""

from __future__ import annotations

import asyncio
from typing import Any, NoReturn

import pytest

from mesos_actor.apps.cli.submission import jobs
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.protocol.errors import InvalidInput

TASK: dict[str, Any] = {"name": "t", "shell": "true"}
BATCH: dict[str, Any] = {"name": "b", "task": [TASK]}


class Stored(Exception):
    """The job has reached the leader."""


class OldLeader:
    """Stands for a connection and its client."""

    def ask(self, question: Any) -> Any:
        return asyncio.run(question(self))

    async def query(self, what: str) -> NoReturn:
        raise InvalidInput(f"Query.what: {what!r} is unknown")

    async def order(self, _message: object) -> NoReturn:
        raise Stored


CLUSTER: Any = OldLeader()


@pytest.mark.parametrize(
    ("submission", "feature"),
    [
        (Submission("batch", BATCH | {"nice": 0}), "nice"),
        (Submission("batch", BATCH | {"parent": "other"}), "parent"),
        (Submission("batch", BATCH | {"task": [TASK | {"mounts": ["db:data"]}]}), "mounts"),
        (Submission("batch", BATCH | {"service": [TASK]}), "service"),
        (Submission("cron", BATCH | {"schedule": "@daily", "preemptible": True}), "preemptible"),
        (Submission("service", TASK | {"reuse_container": False}), "reuse_container"),
        (Submission("service", TASK | {"scale": {"max": 2, "cpu": 0.5}}), "scale"),
        (Submission("service", TASK | {"volume": [{"name": "data", "size": "1GiB"}]}), "volumes"),
    ],
)
def test_what_it_cannot_read_is_refused(submission: Submission, feature: str) -> None:
    with pytest.raises(InvalidInput, match=f"do not have .*{feature}.*; upgrade them"):
        jobs.submit(CLUSTER, submission)


def test_other_jobs_are_submitted() -> None:
    with pytest.raises(Stored):
        jobs.submit(CLUSTER, Submission("batch", BATCH | {"hold": True}))
