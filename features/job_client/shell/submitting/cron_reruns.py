"""Has a cron job submit the rerun of one of its runs.

Such a rerun has the cron job's stored definition and its owner. So it is an attempt of the same job whoever asks for
it, and nobody's definition runs with the asker's rights.
"""

import time
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.jobs.cron import SCHEDULED_TIME
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.summary import CRON_LABEL, START_TIMEOUT_S, has_ended
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.protocol.rows.jobs import JobRow

type Table = dict[str, Any]
POLL_INTERVAL_S = 0.05
"""The pause before the cron job is asked again for the batch of a rerun."""


def read_stored_batch(cluster: Connection, run: JobRow) -> Table | None:
    """Return the batch that the cron job of `run` has now, if that job can rerun `run` for this user. Raises
    Unavailable."""
    cron_id = run["labels"].get(CRON_LABEL)
    cron_jobs = cluster.query("frameworks", {"framework_id": cron_id}) if cron_id else []
    if not cron_jobs or has_ended(cron_jobs[0]) or cron_jobs[0]["principal"] != run["principal"]:
        return None

    try:
        shown = jobs.instruct(cluster, cron_jobs[0]["framework_id"], instructions.Show())
    except InvalidInput:  # this user has no rights on the cron job
        return None
    return cron_spec(shown["spec"]).run_keys({})


def rerun_by_cron_job(
    cluster: Connection, run: JobRow, predecessor_id: str, stored: Table, data: Table, records: Mapping[str, bytes]
) -> str:
    """Return the id of the next attempt of `run`. `data` is the `stored` batch with the rerun's changes. Raises
    InvalidInput, Unavailable."""
    cron_id = run["labels"][CRON_LABEL]
    scheduled = data["task"][0].get("env", {}).get(SCHEDULED_TIME)
    if not scheduled:
        raise InvalidInput(f"job {run['number']} has no scheduled time, so it is no run of its cron job")

    pairs = zip(stored["task"], data["task"], strict=True)
    request = instructions.Rerun(
        run["framework_id"],
        predecessor_id,
        int(datetime.fromisoformat(scheduled).timestamp()),
        groups={group["name"]: _changed_keys(before, group) for before, group in pairs},
        keys=_changed_keys(stored, data | {"task": stored["task"]}),
        records=dict(records),
    )
    shown = jobs.instruct(cluster, cron_id, request)
    number = max(entry["run"] for entry in shown["runs"] if entry["rerun_of"] == run["framework_id"])

    deadline_s = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline_s:
        entry = next((entry for entry in shown["runs"] if entry["run"] == number), None)
        if entry is None:
            break
        if entry["framework_id"]:
            return str(entry["framework_id"])
        if entry["outcome"]:
            raise InvalidInput(f"the rerun was not submitted: {entry['outcome'].partition(': ')[2]}")
        time.sleep(POLL_INTERVAL_S)
        shown = jobs.instruct(cluster, cron_id, instructions.Show())
    history = command("cron", "history", id_number(cron_id))
    raise Unavailable(f"the cron job has taken the rerun as its run {number}; for the run's job, see: {history}")


def _changed_keys(before: Table, after: Table) -> Table:
    return {key: value for key, value in after.items() if before.get(key) != value}
