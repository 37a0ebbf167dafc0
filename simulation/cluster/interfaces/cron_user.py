"""The simulated owner of a cron job, who checks when the job's runs were submitted. The judge reads each run as a
batch.
"""

from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from zoneinfo import ZoneInfo

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.jobs.cron import SCHEDULED_TIME
from mesos_actor.features.jobs.hosting.runner import make_scheduler
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL
from mesos_actor.protocol import instructions
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct, Query
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.cluster.workload import KeepSchedule
from mesos_actor.simulation.judge.record import NEVER, JobTrace, Record
from mesos_actor.simulation.judge.schedules import scheduled_s
from mesos_actor.simulation.world.world import InvariantViolation

USER = "cora"
"""The name of the cron job's owner."""
PROMPT_S = 10
"""The most time from when a run is due until it is submitted, unless the masters are in trouble."""
RECOVERY_S = 40
"""The time after a trouble in which a run may still be late."""
RERUN_S = 70
"""The duration of a rerun, which is so long that the next run may fall due meanwhile."""
NOTICE_S = 3
"""The longest delay until the record has a job's end, or this user has the answer to a request."""
STATUS_EVERY_S = 20
"""The interval at which the user asks `status` once a run has failed."""
GIVE_UP_AFTER_S = 70
"""The time from the failure of a run until the user gives its time up."""
_PLAIN_INSTRUCTIONS: dict[str, instructions.AnyInstruction] = {
    "suspend": instructions.Suspend(),
    "resume": instructions.Resume(),
    "cancel": instructions.CancelBackfill(),
}


class CronUser:
    """A simulated user who applies the cron job of `step`, suspends the job for a while, reruns a run, has past
    times run, cancels a run and gives its time up, and removes the job when the faults end. The judge checks the
    backfill and the owed times.
    """

    def __init__(self, sim: Stage, step: KeepSchedule) -> None:
        self._sim = sim
        self._step = step
        #: A verb, such as `apply` -> its request, when that was sent, and when it was answered.
        self._requests: dict[str, OperationId] = {}
        self._sent_s: dict[str, float] = {}
        self._done_s: dict[str, float] = {}
        self._repeated: JobTrace | None = None
        self._spoilt: JobTrace | None = None
        self._status_due_s = 0.0
        self._send("apply")
        self._advance()
        sim.final_checks.append(self._check)

    def unfinished(self) -> Iterator[str]:
        if "remove" not in self._sent_s:
            yield f"the cron job {self._step.name}"

    @property
    def _job_id(self) -> FrameworkId:
        return self._id_from("apply")

    def _id_from(self, verb: str) -> FrameworkId:
        answer = self._sim.clients.answer(self._requests[verb])
        return FrameworkId(answer.data.decode() if answer is not None else "")

    def _advance(self) -> None:
        """Note the answers, and send the next request once the one before is answered."""
        world = self._sim.world
        for verb, operation_id in self._requests.items():
            if self._sim.clients.answer(operation_id):
                self._done_s.setdefault(verb, self._sim.now_s)

        if self._done_s.keys() == self._sent_s.keys():
            if world.plan.calm:
                self._send("remove")
                return
            for verb, due_us in self._planned_us().items():
                if verb not in self._sent_s and due_us <= world.elapsed_us:
                    self._send(verb)
                    break
            self._advance_rerun()
            self._advance_failure()
        world.schedule.after(SECOND_US, self._advance)

    def _planned_us(self) -> dict[str, int]:
        step = self._step
        planned_us = dict(zip(("suspend", "resume"), step.suspended_us, strict=False))
        planned_us.update(zip(("backfill", "repeat"), step.backfill_us, strict=False))
        if step.cancel_backfill_us is not None:
            planned_us["cancel"] = step.cancel_backfill_us
        return planned_us

    def _advance_rerun(self) -> None:
        """Submit a rerun, and then hand it to the cron job, as `submit --again` does."""
        due_us = self._step.rerun_us
        if due_us is None or due_us > self._sim.world.elapsed_us or "adopt" in self._sent_s:
            return

        if "rerun" in self._done_s:
            self._send("adopt")
        elif self._repeated is None:
            self._repeated = next((run for run in self._runs(self._sim.read_record()) if run.outcome), None)
            if self._repeated:
                self._send("adopt" if self._step.cron_reruns else "rerun")

    def _advance_failure(self) -> None:
        """Cancel a run, ask `status` from then on, and give the run's time up."""
        due_us = self._step.spoil_us
        if due_us is None or due_us > self._sim.world.elapsed_us:
            return

        now_s = self._sim.now_s
        if self._spoilt is None:
            self._spoilt = next((run for run in self._runs(self._sim.read_record()) if not run.outcome), None)
            if self._spoilt:
                self._send("spoil")
        elif now_s >= self._status_due_s:
            self._status_due_s = now_s + STATUS_EVERY_S
            self._sim.clients.ask(lambda operation_id: Query(operation_id, "problems"), USER)
        elif self._step.gives_up and "give-up" not in self._sent_s and now_s > self._sent_s["spoil"] + GIVE_UP_AFTER_S:
            self._send("give-up")

    def _runs(self, record: Record) -> list[JobTrace]:
        return [job for job in record.jobs if job.cron_id and job.cron_id == self._job_id and job.ids]

    def _send(self, verb: str) -> None:
        self._sent_s[verb] = self._sim.now_s
        self._requests[verb] = self._sim.clients.ask(lambda operation_id: self._request(verb, operation_id), USER)

    def _request(self, verb: str, operation_id: OperationId) -> Message:
        if verb == "remove":
            return Teardown(self._job_id, operation_id, "removed")
        if self._spoilt and verb == "spoil":
            return Teardown(FrameworkId(self._spoilt.ids[0]), operation_id, "cancelled")
        if instruction := self._instruction(verb):
            return Instruct(operation_id, self._job_id, instructions.encode(instruction))

        step = self._step
        task = {"name": "t", "command": ["sleep", f"{step.seconds:g}"], "cpus": 0.25, "mem": 32}
        file = {
            "name": step.name,
            "schedule": f"{step.first_minute}-59/{step.every_minutes} * * * *",
            "time_zone": step.time_zone,
            "overlap": step.overlap,
            "starting_deadline": step.starting_deadline_s,
            "task": [task],
        }
        submission = Submission("cron", file)
        if self._repeated and verb == "rerun":
            task |= {"command": ["sleep", str(RERUN_S)], "env": {SCHEDULED_TIME: self._repeated.scheduled}}
            labels = {CRON_LABEL: self._job_id, AGAIN_LABEL: self._repeated.ids[0]}
            submission = Submission("batch", {"name": step.name, "task": [task]}, labels)
        return submission.message(operation_id, make_scheduler(CronSchedule, submission))

    def _instruction(self, verb: str) -> instructions.AnyInstruction | None:
        step = self._step
        if verb in ("backfill", "repeat"):
            until_s = int(self._sim.read_record().epoch_s + self._sent_s["backfill"])
            since_s = until_s - 60 * step.backfill_times * step.every_minutes
            return instructions.Backfill(
                since_s, until_s, step.backfill_limit, step.backfill_again and verb == "repeat"
            )

        if self._repeated and verb == "adopt":
            run_id = self._repeated.ids[0]
            if not step.cron_reruns:
                return instructions.AdoptRerun(self._id_from("rerun"), run_id)
            scheduled_s = int(datetime.fromisoformat(self._repeated.scheduled).timestamp())
            return instructions.Rerun(run_id, run_id, scheduled_s, {"t": {"command": ["sleep", str(RERUN_S)]}})

        if self._spoilt and verb == "give-up":
            time_s = int(datetime.fromisoformat(self._spoilt.scheduled).timestamp())
            return instructions.GiveUp(time_s, time_s)

        return _PLAIN_INSTRUCTIONS.get(verb)

    # -- the verdict --------------------------------------------------------------------------------------------------

    def _check(self) -> None:
        if breach := next(self._breaches(self._sim.read_record()), None):
            raise InvariantViolation(f"schedules-are-kept: {self._step.name} {breach}")

    def _breaches(self, record: Record) -> Iterator[str]:
        due_times_s = self._due_times_s(record)
        runs: dict[float, JobTrace] = {}
        reruns = [run for run in self._runs(record) if run.is_rerun]
        backfill_s = self._sent_s.get("backfill", NEVER)
        for run in (run for run in self._runs(record) if not run.is_rerun):
            due_s = scheduled_s(run, record.epoch_s)
            if due_s <= backfill_s <= run.submitted_s:
                continue  # it may be the backfill's
            if due_s not in due_times_s or run.submitted_s < due_s:
                yield f"has submitted a run for {run.scheduled} at {run.submitted_s:.1f} s, which was not due"
            if due_s in runs or len(run.ids) > 1:
                yield f"has two runs for {run.scheduled}"
            if self._done_s.get("suspend", NEVER) < due_s < self._sent_s.get("resume", NEVER):
                yield f"has a run for {run.scheduled}, when it was suspended"

            earlier = list(runs.values())
            if self._done_s.get("adopt", NEVER) < due_s:
                earlier += reruns
            if self._step.overlap != "allow" and any(_overlap(other, run, record) for other in earlier):
                yield f"has submitted its run for {run.scheduled} while an earlier run was active"
            runs[due_s] = run

        every_run = self._runs(record)
        first_run_s = {scheduled_s(run, record.epoch_s): run.submitted_s for run in reversed(every_run)}
        for due_s, next_s in pairwise([*due_times_s, NEVER]):
            start_s = self._turn_s(due_s, every_run, record)
            may_be_dropped = start_s + PROMPT_S >= min(next_s, due_s + self._step.starting_deadline_s)
            if may_be_dropped and self._step.overlap != "queue":
                continue
            if first_run_s.get(due_s, NEVER) > start_s + PROMPT_S and self._must_run(due_s, start_s, record):
                yield f"was due at {due_s} s, and has submitted no run within {PROMPT_S} s of {start_s:.0f} s"

    def _turn_s(self, due_s: float, runs: list[JobTrace], record: Record) -> float:
        """Return when the runs have ended for which this time may have to wait."""
        overlap = self._step.overlap
        if overlap == "allow":
            return due_s

        turn_s = due_s
        for run in runs:
            time_s = scheduled_s(run, record.epoch_s)
            is_backfill = time_s <= self._sent_s.get("backfill", NEVER) <= run.submitted_s
            is_ahead = run.submitted_s <= (turn_s if overlap == "queue" or run.is_rerun else due_s) + NOTICE_S
            if time_s < due_s and is_ahead and (overlap != "replace" or is_backfill):
                turn_s = max(turn_s, run.ended_s + NOTICE_S)
        return turn_s

    def _due_times_s(self, record: Record) -> list[int]:
        zone = ZoneInfo(self._step.time_zone)
        minutes = range(self._step.first_minute, 60, self._step.every_minutes)
        whole_minutes_s = range(-int(record.epoch_s) % 60, int(record.end_s) + 1, 60)
        return [
            time_s
            for time_s in whole_minutes_s
            if datetime.fromtimestamp(record.epoch_s + time_s, zone).minute in minutes
        ]

    def _must_run(self, due_s: float, start_s: float, record: Record) -> bool:
        latest_s = start_s + PROMPT_S
        if due_s < self._done_s.get("apply", NEVER) + NOTICE_S or latest_s > self._sent_s.get("remove", record.end_s):
            return False
        if self._sent_s.get("suspend", NEVER) <= latest_s and due_s <= self._done_s.get("resume", NEVER):
            return False

        # An agent's trouble matters only if a run has to end first, and `replace` waits for that.
        agents = set() if self._step.overlap != "allow" else {host.name for host in record.hosts}
        troubles = (trouble for trouble in record.troubles if trouble.host not in agents)
        return not any(trouble.start_s <= latest_s and due_s <= trouble.end_s + RECOVERY_S for trouble in troubles)


def _overlap(earlier: JobTrace, later: JobTrace, record: Record) -> bool:
    """Whether the earlier run was certainly active at the submission of the later one. An end is only noticed under a
    leader that works."""
    noticed_s = later.submitted_s + NOTICE_S
    is_unsure = any(trouble.start_s <= noticed_s and later.submitted_s <= trouble.end_s for trouble in record.troubles)
    return earlier.ended_s > noticed_s and not is_unsure
