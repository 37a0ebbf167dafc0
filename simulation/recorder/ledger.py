"""Records the ledger: the list of all task processes that the simulated hosts have really started."""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import arrays, environment
from mesos_actor.protocol.messages.agents import KillTaken, KillTask, RunTasks
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.checkpoints import ROLE as CHECKPOINTS
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.exec_sessions import OpenAttachment, OpenForward, SpawnExec
from mesos_actor.protocol.messages.scheduler import ArrayFinished, Update
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.ownership import DRAIN, PREEMPTION, VOLUME_MOVE
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.runtime.clients.removal_text import removal_error
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.judge.files import names_service
from mesos_actor.simulation.judge.record import (
    NEVER,
    CheckpointSite,
    EndedBy,
    FileLoss,
    ImageWait,
    Launch,
    Process,
    Span,
)
from mesos_actor.simulation.recorder.readiness import Readiness
from mesos_actor.simulation.world.checkpoints import Contents
from mesos_actor.simulation.world.containers import FakeContainer
from mesos_actor.simulation.world.pulls import FakeWait
from mesos_actor.simulation.world.schedule import START_US

ADDRESS_WAIT_S = 31
"""The longest wait of a task for the addresses of services, with slack: the task fails after 30 s."""
_KILLERS = {"": EndedBy.SCHEDULER, DRAIN: EndedBy.DRAIN, PREEMPTION: EndedBy.PREEMPTION, VOLUME_MOVE: EndedBy.MOVE}


class _Kill(NamedTuple):
    """The first request to kill a task that a master has sent."""

    time_us: int
    by: EndedBy


def seconds_of(time_us: int | None) -> float:
    """Convert a true time to seconds since the start; None is NEVER."""
    return NEVER if time_us is None else (time_us - START_US) / SECOND_US


def ports_of(resources: Resources) -> list[int]:
    """The numbers of the ports among the resources."""
    return [port for first, last in resources.ranges("ports") for port in range(first, last + 1)]


class Ledger:
    """The recorder of all task processes in a simulated cluster. It has each host keep its containers, and notes who
    requests each kill.
    """

    def __init__(self, sim: SimCluster) -> None:
        self._sim = sim
        self._kills: dict[tuple[str, str], _Kill] = {}
        sim.when_agent_added.append(_keep_history)
        sim.world.listen(KillTask, self._note_kill)

        #: The leader's own kills that have not reached their agents. A scheduler's kills are never confirmed.
        self._kills_in_flight: dict[tuple[str, str], _Kill] = {}
        sim.world.listen(KillTaken, self._note_kill_taken)
        sim.world.listen(Update, self._note_kill_reported)
        sim.world.listen(Update, self._note_unreachable)

        #: The containers in which a session was opened.
        self._entered: set[str] = set()
        for kind in (SpawnExec, OpenAttachment, OpenForward):
            sim.world.listen(kind, self._note_session)

        #: Container -> when its host first reported it as finished.
        self._finished_us: dict[str, int] = {}
        sim.world.listen(Update, self._note_finished)
        sim.world.listen(ArrayFinished, self._note_finished)

        self._readiness = Readiness(sim)
        self._address_waits: list[Process] = []
        sim.world.listen(RunTasks, self._note_address_waits)

        self._checkpoint_sites: list[CheckpointSite] = []
        sim.world.listen(RunTasks, self._note_checkpoint_sites)

        self.launches: list[Launch] = []
        sim.world.listen(RunTasks, self._note_launches)

    def _note_launches(self, sender: str, message: Message) -> None:
        assert isinstance(message, RunTasks)
        if self._sim.is_master(sender):
            self.launches += (Launch(message.framework_id, task.task_id, self._sim.now_s) for task in message.tasks)

    def _with_hosts(self, sender: str, message: RunTasks, tasks: list[Task]) -> Iterator[tuple[Task, SimAgent]]:
        """Yield these tasks of a leader's message, each with its host. A listener is not told where a message goes."""
        leader = self._sim.leading() if tasks and self._sim.is_master(sender) else None
        framework = leader.cluster.frameworks.get(message.framework_id) if leader else None
        if framework is None:
            return

        for task in tasks:
            entry = framework.tasks.get(task.task_id)
            for agent in self._sim.agents:
                if entry is not None and agent.agent_id == entry.agent_id:
                    yield task, agent

    def _note_address_waits(self, sender: str, message: Message) -> None:
        assert isinstance(message, RunTasks)
        tasks = [task for task in message.tasks if task.command and any(map(names_service, task.command.env.values()))]
        span = Span(self._sim.now_s, self._sim.now_s + ADDRESS_WAIT_S)
        for task, agent in self._with_hosts(sender, message, tasks):
            self._address_waits.append(_stand_in(message.framework_id, task.task_id, agent, task.resources, span))

    def _note_checkpoint_sites(self, sender: str, message: Message) -> None:
        assert isinstance(message, RunTasks)
        tasks = [task for task in message.tasks if task.command and task.command.checkpoint]
        for task, agent in self._with_hosts(sender, message, tasks):
            site = CheckpointSite(message.framework_id, task.task_id, agent.name, self._sim.now_s)
            self._checkpoint_sites.append(site)

    def _note_finished(self, _host: str, message: Message) -> None:
        now_us = self._sim.world.now_us
        if isinstance(message, ArrayFinished):
            for index in arrays.indexes_in(message.indexes):
                self._finished_us.setdefault(arrays.container_of(message.array, index), now_us)
        elif isinstance(message, Update) and message.status.state is TaskState.FINISHED:
            self._finished_us.setdefault(message.status.container_id, now_us)

    def _note_session(self, _host: str, message: Message) -> None:
        assert isinstance(message, SpawnExec | OpenAttachment | OpenForward)
        self._entered.add(message.launch.container_id)

    def _note_kill(self, host: str, message: Message) -> None:
        assert isinstance(message, KillTask)
        key = (message.framework_id, message.task_id)
        if self._sim.is_master(host) and key not in self._kills:
            kill = _Kill(self._sim.world.now_us, _KILLERS.get(message.killed_by, EndedBy.OPERATOR))
            self._kills[key] = kill
            if message.killed_by:
                self._kills_in_flight[key] = kill

    def _note_kill_taken(self, _host: str, message: Message) -> None:
        assert isinstance(message, KillTaken)
        key = (message.framework_id, message.task_id)
        if key in self._kills_in_flight:
            self._kills.setdefault(key, self._kills_in_flight.pop(key))

    def _note_kill_reported(self, host: str, message: Message) -> None:
        """An agent that dies between storing a kill and confirming it names the killer only in the task's end."""
        assert isinstance(message, Update)
        key = (message.framework_id, message.status.task_id)
        if message.status.killed_by and not self._sim.is_master(host) and key in self._kills_in_flight:
            self._kills.setdefault(key, self._kills_in_flight.pop(key))

    def _note_unreachable(self, _host: str, message: Message) -> None:
        """The leader forgets its kills when it gives a host up, so one in flight counts again only if it arrives."""
        assert isinstance(message, Update)
        key = (message.framework_id, message.status.task_id)
        if message.status.state is TaskState.UNREACHABLE and key in self._kills_in_flight:
            self._kills.pop(key, None)

    def read(self) -> list[Process]:
        """Return the processes up to now, in the order of their starts."""
        processes = [
            self._process_of(agent, container)
            for agent in self._sim.agents
            for container in agent.survivors.history or ()
            if not container.launch.executor
        ]
        return sorted(processes, key=lambda process: process.start_s)

    def read_image_waits(self) -> list[ImageWait]:
        """Return the waits for pulls up to now."""
        agents = self._sim.agents
        return [self._image_wait_of(agent, wait) for agent in agents for wait in agent.survivors.images.waits]

    def read_checkpoint_sites(self) -> list[CheckpointSite]:
        """Return `Record.checkpoint_sites`."""
        copies = [
            CheckpointSite(job_id, task_id, agent.name, seconds_of(time_us))
            for agent in self._sim.agents
            for (job_id, task_id), time_us in agent.checkpoints.arrived_us.items()
        ]
        return self._checkpoint_sites + copies

    def read_held_capacities(self, processes: list[Process]) -> list[Process]:
        """Return `Record.held_capacities`, given what `read` has returned."""
        starts_s = {(process.job_id, process.task_id): process.start_s for process in processes}
        capacities = []
        for capacity in self._address_waits:
            end_s = min(capacity.end_s, starts_s.get((capacity.job_id, capacity.task_id), NEVER))
            capacities.append(replace(capacity, end_s=end_s))

        for agent in self._sim.agents:
            for pull in agent.survivors.images.waits:
                wait = self._image_wait_of(agent, pull)
                span = Span(wait.start_s, wait.end_s)
                capacities.append(_stand_in(wait.job_id, wait.task_id, agent, pull.launch.resources, span))
        return capacities

    def _image_wait_of(self, agent: SimAgent, wait: FakeWait) -> ImageWait:
        task_id = wait.launch.env.get(environment.TASK_ID, wait.launch.container_id)
        killed_by = EndedBy.NOBODY
        if wait.is_killed:
            kill = self._kills.get((wait.launch.framework_id, task_id))
            killed_by = EndedBy.AGENT if kill is None else kill.by

        return ImageWait(
            job_id=wait.launch.framework_id,
            task_id=task_id,
            host=agent.name,
            start_s=seconds_of(wait.start_us),
            advanced_s=seconds_of(wait.advanced_us),
            end_s=seconds_of(wait.seen_us),
            killed_by=killed_by,
            is_given_up=wait.is_given_up,
        )

    def _process_of(self, agent: SimAgent, container: FakeContainer) -> Process:
        launch = container.launch
        task_id = launch.env.get(environment.TASK_ID, "")
        directories = (volume.directory for volume in launch.volumes if volume.directory.role != CHECKPOINTS)
        found = agent.checkpoints.found.get(launch.container_id, {})
        handed = agent.checkpoints.handed.get(launch.container_id, {})
        held = launch.resources - launch.resources.revocable()
        process = Process(
            job_id=launch.framework_id,
            task_id=task_id,
            index=_index_of(launch),
            host=agent.name,
            command=launch.command.argv,
            amounts=held.scalars(),
            reserved={role: held.reserved(role).scalars() for role in sorted(held.reserved().roles())},
            ports=tuple(ports_of(launch.resources)),
            volumes={f"{directory.role}/{directory.volume_id}": directory.version for directory in directories},
            inherited=_in_seconds(found),
            handed={path: _in_seconds(contents) for path, contents in handed.items()},
            start_s=seconds_of(container.born_us),
            signalled_s=seconds_of(container.signalled_us),
            has_had_session=launch.container_id in self._entered,
            finished_s=seconds_of(self._finished_us.get(launch.container_id)),
            file_loss=_file_loss_of(agent, launch),
            readiness=self._readiness.read(launch.container_id),
        )
        kill = self._kills.get((launch.framework_id, task_id))
        if kill is not None:
            process.ordered_s = seconds_of(kill.time_us)

        is_cut_short = container.power_lost_us is not None and container.power_lost_us < container.ends_us
        has_ended = container.ends_us <= self._sim.world.now_us
        if is_cut_short:
            process.end_s = seconds_of(container.power_lost_us)
        elif has_ended:
            process.end_s = seconds_of(container.ends_us)
            process.exit_status = container.exited.exit_status

        signalled_us = container.signalled_us
        if signalled_us is not None and kill and kill.time_us <= signalled_us:
            process.ended_by = kill.by
        elif signalled_us is not None:
            is_stopping = any(stop.start_us <= signalled_us <= stop.power_off_us for stop in agent.stops)
            process.ended_by = EndedBy.SHUTDOWN if is_stopping else EndedBy.AGENT
        elif is_cut_short:
            process.ended_by = EndedBy.POWER_CUT
        elif has_ended:
            process.ended_by = EndedBy.CRASH if container.exited.signal else EndedBy.ITSELF
        return process


def _stand_in(job_id: str, task_id: str, agent: SimAgent, resources: Resources, span: Span) -> Process:
    return Process(
        job_id=job_id,
        task_id=task_id,
        index=-1,
        host=agent.name,
        command=(),
        amounts=resources.scalars(),
        ports=tuple(ports_of(resources)),
        start_s=span.start_s,
        end_s=span.end_s,
    )


def _file_loss_of(agent: SimAgent, launch: LaunchContainer) -> FileLoss | None:
    lost = agent.survivors.losses.get(launch.container_id)
    if lost is None:
        return None

    removal = agent.survivors.removals.get(launch.container_id)
    explanation = removal_error(removal) if removal and lost.is_removed else ""
    return FileLoss(
        seconds_of(lost.time_us), explanation, lost.was_disk_full, removal is not None and removal.is_deleted
    )


def _keep_history(agent: SimAgent) -> None:
    agent.survivors.history = []


def _in_seconds(contents: Contents) -> Contents:
    return {writer: (until_us - START_US) / SECOND_US for writer, until_us in contents.items()}


def _index_of(launch: LaunchContainer) -> int:
    text = launch.env.get(environment.INDEX) or launch.command.env.get(environment.INDEX, "")
    return int(text) if text.isdecimal() else -1
