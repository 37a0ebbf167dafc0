"""Plays the steps of a workload that submit jobs and send them requests."""

from collections.abc import Callable, Iterator
from functools import partial

from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.hosting.runner import make_scheduler
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol import instructions
from mesos_actor.protocol.environment import TASK_ID
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.cluster.stage import Stage


class PlayedJob:
    """A job that a workload has submitted to a simulated cluster, or runs attached."""

    def __init__(self, step: workload.RunJob) -> None:
        self.step = step
        self.program: SimFramework | None = None
        """The program that runs the job's scheduler, if the job is attached."""
        self.submission: OperationId | None = None
        """The job's submission, if the job is not attached."""
        self.is_removed = False


class Jobs:
    """The player of those steps of a workload that submit jobs and send them requests."""

    def __init__(self, sim: Stage) -> None:
        self._sim = sim
        self.all: list[PlayedJob] = []
        self._named: dict[str, PlayedJob] = {}

    def find(self, name: str) -> PlayedJob | None:
        """The latest job of this name so far."""
        return self._named.get(name)

    def id_of(self, job: PlayedJob) -> FrameworkId:
        """The job's id; empty until the cluster has accepted it."""
        if job.program is not None:
            return job.program.framework_id
        answer = self._sim.clients.answer(job.submission) if job.submission else None
        return FrameworkId(answer.data.decode() if answer is not None and answer.ok else "")

    def _is_refused(self, job: PlayedJob) -> bool:
        answer = self._sim.clients.answer(job.submission) if job.submission else None
        return answer is not None and not answer.ok

    def unconfirmed(self) -> Iterator[str]:
        """Yield the names of the jobs whose submission has no answer yet."""
        submitted = (job for job in self.all if job.submission is not None)
        return (job.step.file["name"] for job in submitted if not self._sim.clients.answer(job.submission))  # type: ignore[arg-type]

    def do(self, step: workload.RunJob | workload.OrderJob | workload.CancelJob | workload.CrashTask) -> None:
        """Carry out one step."""
        if isinstance(step, workload.RunJob):
            self._run(step)
        elif (job := self._named.get(step.job)) is None:
            return  # shrinking has removed the job
        elif isinstance(step, workload.OrderJob):
            self._request(job, step.order)
        elif isinstance(step, workload.CancelJob):
            self._ask(job, lambda operation_id, job_id: Teardown(job_id, operation_id, "cancelled"))
        elif running := next(self._running(job), None):
            agent, launch = running
            agent.crash_container(launch.container_id)

    def remove_endless(self) -> None:
        """Remove the services and cron jobs."""
        for job in self.all:
            if job.is_removed or job.step.kind == "batch" or (job.program and job.program.host.gone):
                continue
            job.is_removed = True
            if job.step.kind == "cron":
                self._ask(job, lambda operation_id, job_id: Teardown(job_id, operation_id, "removed"))
            else:
                self._request(job, instructions.Remove())

    def _run(self, step: workload.RunJob) -> None:
        job = PlayedJob(step)
        others = dict(self._named)
        self.all.append(job)
        self._named[step.file["name"]] = job
        if not step.attached:
            job.submission = self._sim.clients.ask(partial(self._submission, step, others), step.user)
        elif step.kind == "batch":
            job.program = self._sim.add_framework(lambda: Batch(batch_spec(step.file)), principal=step.user)
        else:
            job.program = self._sim.add_framework(lambda: Service(service_spec(step.file)), principal=step.user)

    def _submission(
        self, step: workload.RunJob, others: dict[str, PlayedJob], operation_id: OperationId
    ) -> Message | None:
        """Put ids in place of the names of other jobs, as `submit` does. Returns None while one is unknown."""
        # A refused job never gets an id, so the user submits without naming that job.
        others = {name: other for name, other in others.items() if not self._is_refused(other)}
        file = dict(step.file)
        references = [text.partition(":") for text in file.pop("after", ())] if step.kind == "batch" else []
        parent = others.get(file.pop("parent", ""))
        awaited = [(others[name], colon + condition) for name, colon, condition in references if name in others]
        if not all(self.id_of(other) for other in (parent, *(other for other, _ in awaited)) if other):
            return None

        if awaited:
            file["after"] = [self.id_of(other) + condition for other, condition in awaited]
        if parent is not None:
            file["parent"] = self.id_of(parent)
        submission = Submission(step.kind, file)
        return submission.message(operation_id, make_scheduler(CronSchedule, submission))

    def _request(self, job: PlayedJob, request: instructions.AnyInstruction) -> None:
        task_id = next((launch.env[TASK_ID] for _, launch in self._running(job)), "")
        match request:
            case instructions.Requeue() | instructions.Cancel() | instructions.Retire() if not task_id:
                return
            case instructions.Requeue(tasks=()):
                request = instructions.Requeue((task_id,))
            case instructions.Restart(tasks=("",)):
                request = instructions.Restart((task_id,))
            case instructions.Cancel(task=""):
                request = instructions.Cancel(task_id)
            case instructions.Retire(copy=""):
                request = instructions.Retire(task_id.rpartition(".")[0])
        data = instructions.encode(request)
        self._ask(job, lambda operation_id, job_id: Instruct(operation_id, job_id, data))

    def _ask(self, job: PlayedJob, make: Callable[[OperationId, FrameworkId], Message]) -> None:
        """Send a request about the job once it has an id, and for as long as it has not ended."""

        def question(operation_id: OperationId) -> Message | None:
            job_id = self.id_of(job)
            leader = self._sim.leading()
            has_ended = leader is not None and job_id in leader.cluster.removed
            is_away = job.program is not None and (not job.program.up or job.program.ended)
            return None if not job_id or has_ended or is_away else make(operation_id, job_id)

        self._sim.clients.ask(question, "" if job.program else job.step.user)

    def _running(self, job: PlayedJob) -> Iterator[tuple[SimAgent, LaunchContainer]]:
        job_id = self.id_of(job)
        for agent in self._sim.agents:
            for container in agent.survivors.containers.values():
                launch = container.launch
                if launch.framework_id == job_id and not container.ended and ":" not in launch.env[TASK_ID]:
                    yield agent, launch


def check_job(step: workload.RunJob) -> None:
    """Raise InvalidInput for a file that `mesos-actor apply` would refuse, and ConfigError for an attached cron job."""
    if step.attached and step.kind == "cron":
        raise ConfigError(f"cron job {step.file.get('name')}: only the cluster runs its scheduler; leave out attached")
    make_scheduler(CronSchedule, Submission(step.kind, step.file))
