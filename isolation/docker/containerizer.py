"""The `containerizer` port for Docker Engine. Handles the same messages as pipeline/pipeline.py.

The engine holds the persistent state: each container is labelled with its id and its agent's key. A restarted agent
finds its running and exited containers by these labels, and removes orphans. Exits are resent until ForgetContainer,
which removes the container from the engine. While the engine is away, saved_states.py stands in for its list.

As with `docker stop`, TERM goes only to process 1. Without a handler, that process ignores it and gets KILL after the
grace period.
"""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.isolation.docker.container_thread import VANISHED_TRIES, ContainerThread, WatchOptions
from mesos_actor.isolation.docker.engine import Engine, EngineError, ignoring, open_engine
from mesos_actor.isolation.docker.processes import kill_container
from mesos_actor.isolation.docker.relay import RELAYS_DIRECTORY, remove_other_reports
from mesos_actor.isolation.docker.saved_states import load_states, save_all_states
from mesos_actor.isolation.docker.spec import (
    CONTAINER_LABEL,
    FRAMEWORK_LABEL,
    EngineState,
    agent_key,
    engine_name,
    engine_update,
)
from mesos_actor.isolation.host_paths.slow_starts import SlowStarts
from mesos_actor.isolation.images.errors import FULL_ERRNOS, ImageDenied, ImageError
from mesos_actor.isolation.images.logins import login_of
from mesos_actor.isolation.images.registry import RegistryOptions, look_up_image
from mesos_actor.isolation.pipeline.command import CommandError
from mesos_actor.isolation.pipeline.digests import answer_lookup
from mesos_actor.isolation.pipeline.exit_reports import EXIT_REPEAT_US, NEVER_RAN, NOT_KNOWN, ExitReporter, recovered_of
from mesos_actor.isolation.pipeline.fetch import DEFAULT_SOURCES, Sources
from mesos_actor.isolation.pipeline.isolator import IsolatorError
from mesos_actor.isolation.pipeline.leases import Leases
from mesos_actor.isolation.pipeline.paths import make_sandbox, make_sandboxes, sandbox_of
from mesos_actor.isolation.pipeline.peaks import Peaks
from mesos_actor.isolation.pipeline.ports import find_taken_port
from mesos_actor.isolation.pipeline.usage import Measurements, ProcessTrees
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ContainerStarted,
    FileData,
    FindDigest,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    MeasureContainers,
    RecoverContainers,
    RenewLease,
    ReportCondition,
    UpdateContainer,
    WriteFile,
)
from mesos_actor.protocol.messages.health import ENGINE
from mesos_actor.protocol.ports import Outlet, TimerHandle
from mesos_actor.protocol.validation.image_reference import ImageSummary
from mesos_actor.protocol.validation.network import port_taken_text
from mesos_actor.protocol.validation.team_limits import default_pids
from mesos_actor.runtime.system.threads import Threads

CALL_THREADS = 8
"""The number of threads for calls to Docker Engine."""
PAUSES_PER_PING = 5
"""The interval between pings of an engine that answers, in retry delays."""


class EngineCalls:
    """The thread pool for calls to Docker Engine; create it on the loop. `refused` is called on the loop for permanent
    errors.
    """

    def __init__(self, open_engine: Callable[[], Engine], pause_s: float, refused: Callable[[str, str], None]) -> None:
        self._open = open_engine
        self._pause_s = pause_s
        self._refused = refused
        self._loop = asyncio.get_running_loop()
        self.closed = threading.Event()
        self.threads = Threads(CALL_THREADS, "docker-call", self._loop)

    def close(self) -> None:
        """Shut down without waiting. Connections are closed when the calls in progress finish."""
        self.closed.set()
        self.threads.close()

    def on_loop(self, call: Callable[[], None]) -> None:
        """Schedule `call` on the loop from any thread. Does nothing after `close`."""
        if not (self.closed.is_set() or self.threads.on_loop(call)):
            self.closed.set()

    def later(self, what: str, call: Callable[[Engine], None]) -> None:
        """Run `call` on a thread, and again while the engine is unreachable. Between tries it holds no thread."""

        def retry() -> None:
            self._loop.call_later(self._pause_s, self.later, what, call)

        def work() -> None:
            try:
                with closing(self._open()) as engine:
                    call(engine)
            except EngineError as error:
                self.on_loop(retry if error.kind == "away" else partial(self._refused, what, str(error)))

        if not self.closed.is_set():
            self.threads.run(work)


MAX_PULLS = 4
"""The most images that are pulled at the same time; the others wait."""
MAX_CONTAINERS = 1_000
"""Maximum tracked containers, with a thread and a relay each. Further launches fail."""
MAX_WAITING = 10_000
"""Maximum messages queued until the engine has listed its containers. Then launches fail and others are dropped."""


class _Container(msgspec.Struct, eq=False):
    """One tracked Docker container. `exit` is set when it has ended, `state` once it was started; neither: it is being
    prepared.
    """

    recovery: int
    """The number of RecoverContainers received before the launch. Those cannot make it an orphan."""
    watch: ContainerThread | None = None
    state: EngineState | None = None
    exit: ContainerExited | None = None
    killed: bool = False
    limited: KillContainer | None = None
    """The kill request issued because the container exceeded a limit."""
    deadline_us: int = 0
    timer: TimerHandle | None = None
    update: dict[str, Any] | None = None
    """Limits received during preparation."""
    orphan: bool = False
    """The agent did not claim the container, so its exit is not reported."""

    @property
    def pid(self) -> int:
        return self.state.pid if self.state else 0


class _Found(msgspec.Struct, frozen=True):
    """A container of an earlier agent. `sandbox` is empty if its labels are not valid."""

    state: EngineState
    sandbox: str
    exit: ContainerExited | None


def _container_id_of(state: EngineState) -> ContainerId:
    return ContainerId(state.labels.get(CONTAINER_LABEL, state.engine_id))


class DockerContainerizer:
    """The containerizer that runs containers in Docker Engine. See protocol/ports.py for the port lifecycle.

    `volume_roots`: host directories that tasks may use as volumes. `pids_limit`: the default process limit; 0: none.
    `engine` is for tests; otherwise DOCKER_HOST selects the engine.
    """

    def __init__(
        self,
        work_dir: Path,
        executor_environment: Callable[[ContainerId], dict[str, str]] | None = None,
        volume_roots: tuple[str, ...] = (),
        engine: Callable[[], Engine] | None = None,
        exit_repeat_us: int = EXIT_REPEAT_US,
        pause_s: float = 1.0,
        pids_limit: int = 0,
        sources: Sources = DEFAULT_SOURCES,
        auth_file: Path | None = None,
        registries: RegistryOptions | None = None,
    ) -> None:
        self._registries = registries or RegistryOptions()
        self._work_dir = work_dir.absolute()
        self._executor_environment = executor_environment
        self._open = engine or open_engine
        self._exit_repeat_us = exit_repeat_us
        self._key = agent_key(str(self._work_dir))
        roots = tuple(os.path.realpath(root) for root in volume_roots)
        self._options = WatchOptions(self._key, self._work_dir, roots, pids_limit, pause_s, sources, auth_file)
        self._containers: dict[ContainerId, _Container] = {}
        #: This agent's containers found in the engine at startup and not claimed yet.
        self._found: dict[ContainerId, _Found] = {}
        self._recoveries = 0
        self._listed = False
        self._away = ""
        self._waiting: list[Message] = []
        self._leases = Leases()
        self._pulls = threading.Semaphore(MAX_PULLS)

    # -- the port ---------------------------------------------------------------------------------------------------

    def start(self, outlet: Outlet) -> None:
        """List the engine's containers, and begin to check the engine. While it is away, launches are dropped."""
        self._outlet = outlet
        self._reporter = ExitReporter(outlet, self._exits, self._exit_repeat_us)
        self._slow_starts = SlowStarts("docker", outlet, self._starting_launch)
        make_sandboxes(self._work_dir)
        self._calls = EngineCalls(self._open, self._options.pause_s, self._on_refused)
        self._peaks = Peaks(self._work_dir / "docker_peaks", outlet.log)
        self._measurements = Measurements(self._calls.threads, self._reporter.send, self._peaks, ProcessTrees().measure)
        (self._work_dir / RELAYS_DIRECTORY).mkdir(mode=0o700, exist_ok=True)
        threading.Thread(target=self._check_engine, name="docker-check", daemon=True).start()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if self._reporter.handler_of(sender, principal, message, self._HANDLERS) is not None:
            self._dispatch(message)

    def _dispatch(self, message: Message) -> None:
        if self._listed or isinstance(message, RenewLease):
            self._HANDLERS[type(message)](self, message)
        elif isinstance(message, LaunchContainer) and (self._away or len(self._waiting) >= MAX_WAITING):
            self._fail(message.container_id, "host", self._away or f"{MAX_WAITING} messages wait for the engine")
        elif len(self._waiting) < MAX_WAITING:
            self._waiting.append(message)
        else:
            self._outlet.log("engine_queue_full", level="error", kind=type(message).__name__)

    def on_flush(self) -> None:
        """Does nothing: no message is buffered."""

    def close(self) -> None:
        """Disconnect from the engine. The containers keep running."""
        self._calls.close()
        self._slow_starts.close()
        self._reporter.close()
        for container in self._containers.values():
            if container.watch is not None:
                container.watch.closed.set()

    def is_live(self, container_id: ContainerId) -> bool:
        """Whether the container's sandbox may be in use. Thread-safe."""
        container = self._containers.get(container_id)
        return not self._listed or (container is not None and container.exit is None)

    # -- the engine -----------------------------------------------------------------------------------------------

    def _check_engine(self) -> None:
        """Ping the engine periodically, and list its containers once. Runs on its own thread."""
        has_listed = False
        has_loaded = False
        load_at_s = time.monotonic() + VANISHED_TRIES * self._options.pause_s
        while not self._calls.closed.is_set():
            problem = ""
            try:
                with closing(self._open()) as engine:
                    engine.ping()
                    if not has_listed:
                        self._list(engine, has_loaded)
                        has_listed = True
            except (EngineError, OSError) as error:
                problem = f"Docker Engine: {error}"
            self._calls.on_loop(partial(self._on_checked, problem))
            if not (has_listed or has_loaded) and time.monotonic() >= load_at_s:
                with suppress(OSError):  # the next round tries again
                    has_loaded = self._load_saved()
            self._calls.closed.wait(self._options.pause_s * (1 if problem else PAUSES_PER_PING))

    def _on_checked(self, problem: str) -> None:
        if problem or self._away:  # repeated, because an agent's actor that restarts forgets its conditions
            self._away = problem
            self._reporter.send(ReportCondition(ENGINE, problem))
            self._dispatch_waiting()

    def _on_refused(self, what: str, text: str) -> None:
        self._outlet.log("engine_refused", level="warning", what=what, text=text)

    def _list(self, engine: Engine, has_loaded: bool) -> None:
        """Find this agent's containers. `has_loaded`: the saved ones are known already. Runs on a thread."""
        states = {}
        for engine_id in engine.listed(self._key):
            with ignoring("missing"):
                state = engine.inspect(engine_id)
                states[_container_id_of(state)] = state
        if has_loaded:
            self._calls.on_loop(partial(self._remove_unknown, states))
            return

        found = {container_id: self._examine(container_id, state) for container_id, state in states.items()}
        by_name = {engine_name(self._key, container_id): state for container_id, state in states.items()}
        remove_other_reports(self._work_dir, by_name)
        save_all_states(self._work_dir, by_name)
        self._calls.on_loop(partial(self._on_listed, found))

    def _load_saved(self) -> bool:
        """Find this agent's containers without the engine, and return whether that was possible. Runs on a thread."""
        saved_states = load_states(self._work_dir)
        if saved_states is None:
            return False

        found = {}
        for saved in saved_states:
            container_id = _container_id_of(saved.state)
            exited = self._idle_thread(container_id).find_exit_without_engine(saved)
            found[container_id] = _Found(saved.state, self._sandbox_of(saved.state), exited)
        self._calls.on_loop(partial(self._on_listed, found))
        return True

    def _remove_unknown(self, states: dict[ContainerId, EngineState]) -> None:
        for container_id, state in states.items():
            if container_id not in self._containers and container_id not in self._found:
                self._adopt(container_id, _Found(state, "", None), is_asked_for=False)

    def _sandbox_of(self, state: EngineState) -> str:
        framework_id = FrameworkId(state.labels.get(FRAMEWORK_LABEL, ""))
        with suppress(InvalidInput):  # not ours, whatever its labels say
            return sandbox_of(self._work_dir, framework_id, _container_id_of(state))
        return ""

    def _examine(self, container_id: ContainerId, state: EngineState) -> _Found:
        sandbox = self._sandbox_of(state)
        exited = None
        if sandbox and state.has_ended:
            exited = self._idle_thread(container_id, sandbox).wait_for_exit(state)
        return _Found(state, sandbox, exited)

    def _idle_thread(self, container_id: ContainerId, sandbox: str = "") -> ContainerThread:
        """A ContainerThread that is never begun, for a single step on the caller's thread."""
        return ContainerThread(self._open, self._options, container_id, sandbox, lambda *_: None, self._pulls, None, {})

    def _remove(self, container_id: ContainerId, engine: Engine) -> None:
        engine.remove(engine_name(self._key, container_id))
        self._idle_thread(container_id).relay.remove()

    def _on_listed(self, found: dict[ContainerId, _Found]) -> None:
        self._found = found
        self._listed = True
        self._dispatch_waiting()

    def _dispatch_waiting(self) -> None:
        waiting, self._waiting = self._waiting, []
        for message in waiting:
            self._dispatch(message)

    # -- launching --------------------------------------------------------------------------------------------------

    def _on_launch(self, message: LaunchContainer) -> None:
        self._leases.note(message.lease)
        container_id = message.container_id
        failed = self._reporter.failed(container_id)
        known = self._containers.get(container_id)
        if failed is not None:
            self._reporter.send(failed)
        elif known is not None:
            if known.state is not None:
                self._reporter.send(ContainerStarted(container_id, known.state.pid))
            if known.exit is not None:
                self._reporter.send(known.exit)
        elif len(self._containers) >= MAX_CONTAINERS:
            self._fail(
                container_id, "spawn", f"this agent holds {len(self._containers)} Docker containers, which is its limit"
            )
        elif port := find_taken_port(message.command.ports):
            self._fail(container_id, "port", port_taken_text(port), port)
        else:
            self._launch(message)

    def _launch(self, message: LaunchContainer) -> None:
        container_id = message.container_id
        try:
            sandbox = sandbox_of(self._work_dir, message.framework_id, container_id)
            make_sandbox(sandbox)
        except InvalidInput as error:
            self._fail(container_id, "sandbox", str(error))
            return
        except OSError as error:
            reason = "full" if error.errno in FULL_ERRNOS else "sandbox"
            self._fail(container_id, reason, f"cannot make the sandbox: {error.strerror}: {error.filename}")
            return
        self._found.pop(container_id, None)
        self._slow_starts.add(container_id)
        self._begin(container_id, sandbox, message)

    def _start_error(self, launch: LaunchContainer) -> str | None:
        return self._leases.start_error(launch, self._outlet.now_us())

    def _starting_launch(self, container_id: ContainerId) -> LaunchContainer | None:
        container = self._containers.get(container_id)
        if container is None or container.watch is None or container.state or container.exit:
            return None
        return container.watch.launch

    def _begin(
        self,
        container_id: ContainerId,
        sandbox: str,
        launch: LaunchContainer | None,
        recovered: EngineState | None = None,
    ) -> _Container:
        container = _Container(self._recoveries)
        extra = {}
        if launch is not None and launch.executor and self._executor_environment is not None:
            extra = self._executor_environment(container_id)

        def tell(kind: str, what: Any) -> None:
            self._calls.on_loop(lambda: self._on_watch(container_id, container, kind, what))

        container.watch = ContainerThread(
            self._open, self._options, container_id, sandbox, tell, self._pulls, launch, extra, self._start_error
        )
        self._containers[container_id] = container
        container.watch.begin(recovered)
        return container

    def _fail(self, container_id: ContainerId, reason: str, text: str, port: int = 0) -> None:
        self._containers.pop(container_id, None)
        self._reporter.report_failure(container_id, reason, text, port)

    # -- events from container threads ------------------------------------------------------------------------------

    def _on_watch(self, container_id: ContainerId, container: _Container, kind: str, what: Any) -> None:
        if kind == "log":
            self._outlet.log("log_not_kept", level="warning", container=container_id, text=what)
        if self._containers.get(container_id) is not container or container.exit is not None or container.orphan:
            if kind == "started":  # killed while it was being prepared
                self._calls.later("remove", partial(self._remove, container_id))
            return
        if kind == "started":
            first = container.state is None
            container.state = what
            if first:
                self._reporter.send(ContainerStarted(container_id, what.pid))
            limits, container.update = container.update, None
            if limits is not None:
                self._calls.later(f"limits for {container_id}", lambda engine: engine.update(what.engine_id, limits))
            if container.killed:
                self._signal(container_id, container)
        elif kind == "failed" and what.reason != "cancelled":
            assert isinstance(what, IsolatorError)
            if what.reason == "host":  # first, so that the task is not sent here again
                self._on_checked(str(what))
            # The engine may have created it before the connection was lost.
            self._calls.later("remove", partial(self._remove, container_id))
            self._fail(container_id, what.reason, str(what))
        elif kind == "ended":
            self._ended(container, replace(what, killed=what.killed or container.killed))

    def _ended(self, container: _Container, exited: ContainerExited) -> None:
        if container.timer is not None:
            container.timer.cancel()
        if container.limited is not None:
            texts = (exited.text, container.limited.text)
            text = "; ".join(text for text in texts if text)
            exited = replace(exited, killed=False, text=text, limitation=container.limited.limitation)
        exited = self._peaks.complete(exited)
        container.exit = exited
        self._reporter.report_exit(exited)

    def _exits(self) -> Iterable[ContainerExited]:
        return (container.exit for container in self._containers.values() if container.exit and not container.orphan)

    def _on_update(self, message: UpdateContainer) -> None:
        """Update the limits of a running container. Logs the error if the engine rejects them."""
        container = self._containers.get(message.container_id)
        if container is None or container.exit is not None or container.orphan:
            return
        try:
            pids = default_pids(message.resources, message.team_name, self._options.pids_limit)
            limits = engine_update(message.resources, message.limits, pids)
        except CommandError as error:
            self._outlet.log("update_refused", level="warning", container=message.container_id, text=str(error))
            return
        if container.state is None:
            container.update = limits  # it is being prepared
            return
        engine_id = container.state.engine_id
        self._calls.later(f"limits for {message.container_id}", lambda engine: engine.update(engine_id, limits))

    # -- killing and forgetting -------------------------------------------------------------------------------------

    def _on_kill(self, message: KillContainer) -> None:
        container_id = message.container_id
        container = self._containers.get(container_id)
        if container is None:
            failed = self._reporter.failed(container_id)
            self._reporter.send(failed or ContainerExited(container_id, killed=True, text=NOT_KNOWN))
            return
        if container.exit is not None:
            self._reporter.send(container.exit)
            return
        if not message.limitation:
            container.limited = None  # an explicit kill takes precedence over an earlier limit violation
        elif not container.killed:
            container.limited = message
        if container.state is None and container.watch is not None and not container.watch.cancelled.is_set():
            container.watch.cancelled.set()
            container.killed = True
            self._ended(container, ContainerExited(container_id, killed=True, text=NEVER_RAN))
        else:
            self._kill(container_id, container, max(0, message.grace_ms) * 1_000)

    def _kill(self, container_id: ContainerId, container: _Container, grace_us: int) -> None:
        """Send TERM now, and KILL at the earliest requested deadline."""
        deadline_us = self._outlet.now_us() + grace_us
        if container.killed and container.deadline_us <= deadline_us:
            return
        first = not container.killed
        container.killed = True
        container.deadline_us = deadline_us
        if container.watch is not None:
            container.watch.relay.mark_killed()
        if first and grace_us:
            self._signal(container_id, container)
        if container.timer is not None:
            container.timer.cancel()
        container.timer = self._outlet.call_later(grace_us, lambda: self._signal(container_id, container))

    def _signal(self, container_id: ContainerId, container: _Container) -> None:
        """Send KILL if the deadline has passed, else the image's stop signal."""
        if container.exit is not None or container.state is None or self._calls.closed.is_set():
            return
        is_time = self._outlet.now_us() >= container.deadline_us
        signal = "SIGKILL" if is_time else container.state.stop_signal or "SIGTERM"
        state = container.state

        def send(engine: Engine) -> None:
            try:
                engine.kill(state.engine_id, signal)
            except EngineError:
                if is_time:  # a container can outlive its engine
                    kill_container(state.pid, state.engine_id)
                raise

        self._calls.later(f"{signal} for {container_id}", send)

    def _on_forget(self, message: ForgetContainer) -> None:
        self._reporter.forget(message.container_id)
        container = self._containers.get(message.container_id)
        if container is None:
            return
        if container.exit is None:
            self._outlet.log("forget_of_a_running_container", level="warning", container=message.container_id)
            return
        del self._containers[message.container_id]
        self._peaks.forget(message.container_id)
        self._calls.later("remove", partial(self._remove, message.container_id))

    # -- recovering and measuring -----------------------------------------------------------------------------------

    def _on_recover(self, message: RecoverContainers) -> None:
        """Recover the requested containers among those found at startup, and remove the rest."""
        self._recoveries += 1
        asked = set(message.container_ids)
        self._peaks.keep_only(asked)
        held, self._found = self._found, {}
        for container_id, earlier in held.items():
            if container_id not in self._containers:
                self._adopt(container_id, earlier, container_id in asked)
        for container_id, container in list(self._containers.items()):
            if container.recovery < self._recoveries and container_id not in asked and not container.orphan:
                self._make_orphan(container_id, container)
        found = []
        for container_id in message.container_ids:
            known = self._containers.get(container_id)
            if known is not None and not known.orphan and (known.state is not None or known.exit is not None):
                found.append(recovered_of(container_id, known.pid, known.exit))
        self._reporter.send(ContainersRecovered(tuple(found)))
        self._reporter.repeat_later()

    def _adopt(self, container_id: ContainerId, found: _Found, is_asked_for: bool) -> None:
        is_wanted = is_asked_for and found.state.has_started and bool(found.sandbox)
        if is_wanted and found.exit is None:
            container = self._begin(container_id, found.sandbox, None, found.state)
        else:
            container = self._containers[container_id] = _Container(self._recoveries)
        container.state = found.state
        if not is_wanted:
            self._make_orphan(container_id, container)
        elif found.exit is not None:
            container.exit = self._peaks.complete(found.exit)

    def _make_orphan(self, container_id: ContainerId, container: _Container) -> None:
        """Remove the container from the engine. Until that completes, it stays tracked and its sandbox is in use."""
        container.orphan = True
        if container.watch is not None:
            container.watch.cancelled.set()
            container.watch.closed.set()
        engine_id = container.state.engine_id if container.state else engine_name(self._key, container_id)
        self._outlet.log("orphan_removed", level="warning", container=container_id, pid=container.pid)

        def gone() -> None:
            if self._containers.get(container_id) is container:
                del self._containers[container_id]

        def remove(engine: Engine) -> None:
            engine.remove(engine_id)
            self._idle_thread(container_id).relay.remove()
            self._calls.on_loop(gone)

        self._calls.later("remove", remove)

    def _on_measure(self, message: MeasureContainers) -> None:
        self._measurements.answer(message, self._pid_of, self._outlet.now_us())

    def _pid_of(self, container_id: ContainerId) -> int:
        container = self._containers.get(container_id)
        return 0 if container is None or container.exit else container.pid

    def _on_write(self, message: WriteFile) -> None:
        text = "containers of type docker have an empty standard input; use the type linux, or give no input"
        self._reporter.send(FileData(message.operation_id, 0, 0, error=text, closed=True))

    def _on_find_digest(self, message: FindDigest) -> None:
        answer_lookup(message, self._find_digest, self._pull_image, self._calls.threads, self._reporter.send)

    def _find_digest(self, launch: LaunchContainer, known_digest: str) -> ImageSummary:
        """Look up the digest of the launch's image. The agent asks the registry itself, so that it works alike with
        every engine.
        """
        closed_subnet = self._registries.closed_subnet if launch.team_name else ""
        options = msgspec.structs.replace(
            self._registries, closed_subnet=closed_subnet, avoids_loopback=launch.avoids_loopback
        )
        login = login_of(launch, self._options.auth_file)
        try:
            return look_up_image(launch.command.image, options, login, known_digest)
        except ImageDenied as error:
            if error.status != 404 and login is None:  # the engine may have a login that the agent does not know
                raise ImageError(str(error)) from None
            raise

    def _pull_image(self, launch: LaunchContainer) -> None:
        self._idle_thread(launch.container_id).pull_only(launch)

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
