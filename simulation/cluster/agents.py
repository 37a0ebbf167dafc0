"""Simulated machines with an agent: its process, its containers, and the processes of the executors on it."""

from collections.abc import Callable, Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.agent import Agent
from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.actors.executor import Executor, ExecutorActor
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.features.history.accountant import Accountant
from mesos_actor.features.mesos_api.http_agent import AgentApis
from mesos_actor.isolation.checks.port import ChecksPort
from mesos_actor.isolation.disk.fullness import Space
from mesos_actor.protocol import environment
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, ExecutorId, FrameworkId, TaskId
from mesos_actor.protocol.messages.containers import LaunchContainer, StartCheck
from mesos_actor.protocol.messages.exec_sessions import SendSignal
from mesos_actor.protocol.messages.hosts import StopHost
from mesos_actor.protocol.messages.operations import VolumeDirectory
from mesos_actor.protocol.messages.records import Location
from mesos_actor.protocol.messages.values import ExecutorInfo, Task
from mesos_actor.simulation.cluster.http_executor import NATIVE_PROGRAM, PROGRAM, HttpExecutor, NativeExecutor
from mesos_actor.simulation.cluster.task_threads import SimCallbackHost
from mesos_actor.simulation.world.agent_ports import (
    Arrival,
    FakeDisk,
    FakeExec,
    FakeProber,
    FakeTemplates,
    FakeTransfers,
    FakeVolumes,
    Probes,
    passes_by_default,
)
from mesos_actor.simulation.world.checkpoints import FakeCheckpoints
from mesos_actor.simulation.world.commands import Run, run_of
from mesos_actor.simulation.world.containers import FakeContainerizer, FakeSandbox, FakeSync, Fate, Survivors
from mesos_actor.simulation.world.faults import ISOLATION
from mesos_actor.simulation.world.health import FakeHealth, MachineHealth
from mesos_actor.simulation.world.host import Host
from mesos_actor.simulation.world.http import FakeFiles, FakeHostLoad, FakeHttp, FakeLibprocess
from mesos_actor.simulation.world.world import World

DISK_BYTES = 100 << 30
"""Disk size of a simulated machine."""
DISK_INODES = DISK_BYTES >> 14
"""The number of inodes of a simulated disk: one for each 16 KiB, as in ext4."""
MAX_STOP_US = 90_000_000
"""The longest time that a rebooting machine waits for its agent to exit."""
STOP_POLL_US = 100_000
"""The interval at which a rebooting machine checks whether its agent has exited."""
FAULT_VARIABLE = "SIMULATED_FAULT"
"""The environment variable that marks a task which a fault has submitted. A test's `runs` is asked only about the
test's own tasks.
"""
type Runs = Callable[[LaunchContainer], Run]


class SimExecutors:
    """The simulated processes of all executors in a cluster."""

    def __init__(self, world: World) -> None:
        self.makers: dict[str, Callable[[], Executor]] = {}
        """Executor id -> the factory of that executor."""
        self.programs: dict[tuple[str, ...], Callable[[Host], Executor]] = {}
        """Command -> how to equip a host, which can be dialled, and make its executor."""
        self.hosts: dict[ContainerId, Host] = {}
        """Container -> the host of its executor's process, also after its end."""
        self.launched: list[tuple[FrameworkId, TaskId]] = []
        """(framework, task) of every call of an executor's `on_launch`, in order."""
        self._world = world
        self._classes: list[tuple[type[Executor], ExecutorInfo]] = []

    def add_class(self, kind: type[Executor], pattern: ExecutorInfo) -> ExecutorInfo:
        """Describe a `PythonExecutor`. In the simulator, another class stands for a change of the executor's code."""
        if (kind, pattern) not in self._classes:
            self._classes.append((kind, pattern))
        executor_id = ExecutorId(f"{pattern.executor_id}-{self._classes.index((kind, pattern))}")
        self.makers[executor_id] = kind
        return replace(pattern, executor_id=executor_id, command=replace(pattern.command, argv=(executor_id,)))

    def begin(self, name: str, launch: LaunchContainer, when_down: Callable[[str], None]) -> None:
        """Start an executor process on a new host called `name`. `when_down` is called with the kind of exit."""
        env = launch.env
        container_id = launch.container_id
        framework_id = FrameworkId(env[environment.FRAMEWORK_ID])
        equip = self.programs.get(launch.command.argv)
        node = "" if equip is None else f"tcp://{name}:7000"
        host = self._world.add_host(name, node=node, principal=f"executor:{container_id}")
        equipped = None if equip is None else equip(host)
        host.retired = True  # an executor's process is never restarted
        host.when_down = when_down
        self.hosts[container_id] = host

        def driver() -> ExecutorActor:
            executor = equipped or self.makers[env[environment.EXECUTOR_ID]]()
            _record_launches(executor, framework_id, self.launched)
            self._world.callbacks.watch(name, executor, ("on_registered", "on_disconnected", "on_kill", "on_shutdown"))
            return ExecutorActor(
                executor,
                Address(env[environment.AGENT_ADDRESS]),
                framework_id,
                ExecutorId(env[environment.EXECUTOR_ID]),
                container_id,
                SimCallbackHost(host, "executor"),
            )

        host.spawn("executor", driver, restart="temporary").start()


def _record_launches(executor: Executor, framework_id: FrameworkId, launched: list[tuple[FrameworkId, TaskId]]) -> None:
    launch = executor.on_launch

    def on_launch(task: Task) -> None:
        launched.append((framework_id, task.task_id))
        launch(task)

    executor.on_launch = on_launch  # type: ignore[method-assign]


def look_at_disk(host: Host) -> None:
    """Notify the host's running process that its disk is full or has space again."""
    if host.process is not None and isinstance(port := host.process.ports.get("disk"), FakeDisk):
        port.look()


class HostStop(msgspec.Struct):
    """The record of a machine's orderly shutdown, in true times."""

    start_us: int
    power_off_us: int
    """When the power went or, until then, the latest time for that."""


class SimAgent:
    """A simulated machine with an agent. `host` runs the agent process; containers and files outlive that process."""

    def __init__(
        self,
        world: World,
        name: str,
        node: str,
        settings: AgentSettings,
        runs: Runs,
        executors: SimExecutors,
        extensions: Sequence[Callable[[Agent], object]],
    ) -> None:
        self.name = name
        self.settings = settings = replace(settings, location=Location(hardware=name))
        self.survivors = Survivors(lambda: world.schedule.now_us)
        """The state that survives an agent crash: running containers and sandboxes."""
        self.runs = runs
        self.stops: list[HostStop] = []
        """The orderly stops of the machine so far."""
        self._containerizer: FakeContainerizer | None = None
        self._executors = executors
        self._executors_begun = 0
        self.host = world.add_host(name, node=node)
        self.host.when_power_lost = self._power_lost
        self.host.when_stuck = self._stuck
        self.host.add_port("containerizer", self._power_on, survives=True)
        self.host.add_port("sandbox", lambda: FakeSandbox(self.survivors, self.space))
        self.host.add_port("sync", lambda: FakeSync(self.survivors))
        self.host.add_port("disk", self._disk)
        self.host.when_disk_changed = self.survivors.when_written = lambda: look_at_disk(self.host)
        self.host.add_port("exec", lambda: FakeExec(self._send_signal))
        self.volumes: dict[VolumeDirectory, int] = {}
        """The directories of persistent volumes, with the bytes in each."""
        self.checkpoints = FakeCheckpoints()
        """The contents of the machine's checkpoint folders."""
        self.host.add_port("volumes", lambda: FakeVolumes(self.volumes, self.checkpoints))
        self.arrivals: list[Arrival] = []
        """The copies of volumes that moves have brought to the machine."""
        self.host.add_port(
            "transfers",
            lambda: FakeTransfers(
                name, self.arrivals, lambda: world.now_us, lambda: not self.space().free_bytes, self._checkpoints_of
            ),
        )
        self.rendered: dict[ContainerId, tuple[str, ...]] = {}
        """The latest texts of each container's templates."""
        self.host.add_port("templates", lambda: FakeTemplates(self.rendered))
        self.probes: Probes = passes_by_default
        """Decides the results of checks. A test may replace it at any time."""
        self.neighbours: Sequence[SimAgent] = ()
        """All machines of its cluster, including this one."""
        self.gauge: float | None = None
        """The load that the machine's tasks report to a service that autoscales by HTTP or a command. None: they do not
        answer.
        """
        self.host.add_port(
            "checks",
            lambda: ChecksPort(lambda request: FakeProber(request, self._probe, lambda: self.gauge)),
        )
        self.health = MachineHealth(lambda: world.schedule.now_us)
        """The state that the host's health checks find."""
        self.host.add_port("health", self._health_port)
        self.http_executors: dict[ContainerId, HttpExecutor] = {}
        self.executor_principals: dict[str, tuple[str, str]] = {}
        """Principal -> (framework, executor), for every executor that was started on the machine."""
        if settings.http_endpoint:
            self.host.add_port("http", FakeHttp)
            self.host.add_port("host", FakeHostLoad)
            self.host.add_port("libprocess", lambda: FakeLibprocess(self.http))
            self.host.add_port("files", lambda: FakeFiles(self.survivors))
            extensions = (*extensions, partial(AgentApis, "/work"))
        self.host.spawn("agent", lambda: Agent(self._in_this_boot(), extensions), durable=True)

    def _probe(self, request: StartCheck) -> bool | None:
        """The path `/quorum/N` answers only while N tasks of the job run."""
        needed = request.check.path.removeprefix("/quorum/")
        if needed.isdecimal():
            containers = (found for machine in self.neighbours for found in machine.survivors.containers.values())
            members = [found for found in containers if found.launch.framework_id == request.launch.framework_id]
            if sum(not member.ended for member in members) < int(needed):
                return False
        return self.probes(request)

    def _checkpoints_of(self, name: str) -> FakeCheckpoints:
        return next(machine.checkpoints for machine in self.neighbours if machine.name == name)

    def _in_this_boot(self) -> AgentSettings:
        return replace(self.settings, boot_id=self.survivors.boot_id, findings=self._health.findings())

    def _health_port(self) -> FakeHealth:
        self._health = FakeHealth(self.health, self.settings)
        return self._health

    def http(self) -> FakeHttp | None:
        """Return the agent's HTTP server; None if it is down, or its settings have no `http_endpoint`."""
        port = None if self.host.process is None else self.host.process.ports.get("http")
        return port if isinstance(port, FakeHttp) else None

    @property
    def up(self) -> bool:
        """Whether the agent is running."""
        process = self.host.process
        return process is not None and "agent" in process.cells and process.cells["agent"].actor is not None

    @property
    def accountant(self) -> Accountant:
        """The running agent's part of the history. Raises LookupError like `actor`."""
        return self.actor.extensions.get(Accountant)

    @property
    def actor(self) -> Agent:
        """The running agent. Raises LookupError while it is down or shutting down."""
        found = self.host.actor("agent")
        assert isinstance(found, Agent)
        return found

    @property
    def agent_id(self) -> AgentId:
        """The id assigned by the master; empty before its first registration and while it is down."""
        return self.actor.registration.agent_id if self.up else AgentId("")

    def running(self) -> list[str]:
        """The ids of the containers that run on the machine now, whether the agent is up or not."""
        return [name for name, container in self.survivors.containers.items() if not container.ended]

    @property
    def is_launcher_stuck(self) -> bool:
        """Whether the agent's launcher is stalled."""
        return self._containerizer is not None and self._containerizer.is_stopped

    @property
    def does_launcher_wait_for_disk(self) -> bool:
        """Whether the agent's launcher is stalled, and cannot be woken."""
        return self._containerizer is not None and self._containerizer.waits_for_disk

    def crash_container(self, container_id: ContainerId) -> None:
        """Let a container's process die of SIGSEGV.

        Args:
            container_id: The container's id.
        """
        self._signal(container_id, 11)

    def finish_container(self, container_id: ContainerId) -> None:
        """Let a container's process exit with 0 now.

        Args:
            container_id: The container's id.
        """
        if self._containerizer is not None:
            self._containerizer.process_ended(container_id, exit_status=0, signal=None)

    def crash(self, *, machine: bool = False, keep_unsynced: int = 0) -> None:
        """Kill the agent with SIGKILL; its containers survive. With `machine`, cut the power, which ends them too.

        Args:
            machine: Whether the whole machine loses its power.
            keep_unsynced: How many batches of writes survive although they were not synced.
        """
        self.host.crash(machine=machine, keep_unsynced=keep_unsynced)

    def start(self) -> None:
        """Start the agent if it is not running."""
        self.host.start()

    def stop(self) -> None:
        """SIGTERM to the agent."""
        self.host.stop()

    def reboot(self, down_s: float) -> None:
        """Reboot the machine as systemd does: the agent stops its tasks in order, and then the power goes. If the agent
        is killed meanwhile, the tasks that are left get their signals as from `mesos-actor stop`. Does nothing while
        the agent is down.

        Args:
            down_s: For how many seconds the machine is off.
        """
        if not self.up:
            return

        schedule = self.host.kernel.schedule
        process = self.host.process
        stop = HostStop(schedule.now_us, schedule.now_us + MAX_STOP_US)
        self.stops.append(stop)
        grace_ms = {run.container_id: run.task.kill_grace_ms for run in self.actor.workload.runs()}
        tasks_end_us = 0
        when_down = self.host.when_down

        def end_tasks_of_killed_agent(kind: str) -> None:
            nonlocal tasks_end_us
            self.host.when_down = when_down
            is_killed = kind != "exit" or self.host.told_to_stop
            if is_killed and self._containerizer is not None:
                tasks_end_us = self._containerizer.kill_running(grace_ms)
            if when_down is not None:
                when_down(kind)

        def power_on() -> None:
            if not self.host.gone:
                self.start()

        def power_off_when_stopped() -> None:
            is_stopping = self.host.process is process or schedule.now_us <= tasks_end_us
            if is_stopping and schedule.now_us < stop.power_off_us:
                schedule.after(STOP_POLL_US, power_off_when_stopped)
                return
            stop.power_off_us = schedule.now_us
            self.crash(machine=True)
            schedule.after(round(down_s * 1_000_000), power_on)

        self.host.when_down = end_tasks_of_killed_agent
        self.host.post("agent", StopHost())
        power_off_when_stopped()

    def _disk(self) -> FakeDisk:
        return FakeDisk(
            self.space,
            written=lambda: self.survivors.written_bytes,
            files=lambda: self.survivors.written_files,
        )

    def space(self) -> Space:
        """The size of the disk, and what is free."""
        written = sum(self.survivors.written_bytes.values())
        free_bytes = 0 if self.host.disk_full else max(0, DISK_BYTES - written)
        return Space(
            DISK_BYTES, free_bytes, DISK_INODES, max(0, DISK_INODES - sum(self.survivors.written_files.values()))
        )

    def _power_lost(self) -> None:
        for container in list(self.survivors.containers.values()):
            container.power_lost_us = self.host.kernel.schedule.now_us
            self.end(container.launch.container_id)
        self.survivors.lose_power(self.host.kernel.schedule.now_us)

    def _send_signal(self, request: SendSignal) -> None:
        container_id = request.launch.container_id
        run = self.actor.workload.containers.get(container_id)
        warning = run.task.warning if isinstance(run, TaskRun) else None
        is_warning = request.to_programs and warning is not None and request.signal == warning.signal
        if is_warning and self._containerizer is not None:
            self._containerizer.note_warning(container_id)
        self._signal(container_id, request.signal)

    def _signal(self, container_id: ContainerId, number: int) -> None:
        if self._containerizer is not None and number:
            self._containerizer.signal(container_id, number)

    def _stuck(self, stuck: bool, waits_for_disk: bool = False) -> None:
        if self._containerizer is not None:
            self._containerizer.stop(waits_for_disk=waits_for_disk) if stuck else self._containerizer.resume()

    def _power_on(self) -> FakeContainerizer:
        self._containerizer = FakeContainerizer(self.survivors, self._run_of, self._next_fate, self)
        return self._containerizer

    def _run_of(self, launch: LaunchContainer) -> Run:
        self.checkpoints.note_start(launch)
        return run_of(launch) if FAULT_VARIABLE in launch.command.env else self.runs(launch)

    def _next_fate(self, _number: int) -> Fate | None:
        """The fate that the plan has for the machine's next launch."""
        plan = self.host.kernel.plan
        if not (word := plan.word(ISOLATION, self.name)):
            return None
        self.host.kernel.trace.happened(
            "fault", self.name, detail=plan.fault_at(plan.last(ISOLATION, self.name)).text()
        )
        return Fate(word)

    # -- processes of executors, for the containerizer ---------------------------------------------------------------

    def begin(self, launch: LaunchContainer) -> None:
        """Start the process of an executor declared with `add_executor`. Other executors send nothing.

        Args:
            launch: The agent's request to start a container.
        """
        executor_id = launch.env.get(environment.EXECUTOR_ID)
        if executor_id is None:  # like a real one, it cannot register
            return

        self.executor_principals[f"executor:{launch.container_id}"] = (launch.framework_id, executor_id)
        if launch.command.argv in ((PROGRAM,), (NATIVE_PROGRAM,)):
            kind = HttpExecutor if launch.command.argv == (PROGRAM,) else NativeExecutor
            schedule = self.host.kernel.schedule
            launched = self._executors.launched
            self.http_executors[launch.container_id] = kind(launch, schedule, self.http, launched)
        elif executor_id in self._executors.makers or launch.command.argv in self._executors.programs:
            name = f"{self.name}-executor{self._executors_begun}"
            container_id = launch.container_id
            self._executors_begun += 1
            self._executors.begin(name, launch, lambda kind: self._executor_down(container_id, kind))

    def end(self, container_id: ContainerId) -> None:
        """Terminate the executor process of a container that has ended.

        Args:
            container_id: The container's id.
        """
        host = self._executors.hosts.get(container_id)
        if host is not None:
            host.crash()
        if container_id in self.http_executors:
            self.http_executors.pop(container_id).end()

    def hang(self, container_id: ContainerId) -> None:
        """Freeze the executor's process until faults end.

        Args:
            container_id: The container's id.
        """
        host = self._executors.hosts.get(container_id)
        if host is not None:
            host.hang()

    def recover(self) -> None:
        """Resume everything that hangs on the machine."""
        if self._containerizer is not None:
            self._containerizer.resume()
            self._containerizer.go_on()

    def _executor_down(self, container_id: ContainerId, kind: str) -> None:
        if kind != "exit":
            self._signal(container_id, 9)
        elif self._containerizer is not None:
            self._containerizer.process_ended(container_id, exit_status=0, signal=None)
