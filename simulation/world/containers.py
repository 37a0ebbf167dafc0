"""Simulated containers and sandboxes: they use virtual time, no real process or file, and follow a fault plan.

`Survivors` holds the state that a real launcher and disk keep while the agent is down. Pass the same object to the
ports of the restarted agent, and they recover the containers, whether still running or ended.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum
from functools import partial
from typing import Any, Protocol

import msgspec

from mesos_actor.isolation.disk.fullness import Space
from mesos_actor.isolation.launcher.wire import LATE_PROBES, PROBE_US, SILENT_PROBES, WAKE_PROBES
from mesos_actor.isolation.pipeline.exit_reports import NOT_KNOWN, ExitReporter, recovered_of
from mesos_actor.isolation.pipeline.leases import Leases
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    AddSamples,
    CollectGarbage,
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    ContainerUsage,
    FileChanged,
    FileData,
    FileList,
    FilesSynced,
    FindDigest,
    FindHomes,
    FindRemovals,
    ForgetContainer,
    GarbageCollected,
    HomesFound,
    ImageLookedUp,
    KillContainer,
    LaunchContainer,
    ListFiles,
    MakeRoom,
    MeasureContainers,
    ReadFile,
    RecoverContainers,
    Removal,
    RemovalsFound,
    RemoveSandboxes,
    RenewLease,
    ReportCondition,
    RoomMade,
    SandboxesRemoved,
    SyncFiles,
    SyncOutput,
    UpdateContainer,
    Usage,
    WriteFile,
)
from mesos_actor.protocol.messages.health import LAUNCHER
from mesos_actor.protocol.messages.values import DirectoryEntry
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import BasePort, Outlet
from mesos_actor.protocol.retention import Action, decide_what_goes, wanted_space
from mesos_actor.protocol.shared_reads import read_whole_files
from mesos_actor.protocol.validation.network import published_error
from mesos_actor.runtime.clients.removal_text import removal_error
from mesos_actor.simulation.world.commands import Run, run_of
from mesos_actor.simulation.world.pulls import FakePulls, HostImages

SPAWN_US = 1_000
"""The time from a launch to ContainerStarted, and from a signal to the container's end."""
WRITEBACK_US = 30_000_000
"""The time after which Linux has written a file to disk by itself (vm.dirty_expire_centisecs)."""
INPUT_SPACE_BYTES = 64 << 10
"""The most input that a command accepts from one WriteFile."""
_FOREVER_US = 1 << 62
_SIGKILL = 9
_SIGSEGV = 11
_SIGTERM = 15
LONGEST_HALF_LIFE_US = 60_000_000
"""The cap on the planned duration of a container that dies half-way, which so dies within half of this time."""
_UNKNOWN = "the launcher that watched it died; exit status cannot be known"
MAX_READ_BYTES = 256 << 10
"""The most bytes that one read of a sandbox's file returns."""


class Fate(Enum):
    """The faults that a plan can inject into the n-th container launch of a simulated host, whatever the command is."""

    FAIL = "fail"
    """It cannot be started."""
    OOM = "oom"
    """The OOM killer terminates it half-way."""
    LOST_EXIT = "lost_exit"
    """The first ContainerExited is lost; the retry arrives."""
    UNKNOWN_EXIT = "unknown_exit"
    """Its exit status is unknown because the launcher died."""
    HANG = "hang"
    """It does nothing, and ignores SIGTERM, until `FakeContainerizer.go_on`. An executor's process is frozen."""
    DIE = "die"
    """It dies half-way, by SIGSEGV; an executor after a while."""


class FakeContainer(msgspec.Struct, kw_only=True):
    """One container as the launcher of a simulated host knows it."""

    launch: LaunchContainer
    run: Run
    pid: int
    started_us: int
    ends_us: int
    exited: ContainerExited
    """The message to send at `ends_us`."""
    killed: bool = False
    lose_notice: bool = False
    hangs: bool = False
    ended: bool = False
    born_us: int = 0
    """When it started, in true time; `started_us` is by the host's clock."""
    signalled_us: int | None = None
    """When it was first told to end, in true time."""
    power_lost_us: int | None = None


class LostFiles(msgspec.Struct, frozen=True):
    """The record that a simulated container's files were removed, or else emptied by a power cut, at this true time."""

    time_us: int
    is_removed: bool = False
    was_disk_full: bool = False
    """Whether less than a tenth of the disk was free, whatever the agent believed."""


class Survivors:
    """The state of a simulated host that survives an agent crash: its containers and sandboxes. `launches` counts
    launches, to look up their fates.

    `true_us` is the clock for process lifetimes, for use when the agent's clock may be changed. None: use the agent's.
    """

    def __init__(self, true_us: Callable[[], int] | None = None) -> None:
        self.true_us = true_us
        self.containers: dict[ContainerId, FakeContainer] = {}
        self.launches = 0
        self.images = HostImages()
        self.history: list[FakeContainer] | None = None
        """If not None, every container that has started here is added, for the ledger."""
        self.spoilt_us: list[int] = []
        """The true times of the launches that have failed, or have met a fate."""
        #: Changes with every power cut.
        self.boot_id = ""
        #: (framework, container) -> path -> content, of containers that live or ended.
        self.files: dict[tuple[FrameworkId, ContainerId], dict[str, bytes]] = {}
        #: Offset of the first retained byte of each stdout, if it is not 0.
        self.kept_from: dict[tuple[FrameworkId, ContainerId], int] = {}
        #: When each container ended, for the garbage collection.
        self.ended_us: dict[ContainerId, int] = {}
        #: The provided homes that hold files of their users' own.
        self.homes: tuple[str, ...] = ()
        #: When and why each sandbox was removed.
        self.removals: dict[ContainerId, Removal] = {}
        #: Disk usage of large sandboxes.
        self.written_bytes: dict[ContainerId, int] = {}
        self.written_files: dict[ContainerId, int] = {}
        self.when_written: Callable[[], None] = lambda: None
        """Called when a container has written a large amount."""
        self.when_printed: Callable[[ContainerId], None] = lambda _container_id: None
        """Called when a container has added to a file after its start."""
        #: How long it takes to sync the files of one container.
        self.file_sync_us = 2_000
        #: The containers whose files nobody has synced.
        self.unsynced: dict[ContainerId, FakeContainer] = {}
        #: What has first happened to the files of each container that has lost them, for the ledger.
        self.losses: dict[ContainerId, LostFiles] = {}

    def lose_power(self, now_us: int) -> None:
        """Forget the processes, and empty the files that were only in memory.

        The launcher's log keeps each success. That is the worst case, since the log is then ahead of the files.
        """
        for container_id, container in self.unsynced.items():
            files = self.files.get((container.launch.framework_id, container_id), {})
            if container.ends_us > now_us - WRITEBACK_US and any(files.values()):
                files.update(dict.fromkeys(files, b""))
                self.losses[container_id] = LostFiles(now_us)
        self.unsynced.clear()

        for container_id, container in list(self.containers.items()):
            has_succeeded = container.ends_us <= now_us and container.exited.exit_status == 0 and not container.killed
            if has_succeeded and not container.launch.executor:
                container.ended = True
                self.ended_us.setdefault(container_id, container.ends_us)
            else:
                del self.containers[container_id]
        self.boot_id = f"boot-{now_us}"


class Processes(Protocol):
    """The interface through which the simulated containerizer runs the executor processes that talk to the agent. Calls
    `process_ended` when one exits.
    """

    def begin(self, launch: LaunchContainer) -> None:
        """Start the executor's process."""

    def end(self, container_id: ContainerId) -> None:
        """Terminate the process of a container that has ended, if it still runs."""

    def hang(self, container_id: ContainerId) -> None:
        """Freeze the process that has just started."""


class FakeContainerizer:
    """An agent's simulated port `containerizer`, which runs containers on virtual time, without real processes.

    `runs` says how a command behaves; `fates` is called once per launch, with its number on this host (the first is
    0). Without `processes` an executor sends nothing. While the launcher is stopped, requests are queued, and a launch
    that waits too long is rejected.
    """

    def __init__(
        self,
        survivors: Survivors,
        runs: Callable[[LaunchContainer], Run] = run_of,
        fates: Callable[[int], Fate | None] = lambda _number: None,
        processes: Processes | None = None,
    ) -> None:
        self._survivors = survivors
        self._runs = runs
        self._fates = fates
        self._processes = processes
        self._closed = self._stopped = self._waits_for_disk = False
        self._probes = 0
        #: queued requests in order, each with the container that it would launch
        self._waiting: list[tuple[ContainerId | None, Callable[[], None]]] = []

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._ends = ExitReporter(outlet, self._exits)
        self._leases = Leases()
        self._pulls = FakePulls(
            self._survivors.images, self._true_us, self._later, partial(outlet.send, local("agent"))
        )
        self._closed = False
        for container_id in list(self._survivors.containers):
            self._watch(container_id)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if self._stopped and not isinstance(message, RenewLease):
            launched = message.container_id if isinstance(message, LaunchContainer) else None
            self._waiting.append((launched, lambda: self.on_message(sender, cause, principal, message)))
        elif handler := self._ends.handler_of(sender, principal, message, self._HANDLERS):
            handler(self, message)

    def on_flush(self) -> None:
        """Do nothing: no messages are buffered."""

    def close(self) -> None:
        """Leave the containers running in `Survivors`."""
        self._closed = True
        self._ends.close()

    def is_live(self, container_id: ContainerId) -> bool:
        """Whether the container is known here and has not ended."""
        container = self._survivors.containers.get(container_id)
        return container is not None and not container.ended

    def note_warning(self, container_id: ContainerId) -> None:
        """Record that the cluster has told a command to stop, before the stop signal."""
        if container := self._survivors.containers.get(container_id):
            self._note_signal(container)

    def signal(self, container_id: ContainerId, number: int) -> None:
        """Deliver a signal. A command handles only SIGTERM, as its `Run` says, so any other signal ends it."""
        container = self._survivors.containers.get(container_id)
        if container is None or (number == _SIGTERM and container.run.ignores_term):
            return
        if number == _SIGTERM and container.run.term_status is not None:
            self.process_ended(container_id, container.run.term_status, signal=None)
        else:
            self.process_ended(container_id, exit_status=None, signal=number)

    def process_ended(self, container_id: ContainerId, exit_status: int | None, signal: int | None) -> None:
        """An executor's process ended by itself: its container ends now."""
        container = self._survivors.containers.get(container_id)
        if container is not None and not container.ended:
            container.exited = ContainerExited(container_id, exit_status, signal, container.killed)
            container.ends_us = self._true_us()
            self._end_if_due(container_id)

    def go_on(self) -> None:
        """Resume hung commands as if they had started now. Executor processes are resumed elsewhere."""
        for container_id, container in self._survivors.containers.items():
            if container.hangs and not container.ended and not container.killed:
                container.hangs = False
                if container.run.duration_us is not None:
                    container.ends_us = self._true_us() + container.run.duration_us
                    self._watch(container_id)

    def _true_us(self) -> int:
        """The time by which containers end, whatever the host's clock is set to."""
        true_us = self._survivors.true_us
        return self._outlet.now_us() if true_us is None else true_us()

    # -- launching and ending ---------------------------------------------------------------------------------------

    def _on_launch(self, message: LaunchContainer) -> None:
        container_id = message.container_id
        known = self._survivors.containers.get(container_id)
        self._leases.note(message.lease)
        if failed := self._ends.failed(container_id):
            self._ends.send(failed)
        elif known is not None:
            self._ends.send(ContainerStarted(container_id, known.pid, known.run.image))
            if known.ended:
                self._ends.send(known.exited)
        elif self._pulls.lacks(message.command.image):
            self._pulls.wait(message, self._outlet.now_us(), partial(self._on_pulled, message))
        else:
            self._launch(message)

    def _on_pulled(self, message: LaunchContainer, error: str) -> None:
        if error:
            self._survivors.spoilt_us.append(self._true_us())
            self._ends.report_failure(message.container_id, "fetch", f"image {message.command.image!r}: {error}")
        else:
            self._launch(message)

    def _launch(self, message: LaunchContainer) -> None:
        container_id = message.container_id
        if problem := self._leases.start_error(message, self._outlet.now_us()):
            self._ends.report_failure(container_id, "expired", problem)
            return

        fate = self._fates(self._survivors.launches)
        self._survivors.launches += 1
        run = self._runs(message)
        if fate is Fate.FAIL:
            run = Run(fails="spawn", text="failed by the plan")
        elif problem := published_error(message.command, message.resources):
            run = Run(fails="spawn", text=f"container: {problem}")
        if run.fails or fate is not None:
            self._survivors.spoilt_us.append(self._true_us())
        if run.fails:
            port = min(message.command.ports, default=0) if run.fails == "port" else 0
            failed = self._ends.remember(ContainerFailed(container_id, run.fails, run.text, port))
            self._later(SPAWN_US, lambda: self._ends.send(failed))
            return
        now_us = self._outlet.now_us()
        duration_us = _FOREVER_US if run.duration_us is None else run.duration_us
        writes = run.stdout or run.result or run.copies_input
        exited = ContainerExited(
            container_id,
            exit_status=None if run.signal is not None else run.exit_status,
            signal=run.signal,
            text=run.text,
            has_left_nothing=not (writes or message.volumes or message.command.results),
        )
        if fate is Fate.OOM or fate is Fate.DIE:
            duration_us = min(duration_us, LONGEST_HALF_LIFE_US) // 2
            exited = ContainerExited(container_id, signal=_SIGSEGV)
            if fate is Fate.OOM:
                exited = ContainerExited(container_id, signal=_SIGKILL, text="out of memory", limitation="memory")
        elif fate is Fate.UNKNOWN_EXIT:
            exited = ContainerExited(container_id, text=_UNKNOWN)
        elif fate is Fate.HANG:
            duration_us = _FOREVER_US
            run = msgspec.structs.replace(run, ignores_term=True)
        self._survivors.containers[container_id] = FakeContainer(
            launch=message,
            run=run,
            pid=1_000 + self._survivors.launches,
            started_us=now_us,
            ends_us=self._true_us() + SPAWN_US + duration_us,
            exited=exited,
            lose_notice=fate is Fate.LOST_EXIT,
            hangs=fate is Fate.HANG,
            born_us=self._true_us(),
        )
        if self._survivors.history is not None:
            self._survivors.history.append(self._survivors.containers[container_id])
        self._survivors.files[message.framework_id, container_id] = {"stdout": run.stdout, "stderr": b""}
        if run.result:
            self._survivors.files[message.framework_id, container_id]["result"] = run.result
        self._survivors.unsynced[container_id] = self._survivors.containers[container_id]
        if run.dropped_bytes:
            self._survivors.kept_from[message.framework_id, container_id] = run.dropped_bytes
        self._later(SPAWN_US, lambda: self._started(container_id))

    def _started(self, container_id: ContainerId) -> None:
        container = self._survivors.containers.get(container_id)
        if container is not None:
            if container.run.written_bytes or container.run.written_files:
                self._survivors.written_files[container_id] = container.run.written_files
                self._survivors.written_bytes[container_id] = container.run.written_bytes
                self._survivors.when_written()
            self._ends.send(ContainerStarted(container_id, container.pid, container.run.image))
            self._watch(container_id)
            if container.launch.executor and self._processes is not None and not container.ended:
                self._processes.begin(container.launch)
                if container.hangs:
                    self._processes.hang(container_id)

    def _watch(self, container_id: ContainerId) -> None:
        """Call back when the container is due to end; call again whenever that has changed."""
        container = self._survivors.containers[container_id]
        if not container.ended and container.ends_us < _FOREVER_US:
            left_us = max(0, container.ends_us - self._true_us())
            self._later(left_us, lambda: self._end_if_due(container_id))

    def _end_if_due(self, container_id: ContainerId) -> None:
        container = self._survivors.containers.get(container_id)
        if container is None or container.ended:
            return
        if container.ends_us > self._true_us():
            self._watch(container_id)  # the host's clock was set, or runs too fast
            return
        self._set_ended(container)
        if not container.lose_notice:
            self._ends.send(container.exited)
        self._ends.repeat_later()

    def _set_ended(self, container: FakeContainer) -> None:
        container_id = container.launch.container_id
        container.ended = True
        self._survivors.ended_us[container_id] = container.ends_us
        if container.launch.executor and self._processes is not None:
            self._processes.end(container_id)

    def _exits(self) -> Iterable[ContainerExited]:
        return (container.exited for container in self._survivors.containers.values() if container.ended)

    def _later(self, delay_us: int, call: Callable[[], None]) -> None:
        def due() -> None:
            if not self._closed:
                self._waiting.append((None, call)) if self._stopped else call()

        self._outlet.call_later(delay_us, due)

    # -- a stopped launcher -----------------------------------------------------------------------------------------

    @property
    def is_stopped(self) -> bool:
        return self._stopped

    @property
    def waits_for_disk(self) -> bool:
        return self._stopped and self._waits_for_disk

    def stop(self, *, waits_for_disk: bool = False) -> None:
        """Stall the launcher: by SIGSTOP, or by a wait for a disk, which no signal of the agent ends."""
        self._waits_for_disk = waits_for_disk or self.waits_for_disk
        if not self._stopped:
            self._stopped = True
            self._probes = 0
            self._outlet.call_later(PROBE_US, self._probe)

    def resume(self) -> None:
        """SIGCONT: handle all queued requests."""
        if self._stopped:
            self._stopped = False
            self._outlet.send(local("agent"), ReportCondition(LAUNCHER))
            waiting, self._waiting = self._waiting, []
            for _, call in waiting:
                call()

    def _probe(self) -> None:
        if not self._stopped:
            return
        self._probes += 1
        if self._probes > WAKE_PROBES and not self._waits_for_disk:
            self.resume()
            return
        if self._probes >= SILENT_PROBES:
            self._outlet.send(local("agent"), ReportCondition(LAUNCHER, "it does not answer", blocks_launches=True))
        if self._probes >= LATE_PROBES:
            for container_id in [container_id for container_id, _ in self._waiting if container_id is not None]:
                self._ends.report_failure(container_id, "host", "the launcher does not answer; nothing was started")
            self._waiting = [(container_id, call) for container_id, call in self._waiting if container_id is None]
        self._outlet.call_later(PROBE_US, self._probe)

    # -- the rest ---------------------------------------------------------------------------------------------------

    def _on_kill(self, message: KillContainer) -> None:
        container_id = message.container_id
        container = self._survivors.containers.get(container_id)
        if failed := self._ends.failed(container_id):
            self._ends.send(failed)
        elif container is None:
            self._pulls.kill(container_id)
            self._ends.send(ContainerExited(container_id, killed=True, text=NOT_KNOWN))
        elif container.ended:
            self._ends.send(container.exited)
        else:
            self._kill(container_id, container, max(0, message.grace_ms) * 1_000)
            if message.limitation:
                end = ContainerExited(container_id, signal=_SIGKILL, text=message.text, limitation=message.limitation)
                container.exited = end

    def kill_running(self, grace_ms: Mapping[ContainerId, int]) -> int:
        """Signal all running containers without the agent. Returns the true time at which the last one ends, or 0."""
        ends_us = 0
        for container_id, container in self._survivors.containers.items():
            if not container.ended:
                self._kill(container_id, container, max(0, grace_ms.get(container_id, 0)) * 1_000)
                ends_us = max(ends_us, container.ends_us)
        return ends_us

    def _kill(self, container_id: ContainerId, container: FakeContainer, grace_us: int) -> None:
        if container.ends_us <= self._true_us():
            return  # like the real launcher, which first reaps what has ended while it stood still

        number = _SIGKILL if container.run.ignores_term or not grace_us else _SIGTERM
        delay_us = grace_us if container.run.ignores_term else 0
        at_us = self._true_us() + delay_us + SPAWN_US
        container.killed = True
        self._note_signal(container)
        if at_us < container.ends_us:
            container.ends_us = at_us
            container.exited = ContainerExited(container_id, signal=number, killed=True)
            if number == _SIGTERM and container.run.term_status is not None:
                container.exited = ContainerExited(container_id, container.run.term_status, killed=True)
            self._watch(container_id)
        else:
            container.exited = msgspec.structs.replace(container.exited, killed=True)

    def _note_signal(self, container: FakeContainer) -> None:
        if container.signalled_us is None and container.ends_us > self._true_us():
            container.signalled_us = self._true_us()

    def _on_update(self, message: UpdateContainer) -> None:
        container = self._survivors.containers.get(message.container_id)
        if container is not None and not container.ended:
            container.launch = msgspec.structs.replace(container.launch, **msgspec.structs.asdict(message))

    def _on_forget(self, message: ForgetContainer) -> None:
        self._ends.forget(message.container_id)
        container = self._survivors.containers.get(message.container_id)
        if container is not None and container.ended:
            del self._survivors.containers[message.container_id]

    def _on_recover(self, message: RecoverContainers) -> None:
        asked = set(message.container_ids)
        found = []
        for container_id, container in list(self._survivors.containers.items()):
            if not container.ended and container.ends_us <= self._true_us():
                self._set_ended(container)
            if container_id not in asked:
                self._note_signal(container)
                container.ends_us = min(container.ends_us, self._true_us())
                if not container.ended:
                    self._set_ended(container)
                del self._survivors.containers[container_id]
            else:
                exited = container.exited if container.ended else None
                recovered = recovered_of(container_id, container.pid, exited)
                found.append(msgspec.structs.replace(recovered, image=container.run.image))
        self._ends.send(ContainersRecovered(tuple(found)))
        self._ends.repeat_later()

    def _on_measure(self, message: MeasureContainers) -> None:
        now_us = self._outlet.now_us()
        usages = []
        for container_id in message.container_ids:
            container = self._survivors.containers.get(container_id)
            if container is not None and not container.ended:
                cpu_ms = (now_us - container.started_us) * container.run.cpus_milli // 1_000_000
                usages.append(Usage(container_id, 1, cpu_ms, container.run.rss_bytes, now_us))
        self._ends.send(ContainerUsage(tuple(usages), message.operation_id))

    def _on_write(self, message: WriteFile) -> None:
        container = self._survivors.containers.get(message.container_id)
        taken = message.offset_bytes
        whole = True
        if container is not None and not container.ended and container.run.copies_input:
            files = self._survivors.files[message.framework_id, message.container_id]
            if (begin := len(files["stdout"]) - message.offset_bytes) >= 0:
                files["stdout"] += message.data[begin : begin + INPUT_SPACE_BYTES]
                self._survivors.when_printed(message.container_id)
            taken = len(files["stdout"])
            if whole := message.end and taken == message.offset_bytes + len(message.data):
                container.ends_us = min(container.ends_us, self._true_us() + SPAWN_US)
                self._watch(message.container_id)
        self._ends.send(FileData(message.operation_id, taken, taken, closed=whole))

    def _on_find_digest(self, message: FindDigest) -> None:
        launch = message.launch

        def answer(error: str) -> None:
            self._ends.send(ImageLookedUp(launch.container_id, error=error))

        if not message.pulls:
            answer("a simulated host has no registry")
        elif self._pulls.lacks(launch.command.image):
            report = self._pulls.wait(launch, self._outlet.now_us(), answer)
            self._ends.send(ImageLookedUp(launch.container_id, fetch=report.state, progress=report.text))
        else:
            answer("")

    _HANDLERS: dict[type[Message], Callable[[Any, Any], None]] = {
        LaunchContainer: _on_launch,
        RenewLease: lambda self, message: self._leases.note(message.lease),
        UpdateContainer: _on_update,
        KillContainer: _on_kill,
        ForgetContainer: _on_forget,
        RecoverContainers: _on_recover,
        MeasureContainers: _on_measure,
        WriteFile: _on_write,
        FindDigest: _on_find_digest,
    }


class FakeSync(BasePort):
    """An agent's simulated port `sync`, which writes the tasks' files in `Survivors` to disk."""

    def __init__(self, survivors: Survivors) -> None:
        self._survivors = survivors

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, SyncFiles) and principal == LOCAL:
            self._outlet.call_later(message.wait_us + self._survivors.file_sync_us, lambda: self._sync(sender, message))
        elif isinstance(message, SyncOutput) and principal == LOCAL:
            return  # nothing waits for it, so the simulator takes the worst case: a power cut comes first
        else:
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        """Do nothing: the timers end with the process."""

    def _sync(self, agent: Address, request: SyncFiles) -> None:
        self._survivors.unsynced.pop(request.container_id, None)
        self._outlet.send(agent, FilesSynced(request.number, request.container_id))


class FakeSandbox(BasePort):
    """An agent's simulated port `sandbox`, which serves the tasks' files in `Survivors`, on a disk with `space`. A
    simulated host has no caches.
    """

    def __init__(self, survivors: Survivors, space: Callable[[], Space] = lambda: Space(0, 0)) -> None:
        self._space = space
        self._survivors = survivors
        #: container -> each of its watched files, and who is told of the change
        self._watches: dict[ContainerId, dict[str, Address]] = {}

    def start(self, outlet: Outlet) -> None:
        super().start(outlet)
        self._watches.clear()
        self._survivors.when_printed = self._report_changes

    def close(self) -> None:
        self._watches.clear()

    def _report_changes(self, container_id: ContainerId) -> None:
        for path, agent in self._watches.pop(container_id, {}).items():
            self._outlet.send(agent, FileChanged(container_id, path))

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, ReadFile) and principal == LOCAL and message.wait_ms:
            self._watches = {name: paths for name, paths in self._watches.items() if name in self._survivors.containers}
            self._watches.setdefault(message.container_id, {})[message.path] = sender
            self._outlet.send(sender, msgspec.structs.replace(self._read(message), is_watched=True))
        elif isinstance(message, ReadFile) and principal == LOCAL:
            self._outlet.send(sender, self._read(message))
        elif isinstance(message, ListFiles) and principal == LOCAL:
            self._outlet.send(sender, self._list(message))
        elif isinstance(message, CollectGarbage) and principal == LOCAL:
            self._outlet.send(sender, self._collect(message))
        elif isinstance(message, MakeRoom) and principal == LOCAL:
            self._outlet.send(sender, self._make_space(message))
        elif isinstance(message, RemoveSandboxes) and principal == LOCAL:
            self._outlet.send(sender, self._remove_job(message))
        elif isinstance(message, FindHomes) and principal == LOCAL:
            self._outlet.send(sender, HomesFound(message.operation_id, self._survivors.homes))
        elif isinstance(message, FindRemovals) and principal == LOCAL:
            removals = filter(None, map(self._survivors.removals.get, message.containers))
            self._outlet.send(sender, RemovalsFound(message.operation_id, tuple(removals)))
        elif isinstance(message, AddSamples) and principal == LOCAL:
            pass  # the message has no answer, and a simulated sandbox keeps no usage curve
        else:
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)

    def _read(self, message: ReadFile) -> FileData:
        if message.whole_files:
            return read_whole_files(message, self._read)
        if removal := self._survivors.removals.get(message.container_id):
            return FileData(
                message.operation_id, message.offset_bytes, 0, error=removal_error(removal), problem="removed"
            )

        files = self._survivors.files.get((message.framework_id, message.container_id), {})
        content = files.get(message.path)
        if content is None:
            error = f"path: cannot read {message.path!r}: No such file or directory"
            return FileData(message.operation_id, message.offset_bytes, 0, error=error, problem="path")
        begin = message.offset_bytes
        if begin < 0:
            begin = max(0, len(content) + begin)
        if message.path == "stdout":
            begin = max(begin, self._survivors.kept_from.get((message.framework_id, message.container_id), 0))
        piece = content[begin : begin + min(max(0, message.length_bytes), MAX_READ_BYTES)]
        return FileData(
            message.operation_id, begin, len(content), piece, boot_id=self._survivors.boot_id, mode=0o100644
        )

    def _list(self, message: ListFiles) -> FileList:
        """A simulated sandbox has no subdirectories, and fits in one page."""
        if removal := self._survivors.removals.get(message.container_id):
            return FileList(message.operation_id, error=removal_error(removal), problem="removed")

        files = self._survivors.files.get((message.framework_id, message.container_id), {})
        if message.path and message.path not in files:
            return FileList(
                message.operation_id,
                error=f"path: cannot list {message.path!r}: No such file or directory",
                problem="path",
            )
        names = [message.path] if message.path else sorted(files)
        entries = tuple(DirectoryEntry(name, 0o100644, 1, len(files[name]), 0, "root", "root") for name in names)
        return FileList(message.operation_id, entries, is_directory=not message.path)

    def _collect(self, request: CollectGarbage) -> GarbageCollected:
        unfetched = set(request.unfetched)
        expired = self._expired(request)
        removed = [name for name in expired if name not in unfetched]
        overdue = tuple(name for name in expired if name in unfetched)
        self._remove(removed, is_for_room=False)

        present = {framework_id for framework_id, _ in self._survivors.files}
        vanished = tuple(framework_id for framework_id in request.frameworks if framework_id not in present)
        return GarbageCollected(
            tuple(removed), 0, len(self._survivors.ended_us), vanished, overdue, self._survivors.homes
        )

    def _remove_job(self, request: RemoveSandboxes) -> SandboxesRemoved:
        names = {name for job, name in self._survivors.files if job == request.framework_id}
        removed = [name for name in self._ended(request.keep) if name in names]
        self._remove(removed, is_for_room=False)
        for name in removed:
            self._survivors.removals[name] = msgspec.structs.replace(self._survivors.removals[name], is_deleted=True)
        return SandboxesRemoved(request.operation_id, tuple(removed), len(names) - len(removed))

    def _expired(self, request: CollectGarbage) -> list[ContainerId]:
        newest_us = self._true_us() - request.max_age_ms * 1_000
        return [name for name in self._ended(request.keep) if self._survivors.ended_us[name] < newest_us]

    def _make_space(self, request: MakeRoom) -> RoomMade:
        survivors = self._survivors
        discarded = [name for _, name in request.discard if name in survivors.ended_us]
        self._remove(discarded, is_for_room=True)

        def size_of(name: ContainerId) -> int:
            if request.counts_inodes:
                return 1 + survivors.written_files.get(name, 0)
            return survivors.written_bytes.get(name, 0)

        free = self._space().free_inodes if request.counts_inodes else self._space().free_bytes
        missing = wanted_space(request, free) - free
        capacity = self._space().inodes if request.counts_inodes else self._space().size_bytes
        decision = decide_what_goes(
            request, missing, capacity, has_caches=False, ended=self._ended(request.keep), size_of=size_of
        )
        if decision.action is Action.MEASURE_TASKS:
            return RoomMade(tuple(discarded), needs_sizes=True)
        if decision.action is Action.KILL_TASK:
            return RoomMade(tuple(discarded), to_kill=decision.containers[0])

        self._remove(decision.containers, is_for_room=True)
        return RoomMade((*discarded, *decision.containers), has_freed=bool(decision.containers))

    def _ended(self, keep: Iterable[ContainerId]) -> list[ContainerId]:
        """Return the sandboxes that are not in use, oldest first."""
        ended_us = self._survivors.ended_us
        for _, name in self._survivors.files:
            if name not in ended_us and name not in self._survivors.containers:  # a power cut has ended it
                ended_us[name] = self._true_us()

        kept = set(keep)
        return sorted((name for name in ended_us if name not in kept), key=ended_us.__getitem__)

    def _remove(self, names: Sequence[ContainerId], is_for_room: bool) -> None:
        survivors = self._survivors
        space = self._space()
        is_full = 10 * space.free_bytes < space.size_bytes or 10 * space.free_inodes < space.inodes
        for name in names:
            survivors.losses.setdefault(name, LostFiles(self._true_us(), is_removed=True, was_disk_full=is_full))
            del survivors.ended_us[name]
            survivors.written_bytes.pop(name, None)
            survivors.written_files.pop(name, None)
            survivors.removals[name] = Removal(name, max(1, self._outlet.now_us() // 1_000_000), is_for_room)

        gone = set(names)
        for key in [key for key in survivors.files if key[1] in gone]:
            del survivors.files[key]
            survivors.kept_from.pop(key, None)

    def _true_us(self) -> int:
        return (self._survivors.true_us or self._outlet.now_us)()
