"""Asks the leader about the operator's time limits, before a job is submitted or changed.

The master enforces them whatever a client does. Asking first turns a wait without end into a refusal, and puts the
default into the job's definition, where people see it.
"""

from typing import Any

from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.clients import TimeRequest
lazy from mesos_actor.features.jobs.specs.jobs import BatchSpec
lazy from mesos_actor.runtime.client import Client


async def ask_time_limit(client: Client, request: TimeRequest) -> int | None:
    """Return the task's limit in milliseconds; None if the operator has set none. Raises InvalidInput if refused."""
    for row in await client.query(TimeRequest.QUERY, request.match()):
        if row["refusal"]:
            raise InvalidInput(row["refusal"])
        return int(row["time_limit_ms"])
    return None


async def with_default_time_limits(client: Client, spec: BatchSpec, data: dict[str, Any]) -> dict[str, Any]:
    """Return `data`, of which `spec` is the checked form, with the default in each group that has no limit.

    Raises InvalidInput if a group's limit is too long.
    """
    answers_ms: dict[TimeRequest, int] = {}
    tables = []
    for group, table in zip(spec.task, data["task"], strict=True):
        request = group.time_request(spec.role)
        if request not in answers_ms:
            limit_ms = await ask_time_limit(client, request)
            if limit_ms is None:
                return data
            answers_ms[request] = limit_ms

        if request.limit_ms is None and answers_ms[request]:
            table = table | {"time_limit": exact_text(answers_ms[request])}
        tables.append(table)
    return data | {"task": tables}
