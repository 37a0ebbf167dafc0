"""Records, from the messages in a simulated cluster, which jobs and requests people have sent, and when the cluster has
confirmed them.

So the judge sees a job however it has come: by a step of a workload, from a test's own client, or from a cron job.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from mesos_actor.features.jobs.batch.checkpoints import read_lineages
from mesos_actor.features.jobs.batch.records import LEFTOVERS
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.cron import SCHEDULED_TIME
from mesos_actor.features.jobs.hosting.log import JobLog
from mesos_actor.features.jobs.hosting.submission import read_state
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL
from mesos_actor.features.pools.survey import describe_host
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.access import ApplyTeams, PutSecret, RemoveSecret, Teams
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import (
    Instruct,
    KillByOperator,
    MarkAgentGone,
    OnBehalf,
    ReleaseRestored,
    SetRoleWeight,
)
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.hosts import ApplyPool, ChangeMaintenance, CordonAgent, RemovePool, UncordonAgent
from mesos_actor.protocol.messages.jobs import SubmitJob
from mesos_actor.protocol.messages.operations import ChangeResources, MoveVolume
from mesos_actor.protocol.messages.questions import OperationResult, Query, QueryResult, Refused
from mesos_actor.protocol.messages.quotas import Quota, TimeLimit, UpdateQuotas, UpdateTimeLimit
from mesos_actor.protocol.messages.scheduler import Subscribe, Teardown
from mesos_actor.protocol.validation.hosts import pool_error
from mesos_actor.simulation.cluster.clients import FINAL_REFUSALS
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.cluster.intruder import INTRUDER
from mesos_actor.simulation.judge.files import read_file
from mesos_actor.simulation.judge.record import (
    NEVER,
    BackfillRequest,
    Cordon,
    CronJob,
    GuardedChange,
    Host,
    JobRequest,
    JobTrace,
    MoveRequest,
    PeriodRequest,
    PoolRequest,
    Problem,
    QuotaRequest,
    Record,
    Request,
    SecretRequest,
    StatusAnswer,
    TimeLimitRequest,
    Version,
)
from mesos_actor.simulation.recorder.ledger import ports_of

SCHEDULERS = "schedulers"
"""The prefix of the names of the hosts on which the masters run the jobs' schedulers."""
OF_GROUPS = ("time_limit", "max_running")
"""The keys of `update JOB` that apply to every group of the batch."""
UNCERTAIN = ("unavailable", "unknown-framework")
"""The reasons of a failed operation after which its sender tries again."""
REQUESTS = (
    *(SubmitJob, Instruct, Teardown, KillByOperator, OnBehalf, CordonAgent, UncordonAgent, ChangeMaintenance),
    *(MarkAgentGone, UpdateQuotas, UpdateTimeLimit, SetRoleWeight, ApplyPool, RemovePool, MoveVolume, ChangeResources),
    *(ApplyTeams, ReleaseRestored, PutSecret, RemoveSecret),
)
"""The classes of the request messages that are recorded."""


_WITHOUT_EFFECT = (
    instructions.Show | instructions.Plan | instructions.History | instructions.Claim | instructions.CheckRights
)
"""The instructions that change nothing about a job's tasks."""


class _Operation(NamedTuple):
    """An operation, what it has added to the record, and what its confirmation adds."""

    message: Message
    requests: list[Request]
    when_done: list[Callable[[OperationResult], None]]


class Requests:
    """A recorder that listens to a simulated cluster's messages, and adds the submitted jobs and people's requests to
    the judge's record.
    """

    def __init__(self, sim: SimCluster, record: Record) -> None:
        self._sim = sim
        self._record = record
        self._releases: list[Request] = []
        self._operations: dict[str, _Operation] = {}
        self._refused: set[Request] = set()
        #: The operations that a master has answered with one of `UNCERTAIN`, or that were sent again.
        self._uncertain: set[str] = set()
        self._jobs: dict[str, JobTrace] = {}
        self._open_jobs: list[JobTrace] = []
        self._attached: dict[SimFramework, JobTrace] = {}
        self._cron_runs: set[JobTrace] = set()
        self._cron_users: dict[str, str] = {}
        #: The latest file of each job as its owner would write it, with all requests applied.
        self._data: dict[JobTrace, dict[str, Any]] = {}
        self._hosts: dict[str, str] = {}
        self._questions: set[str] = set()
        for kind in REQUESTS:
            sim.world.listen(kind, self._on_request)
        sim.world.listen(OperationResult, self._on_result)
        sim.world.listen(Refused, self._on_refusal)
        sim.world.listen(Subscribe, self._on_subscribe)
        # An agent that is down tells no id, and it may die with a task before the first look.
        sim.world.listen(LaunchContainer, lambda _host, _message: self._note_new_agents())
        sim.world.listen(Query, self._on_query)
        sim.world.listen(QueryResult, self._on_rows)

    def _note_new_agents(self) -> None:
        agents = self._sim.agents
        if len(self._hosts) < len(agents):
            self._hosts.update((agent.agent_id, agent.name) for agent in agents if agent.agent_id)

    def look(self) -> None:
        """Note the ids of agents and programs, and the ends of jobs, as `mesos-actor jobs` would show them."""
        sim = self._sim
        for mine, job in self._attached.items():
            if mine.framework_id and mine.framework_id not in job.ids:
                self._add_id(job, mine.framework_id)
                job.versions[0].done_s = min(job.accepted_s, sim.now_s)
        self._note_new_agents()

        leader = sim.leading()
        if leader is None:
            return
        self._record.has_teams |= leader.cluster.access.enforced
        for rule in leader.cluster.access.table.rules:
            if "kill" in rule.rights or "all" in rule.rights:
                self._record.may_kill.update((rule.name, *rule.members))
        for framework in leader.cluster.frameworks.values() if self._record.has_teams else ():
            if framework.lost_roles and (denied := self._jobs.get(framework.framework_id)):
                denied.role_lost_s = min(denied.role_lost_s, sim.now_s)
        for job in self._open_jobs:
            if job.ids and (removed := leader.cluster.removed.get(job.ids[-1])):  # type: ignore[call-overload]
                job.ended_s = sim.now_s
                job.outcome = removed.outcome
        self._open_jobs = [job for job in self._open_jobs if job.ended_s == NEVER]

    def read(self) -> Record:
        """Return the record without what the cluster has refused."""
        self.look()
        record = self._record
        for job in record.jobs:
            job.requests = self._accepted(job.requests)
            job.versions = [job.versions[0], *self._accepted(job.versions[1:])]
        return msgspec.structs.replace(
            record,
            jobs=[job for job in record.jobs if job.ids or job.versions[0] not in self._refused],
            cordons=self._accepted(record.cordons),
            quotas=self._accepted(record.quotas),
            time_limits=self._accepted(record.time_limits),
            secrets=self._accepted(record.secrets),
            pools=self._accepted(record.pools),
        )

    def releases(self) -> list[Request]:
        """Return each `release --restored` that the cluster has not refused."""
        return self._accepted(self._releases)

    def _accepted(self, requests: list[Any]) -> list[Any]:
        return [request for request in requests if request not in self._refused]

    # -- requests and answers ---------------------------------------------------------------------------------------

    def _on_request(self, host: str, message: Message) -> None:
        if host.startswith(INTRUDER):
            return  # it has no right to anybody's work, so its requests excuse nothing
        if isinstance(message, OnBehalf):
            message = message.order
        operation_id = str(getattr(message, "operation_id", ""))
        known = self._operations.get(operation_id)
        if known is not None and known.message == message:
            self._uncertain.add(operation_id)
            self._refused.difference_update(known.requests if known.when_done else ())
            return

        operation = self._operations[operation_id] = _Operation(message, [], [lambda _: None])
        if isinstance(message, SubmitJob):
            self._note_submission(host, message, operation)
        elif isinstance(message, Instruct | Teardown | KillByOperator):
            self._note_job_request(host, message, operation)
        elif isinstance(message, CordonAgent | UncordonAgent | ChangeMaintenance | MarkAgentGone):
            self._note_host_request(message, operation)
        elif isinstance(message, PutSecret | RemoveSecret):
            self._note_secret(message, operation)
        else:
            self._note_cluster_request(message, operation)

    def _on_result(self, host: str, message: Message) -> None:
        assert isinstance(message, OperationResult)
        operation = self._operations.get(message.operation_id)
        if operation is None or not self._sim.is_master(host):
            return
        if message.reason in UNCERTAIN:
            self._uncertain.add(message.operation_id)
            return

        if message.reason == "unknown-task" and message.operation_id in self._uncertain:
            return  # the unconfirmed kill may have worked meanwhile, or the task's host may have been given up
        if not message.ok or message.reason == "exists":
            self._refused.update(request for request in operation.requests if request.done_s == NEVER)
            return

        for request in operation.requests:
            # An answer may be lost, and the request is then carried out again.
            request.done_s = self._sim.now_s
        for call in operation.when_done:
            call(message)

    def _on_refusal(self, host: str, message: Message) -> None:
        assert isinstance(message, Refused)
        if message.reason in FINAL_REFUSALS:
            self._on_result(host, OperationResult(message.operation_id, ok=False, reason=message.reason))

    def _on_query(self, _host: str, message: Message) -> None:
        assert isinstance(message, Query)
        if message.what == "problems" and not message.after and not message.match:
            self._questions.add(message.operation_id)

    def _on_rows(self, _host: str, message: Message) -> None:
        assert isinstance(message, QueryResult)
        if message.operation_id in self._questions and not message.next and not self._record.has_teams:
            problems = tuple(msgspec.json.decode(row, type=Problem) for row in message.rows)
            self._record.answers.append(StatusAnswer(self._sim.now_s, problems))
        self._questions.discard(message.operation_id)

    # -- jobs -------------------------------------------------------------------------------------------------------

    def _add_job(self, host: str, data: dict[str, Any], is_attached: bool) -> JobTrace:
        version = Version(sent_s=self._sim.now_s, file=read_file(data))
        parent = self._jobs.get(version.file.parent)
        user = parent.user if parent and host.startswith(SCHEDULERS) else self._sim.world.hosts[host].principal
        job = JobTrace(user=user, versions=[version], is_attached=is_attached)
        self._data[job] = data
        self._record.jobs.append(job)
        self._open_jobs.append(job)
        return job

    def _add_id(self, job: JobTrace, job_id: str) -> None:
        if job_id not in self._jobs:
            job.ids.append(job_id)
            self._jobs[job_id] = job

    def _note_submission(self, host: str, message: SubmitJob, operation: _Operation) -> None:
        try:
            log = JobLog()
            log.replay(message.chunks)
            submission, kept = read_state(log.state)
            if submission.kind == "cron":
                user = self._sim.world.hosts[host].principal
                operation.when_done.append(
                    lambda result: self._add_cron_job(result.data.decode(), user, submission.spec)
                )
                return  # each of its runs is submitted as a batch
            if submission.scheduler or submission.kind not in ("batch", "service"):
                raise InvalidInput("it has no job file")
            job = self._add_job(host, submission.spec, is_attached=False)
        except InvalidInput, msgspec.MsgspecError, TypeError:
            self._record.has_other_frameworks = True
            self._record.other_roles.update(message.info.roles)
            return

        job.is_rerun = AGAIN_LABEL in submission.labels
        job.leaves_instances = LEFTOVERS in kept
        job.inherits_checkpoints = bool(read_lineages(kept))
        if CRON_LABEL in submission.labels:
            self._cron_runs.add(job)
            job.cron_id = submission.labels[CRON_LABEL]
            job.scheduled = submission.spec["task"][0]["env"][SCHEDULED_TIME]
            job.user = self._cron_users.get(submission.labels[CRON_LABEL], job.user)
        operation.requests.append(job.versions[0])
        operation.when_done.append(lambda result: self._add_id(job, result.data.decode()))

    def _add_cron_job(self, job_id: str, user: str, data: dict[str, Any]) -> None:
        if job_id in self._cron_users:
            return  # the answer was repeated
        self._cron_users[job_id] = user
        cron = CronJob(
            job_id=job_id,
            name=data["name"],
            schedule=data["schedule"],
            time_zone=data.get("time_zone", "UTC"),
            overlaps={data.get("overlap", "skip")},
            accepted_s=self._sim.now_s,
        )
        self._record.cron_jobs.append(cron)

    def _note_cron_request(self, cron: CronJob, message: Instruct | Teardown, operation: _Operation) -> None:
        try:
            request = instructions.decode(message.data) if isinstance(message, Instruct) else instructions.Remove()
        except InvalidInput, msgspec.MsgspecError:
            return  # the job's scheduler refuses it too

        cron.is_triggered |= isinstance(request, instructions.Trigger)
        if isinstance(request, instructions.Backfill) and not request.dry_run:
            backfill = BackfillRequest(
                sent_s=self._sim.now_s,
                since_s=request.since_s - self._record.epoch_s,
                until_s=min(request.until_s - self._record.epoch_s, self._sim.now_s),
                max_running=request.max_running,
                again=request.again,
            )
            cron.backfills.append(backfill)
            operation.requests.append(backfill)
        elif isinstance(request, instructions.CancelBackfill):
            cron.backfill_cancellations.append(Request(sent_s=self._sim.now_s))
            operation.requests.append(cron.backfill_cancellations[-1])
        elif isinstance(request, instructions.GiveUp):
            epoch_s = self._record.epoch_s
            given_up = PeriodRequest(
                sent_s=self._sim.now_s, since_s=request.since_s - epoch_s, until_s=request.until_s - epoch_s
            )
            cron.give_ups.append(given_up)
            operation.requests.append(given_up)
        elif isinstance(request, instructions.Remove):
            cron.removed_s = min(cron.removed_s, self._sim.now_s)

        ends_times = isinstance(request, instructions.Suspend | instructions.Remove)
        if isinstance(request, instructions.Apply):
            cron.overlaps.add(request.spec.get("overlap", "skip"))
            times = (request.spec.get("schedule"), request.spec.get("time_zone", cron.time_zone))
            ends_times = times != (cron.schedule, cron.time_zone)
        if ends_times:
            cron.changed_s = min(cron.changed_s, self._sim.now_s)

    def _on_subscribe(self, host: str, message: Message) -> None:
        assert isinstance(message, Subscribe)
        if host.startswith(SCHEDULERS):
            # Its leader may have died before it confirmed the submission.
            unconfirmed = (job for job in self._open_jobs if not job.ids and not job.is_attached)
            same_named = [job for job in unconfirmed if job.name == message.info.name]
            is_cron = message.framework_id in self._cron_users  # its runs have its name
            if len(same_named) == 1 and not is_cron and same_named[0].versions[0] not in self._refused:
                self._add_id(same_named[0], message.framework_id)
            return

        mine = next((mine for mine in self._sim.frameworks if mine.name == host), None)
        if mine is None or type(mine.framework) not in (Batch, Service):
            self._record.has_other_frameworks = True
            self._record.other_roles.update(message.info.roles)
        elif mine not in self._attached:
            spec = mine.framework.spec if isinstance(mine.framework, Batch) else mine.framework.state.spec
            self._attached[mine] = self._add_job(host, msgspec.to_builtins(spec), is_attached=True)

    def _note_job_request(
        self, host: str, message: Instruct | Teardown | KillByOperator, operation: _Operation
    ) -> None:
        self.look()
        if isinstance(message, Instruct):
            self._note_guard(message, operation)
        for cron in self._record.cron_jobs:
            if cron.job_id == message.framework_id and not isinstance(message, KillByOperator):
                self._note_cron_request(cron, message, operation)

        jobs = [self._jobs.get(message.framework_id)] if message.framework_id else list(self._open_jobs)
        for job in filter(None, jobs):
            if isinstance(message, KillByOperator):
                self._add_request(job, operation, "kill", message.task_id)
            elif isinstance(message, Instruct):
                self._note_instruction(job, message.data, operation)
            elif self._is_cancellation(host, job, message):
                self._add_request(job, operation, "cancel")

    def _note_guard(self, message: Instruct, operation: _Operation) -> None:
        try:
            request = instructions.decode(message.data)
        except InvalidInput:
            return  # the job's scheduler refuses it too

        if isinstance(request, instructions.Apply | instructions.Claim) and request.guard:
            change = GuardedChange(sent_s=self._sim.now_s, job_id=message.framework_id, seen=request.guard.seen)
            self._record.guarded_changes.append(change)
            operation.requests.append(change)

    def _is_cancellation(self, host: str, job: JobTrace, message: Teardown) -> bool:
        """A scheduler also tears its own job down, which is no request unless a person or a cron job has caused it."""
        is_program = any(mine.name == host and own is job for mine, own in self._attached.items())
        if not is_program and not host.startswith(SCHEDULERS):
            return True
        return (is_program or job in self._cron_runs) and not message.outcome.startswith(("finished", "failed"))

    def _add_request(self, job: JobTrace, operation: _Operation, verb: str, task_id: str = "") -> None:
        request = JobRequest(sent_s=self._sim.now_s, verb=verb, task_id=task_id)
        job.requests.append(request)
        operation.requests.append(request)

    def _note_instruction(self, job: JobTrace, text: bytes, operation: _Operation) -> None:
        data = self._data[job]
        try:
            request = instructions.decode(text)
            match request:
                case instructions.Apply(spec):
                    kept: dict[str, Any] = {"instances": data["instances"]} if "instances" in data else {}
                    self._add_version(job, operation, kept | spec)
                case instructions.Scale(instances):
                    self._add_version(job, operation, data | {"instances": instances})
                case instructions.Update() if "task" in data:
                    changes = request.changes()
                    of_groups = {key: changes.pop(key) for key in OF_GROUPS if key in changes}
                    groups = [group | of_groups for group in data["task"]]
                    self._add_version(job, operation, data | changes | {"task": groups})
                case instructions.Cancel():
                    self._add_request(job, operation, "cancel-task")
                case instructions.Retry(empty=True):
                    self._add_request(job, operation, "retry-empty")
                case _ if not isinstance(request, _WITHOUT_EFFECT):
                    self._add_request(job, operation, request.verb())
        except InvalidInput, ValueError, msgspec.MsgspecError:
            return  # the job's scheduler refuses it too

    def _add_version(self, job: JobTrace, operation: _Operation, data: dict[str, Any]) -> None:
        version = Version(sent_s=self._sim.now_s, file=read_file(data))
        if type(version.file) is type(job.file):
            job.versions.append(version)
            operation.requests.append(version)
            operation.when_done.append(lambda _: self._data.update({job: data}))

    # -- the cluster ------------------------------------------------------------------------------------------------

    def _note_host_request(
        self, message: CordonAgent | UncordonAgent | ChangeMaintenance | MarkAgentGone, operation: _Operation
    ) -> None:
        now_s = self._sim.now_s
        self._hosts.update((agent.agent_id, agent.name) for agent in self._sim.agents if agent.agent_id)
        if isinstance(message, ChangeMaintenance):
            cordons = self._cordons_of_maintenance(message)
        elif isinstance(message, UncordonAgent):
            self._lift(self._hosts.get(message.agent_id, ""), operation)
            return
        else:
            cordon = Cordon(sent_s=now_s, host=self._hosts.get(message.agent_id, ""))
            if isinstance(message, MarkAgentGone):
                cordon.deadline_s = now_s
                cordon.is_removal = True
            elif message.drain is not None:
                cordon.deadline_s = now_s + message.drain.deadline_ms / 1_000
                cordon.is_removal = message.drain.mark_gone
            cordons = [cordon]
        self._record.cordons += cordons
        operation.requests.extend(cordons)

    def _cordons_of_maintenance(self, message: ChangeMaintenance) -> list[Cordon]:
        now_s = self._sim.now_s
        machines = [*message.machines, *(machine for window in message.windows for machine in window.machines)]
        names = {machine.hostname.lower() for machine in machines}
        agents = (agent for agent in self._sim.agents if "" in names or agent.settings.hostname in names)
        is_down = message.action == "down"
        deadline_s = now_s if is_down else NEVER
        return [
            Cordon(sent_s=now_s, host=agent.name, deadline_s=deadline_s, is_removal=is_down, is_maintenance=True)
            for agent in agents
        ]

    def _lift(self, host: str, operation: _Operation) -> None:
        on_host = (cordon for cordon in self._record.cordons if cordon.host == host and not cordon.is_maintenance)
        cordons = [cordon for cordon in on_host if cordon.lifted_s == NEVER]
        confirmed = [cordon for cordon in cordons if cordon.done_s < NEVER and not cordon.is_removal]
        for cordon in cordons:
            cordon.lifting_s = min(cordon.lifting_s, self._sim.now_s)

        def lifted(_result: OperationResult) -> None:
            for cordon in confirmed:
                cordon.lifted_s = self._sim.now_s
            for cordon in self._record.cordons:  # one that came meanwhile may have been lifted too
                if cordon.host == host:
                    cordon.lifting_s = min(cordon.lifting_s, self._sim.now_s)

        operation.when_done.append(lifted)

    def _note_secret(self, message: PutSecret | RemoveSecret, operation: _Operation) -> None:
        name = message.name if isinstance(message, RemoveSecret) else message.secret.name
        is_removal = isinstance(message, RemoveSecret)
        request = SecretRequest(sent_s=self._sim.now_s, role=message.role, name=name, is_removal=is_removal)
        self._record.secrets.append(request)
        operation.requests.append(request)

    def _note_teams(self, teams: Teams, operation: _Operation) -> None:
        """A file also removes the quotas and time limits that it does not have."""
        record = self._record
        now_s = self._sim.now_s
        record.has_weights |= bool(teams.weights)

        quotas = [*(Quota(request.quota.role) for request in record.quotas), *teams.quotas]
        for quota in {quota.role: quota for quota in quotas}.values():
            record.quotas.append(QuotaRequest(sent_s=now_s, quota=quota))
            operation.requests.append(record.quotas[-1])

        limits = [
            *(TimeLimit(request.limit.scope, request.limit.name) for request in record.time_limits),
            *teams.time_limits,
        ]
        for limit in {(limit.scope, limit.name): limit for limit in limits}.values():
            record.time_limits.append(TimeLimitRequest(sent_s=now_s, limit=limit))
            operation.requests.append(record.time_limits[-1])

    def _note_cluster_request(self, message: Message, operation: _Operation) -> None:
        record = self._record
        now_s = self._sim.now_s
        self.look()
        if isinstance(message, UpdateQuotas):
            quotas = [QuotaRequest(sent_s=now_s, quota=quota) for quota in message.quotas]
            record.quotas += quotas
            operation.requests.extend(quotas)
        elif isinstance(message, ApplyTeams) and not message.dry_run:
            self._note_teams(message.teams, operation)
        elif isinstance(message, UpdateTimeLimit):
            record.time_limits.append(TimeLimitRequest(sent_s=now_s, limit=message.limit))
            operation.requests.append(record.time_limits[-1])
        elif isinstance(message, ApplyPool) and not pool_error(message.pool):
            info = describe_host(message.pool)
            attributes = {attribute.name: attribute.value for attribute in info.attributes} | {
                "isolation": message.pool.isolation
            }
            host = Host(name="", amounts={}, ports=frozenset(ports_of(info.resources)), attributes=attributes)
            record.pools.append(PoolRequest(sent_s=now_s, name=message.pool.name, pool=message.pool, template=host))
            operation.requests.append(record.pools[-1])
        elif isinstance(message, RemovePool):
            record.pools.append(PoolRequest(sent_s=now_s, name=message.name, pool=None))
            operation.requests.append(record.pools[-1])
        elif isinstance(message, ChangeResources):
            record.reserved_hosts.add(self._hosts.get(message.agent_id, ""))
        elif isinstance(message, MoveVolume):
            volume = f"{message.role}/{message.volume_id}"
            record.moves.append(MoveRequest(sent_s=now_s, volume=volume, target=self._hosts.get(message.target, "")))
            operation.requests.append(record.moves[-1])
        elif isinstance(message, ReleaseRestored):
            self._releases.append(Request(sent_s=now_s))
            operation.requests.append(self._releases[-1])
        elif isinstance(message, SetRoleWeight):
            record.has_weights = True
