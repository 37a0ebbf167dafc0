"""Finds the host path on which a container's start hangs, and reports that path to the agent.

A start can hang in a helper, in the launcher's child, in a reused container or in Docker Engine. None of them is asked,
so an ordinary start costs nothing. Once a start has taken SLOW_S, a **probe** touches each path that the launch names,
in a helper with the ids of the task's user. The path that does not answer the probe is the cause. A start whose paths
all answer is reported only while it waits for a fetch, with the progress.
"""

import contextlib
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from typing import NamedTuple

from msgspec import Struct

from mesos_actor.isolation.host_paths import accounts
from mesos_actor.isolation.host_paths.processes import cancelled_by, helper_of
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.pipeline.fetch import source_of
from mesos_actor.isolation.pipeline.helper_process import FetchError
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.fetching import FetchReport
from mesos_actor.protocol.ids import ContainerId, local
from mesos_actor.protocol.messages.containers import FetchState, LaunchContainer, ReportSlowStarts, SlowContainer
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.validation.image_reference import parse_image_reference

SLOW_S = 3.0
"""The time after which a start counts as slow, and its paths are probed."""
SILENT_S = 2.0
"""How long a path may leave a probe unanswered before it is reported."""
UNEXPLAINED_S = 60.0
"""How long a process may take to execute its command before it is reported, even if all its paths answer."""
INTERVAL_S = 1.0
"""The interval between checks for slow starts."""
MAX_PROBES_PER_TENANT = 16
"""The most probes that run for one tenant."""
MAX_PATHS = 256
"""The most paths of one launch that are probed."""
MAX_REPORTED = 1_000
"""The most slow starts in one report."""


def paths_of_launch(launch: LaunchContainer) -> Iterator[str]:
    """Yield the host's paths that the launch's preparation and mounts use. Some are relative."""
    command = launch.command
    for uri in command.uris:
        if uri.data is None and not (uri.is_download or uri.is_workdir):
            with contextlib.suppress(FetchError):  # the launch fails with this error
                yield str(source_of(uri))

    if command.image:
        with contextlib.suppress(MesosActorError):  # likewise
            reference = parse_image_reference(command.image)
            if reference.is_on_disk:
                yield reference.path

    for volume in command.container.volumes if command.container else ():
        yield volume.host_path
        if not command.image:
            yield volume.container_path
    yield from (volume.directory.root for volume in launch.volumes)
    yield from (file.directory for file in command.output_files)


def paths_of_program(program: Program) -> Iterator[str]:
    """Yield the paths that the launcher's child uses for a program without an image. Some are relative."""
    directory = program.chdir or program.confine.get("cwd") or program.cwd
    if directory != program.cwd:
        yield directory
    if program.shortcut is not None:
        yield program.shortcut.directory
        yield from program.shortcut.streams

    name = program.argv[0]
    if "/" in name:
        yield name if name.startswith("/") else f"{directory}/{name}"
    else:
        yield from (f"{folder}/{name}" for folder in program.env.get("PATH", "").split(":"))


class _Subject(NamedTuple):
    """What a probe looks at. Starts that have the same subject share one probe."""

    tenant: str
    user: str
    paths: tuple[str, ...]


class _Step(NamedTuple):
    text: str
    """What to report if the step does not end; empty between two steps."""
    since_s: float


class _Probe:
    """Touches the paths of `subject` again and again on a thread of its own, until `cancelled` is set."""

    def __init__(self, subject: _Subject, now_s: Callable[[], float]) -> None:
        self._subject = subject
        self._now_s = now_s
        self._step = _Step("", 0)
        self.cancelled = threading.Event()
        threading.Thread(target=self._run, name="probe", daemon=True).start()

    def finding(self) -> str:
        step = self._step
        return step.text if self._now_s() - step.since_s >= SILENT_S else ""

    def _run(self) -> None:
        while not self.cancelled.is_set():
            with cancelled_by(self.cancelled), contextlib.suppress(OSError):  # the next round tries again
                self._touch_all()
            self._step = _Step("", 0)
            self.cancelled.wait(SLOW_S)

    def _touch_all(self) -> None:
        user = self._subject.user
        owner = None
        if not accounts.is_own_user(user):
            self._step = _Step(f"the name service does not answer for the user {user}", self._now_s())
            with contextlib.suppress(accounts.AccountError):  # it is an image's user
                owner = accounts.look_up(user)

        self._step = _Step("", 0)
        with helper_of(None if owner is None else owner.reader()) as helper:
            helper.call("touch", "/")  # on a busy host, the helper's own start must not count against a path
            for path in self._subject.paths:
                self._step = _Step(f"{path} does not answer", self._now_s())
                if interpreter := helper.call("touch", path):
                    self._step = _Step(f"{interpreter}, the interpreter of {path}, does not answer", self._now_s())
                    helper.call("touch", interpreter)


class _Start(Struct):
    since_us: int
    program: Program | None = None
    spawned_us: int = 0


class SlowStarts:
    """Detects slow container starts of the containerizer `source`, and reports their causes. `launch_of` returns the
    launch of a container that is still starting, else None. `known_cause` says what a launch waits for, if that needs
    no probe. `fetch_of` returns the progress of the fetch for which a launch waits.
    """

    def __init__(
        self,
        source: str,
        outlet: Outlet,
        launch_of: Callable[[ContainerId], LaunchContainer | None],
        known_cause: Callable[[LaunchContainer], str] = lambda _launch: "",
        fetch_of: Callable[[LaunchContainer], FetchReport | None] = lambda _launch: None,
    ) -> None:
        self._source = source
        self._outlet = outlet
        self._launch_of = launch_of
        self._known_cause = known_cause
        self._fetch_of = fetch_of
        self._starts: dict[ContainerId, _Start] = {}
        self._probes: dict[_Subject, _Probe] = {}
        self._reported: tuple[SlowContainer, ...] = ()

    def add(self, container_id: ContainerId) -> None:
        """Watch a container whose launch has just arrived."""
        if not self._starts:
            self._outlet.call_later(int(INTERVAL_S * 1_000_000), self._on_timer)
        self._starts[container_id] = _Start(self._outlet.now_us())

    def on_spawn(self, container_id: ContainerId, program: Program) -> None:
        """Note that the container is prepared, and that the launcher is asked to start `program`."""
        if (start := self._starts.get(container_id)) is not None:
            start.program = program
            start.spawned_us = self._outlet.now_us()

    def close(self) -> None:
        self._starts.clear()
        self._reported = ()
        for probe in self._probes.values():
            probe.cancelled.set()

    def _on_timer(self) -> None:
        now_us = self._outlet.now_us()
        slow: dict[ContainerId, LaunchContainer] = {}
        for container_id, start in list(self._starts.items()):
            launch = self._launch_of(container_id)
            if launch is None:
                del self._starts[container_id]
            elif now_us - start.since_us >= SLOW_S * 1_000_000 and len(slow) < MAX_REPORTED:
                slow[container_id] = launch

        causes = {container_id: self._known_cause(launch) for container_id, launch in slow.items()}
        subjects = {name: self._subject_of(launch) for name, launch in slow.items() if not causes[name]}
        self._keep_probes(list(subjects.values()))
        for container_id, subject in subjects.items():
            causes[container_id] = self._finding(subject, self._starts[container_id], now_us)

        found = tuple(filter(None, (self._describe(slow[name], cause) for name, cause in causes.items())))
        if found != self._reported:
            self._reported = found
            self._outlet.send(local("agent"), ReportSlowStarts(self._source, found))
        if self._starts:
            self._outlet.call_later(int(INTERVAL_S * 1_000_000), self._on_timer)

    def _describe(self, launch: LaunchContainer, cause: str) -> SlowContainer | None:
        """A path that does not answer goes before a fetch, which that path may have stalled."""
        report = FetchReport(FetchState.NONE, cause) if cause else self._fetch_of(launch)
        if report is None:
            return None
        return SlowContainer(launch.container_id, report.text, self._starts[launch.container_id].since_us, report.state)

    def _subject_of(self, launch: LaunchContainer) -> _Subject:
        paths = list(paths_of_launch(launch))
        program = self._starts[launch.container_id].program
        if program is not None and not launch.command.image:
            paths += paths_of_program(program)

        absolute = dict.fromkeys(path for path in paths if path.startswith("/"))
        return _Subject(launch.tenant, launch.command.user.partition(":")[0], tuple(absolute)[:MAX_PATHS])

    def _keep_probes(self, subjects: list[_Subject]) -> None:
        """Have a probe for each of these subjects, as far as the bound allows, and for no other."""
        for subject in self._probes.keys() - set(subjects):
            self._probes.pop(subject).cancelled.set()

        counts = Counter(subject.tenant for subject in self._probes)
        for subject in subjects:
            has_work = bool(subject.paths or subject.user)
            if has_work and subject not in self._probes and counts[subject.tenant] < MAX_PROBES_PER_TENANT:
                counts[subject.tenant] += 1
                self._probes[subject] = _Probe(subject, lambda: self._outlet.now_us() / 1_000_000)

    def _finding(self, subject: _Subject, start: _Start, now_us: int) -> str:
        probe = self._probes.get(subject)
        if probe is not None and (text := probe.finding()):
            return text
        if start.program is not None and now_us - start.spawned_us >= UNEXPLAINED_S * 1_000_000:
            return f"its process has not got as far as executing {start.program.argv[0]}"
        return ""
