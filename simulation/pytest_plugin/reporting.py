"""Builds the failure report and the replay file for a test whose simulation failed."""

import inspect
import re
import time
import traceback
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

import msgspec
import pytest

from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.task_state import Reason, TaskState
from mesos_actor.simulation import recording as recordings
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.cluster.cluster import BrokenPromise, SimCluster
from mesos_actor.simulation.recording import Recording
from mesos_actor.simulation.runs import failure_report as diagram
from mesos_actor.simulation.runs.failure_report import Told, concerning, tell
from mesos_actor.simulation.runs.replay import DIRECTORY, Origin, Replay
from mesos_actor.simulation.runs.shrink import minimize
from mesos_actor.simulation.runs.story import tell_story, tell_workload
from mesos_actor.simulation.runs.trial import Broken, broken_by, met
from mesos_actor.simulation.world.faults import AnyFault
from mesos_actor.simulation.world.guards import is_library
from mesos_actor.simulation.world.kernel import ActorFailed
from mesos_actor.simulation.world.plan import Plan, SeededPlan

STEPS = "paste the steps above into a test, after `from mesos_actor.testing import Plan, RandomFaults`"
"""The advice on how to repeat the failure of a state machine."""
MAX_TRACE_LINES = 20_000
"""The most lines of the trace in a failure report."""
OUTPUT_LINES = 10
"""The most lines of a failed task's output in a failure report."""
SHRINK_RUNS = 200
"""The most reruns of a test that search for the faults which its failure needs."""
_ADDRESS = re.compile(r" at 0x[0-9a-f]+\b")
SHRINK_S = 20.0
"""The most CPU time of the reruns that search for the faults which a failure needs."""


def make_sim(item: Any, seed: int) -> SimCluster:
    """Build the cluster for a test's `sim` fixture from the test's marker."""
    marker = item.get_closest_marker("sim")
    arguments: dict[str, Any] = {"masters": 3, "agents": 3, "seed": seed, **(marker.kwargs if marker else {})}
    chances = arguments.pop("chances", None)
    if chances is not None:
        arguments["plan"] = SeededPlan(arguments["seed"], chances)
    return cluster(**arguments)


class Failure:
    """The builder of the report and the replay file for one failed simulation test. Under hypothesis the latest cluster
    is that of the smallest example, which runs last.
    """

    def __init__(self, item: pytest.Item, recording: Recording, error: BaseException) -> None:
        self._item = item
        self._recording = recording
        self._sim = recording.sims[-1]
        self._error = _of_simulation(error)
        _hide_our_frames(self._error)
        self._drawn = len(met(self._sim.world.plan))

    def text(self, whole_trace: bool) -> str:
        """The report section. The replay file is written below the root of the tests."""
        is_shrunk = self._may_be_repeated() and self._shrink()
        world = self._sim.world
        again, file = self._write_down(world.plan)
        if isinstance(self._error, BrokenPromise):
            lines = [tell_story(self._sim, self._error.breach, met(world.plan), [again])]
        else:
            drawn = self._drawn if is_shrunk else None
            is_machine = bool(self._recording.machine)
            workload = [] if is_machine else tell_workload(self._sim)
            text = _words(self._error)
            if is_machine and type(self._error) is AssertionError:
                text = f"An assertion of the test has failed: {text}"
            faults = met(world.plan)
            lines = [
                tell(
                    world,
                    text,
                    faults,
                    drawn=drawn,
                    workload=workload,
                    again=[again],
                    file=file,
                    lists_all_faults=is_machine,
                )
            ]
        if _broken(self._error).what in ("outcome", "liveness"):  # any other error names its cause itself
            lines[:0] = _describe_failed_task(self._sim)
        if unmet := world.plan.unmet():
            lines.append(f"\n{len(unmet)} of the plan's faults never occurred, such as: {unmet[0].text()}")
        if whole_trace:
            trace = world.trace()[-MAX_TRACE_LINES:]
            lines += ["", f"the last {len(trace)} events:", *trace]
        return "\n".join(lines)

    def mermaid(self) -> str:
        """Return the relevant events as a Mermaid sequence diagram."""
        return diagram.mermaid(self._told())

    def svg(self) -> str:
        """Return the relevant events as an SVG diagram."""
        return diagram.svg(self._told())

    def _told(self) -> list[Told]:
        return concerning(self._sim.world, _words(self._error))

    def _may_be_repeated(self) -> bool:
        """Whether the test can be run again: hypothesis does so anyway, or it uses no fixture but `sim`."""
        item = self._item
        if self._recording.replays or self._recording.machine or not isinstance(item, pytest.Function):
            return False
        if self._recording.last_call is not None:
            return True
        parameters = item.callspec.params if hasattr(item, "callspec") else {}
        return set(inspect.signature(item.obj).parameters) <= {"sim", *parameters}

    def _shrink(self) -> bool:
        """Remove faults as long as the test fails in the same way. Returns whether each that is left is needed."""
        deadline_s = time.process_time() + SHRINK_S
        runs = 0
        is_cut_short = False

        def attempt(faults: Sequence[AnyFault]) -> bool:
            nonlocal runs, is_cut_short
            runs += 1
            is_cut_short = runs > SHRINK_RUNS or time.process_time() > deadline_s
            return not is_cut_short and self._fails_with(faults)

        occurred = met(self._sim.world.plan)
        if not occurred or not attempt(occurred):  # a test that does not repeat would make every fault seem needed
            return False
        minimize(occurred, attempt)
        return not is_cut_short

    def _fails_with(self, faults: Sequence[AnyFault]) -> bool:
        """Run the test as a replay of these faults. If it fails as before, that run becomes the one to report."""
        replay = Recording(self._recording.test, self._sim.world.seed, tuple(faults))
        replay.tolerates_unfit_jobs = self._recording.tolerates_unfit_jobs
        recordings.current = replay
        try:
            self._call_test()
        except pytest.skip.Exception, pytest.xfail.Exception:
            return False
        except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001 judged by what it says
            found = _of_simulation(error)
            if len(replay.sims) == 1 and self._is_same_failure(found):
                self._sim = replay.sims[0]
                self._error = found
                return True
        finally:
            recordings.current = self._recording
        return False

    def _is_same_failure(self, error: BaseException) -> bool:
        broken = _broken(error)
        original = _broken(self._error)
        if broken.what != original.what:
            return False
        if broken.what not in ("outcome", "liveness"):
            return broken.has_cause_of(original)

        # Without its faults, a test may well fail at another `assert` or `until`: one that expects their effect.
        return _last_line_in(self._item.path, error) == _last_line_in(self._item.path, self._error)

    def _call_test(self) -> None:
        if self._recording.last_call is not None:
            self._recording.last_call()
            return
        item = self._item
        assert isinstance(item, pytest.Function)
        arguments = {name: item.funcargs[name] for name in inspect.signature(item.obj).parameters}
        if "sim" in arguments:
            arguments["sim"] = make_sim(item, self._sim.world.seed)
        item.obj(**arguments)

    def _source_files(self) -> list[Path]:
        """Return the files of the test and of its schedulers, with their base classes."""
        classes = [type(mine.framework) for mine in self._sim.own_frameworks if mine.host.incarnation]
        bases = [base for kind in classes for base in kind.__mro__ if base not in Framework.__mro__]
        names = [getattr(inspect.getmodule(base), "__file__", None) for base in bases]
        return [self._item.path, *(Path(name) for name in names if name)]

    def _write_down(self, plan: Plan) -> tuple[str, Path | None]:
        """Write the replay file. Returns how to repeat the run, and the place for the whole report."""
        work: Any = msgspec.to_builtins(self._recording.work)
        machine = self._recording.machine
        replay = Replay(
            broken=_broken(self._error),
            test=self._recording.test,
            machine=machine,
            seed=self._sim.world.seed,
            faults=plan.faults(),
            work=tuple(work),
            digest="" if machine else self._sim.world.digest,  # a search that passes ends with another example
            origin=Origin.of_process(self._item.config.rootpath, self._source_files()),
        )
        try:
            path = replay.write(Path(self._item.config.rootpath) / DIRECTORY)
        except StorageError as error:
            return f"(no replay file: {error})", None
        shown = path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path
        again = STEPS if machine else f"pytest '{self._recording.test}' --sim-replay {shown}"
        return again, shown.with_suffix(".txt")


def _describe_failed_task(sim: SimCluster) -> list[str]:
    """Return the error and the last output of the latest task that has failed or was invalid; no lines if none has."""
    updates = (call.arguments[0] for call in reversed(sim.world.callbacks.newest) if call.name == "on_update")
    failures = (status for status in updates if status.state in (TaskState.FAILED, TaskState.ERROR))
    # A task that went down with its host shows an injected fault, and not the author's mistake.
    own = (status for status in failures if status.reason is not Reason.EXIT_STATUS_UNKNOWN and not status.killed_by)
    status = next(own, None)
    if status is None:
        return []

    lines = [f"The last task that failed is {status.task_id}: {status.message or status.reason.value}"]
    if status.reason is Reason.EXECUTOR_REGISTRATION_TIMEOUT:
        lines.append("The simulator runs only a PythonExecutor, or a class that was given to sim.add_executor.")
    for agent in sim.agents:
        for (_, container_id), files in agent.survivors.files.items():
            if container_id == status.container_id:
                output = files.get("stdout", b"").decode(errors="replace")
                lines += [f"  {line}" for line in output.splitlines()[-OUTPUT_LINES:]]
    return [*lines, ""]


def _hide_our_frames(error: BaseException) -> None:
    """If an author's callback has raised, let pytest's traceback begin in that callback, and end in the test."""
    if not isinstance(error, ActorFailed) or error.__cause__ is None:
        return
    entry = error.__cause__.__traceback__
    while entry is not None and _is_ours(entry):
        entry = entry.tb_next
    if entry is None or is_library(entry.tb_frame):
        return  # the mistake is ours, so our frames matter
    error.__cause__.__traceback__ = entry

    entry = error.__traceback__
    while entry is not None and entry.tb_next is not None:
        if _is_ours(entry.tb_next):
            entry.tb_next = entry.tb_next.tb_next
        else:
            entry = entry.tb_next


def _is_ours(entry: TracebackType) -> bool:
    return entry.tb_frame.f_globals.get("__name__", "").partition(".")[0] in ("mesos_actor", "contextlib")


def _of_simulation(error: BaseException) -> BaseException:
    """Return the first error of a group; hypothesis reports every distinct error."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def _last_line_in(file: Path, error: BaseException) -> int | None:
    """Return the number of the innermost line of this file in the error's traceback."""
    for frame in reversed(traceback.extract_tb(error.__traceback__)):
        if Path(frame.filename) == file:
            return frame.lineno
    return None


def _broken(error: BaseException) -> Broken:
    if isinstance(error, AssertionError):
        found = broken_by(error)
        return Broken(found.what, _ADDRESS.sub("", found.text))
    return Broken(type(error).__name__, _words(error))


def _words(error: BaseException) -> str:
    """Return the error's text without memory addresses, so that it is the same in every run."""
    words = str(error) if isinstance(error, AssertionError) and str(error) else repr(error)
    return _ADDRESS.sub("", words)
