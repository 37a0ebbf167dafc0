"""The pipeline's table of containers, kept equal to the launcher's through its events, listings and recoveries."""

import os
import threading
import time
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.isolation.launcher.client import LauncherClient
from mesos_actor.isolation.launcher.output_note import has_note
from mesos_actor.isolation.launcher.sandbox_layout import TEMPORARY
from mesos_actor.isolation.output.files import STREAMS, is_empty
from mesos_actor.isolation.pipeline.exit_reports import (
    NOT_KNOWN,
    RECORD_LOST,
    ExitReporter,
    exit_of,
    reading_of,
    recovered_of,
    with_cause,
)
from mesos_actor.isolation.pipeline.isolator import Isolation, Limitation
from mesos_actor.isolation.pipeline.paths import LONG_NAME, directory_name, sandbox_of
from mesos_actor.isolation.pipeline.peaks import NO_READING, Peaks, Reading
from mesos_actor.isolation.pipeline.records import ExecContexts
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import ContainerId, OperationId
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ContainerStarted,
    FileData,
    ImageFacts,
    LaunchContainer,
    RecoverContainers,
)
from mesos_actor.protocol.ports import Outlet
from mesos_actor.runtime.system.threads import Threads

MAX_STUCK = 10_000
"""Maximum containers whose failed cleanup is retried. Further ones are found again at the agent's next start."""


class Cleaner:
    """Cleans up after ended containers, in order and on one thread. The containerizer's number of containers bounds the
    queue.
    """

    def __init__(self, isolation: Isolation, outlet: Outlet, repeat_us: int) -> None:
        self._isolation = isolation
        self._outlet = outlet
        self._repeat_us = repeat_us
        self._threads = Threads(1, "isolators")
        #: No duplicates: a second cleanup could destroy a new container that reuses the id.
        self._unclean: dict[ContainerId, None] = {}
        self._stuck: dict[ContainerId, None] = {}

    def add(self, container_id: ContainerId) -> None:
        """Queue a cleanup. Those queued in the same turn run as one batch."""
        if not self._isolation.concerns(container_id):
            return
        if not self._unclean:
            self._outlet.call_later(0, self._clean)
        self._unclean[container_id] = None

    def _clean(self) -> None:
        if self._threads.is_closed or not self._unclean:
            return
        unclean, self._unclean = self._unclean, {}
        self._threads.run(partial(self._work, list(unclean)), self._on_cleaned)

    def _work(self, names: list[ContainerId]) -> list[tuple[ContainerId, tuple[str, ...]]]:
        return [(name, lines) for name in names if (lines := self._isolation.cleanup(name))]

    def _on_cleaned(self, stuck: list[tuple[ContainerId, tuple[str, ...]]]) -> None:
        if stuck and not self._stuck:
            self._outlet.call_later(self._repeat_us, self._again)
        for container_id, lines in stuck:
            self._outlet.log("not_cleaned_up", level="warning", container=container_id, text="; ".join(lines))
            if any(line.startswith("root:") for line in lines):
                self._outlet.log("root_not_removed", level="warning", container=container_id)  # has a metric of its own
            if len(self._stuck) < MAX_STUCK:
                self._stuck[container_id] = None

    def _again(self) -> None:
        stuck, self._stuck = self._stuck, {}
        for container_id in stuck:
            self.add(container_id)

    def close(self) -> None:
        self._threads.close()


class Container(msgspec.Struct, eq=False):
    """The pipeline's state for one container. `exit` is set when it has ended, `pid` while it runs; neither: it is
    being prepared or launched.
    """

    launch: LaunchContainer | None
    recovery: int = 0
    """The number of RecoverContainers received before the launch. Those cannot make it an orphan."""
    pid: int = 0
    exit: ContainerExited | None = None
    preparing: threading.Event | None = None
    """While it waits for its account or is prepared on a thread: the event that cancels that."""
    limitation: Limitation | None = None
    """The limit that it was killed for."""
    asked: bool = False
    """A kill was requested explicitly, which takes precedence over an earlier limit violation."""
    orphan: bool = False
    """Killed because the agent did not claim it. Its exit is not reported."""
    processors: list[int] | None = None
    """The processors to which it is bound; empty if it is not. None: unknown, since an earlier agent launched it."""
    arrived_s: float = msgspec.field(default_factory=time.monotonic)


class ContainerTable:
    """The table of an agent's containers, with the client of their launcher, which works below `work_dir`. Reports
    starts and exits.
    """

    def __init__(self, work_dir: Path, isolation: Isolation, launcher_idle_s: float) -> None:
        self._work_dir = work_dir
        self._isolation = isolation
        self.client = LauncherClient(work_dir / "launcher", self._on_event, self._on_listed, launcher_idle_s)
        #: Containers by id, in order of launch or discovery. The pipeline adds at most MAX_CONTAINERS.
        self.containers: dict[ContainerId, Container] = {}
        #: Whether the launcher has listed its containers since we started.
        self.listed = False
        self._forgotten: list[str] = []
        self._recovered = False
        self._waiting: RecoverContainers | None = None
        self._recoveries = 0

    def start(self, outlet: Outlet, reporter: ExitReporter, cleaner: Cleaner, peaks: Peaks) -> None:
        """Find or start the launcher. Raises OSError when its directory cannot be used."""
        self._outlet = outlet
        self._reporter = reporter
        self._cleaner = cleaner
        self._peaks = peaks
        self.client.start(outlet)

    def flush(self, at_once: bool = False) -> None:
        """Send the waiting requests to the launcher."""
        if self._forgotten:
            self.client.forget(self._forgotten, may_wait=not at_once)
            self._forgotten = []
        self.client.flush_urgent()

    def is_live(self, container_id: ContainerId) -> bool:
        """Whether the container, or the sandbox of this name, may be in use. Thread-safe."""
        if not self.listed:
            return True
        container = self.containers.get(container_id)
        if container is None and len(container_id) > LONG_NAME:
            for known_id, known in list(self.containers.items()):
                if len(known_id) > LONG_NAME and directory_name("container_id", known_id) == container_id:
                    container = known
        return container is not None and container.exit is None

    def add(self, launch: LaunchContainer) -> None:
        """Track a container that is about to be prepared."""
        self.containers[launch.container_id] = Container(launch, self._recoveries, processors=[])

    def forget(self, container_id: ContainerId) -> None:
        """Remove and clean up a container that has exited. The next `flush` tells the launcher."""
        self._forgotten.append(container_id)
        del self.containers[container_id]
        self._peaks.forget(container_id)
        self._cleaner.add(container_id)

    def fail(self, container_id: ContainerId, reason: str, text: str, port: int = 0, wanted_bytes: int = 0) -> None:
        """Remove and clean up a container whose command never ran, and report that."""
        self.containers.pop(container_id, None)
        self._cleaner.add(container_id)
        self._reporter.report_failure(container_id, reason, text, port, wanted_bytes)

    def report_start(self, container_id: ContainerId, pid: int) -> None:
        """Tell the agent that the command of a known container runs."""
        self._reporter.send(ContainerStarted(container_id, pid, self._image_of(container_id)))

    def _image_of(self, container_id: ContainerId) -> ImageFacts | None:
        launch = self.containers[container_id].launch  # unknown after the agent's restart
        if launch is not None and launch.framework_id and not launch.command.image:
            return None
        try:
            return ExecContexts(self._work_dir).read(container_id).image
        except (MesosActorError, OSError) as error:
            self._outlet.log("image_facts_lost", level="warning", container=container_id, text=str(error))
            return None

    # -- events from the launcher -----------------------------------------------------------------------------------

    def _on_event(self, event: dict[str, Any]) -> None:
        container_id = ContainerId(event["id"])
        container = self.containers.get(container_id)
        kind = event["k"]
        if kind == "started":
            if container is None:
                self._outlet.log("orphan_killed", level="warning", container=container_id, pid=event["pid"])
                self.client.kill(container_id, 0)
            elif not container.orphan:
                container.pid = event["pid"]
                self._isolation.started(container_id, container.pid)
                self.report_start(container_id, container.pid)
        elif kind == "failed":
            if container is not None and container.orphan:
                del self.containers[container_id]
            elif container is not None:
                self.fail(container_id, event["reason"], event["text"])
        elif kind == "taken":
            size = event["size"]
            operation = OperationId(event["operation"])
            self._reporter.send(FileData(operation, size, size, error=event["text"], closed=event["closed"]))
        elif kind == "exited":
            if container is None:
                self._forget_soon(container_id)
                if event["text"] == NOT_KNOWN:
                    self._reporter.send(exit_of(event))
            else:
                self.ended(container, exit_of(event), reading_of(event))

    def ended(self, container: Container, exited: ContainerExited, reading: Reading = NO_READING) -> None:
        """Record and report an exit. An orphan is removed instead."""
        if container.orphan:
            del self.containers[exited.container_id]
            self._forget_soon(exited.container_id)
            return
        exited = self._with_cause(container, exited, reading)
        exited = self._with_empty_streams(container.launch, exited)
        container.exit = exited
        container.launch = None
        self._reporter.report_exit(exited)

    def _with_cause(self, container: Container, exited: ContainerExited, reading: Reading) -> ContainerExited:
        if exited.killed and not container.asked and container.limitation is not None:
            exited = replace(exited, killed=False)
        ending = self._isolation.ended(exited.container_id)
        exited = with_cause(exited, ending, container.limitation)
        return self._peaks.complete(exited, replace(reading, cgroup=ending.cgroup_peak))

    def _with_empty_streams(self, launch: LaunchContainer | None, exited: ContainerExited) -> ContainerExited:
        """Add to the exit which streams are empty. That saves `run` two requests for each silent task, and the agent a
        sync. A terminal's output may still be on its way.
        """
        if launch is None or launch.command.terminal or exited.statistics is None:
            return exited
        if not launch.framework_id:  # since the agent's restart, only its updated limits are known
            return exited

        sandbox = sandbox_of(self._work_dir, launch.framework_id, launch.container_id)
        empty_streams = tuple(name for name in STREAMS if is_empty(sandbox, name) and not has_note(sandbox, name))
        is_silent_success = exited.exit_status == 0 and len(empty_streams) == len(STREAMS)
        shares_files = bool(launch.volumes or launch.group_container)
        # Output that its owner will fetch is a result even if it is empty, and only the sandbox shows that it is.
        needs_sandbox = shares_files or bool(launch.command.results)
        has_left_nothing = is_silent_success and not needs_sandbox and _has_no_files(sandbox)
        statistics = replace(exited.statistics, empty_streams=empty_streams)
        return replace(exited, statistics=statistics, has_left_nothing=has_left_nothing)

    def exits(self) -> Iterable[ContainerExited]:
        """The exits that the agent has not forgotten yet."""
        return (c.exit for c in self.containers.values() if c.exit is not None and not c.orphan)

    def _forget_soon(self, container_id: ContainerId) -> None:
        if not self._forgotten:
            self._outlet.call_later(0, lambda: self.flush(at_once=True))
        self._forgotten.append(container_id)
        self._cleaner.add(container_id)

    def _on_listed(self, listing: list[dict[str, Any]]) -> None:
        """Reconcile with the complete container list of a newly connected launcher."""
        held = {entry["id"] for entry in listing}
        for container_id, container in list(self.containers.items()):
            if container.pid and container.exit is None and container_id not in held:
                text = "the launcher has no record of it; exit status cannot be known"
                self.ended(container, ContainerExited(container_id, text=text))
        for entry in listing:
            self._on_entry(ContainerId(entry["id"]), entry)
        self.listed = True
        if self._waiting is not None:
            waiting, self._waiting = self._waiting, None
            self._recover(waiting)

    def _on_entry(self, container_id: ContainerId, entry: dict[str, Any]) -> None:
        container = self.containers.get(container_id)
        if container is None and self._recovered:
            # The launcher missed our `forget`, or another client launched this container.
            container = self.containers[container_id] = Container(None, orphan=True)
            if not entry["ended"]:
                self.client.kill(container_id, 0)
        elif container is None:
            container = self.containers[container_id] = Container(None)
        elif not container.pid and container.exit is None and entry["pid"] and container.launch is not None:
            self.report_start(container_id, entry["pid"])
        container.pid = entry["pid"]
        if container.pid and not entry["ended"] and not container.orphan:
            self._isolation.started(container_id, container.pid)
        if entry["ended"] and container.exit is None:
            if container.launch is None and not container.orphan and not self._recovered:
                container.exit = self._with_cause(container, exit_of(entry), reading_of(entry))  # reported on request
            else:
                self.ended(container, exit_of(entry), reading_of(entry))

    # -- recovering -------------------------------------------------------------------------------------------------

    def on_recover(self, message: RecoverContainers) -> None:
        """Answer once the launcher has listed its containers, and kill those that the agent does not claim."""
        self._recoveries += 1
        if self.listed:
            self._recover(message)
        else:
            self._waiting = message

    def _recover(self, message: RecoverContainers) -> None:
        self._recovered = True
        self._reporter.hold_back(held_back=False)
        asked = set(message.container_ids)
        for container_id, container in list(self.containers.items()):
            judged = container.recovery < self._recoveries and not container.orphan
            if judged and container_id not in asked:
                self._make_orphan(container_id, container)
        self._peaks.keep_only(asked)
        found = []
        for container_id in message.container_ids:
            known = self.containers.get(container_id)
            if known is not None and (known.pid or known.exit is not None):
                recovered = recovered_of(container_id, known.pid, known.exit)
                found.append(replace(recovered, image=self._image_of(container_id)))
            elif known is None and self.client.damage:
                # The container may have run or still be running. Kill it, because it can no longer be supervised.
                self.client.kill(container_id, 0)
                text = f"{RECORD_LOST}: {self.client.damage}"
                found.append(recovered_of(container_id, 0, ContainerExited(container_id, text=text)))
        for left in self._isolation.recover(tuple(self.containers)):
            self._outlet.log("leftover_of_a_former_life", level="warning", container=left)
            self._cleaner.add(left)
        self._reporter.send(ContainersRecovered(tuple(found)))
        self._reporter.repeat_later()

    def _make_orphan(self, container_id: ContainerId, container: Container) -> None:
        container.orphan = True
        if container.exit is not None:
            self.ended(container, container.exit)
        elif container.preparing:
            container.preparing.set()
            del self.containers[container_id]
        else:
            self._outlet.log("orphan_killed", level="warning", container=container_id, pid=container.pid)
            self.client.kill(container_id, 0)


def _has_no_files(sandbox: str) -> bool:
    """Whether a sandbox is known to hold only the two streams and the task's /tmp."""
    try:
        with os.scandir(sandbox) as entries:
            return all(entry.name in STREAMS or entry.name in TEMPORARY.values() for entry in entries)
    except OSError:
        return False
