"""The core of the `containerizer` port: tracks the state of each container and drives the launcher.

`process` is this pipeline without isolators, `linux` (linux.py) with them. See preparation.py for the steps before a
launch and isolator.py for the isolators. The agent never forks: a launch is one mkdir and one message to the launcher,
and uses a thread only if its preparation may block. Exits are resent until ForgetContainer, because the agent may crash
before persisting them. When a command exits, the rest of its process tree is killed before the exit is reported.
launcher/supervision.py defines that tree, and launcher/launcher.py describes what survives a crash.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import asdict, replace

from mesos_actor.isolation.launcher.client import IDLE_S, LauncherClient
from mesos_actor.isolation.pipeline.answers import NEVER_RAN, NOT_KNOWN, RECORD_LOST, exit_of, recovered_of, with_cause
from mesos_actor.isolation.pipeline.cleanup import Cleaner
from mesos_actor.isolation.pipeline.exit_reports import EXIT_REPEAT_US, ExitReporter
from mesos_actor.isolation.pipeline.fetch import DEFAULT_SOURCES, Sources
from mesos_actor.isolation.pipeline.isolator import Contribution, Isolation, Isolator, IsolatorError, Limitation
from mesos_actor.isolation.pipeline.paths import LONG_NAME, directory_name, make_sandboxes
from mesos_actor.isolation.pipeline.preparation import NotPrepared, Preparation, Sandbox, queue_of
from mesos_actor.isolation.pipeline.threads import Threads
from mesos_actor.isolation.pipeline.usage import measure
from mesos_actor.protocol.fair_bounds import is_full_for
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ContainerStarted,
    ContainerUsage,
    FileData,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    MeasureContainers,
    RecoverContainers,
    UpdateContainer,
    WriteFile,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.ports import Outlet

MAX_CONTAINERS = 100_000
"""Maximum tracked containers. Further launches fail. (Equals AgentSettings.max_tasks.)"""

MAX_PREPARING = 1_000
"""Maximum containers being prepared on threads. Further launches fail."""

PREPARE_THREADS = 4
MAX_MEASUREMENTS_WAITING = 4
"""Maximum pending MeasureContainers requests. Further ones get an empty reply."""


NO_FRAMEWORK = FrameworkId("")
NO_COMMAND = Command(())


class _Container:
    """`exit` is set when it has ended, `pid` while it runs; neither: it is being prepared or launched."""

    __slots__ = ("asked", "exit", "launch", "limitation", "orphan", "pid", "preparing", "recovery")

    def __init__(self, launch: LaunchContainer | None, recovery: int = 0) -> None:
        self.launch = launch
        #: The number of RecoverContainers received before the launch. Those cannot make it an orphan.
        self.recovery = recovery
        self.pid = 0
        self.exit: ContainerExited | None = None
        #: While it is prepared on a thread, and not sent to the launcher yet: the event that cancels the preparation.
        self.preparing: threading.Event | None = None
        #: The limit that it was killed for.
        self.limitation: Limitation | None = None
        #: A kill was requested explicitly, which takes precedence over an earlier limit violation.
        self.asked = False
        #: Killed because the agent did not claim it. Its exit is not reported.
        self.orphan = False


class ProcessContainerizer:
    """Runs each container as a process tree in its own session. See protocol/ports.py for the port lifecycle.

    `executor_environment` returns the address and keys with which a custom executor connects to its agent. The
    launcher's directory is `<work_dir>/launcher`; two agents never share a work directory.
    """

    def __init__(
        self,
        work_dir: Path,
        executor_environment: Callable[[ContainerId], dict[str, str]] | None = None,
        launcher_idle_s: float = IDLE_S,
        exit_repeat_us: int = EXIT_REPEAT_US,
        isolators: Sequence[Isolator] = (),
        sources: Sources = DEFAULT_SOURCES,
    ) -> None:
        self._work_dir = work_dir.absolute()
        self._isolation = Isolation(isolators, self._work_dir)
        self._preparation = Preparation(self._work_dir, self._isolation, executor_environment, sources)
        self._exit_repeat_us = exit_repeat_us
        self._client = LauncherClient(self._work_dir / "launcher", self._on_event, self._on_listed, launcher_idle_s)
        #: Containers by id, in order of launch or discovery. At most MAX_CONTAINERS.
        self._containers: dict[ContainerId, _Container] = {}
        self._forgotten: list[str] = []
        #: Whether the launcher has listed its containers since we started.
        self._listed = False
        self._recovered = False
        self._waiting: RecoverContainers | None = None
        self._recoveries = 0
        self._preparing = 0
        self._measuring = 0
        self._closed = False

    # -- the port ---------------------------------------------------------------------------------------------------

    def start(self, outlet: Outlet) -> None:
        """Find or start the launcher. Raises OSError when the work directory cannot be used, MesosActorError when an
        isolator cannot work on this host."""
        self._outlet = outlet
        self._ends = ExitReporter(outlet, self._exits, self._exit_repeat_us)
        self._ends.hold_back(True)
        loop = asyncio.get_running_loop()
        self._threads = Threads(loop, PREPARE_THREADS, "containerizer", lambda: self._closed)
        self._cleaner = Cleaner(self._isolation, outlet, loop, self._exit_repeat_us, lambda: self._closed)
        make_sandboxes(self._work_dir)
        self._isolation.start(self)
        self._client.start(outlet)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        handler = self._ends.handler_of(sender, principal, message, self._HANDLERS)
        if handler is not None:
            handler(self, message)

    def on_flush(self, at_once: bool = False) -> None:
        if self._forgotten:
            self._client.forget(self._forgotten, may_wait=not at_once)
            self._forgotten = []
        self._client.flush_urgent()

    def close(self) -> None:
        """Disconnect from the launcher, which keeps running while it has running containers."""
        self.on_flush()
        self._closed = True
        self._ends.close()
        for container in self._containers.values():
            if container.preparing:
                container.preparing.set()
        self._threads.close()
        self._cleaner.close()
        self._isolation.close()
        self._client.close()

    @property
    def launcher_pid(self) -> int:
        """The launcher's process id; 0 while there is none."""
        return self._client.pid

    def is_live(self, container_id: ContainerId) -> bool:
        """Whether the sandbox may be in use: its container has not exited, or the state is not known yet. Thread-safe.
        Also accepts the sandbox's directory name, which is shortened for very long ids."""
        if not self._listed:
            return True
        container = self._containers.get(container_id)
        if container is None and len(container_id) > LONG_NAME:
            for known_id, known in list(self._containers.items()):
                if len(known_id) > LONG_NAME and directory_name("container_id", known_id) == container_id:
                    container = known
        return container is not None and container.exit is None

    # -- launching --------------------------------------------------------------------------------------------------

    def _on_launch(self, message: LaunchContainer) -> None:
        container_id, message = message.container_id, self._client.adapted(message)
        failed = self._ends.failed(container_id)
        known = self._containers.get(container_id)
        if failed is not None:
            self._ends.tell(failed)
        elif known is not None:
            known.launch = known.launch or message
            self._tell_what_is_known(container_id, known)
        elif len(self._containers) >= MAX_CONTAINERS:
            self._fail(container_id, "spawn", f"this agent holds {MAX_CONTAINERS} containers, its bound")
        else:
            self._containers[container_id] = _Container(message, self._recoveries)
            self._prepare(message)

    def _tell_what_is_known(self, container_id: ContainerId, container: _Container) -> None:
        if container.pid:
            self._ends.tell(ContainerStarted(container_id, container.pid))
        if container.exit is not None:
            self._ends.tell(container.exit)

    def _prepare(self, message: LaunchContainer) -> None:
        """Prepare and launch the container. Preparation runs on a thread if it may block."""
        try:
            sandbox = self._preparation.make_sandbox(message)
            if self._preparation.is_slow(message):
                self._prepare_slowly(message, sandbox)
            else:
                self._launch(message, sandbox, self._preparation.contribution(message, sandbox))
        except NotPrepared as error:
            self._fail(message.container_id, error.reason, error.text)

    def _launch(self, message: LaunchContainer, sandbox: Sandbox, added: Contribution) -> None:
        try:
            self._client.launch(message.container_id, self._preparation.fields(message, sandbox, added))
        except (NotPrepared, ValueError) as error:
            reason = error.reason if isinstance(error, NotPrepared) else "spawn"
            self._fail(message.container_id, reason, str(error))

    def _prepare_slowly(self, message: LaunchContainer, sandbox: Sandbox) -> None:
        owners = (one.launch.team for one in self._containers.values() if one.preparing and one.launch)
        if is_full_for(message.team, self._preparing, MAX_PREPARING, owners):
            raise NotPrepared("fetch", f"{self._preparing} containers wait for their files already")
        container = self._containers[message.container_id]
        container.preparing = cancelled = threading.Event()
        self._preparing += 1

        def work() -> Contribution | NotPrepared:
            try:
                return self._preparation.slowly(message, sandbox, cancelled)
            except NotPrepared as error:
                return error

        self._threads.run(work, lambda done: self._on_prepared(message, sandbox, container, done), queue_of(message))

    def _on_prepared(
        self, message: LaunchContainer, sandbox: Sandbox, container: _Container, done: Contribution | NotPrepared
    ) -> None:
        self._preparing -= 1
        container.preparing = None
        container_id = message.container_id
        if self._containers.get(container_id) is not container or container.exit is not None:
            self._cleaner.add(container_id)  # killed or forgotten meanwhile
        elif isinstance(done, NotPrepared):
            self._fail(container_id, done.reason, done.text)
        else:
            self._launch(container.launch or message, sandbox, done)
            if container.launch is not None and container.launch != message:
                self._apply_update(message, container.launch)  # its limits were changed while it was prepared

    def _fail(self, container_id: ContainerId, reason: str, text: str) -> None:
        self._containers.pop(container_id, None)
        self._cleaner.add(container_id)
        self._ends.tell_failed(container_id, reason, text)

    # -- killing and forgetting -------------------------------------------------------------------------------------

    def _on_kill(self, message: KillContainer) -> None:
        container = self._containers.get(message.container_id)
        if container is not None and container.exit is None:
            if not message.limitation:
                container.asked = True
            elif container.limitation is None:
                container.limitation = Limitation(message.limitation, message.text)
        if container is None:
            failed = self._ends.failed(message.container_id)
            if failed is not None:
                self._ends.tell(failed)
            elif self._listed:
                self._ends.tell(ContainerExited(message.container_id, killed=True, text=NOT_KNOWN))
            else:
                self._client.kill(message.container_id, message.grace_ms)
        elif container.exit is not None:
            self._ends.tell(container.exit)
        elif container.preparing:
            container.preparing.set()
            self._ended(container, ContainerExited(message.container_id, killed=True, text=NEVER_RAN))
        else:
            self._client.kill(message.container_id, max(0, message.grace_ms))
            self._isolation.killing(message.container_id, max(0, message.grace_ms))

    def _on_forget(self, message: ForgetContainer) -> None:
        self._ends.forget(message.container_id)
        container = self._containers.get(message.container_id)
        if container is None:
            return
        if container.exit is None:
            self._outlet.log("forget_of_a_running_container", level="warning", container=message.container_id)
            return
        del self._containers[message.container_id]
        self._forgotten.append(message.container_id)
        self._cleaner.add(message.container_id)

    def _on_write(self, message: WriteFile) -> None:
        """Forward standard input data to the launcher, which sends the reply."""
        container = self._containers.get(message.container_id)
        if container is None or container.exit is not None:
            text = "" if container is not None else NOT_KNOWN
            self._ends.tell(FileData(message.operation_id, message.offset_bytes, 0, error=text, closed=True))
        else:
            self._client.feed(
                message.container_id, message.operation_id, message.offset_bytes, message.data, message.end
            )

    # -- limits, and what isolators ask for -------------------------------------------------------------------------

    def _on_update(self, message: UpdateContainer) -> None:
        container = self._containers.get(message.container_id)
        if container is None or container.exit is not None or container.orphan:
            return
        # The launch is unknown after an agent restart, but isolators need only its resources and limits.
        before = container.launch or LaunchContainer(message.container_id, NO_FRAMEWORK, NO_COMMAND, message.resources)
        now = replace(before, **asdict(message))
        if container.preparing or (now != container.launch and self._apply_update(before, now)):
            container.launch = now

    def _apply_update(self, before: LaunchContainer, now: LaunchContainer) -> bool:
        try:
            self._isolation.update(before, now)
        except IsolatorError as error:
            self._outlet.log("update_refused", level="warning", container=now.container_id, text=error.text)
            self.limit(now.container_id, Limitation("update", error.text))
            return False
        return True

    def limit(self, container_id: ContainerId, limitation: Limitation) -> None:
        """For isolators: kill a container that exceeded a limit, and report that as the cause of its exit."""
        container = self._containers.get(container_id)
        if container is not None and container.exit is None and container.limitation is None:
            container.limitation = limitation
            self._client.kill(container_id, 0)

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        """For isolators: one structured log line."""
        self._outlet.log(event, level, **fields)

    # -- events from the launcher -----------------------------------------------------------------------------------

    def _on_event(self, event: dict[str, Any]) -> None:
        container_id = ContainerId(event["id"])
        container = self._containers.get(container_id)
        kind = event["k"]
        if kind == "started":
            if container is None:
                self._outlet.log("orphan_killed", level="warning", container=container_id, pid=event["pid"])
                self._client.kill(container_id, 0)
            elif not container.orphan:
                container.pid = event["pid"]
                self._isolation.started(container_id, container.pid)
                self._ends.tell(ContainerStarted(container_id, container.pid))
        elif kind == "failed":
            if container is not None and container.orphan:
                del self._containers[container_id]
            elif container is not None:
                self._fail(container_id, event["reason"], event["text"])
        elif kind == "taken":
            size, operation = event["size"], OperationId(event["operation"])
            self._ends.tell(FileData(operation, size, size, error=event["text"], closed=event["closed"]))
        elif kind == "exited":
            if container is None:
                self._forget_soon(container_id)
                if event["text"] == NOT_KNOWN:
                    self._ends.tell(exit_of(event))
            else:
                self._ended(container, exit_of(event))

    def _ended(self, container: _Container, exited: ContainerExited) -> None:
        if container.orphan:
            del self._containers[exited.container_id]
            self._forget_soon(exited.container_id)
            return
        exited = self._with_cause(container, exited)
        container.exit = exited
        container.launch = None
        self._ends.tell_end(exited)

    def _with_cause(self, container: _Container, exited: ContainerExited) -> ContainerExited:
        if exited.killed and not container.asked and container.limitation is not None:
            exited = replace(exited, killed=False)
        return with_cause(exited, self._isolation.ended(exited.container_id), container.limitation)

    def _exits(self) -> Iterable[ContainerExited]:
        return (c.exit for c in self._containers.values() if c.exit is not None and not c.orphan)

    def _forget_soon(self, container_id: ContainerId) -> None:
        if not self._forgotten:
            self._outlet.call_later(0, lambda: self.on_flush(at_once=True))
        self._forgotten.append(container_id)
        self._cleaner.add(container_id)

    def _on_listed(self, listing: list[dict[str, Any]]) -> None:
        """Reconcile with the complete container list of a newly connected launcher."""
        held = {entry["id"] for entry in listing}
        for container_id, container in list(self._containers.items()):
            if container.pid and container.exit is None and container_id not in held:
                text = "the launcher has no record of it; exit status cannot be known"
                self._ended(container, ContainerExited(container_id, text=text))
        for entry in listing:
            self._on_entry(ContainerId(entry["id"]), entry)
        self._listed = True
        if self._waiting is not None:
            waiting, self._waiting = self._waiting, None
            self._recover(waiting)

    def _on_entry(self, container_id: ContainerId, entry: dict[str, Any]) -> None:
        container = self._containers.get(container_id)
        if container is None and self._recovered:
            # The launcher missed our `forget`, or another client launched this container.
            container = _Container(None)
            container.orphan = True
            self._containers[container_id] = container
            if not entry["ended"]:
                self._client.kill(container_id, 0)
        elif container is None:
            container = self._containers[container_id] = _Container(None)
        elif not container.pid and container.exit is None and entry["pid"] and container.launch is not None:
            self._ends.tell(ContainerStarted(container_id, entry["pid"]))
        container.pid = entry["pid"]
        if container.pid and not entry["ended"] and not container.orphan:
            self._isolation.started(container_id, container.pid)
        if entry["ended"] and container.exit is None:
            if container.launch is None and not container.orphan and not self._recovered:
                container.exit = self._with_cause(container, exit_of(entry))  # reported on request
            else:
                self._ended(container, exit_of(entry))

    # -- recovering and measuring -----------------------------------------------------------------------------------

    def _on_recover(self, message: RecoverContainers) -> None:
        self._recoveries += 1
        if self._listed:
            self._recover(message)
        else:
            self._waiting = message

    def _recover(self, message: RecoverContainers) -> None:
        self._recovered = True
        self._ends.hold_back(False)
        asked = set(message.container_ids)
        for container_id, container in list(self._containers.items()):
            judged = container.recovery < self._recoveries and not container.orphan
            if judged and container_id not in asked:
                self._make_orphan(container_id, container)
        found = []
        for container_id in message.container_ids:
            known = self._containers.get(container_id)
            if known is not None and (known.pid or known.exit is not None):
                found.append(recovered_of(container_id, known.pid, known.exit))
            elif known is None and self._client.damage:
                # The container may have run or still be running. Kill it, because it can no longer be supervised.
                self._client.kill(container_id, 0)
                text = f"{RECORD_LOST}: {self._client.damage}"
                found.append(recovered_of(container_id, 0, ContainerExited(container_id, text=text)))
        for left in self._isolation.recover(tuple(self._containers)):
            self._outlet.log("leftover_of_a_former_life", level="warning", container=left)
            self._cleaner.add(left)
        self._ends.tell(ContainersRecovered(tuple(found)))
        self._ends.repeat_later()

    def _make_orphan(self, container_id: ContainerId, container: _Container) -> None:
        container.orphan = True
        if container.exit is not None:
            self._ended(container, container.exit)
        elif container.preparing:
            container.preparing.set()
            del self._containers[container_id]
        else:
            self._outlet.log("orphan_killed", level="warning", container=container_id, pid=container.pid)
            self._client.kill(container_id, 0)

    def _on_measure(self, message: MeasureContainers) -> None:
        if self._measuring >= MAX_MEASUREMENTS_WAITING:
            self._ends.tell(ContainerUsage((), message.operation_id))
            return
        pids = {
            container_id: container.pid
            for container_id in message.container_ids
            if (container := self._containers.get(container_id)) is not None and container.exit is None
        }
        now_us = self._outlet.now_us()
        self._measuring += 1

        def work() -> ContainerUsage:
            try:
                usages = tuple(self._isolation.usage(usage) for usage in measure(pids, now_us))
            except OSError:
                usages = ()  # the measurement failed; the next one may succeed
            return ContainerUsage(usages, message.operation_id)

        self._threads.run(work, self._on_measured)

    def _on_measured(self, usage: ContainerUsage) -> None:
        self._measuring -= 1
        self._ends.tell(usage)

    _HANDLERS: dict[type[Message], Callable[[Any, Any], None]] = {
        LaunchContainer: _on_launch,
        UpdateContainer: _on_update,
        KillContainer: _on_kill,
        ForgetContainer: _on_forget,
        RecoverContainers: _on_recover,
        MeasureContainers: _on_measure,
        WriteFile: _on_write,
    }
