"""Queries on the record of a run that the checks of several promises share."""

import math
from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.protocol.messages.hosts import Pool
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.validation.quotas import lineage
from mesos_actor.simulation.judge.calm import Calms
from mesos_actor.simulation.judge.files import BatchFile, JobFile, ServiceFile, TaskNeeds, TaskSection
from mesos_actor.simulation.judge.outages import RECOVERY_S, ridden_out
from mesos_actor.simulation.judge.record import (
    NEVER,
    Cordon,
    EndedBy,
    Host,
    JobTrace,
    Process,
    Record,
    Trouble,
    TroubleKind,
    in_force,
)

RECONNECT_S = 10
"""How long an agent takes to find the leader after a short outage."""
PATIENCE_S = 45
"""How long the cluster may take, without any trouble, for something that is due."""
IN_FLIGHT_S = 3
"""How long before its effect a decision may have been made, without any trouble."""
CLOCK_TOLERANCE = 0.9
"""The share of a duration that must pass in true time, since a host's clock may run fast."""
STEP_S = 5
"""The shortest of the steps into which the judge divides a run."""
MAX_STEPS = 400
"""The most steps into which the judge divides a run."""
MAX_VISITS = 1_000_000
"""The bound on the number of steps times the size of the record. A long run, or one with many processes, is examined in
longer steps, so that judging takes a bounded time.
"""
MAX_SHUTDOWN_DELAY_S = 60
"""The longest `shutdown_delay`, for which an instance runs on after it was told to stop."""
MIN_FAILOVER_S = 600
"""The least time for which the cluster waits for a scheduler that is away."""
REQUEUE_STATUS = 75
"""The exit status with which a task asks to run again, by docs/work/training.md."""
FRESH_S = 30
"""The time after a rented host's start in which a launch counts as having the host's whole lifetime."""
NOTICE_S = 60
"""The time before the end of a rented host's lifetime in which its tasks are stopped, by docs/reference/hosts.md. Like
FRESH_S, it is at most a fifth of that lifetime.
"""
OF_HOST = (TroubleKind.AWAY, TroubleKind.LOSS, TroubleKind.MESSAGE, TroubleKind.LAUNCH, TroubleKind.PULL)
"""The kinds of trouble that are a host's own."""


class Instance(NamedTuple):
    """The identity of one instance of a batch or a service. For a service, `group` is empty."""

    job: JobTrace
    group: str
    number: int

    def __str__(self) -> str:
        return f"{self.job.name}/{self.group}.{self.number}" if self.group else f"{self.job.name}.{self.number}"


class Facts:
    """An indexed view of a run's record, with the queries that the judge's checks share."""

    def __init__(self, record: Record) -> None:
        self.record = record
        self.hosts = {host.name: host for host in record.hosts}
        self.job_with_id = {job_id: job for job in record.jobs for job_id in job.ids}
        self.batches = [(job, job.file) for job in record.jobs if isinstance(job.file, BatchFile)]
        self.services = [(job, job.file) for job in record.jobs if isinstance(job.file, ServiceFile)]
        self.on_host: dict[str, list[Process]] = defaultdict(list)
        self.of_job: dict[JobTrace, list[Process]] = defaultdict(list)
        """A job's processes without its helpers, in the order of their starts."""
        self.helpers: dict[tuple[str, str], list[Process]] = defaultdict(list)
        """(job's id, main task's id) -> its sidecars and init steps."""
        self.attempts: dict[Instance, list[Process]] = defaultdict(list)
        self.instance_of: dict[Process, Instance] = {}
        self._shapes: dict[Process, TaskNeeds] = {}
        for process in record.processes:
            self._add_process(process)

        self._troubles_of: dict[str, list[Trouble]] = defaultdict(list)
        for trouble in record.troubles:
            self._troubles_of[trouble.host].append(trouble)
        self._ridden_out = ridden_out(record)
        self.calm = Calms(record)

    def _add_process(self, process: Process) -> None:
        self.on_host[process.host].append(process)
        job = self.job_with_id.get(process.job_id)
        if job is None or process.index < 0:
            return
        if process.is_helper:
            self.helpers[process.job_id, process.main_task_id].append(process)
            return

        shape = job.file.group_of(process.task_id) if isinstance(job.file, BatchFile) else job.file
        if shape is None:
            return
        instance = Instance(job, shape.name if isinstance(shape, TaskSection) else "", process.index)
        self.of_job[job].append(process)
        self.attempts[instance].append(process)
        self.instance_of[process] = instance
        self._shapes[process] = shape

    # -- jobs -------------------------------------------------------------------------------------------------------

    def job_of(self, process: Process) -> JobTrace | None:
        """Return the process's job; None for a process of a framework without a job file."""
        return self.job_with_id.get(process.job_id)

    def shape_of(self, process: Process) -> TaskNeeds | None:
        """Return the process's group or service, as first submitted."""
        return self._shapes.get(process)

    def of_group(self, job: JobTrace, group: TaskNeeds) -> list[Process]:
        """The attempts of a group's or a service's instances."""
        return [process for process in self.of_job[job] if self._shapes[process].name == group.name]

    def files(self, job: JobTrace, from_s: float, to_s: float) -> list[JobFile]:
        """The versions of the job's file that may have been in force in between."""
        if len(job.versions) == 1:
            return [job.file]
        return [version.file for version in in_force(job.versions, from_s, to_s)] or [job.file]

    def service_files(self, job: JobTrace, from_s: float, to_s: float) -> list[ServiceFile]:
        return [file for file in self.files(job, from_s, to_s) if isinstance(file, ServiceFile)]

    def groups(self, job: JobTrace, name: str, from_s: float, to_s: float) -> list[TaskSection]:
        """The versions of one group that may have been in force in between."""
        files = (file for file in self.files(job, from_s, to_s) if isinstance(file, BatchFile))
        return [group for file in files for group in file.task if group.name == name]

    def is_wanted(self, job: JobTrace, time_s: float) -> bool:
        """Whether the cluster has accepted the job, and neither the job nor its parent has been ended."""
        if not job.accepted_s <= time_s < min(job.ended_s, job.requested_s("cancel", "remove")):
            return False
        parent = self.job_with_id.get(job.file.parent)
        return not job.file.parent or (parent is not None and self.is_wanted(parent, time_s))

    def has_stopped_waiting(self, job: JobTrace, time_s: float, group: TaskNeeds | None = None) -> bool:
        """Whether the job, which waited at `time_s`, has since started an instance that was down then, or was ended or
        changed. With `group`, only an instance of that group counts."""
        processes = self.of_job[job] if group is None else self.of_group(job, group)
        working = (process for process in processes if process.start_s < time_s < process.works_until_s)
        served = {self.instance_of[process] for process in working if not self.is_written_off(process, time_s)}
        if any(process.start_s >= time_s and self.instance_of[process] not in served for process in processes):
            return True
        return not self.is_wanted(job, self.record.end_s) or time_s <= job.versions[-1].done_s < NEVER

    def may_be_held(self, job: JobTrace, from_s: float, to_s: float) -> bool:
        """Whether a restore may hold the batch at some time in between, by Exemption.HELD_BY_RESTORE."""
        restores = (restore for restore in self.record.restores if job.submitted_s <= restore.backup_s)
        return any(restore.lost_s <= to_s and from_s <= restore.release.done_s for restore in restores)

    def may_be_orphan(self, job: JobTrace, time_s: float) -> bool:
        """Whether a restore may have lost the job's definition by then, by Exemption.NEWER_THAN_BACKUP."""
        restores = (restore for restore in self.record.restores if restore.backup_s < job.accepted_s)
        return any(job.submitted_s <= restore.lost_s <= time_s for restore in restores)

    def has_failed(self, process: Process) -> bool:
        """Whether an attempt has ended in a way that may cost a retry."""
        if process.ended_by is EndedBy.ITSELF:
            return process.exit_status != 0
        return process.ended_by in (EndedBy.CRASH, EndedBy.AGENT) or self.has_had_whole_lifetime(process)

    def has_had_whole_lifetime(self, process: Process) -> bool:
        """Whether a batch's task has run on a pool's host from that host's start until the end of its `lifetime`."""
        host = self.hosts[process.host]
        if "pool" not in host.attributes or host.ends_s == NEVER or not isinstance(self.shape_of(process), TaskSection):
            return False
        fifth_s = (host.ends_s - host.since_s) / 5
        is_from_start = self._launched_s(process) <= host.since_s + min(FRESH_S, fifth_s) + IN_FLIGHT_S
        is_to_end = host.ends_s - min(NOTICE_S, fifth_s) - IN_FLIGHT_S <= process.works_until_s < NEVER
        return is_from_start and is_to_end and not process.has_succeeded

    def _launched_s(self, process: Process) -> float:
        """When the task has reached its host, which may then have pulled its image."""
        task = (process.job_id, process.task_id)
        waits = (wait for wait in self.record.image_waits if (wait.job_id, wait.task_id) == task)
        return min((wait.start_s for wait in waits), default=process.start_s)

    def has_failed_helper(self, process: Process, time_s: float) -> bool:
        """Whether a sidecar or init step of the process has ended badly, or was killed, before the process was."""
        helpers = self.helpers.get((process.job_id, process.task_id), ())
        until_s = min(time_s, process.works_until_s)
        return any(helper.works_until_s <= until_s and not helper.has_succeeded for helper in helpers)

    def is_daemon(self, process: Process) -> bool:
        """Whether the process is an instance of a service with `every_host`."""
        shape = self.shape_of(process)
        return isinstance(shape, ServiceFile) and shape.every_host

    def is_elastic(self, process: Process, time_s: float) -> bool:
        """Whether the process belongs to work that yields: a preemptible batch, or a service above its minimum."""
        job = self.job_of(process)
        if job is None:
            return False
        if isinstance(job.file, BatchFile):
            return job.file.preemptible

        from_s = self.decided_after_s(time_s)
        present = [other for other in self.of_job[job] if other.overlaps(from_s, time_s)]
        preempted = (other for other in present if other.ended_by is EndedBy.PREEMPTION and other.end_s > time_s)
        preempted = (other for other in preempted if not self.has_outlived_request(other, time_s))
        earlier = sum((other.ordered_s, other.index) < (process.ordered_s, process.index) for other in preempted)
        instances = len(present) - earlier
        files = self.service_files(job, from_s, time_s)
        return any(file.scale is not None and instances > file.firm for file in files)

    def has_outlived_request(self, process: Process, time_s: float) -> bool:
        """Whether the request to kill the process was lost with a leader: it still works, long after calm returned."""
        if not (process.works_at(time_s) and self.troubles("", process.ordered_s, time_s, TroubleKind.LEADER)):
            return False
        return self.calm.on(process.host).deadline_s(process.ordered_s, MAX_SHUTDOWN_DELAY_S + IN_FLIGHT_S) < time_s

    # -- operators' requests ------------------------------------------------------------------------------------------

    def quotas(self, from_s: float, to_s: float) -> list[Quota]:
        """All quotas that may have been in force in between; several of one role while it changes."""
        requests = self.record.quotas
        roles = dict.fromkeys(request.quota.role for request in requests)
        of_roles = ([request for request in requests if request.quota.role == role] for role in roles)
        return [request.quota for of_role in of_roles for request in in_force(of_role, from_s, to_s)]

    def cordons(self, host: str, from_s: float, to_s: float) -> list[Cordon]:
        """The cordons and drains of a host that may have been in force in between."""
        cordons = (cordon for cordon in self.record.cordons if cordon.host == host)
        return [cordon for cordon in cordons if cordon.sent_s <= to_s and cordon.lifted_s >= from_s]

    def is_pool_shrinking(self, name: str, time_s: float) -> bool:
        """Whether the pool has been removed by then, or changed in another way than by a higher `max`. Its hosts may
        then be drained."""
        pools = [request.pool for request in self.record.pools if request.name == name and request.sent_s <= time_s]
        return not all(_keeps_its_hosts(old, new) for old, new in pairwise(pools))

    # -- troubles ---------------------------------------------------------------------------------------------------

    def troubles(self, host: str, from_s: float, to_s: float, *kinds: TroubleKind) -> list[Trouble]:
        """The troubles of one host in between, of these kinds or else of any that is the host's own."""
        own = (trouble for trouble in self._troubles_of[host] if trouble.kind in (kinds or OF_HOST))
        return [trouble for trouble in own if trouble.start_s <= to_s and trouble.end_s >= from_s]

    def may_be_sick(self, host: str, from_s: float, to_s: float) -> bool:
        """Whether the host's last health check may have been a failed one at some time in between."""
        own = (sickness for sickness in self.record.sicknesses if sickness.host == host)
        return any(sickness.start_s <= to_s and sickness.end_s + sickness.notice_s >= from_s for sickness in own)

    def is_calm(self, from_s: float, to_s: float) -> bool:
        """Whether nothing has gone wrong anywhere in between; see calm.py for narrower questions."""
        return self.calm.everywhere.holds(from_s, to_s)

    def calm_deadline_s(self, since_s: float, patience_s: float) -> float:
        """The time by which the cluster has had `patience_s` in one piece without trouble, from `since_s` on."""
        return self.calm.everywhere.deadline_s(since_s, patience_s)

    def is_absent(self, host: str, time_s: float) -> bool:
        """Whether the host is lost, or has been silent for five minutes."""
        return self.hosts[host].gone_s <= time_s or self.calm.silent_since_s(host, time_s) < NEVER

    def is_written_off(self, process: Process, time_s: float) -> bool:
        """Whether its host fell silent before it had reported the process's end, five minutes or more ago."""
        silent_s = self.calm.silent_since_s(process.host, time_s)
        if process.has_succeeded and process.end_s > silent_s - IN_FLIGHT_S:
            return process.finished_s > silent_s  # the write of this very end may be the one that hangs
        return process.end_s > silent_s

    def decided_after_s(self, time_s: float) -> float:
        """The earliest time at which something that a host did at `time_s` may have been decided."""
        if self.is_calm(time_s - IN_FLIGHT_S, time_s):
            return time_s - IN_FLIGHT_S
        earliest_s = time_s
        for trouble in sorted(self.record.troubles, key=lambda trouble: -trouble.end_s):
            if trouble.start_s <= time_s and trouble.end_s + RECOVERY_S >= earliest_s:
                earliest_s = min(earliest_s, trouble.start_s)
        return earliest_s - RECOVERY_S

    def may_be_given_up(self, process: Process, time_s: float) -> bool:
        """Whether the cluster may have taken the process for lost by this time, or missed its end."""
        # The trouble may have begun before the start, if that was under way.
        troubles = self.troubles(process.host, process.start_s - RECOVERY_S, time_s)
        troubles = [trouble for trouble in troubles if trouble not in self._ridden_out]
        troubles = [trouble for trouble in troubles if trouble.kind is not TroubleKind.PULL]
        if any(trouble.kind is TroubleKind.LOSS for trouble in troubles):
            return True
        if any(cordon.is_removal for cordon in self.cordons(process.host, process.start_s, time_s)):
            return True
        away_s = sum(min(trouble.end_s, time_s) - trouble.start_s for trouble in troubles)
        return away_s >= self.record.short_outage_s or any(trouble.is_power_cut for trouble in troubles)

    def away_s(self, host: str, from_s: float, to_s: float) -> float:
        """For how long in between the leader may have heard nothing of the host. That includes times without a leader,
        and the time that the host takes to find the leader again."""
        troubles = (*self.troubles(host, from_s, to_s), *self.troubles("", from_s, to_s, TroubleKind.LEADER))
        return sum(min(trouble.end_s + RECONNECT_S, to_s) - trouble.start_s for trouble in troubles)

    def absent_since_s(self, host: str, time_s: float) -> float:
        """Since when the leader may have heard nothing of the host without a break; `time_s` if the host was there."""
        troubles = (*self.troubles(host, 0, time_s), *self.troubles("", 0, time_s, TroubleKind.LEADER))
        since_s = time_s
        for trouble in sorted(troubles, key=lambda trouble: -trouble.end_s):
            if trouble.end_s + RECONNECT_S >= since_s:
                since_s = min(since_s, trouble.start_s)
        return since_s

    def has_launch_failed(self, host: Host, time_s: float) -> bool:
        """Whether the host has only just joined, and its provider may have reported its launch as failed."""
        is_new = "pool" in host.attributes and time_s < host.since_s + PATIENCE_S
        return is_new and bool(self.troubles("", 0, host.since_s, TroubleKind.PROVIDER))

    def has_spoilt_launches(self, from_s: float, to_s: float) -> bool:
        """Whether a launch has failed by its host's fault from `from_s` to `to_s`. Such a launch may have left no line
        in the ledger.
        """
        troubles = (trouble for trouble in self.record.troubles if trouble.kind is TroubleKind.LAUNCH)
        return any(trouble.start_s <= to_s and trouble.end_s >= from_s for trouble in troubles)

    def has_wrong_clock(self) -> bool:
        return any(trouble.kind is TroubleKind.CLOCK for trouble in self.record.troubles)

    # -- time -------------------------------------------------------------------------------------------------------

    def steps(self) -> Iterator[tuple[float, float]]:
        """Divide the run into short stretches, and yield the start and the end of each."""
        record = self.record
        most = min(MAX_STEPS, 1 + MAX_VISITS // (1 + len(record.processes) + len(record.jobs) ** 2))
        step_s = max(STEP_S, record.end_s / most)
        for number in range(math.floor(record.end_s / step_s)):
            yield number * step_s, (number + 1) * step_s


def _keeps_its_hosts(old: Pool | None, new: Pool | None) -> bool:
    if old is None or new is None:
        return False
    return new.max_hosts >= old.max_hosts and replace(new, max_hosts=old.max_hosts) == old


def is_within(role: str, parent: str) -> bool:
    """Whether a quota of `parent` covers `role`."""
    return parent in lineage(role)
