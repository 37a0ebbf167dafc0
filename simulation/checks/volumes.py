"""Invariants of reservations and persistent volumes."""

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.checkpoints import ROLE as CHECKPOINTS
from mesos_actor.protocol.messages.containers import ContainerExited, LaunchContainer
from mesos_actor.protocol.messages.operations import ApplyOperations, OperationUpdate, TendVolume, VolumeDirectory
from mesos_actor.protocol.messages.values import RLimit
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.checks.base import AGENT, ClusterInvariant
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.trace import Event

type Key = tuple[str, str, str]
"""The machine, role and id of a volume."""


class NoVolumeIsLost(ClusterInvariant):
    """Invariant: a volume whose creation its agent confirmed keeps its directory, and its place in the agent's
    resources, until a DESTROY reaches that agent. In the end no other directory is left, and the master has each
    agent's resources.
    """

    name = "no-volume-is-lost"
    looks_at = (ApplyOperations, OperationUpdate, TendVolume, "start")

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: version -> the volumes that its operations create, until it is confirmed
        self._announced: dict[str, set[Key]] = {}
        self._confirmed: set[Key] = set()
        sim.world.listen(ApplyOperations, self._sent)

    def _sent(self, _host: str, message: Message) -> None:
        assert isinstance(message, ApplyOperations)
        self._announced[message.status.version] = set()

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, ApplyOperations):
            for operation in message.operations:
                keys = {(event.host, entry.role, entry.volume_id) for entry in operation.resources}
                if operation.kind == "CREATE" and message.status.version in self._announced:
                    self._announced[message.status.version] |= keys
                elif operation.kind == "DESTROY":
                    for created in (self._confirmed, *self._announced.values()):
                        created -= keys
        elif isinstance(message, OperationUpdate):
            self._confirmed |= self._announced.pop(message.status.version, set())
        elif self._confirmed and (machine := self.agent_on(event.host)) is not None and machine.up:
            self._judge(machine)

    def _judge(self, machine: SimAgent) -> None:
        resources = machine.actor.resources
        waiting = (*resources.record.to_create, *machine.volumes)
        for _, role, volume_id in sorted(key for key in self._confirmed if key[0] == machine.name):
            if (role, volume_id) not in resources.volumes:
                self.fail(f"{machine.name} has forgotten the volume {volume_id} of {role}")
            if not any((volume.role, volume.volume_id) == (role, volume_id) for volume in waiting):
                self.fail(f"{machine.name} has deleted the directory of the volume {volume_id} of {role}")

    def finish(self) -> None:
        master = self.sim.leading()
        for machine in (agent for agent in self.sim.agents if agent.up):
            self._judge(machine)
            resources = machine.actor.resources
            entry = master and master.cluster.agents.get(machine.agent_id)
            known = {
                *resources.record.directories,
                *resources.record.to_delete,
                *machine.actor.checkpoints.directories(),
            }
            if left := machine.volumes.keys() - known:
                self.fail(f"{machine.name} keeps the data of destroyed volumes: {sorted(map(str, left))}")
            is_settled = entry and entry.ledger and entry.ledger.version == resources.record.version
            if entry and is_settled and entry.connected and entry.total != resources.total:
                self.fail(f"{machine.name} has {resources.total}, and the master counts {entry.total}")


class VolumesHaveOneOwner(ClusterInvariant):
    """Invariant: a container gets only volumes of its role or of a role above, and an unshared volume only if no other
    container holds it. A service's instance always gets the same directory, unless the directory was moved or
    destroyed, or its agent is gone.
    """

    name = "volumes-have-one-owner"
    looks_at = (LaunchContainer,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: (role, id) of a service's volume -> where it was used last
        self._homes: dict[tuple[str, str], tuple[SimAgent, VolumeDirectory]] = {}

    def look(self, event: Event) -> None:
        launch = event.message
        if not (isinstance(launch, LaunchContainer) and launch.volumes and event.sender == AGENT):
            return
        machine = self.agent_on(event.host)
        if machine is None or not machine.up:
            return
        owner = machine.actor.workload.containers.get(launch.container_id)
        others = [container.launch for container in machine.survivors.containers.values() if not container.ended]
        for volume in launch.volumes:
            directory = volume.directory
            if directory.role == CHECKPOINTS:
                self._judge_checkpoint(launch, directory, others)
                continue
            if owner is not None and not Resources.of(disk=1, role=directory.role).for_role(owner.role):
                self.fail(f"{launch.container_id} of role {owner.role} gets {directory}")
            for other in () if volume.shared or volume.borrowed else others:
                held = [bound.directory for bound in other.volumes if not bound.borrowed]
                if other.container_id != launch.container_id and directory in held:
                    self.fail(f"{launch.container_id} gets {directory}, which {other.container_id} still has")
            if isinstance(owner, TaskRun) and isinstance(self.author_of(launch.framework_id), Service):
                self._judge_return(machine, directory)

    def _judge_checkpoint(
        self, launch: LaunchContainer, directory: VolumeDirectory, others: list[LaunchContainer]
    ) -> None:
        """Only the ranks of one attempt share a checkpoint folder."""
        for other in others:
            is_peer = (other.framework_id, other.command.checkpoint) == (launch.framework_id, launch.command.checkpoint)
            if not is_peer and any(bound.directory == directory for bound in other.volumes):
                self.fail(f"{launch.container_id} gets the checkpoint folder that {other.container_id} still has")

    def _judge_return(self, machine: SimAgent, directory: VolumeDirectory) -> None:
        key = (directory.role, directory.volume_id)
        home, before = self._homes.get(key, (machine, directory))
        self._homes[key] = (machine, directory)
        is_kept = before in home.volumes and not (home.up and before not in home.actor.resources.record.directories)
        is_moved = any(arrival.copy == directory.version for arrival in machine.arrivals)
        if before != directory and is_kept and not is_moved and not home.host.gone:
            self.fail(f"an instance gets a new {directory.volume_id} on {machine.name}, and its data is on {home.name}")


class BorrowedVolumesAreKept(ClusterInvariant):
    """Invariant: a task borrows only volumes of its own role, and the leader destroys none that it knows to be
    borrowed. It does not start while another job's task that writes to the volume is stopping.
    """

    name = "borrowed-volumes-are-kept"
    looks_at = (LaunchContainer, TendVolume)

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, LaunchContainer) and not message.volumes:
            return
        machine = self.agent_on(event.host)
        if machine is None or not machine.up:
            return
        if isinstance(message, LaunchContainer) and event.sender == AGENT:
            self._judge_start(machine, message)

        for run in machine.actor.workload.runs():
            container = machine.survivors.containers.get(run.container_id)
            volumes = container.launch.volumes if container and not container.ended else ()
            for directory in (volume.directory for volume in volumes if volume.borrowed):
                if directory.role != run.role:
                    self.fail(f"{run.container_id} of role {run.role} borrows {directory}")
                if message == TendVolume("delete", directory) and self._is_wanted(run):
                    self.fail(f"{directory} is deleted while {run.container_id} has borrowed it")

    def _judge_start(self, machine: SimAgent, launch: LaunchContainer) -> None:
        borrowed = {volume.directory for volume in launch.volumes if volume.borrowed}
        for other in machine.survivors.containers.values() if borrowed and not launch.command.has_folders else ():
            # A stop may overtake a launch that is on its way to the port.
            is_stopping = other.signalled_us is not None and other.signalled_us + SECOND_US < self.sim.world.now_us
            written = {volume.directory for volume in other.launch.volumes if not volume.read_only}
            if (
                is_stopping
                and not other.ended
                and other.launch.framework_id != launch.framework_id
                and borrowed & written
            ):
                self.fail(f"{launch.container_id} borrows a volume that {other.launch.container_id} is still closing")

    def _is_wanted(self, run: TaskRun) -> bool:
        master = self.sim.leading()
        return master is not None and run.framework_id in master.cluster.frameworks


class OverfullVolumesGetNoWriter(ClusterInvariant):
    """Invariant: an agent that enforces sizes launches no writer on a volume that has been above its size, with the
    same content, since a writer ended more than GRACE_US ago. A command with the rlimit `fsize` 0 is no writer.
    """

    name = "overfull-volumes-get-no-writer"
    looks_at = (LaunchContainer, ContainerExited, "start")
    GRACE_US = 500_000

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._written: dict[str, list[VolumeDirectory]] = {}
        #: (machine, directory) -> when its last writer ended, and the bytes that it left
        self._left: dict[tuple[str, VolumeDirectory], tuple[int, int]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        now_us = self.sim.world.now_us
        if not isinstance(message, LaunchContainer | ContainerExited):
            self._left = {key: left for key, left in self._left.items() if key[0] != event.host}
            return
        if not (message.volumes if isinstance(message, LaunchContainer) else message.container_id in self._written):
            return
        machine = self.agent_on(event.host)
        if machine is None or not machine.up or machine.settings.isolation == "process":
            return
        if isinstance(message, ContainerExited):
            for directory in self._written.pop(message.container_id):
                self._left[event.host, directory] = now_us, machine.volumes.get(directory, 0)
            return
        written = self._written[message.container_id] = [
            volume.directory for volume in message.volumes if not volume.read_only
        ]
        for directory in () if RLimit("fsize", 0, 0) in message.command.rlimits else written:
            ended_us, used_bytes = self._left.get((event.host, directory), (now_us, 0))
            volume = machine.actor.resources.volumes.get((directory.role, directory.volume_id))
            is_known = now_us > ended_us + self.GRACE_US and used_bytes == machine.volumes.get(directory)
            if is_known and volume is not None and used_bytes > Resources((volume,)).disk_bytes():
                self.fail(f"{message.container_id} may write to {directory}, which holds {used_bytes} bytes")
