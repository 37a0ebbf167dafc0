"""A cron job's state as its users see it, with times in the job's zone."""

from typing import Any

import msgspec

from mesos_actor.features.jobs.cron_owed import OwedTime, has_unlisted_arrears, list_owed
from mesos_actor.features.jobs.cron_runs import Run
from mesos_actor.features.jobs.cron_state import CronState
from mesos_actor.protocol.task_state import HELD_BY_RESTORE


def show_cron_job(cron: CronState) -> dict[str, Any]:
    """Return the settings, the runs and the owed times, oldest first."""
    if cron.is_paused:
        state = HELD_BY_RESTORE if cron.restore.is_held else "suspended"
        next_run = ""
    else:
        state = "running" if cron.active() else "waiting"
        next_run = cron.schedule.text(cron.schedule.next_s(cron.cursor.handled_s))

    return {
        **{key: getattr(cron.spec.batch, key) for key in ("name", "role", "priority", "preemptible", "notify")},
        **msgspec.to_builtins(cron.spec.timing),
        "framework_id": cron.framework_id,
        "stamp": cron.deployed.stamp,
        "state": state,
        "next": next_run,
        "problem": cron.problem,
        "runs": [_show_run(cron, run) for run in cron.runs.values()],
        "owed": [_show_owed_time(cron, owed) for owed in list_owed(cron)],
        "owes_more": has_unlisted_arrears(cron),
        "spec": cron.spec.to_file(),
    }


def _show_run(cron: CronState, run: Run) -> dict[str, Any]:
    return {
        "run": run.number,
        "scheduled": cron.schedule.text(run.scheduled_s),
        "manual": run.manual,
        "framework_id": run.framework_id,
        "ended": cron.schedule.text(run.ended_s) if run.outcome else "",
        "outcome": run.outcome,
        "queued": run.is_queued and not run.outcome,
        "backfill": bool(run.backfill_limit),
        "rerun_of": run.rerun_of,
    }


def _show_owed_time(cron: CronState, owed: OwedTime) -> dict[str, Any]:
    run = owed.run or Run(0, owed.time_s)
    return {
        "scheduled": cron.schedule.text(owed.time_s),
        "state": owed.state,
        "run": run.number,
        "framework_id": run.framework_id,
        "outcome": run.outcome,
    }
