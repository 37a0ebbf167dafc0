"""Invariants of `Commands`, checked for each `CommandUser` of a simulated cluster."""

from __future__ import annotations

from ...features.commands.runs import JobRun
from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from ...protocol.messages.scheduler import Accept, AcceptGang
from ..cluster.cluster import SimCluster
from ..cluster.command_user import JOB, CommandUser, JobRecord
from ..world.trace import Event
from .base import AGENT, ClusterInvariant


class NoCommandTwice(ClusterInvariant):
    """The command of a job starts at most once, plus once for each of its retries. Counted on the agents' hosts."""

    name = "no-command-twice"
    looks_at = (LaunchContainer,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._started: dict[str, set[ContainerId]] = {}

    def look(self, event: Event) -> None:
        launch = event.message
        assert isinstance(launch, LaunchContainer)
        if (job_id := launch.command.env.get(JOB)) is None or event.sender != AGENT:
            return
        agent = self.agent_on(event.host)
        if agent is None or launch.container_id not in agent.survivors.containers:
            return  # the launch has failed
        started = self._started.setdefault(job_id, set())
        started.add(launch.container_id)
        for mine in self.sim.frameworks:
            for run in mine.framework.records if isinstance(mine.framework, CommandUser) else ():
                if run.job_id == job_id and len(started) > 1 + run.spec.retries:
                    self.fail(f"{job_id} was started {len(started)} times, and has {run.spec.retries} retries")


class JobsOfAGangGoTogether(ClusterInvariant):
    """The jobs of a gang are launched by one message, which the master carries out for all of them or for none."""

    name = "jobs-of-a-gang-go-together"
    looks_at = (Accept,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        sim.world.listen(Accept, self._sent)
        sim.world.listen(AcceptGang, self._sent)
        #: Found while the framework sends, where an exception would count as its own.
        self._fault = ""

    def look(self, event: Event) -> None:
        if self._fault:
            self.fail(self._fault)

    def _sent(self, _host: str, message: object) -> None:
        assert isinstance(message, Accept | AcceptGang)
        accepts, is_atomic = (message.accepts, True) if isinstance(message, AcceptGang) else ((message,), False)
        tasks = [task for accept in accepts for launch in accept.operations for task in launch.tasks]
        launched = {task.command.env.get(JOB) for task in tasks if task.command is not None} - {None}
        for mine in self.sim.frameworks if launched else ():
            for run in mine.framework.records if isinstance(mine.framework, CommandUser) else ():
                gang = {member.job_id for member in run.gang}
                if gang & launched and not (is_atomic and gang == launched):
                    self._fault = f"the gang {sorted(gang)} was launched as {sorted(map(str, launched))}"


class EveryJobEnds(ClusterInvariant):
    """A job gets one result, as its last news, before its scheduler stops; `settle` waits for that stop. A finished
    job's output has arrived by then, or its loss was reported."""

    name = "every-job-ends"

    def finish(self) -> None:
        for mine in self.sim.frameworks:
            if isinstance(mine.framework, CommandUser):
                for run, record in mine.framework.records.items():
                    self._judge(run, record, mine.ended)

    def _judge(self, run: JobRun, record: JobRecord, has_ended: bool) -> None:
        if not record.results:
            if has_ended:
                self.fail(f"{run.job_id} has no result, and its scheduler has stopped")
        elif len(record.results) > 1 or not record.states[-1].is_terminal:
            self.fail(f"{run.job_id} had news after its result: {', '.join(record.states)}")
        elif record.results[0].ok and run.streams and run.spec.command[0] == "echo" and not record.output_lost:
            written = " ".join(run.spec.command[1:]).encode() + b"\n"
            if not record.output["stdout"].endswith(written):
                self.fail(f"{run.job_id} wrote {written!r}, and was done after {record.output['stdout']!r}")


COMMANDS: tuple[type[ClusterInvariant], ...] = (NoCommandTwice, JobsOfAGangGoTogether, EveryJobEnds)
