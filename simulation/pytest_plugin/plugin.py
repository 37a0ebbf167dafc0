"""The pytest plugin: fixtures `sim` and `cluster`, and reports of failing simulations.

Loaded by the entry point `pytest11` in every pytest run of an environment that has mesos-actor, so it imports nothing
from the package until a test needs it.

PYTEST_DONT_REWRITE
"""

# pytest evaluates the annotations of fixtures, so those that name a lazy import are quoted.
# ruff: noqa: UP037
import contextlib
import functools
import inspect
import os
import sys
import tempfile
import textwrap
from collections.abc import Callable, Generator, Iterator, Sequence
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import LazyImportType
from typing import Any
lazy from unittest import mock

import pytest
lazy from hypothesis.errors import UnsatisfiedAssumption

lazy from mesos_actor.features.slurm.shell.commands import write_commands
lazy from mesos_actor.protocol.environment import MASTERS, NO_MASTERS, TEST_MASTERS
lazy from mesos_actor.protocol.errors import InvalidInput
lazy from mesos_actor.protocol.suggestions import command
lazy from mesos_actor.simulation import recording
lazy from mesos_actor.simulation.cluster.cluster import SimCluster
lazy from mesos_actor.simulation.pytest_plugin.local_cluster import LocalCluster
lazy from mesos_actor.simulation.pytest_plugin.reporting import Failure, make_sim
lazy from mesos_actor.simulation.recording import Recording
lazy from mesos_actor.simulation.runs.replay import DIRECTORY, Replay, path_for, read_replay

_SIMULATOR = "mesos_actor.simulation.recording"
"""The name of a module that is loaded as soon as a test module imports the simulator."""
DOUBTS = "what this passed simulation does not show"
"""The title of a section of a test's report, and of the summary of these sections."""
MARK = "sim(**arguments): arguments of mesos_actor.testing.cluster for the fixture `sim`; `chances=` draws faults"
"""The declaration of the pytest marker `sim`."""


def __dir__() -> list[str]:
    """Hide the lazy imports from pytest, which reads every listed name of a plugin and would so resolve them."""
    return [name for name, value in globals().items() if not isinstance(value, LazyImportType)]


class _PlainFinder:
    """An import finder that loads our modules as if pytest's import hook were not there. That hook compiles every
    module of a plugin's distribution anew, to rewrite the assertions, which takes seconds.
    """

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: Any = None) -> ModuleSpec | None:
        if not name.startswith("mesos_actor."):
            return None
        for finder in sys.meta_path:
            is_skipped = type(finder).__module__.startswith(("_pytest.", __name__))
            if not is_skipped and hasattr(finder, "find_spec") and (spec := finder.find_spec(name, path, target)):
                return spec
        return None


def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    finder = _PlainFinder()
    sys.meta_path.insert(0, finder)

    def remove_finder() -> None:
        sys.meta_path[:] = [other for other in sys.meta_path if other is not finder]

    early_config.add_cleanup(remove_finder)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("sim_tolerates_unfit_jobs", "let tests pass whose simulated jobs can never start", type="bool")
    group = parser.getgroup("mesos-actor", "simulated clusters (mesos-actor)")
    group.addoption("--sim-seed", type=int, default=0, metavar="N", help="seed of simulated clusters (default 0)")
    group.addoption(
        "--sim-runs", type=int, default=1, metavar="N", help="run each test of `sim` with N seeds, from --sim-seed on"
    )
    group.addoption(
        "--sim-replay",
        type=Path,
        default=None,
        metavar="FILE",
        help="play this replay file's faults; runs its test only",
    )
    group.addoption("--sim-trace", action="store_true", help="show every event of a simulation that fails")
    group.addoption("--sim-mermaid", action="store_true", help="show a failing simulation's story as a diagram's text")
    group.addoption("--sim-svg", type=Path, default=None, metavar="FILE", help="draw a failing simulation's story")
    group.addoption(
        "--cluster-masters",
        default="",
        metavar="HOST:PORT[,…]",
        help="have the fixture `cluster` use this cluster instead of starting one",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", MARK)
    if config.option.sim_runs < 1:
        raise pytest.UsageError(f"--sim-runs {config.option.sim_runs}: must be at least 1")
    if config.option.sim_replay is not None:
        config.stash[_REPLAY] = _read(config.option.sim_replay)


_REPLAY: pytest.StashKey[Replay] = pytest.StashKey()
_RECORDING: pytest.StashKey[Recording] = pytest.StashKey()
_REAL: pytest.StashKey[LocalCluster] = pytest.StashKey()
_TOLD: pytest.StashKey[BaseException] = pytest.StashKey()


def _read(path: Path) -> Replay:
    try:
        found = read_replay(path)
    except InvalidInput as error:
        raise pytest.UsageError(f"--sim-replay {error}") from None
    if not found.test:
        raise pytest.UsageError(f"--sim-replay {path}: is no test's; play it by: {command('replay', path)}")
    if found.machine:
        raise pytest.UsageError(f"--sim-replay {path}: holds no steps of its state machine; run: pytest '{found.test}'")
    return found


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    replay = config.stash.get(_REPLAY, None)
    if replay is None:
        return
    wanted = [item for item in items if item.nodeid == replay.test]
    if not wanted:
        raise pytest.UsageError(f"--sim-replay: the file is of {replay.test}, which is not among the tests collected")
    config.hook.pytest_deselected(items=[item for item in items if item not in wanted])
    items[:] = wanted


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    runs = metafunc.config.option.sim_runs
    first = metafunc.config.option.sim_seed
    seeds: Sequence[int] = range(first, first + runs) if runs > 1 else ()
    replay = metafunc.config.stash.get(_REPLAY, None)
    if replay is not None and f"seed{replay.seed}" in replay.test.partition("[")[2]:
        seeds = (replay.seed,)  # it was one of several runs
    if "sim" in metafunc.fixturenames and seeds:
        metafunc.parametrize("sim", seeds, indirect=True, ids=[f"seed{seed}" for seed in seeds])


# -- one test ---------------------------------------------------------------------------------------------------------


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, Any]:
    """Build the report of a failing simulation here, while the test's output is still captured."""
    if _SIMULATOR not in sys.modules:
        return (yield)
    try:
        with _recording_examples(item):
            result = yield
        _look_for_mistakes(item)
        return result
    except (Exception, pytest.fail.Exception) as error:
        for section in _story(item, error):
            item.add_report_section("call", *section)
        raise


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Report the failures that the call hook misses: those of a TestCase (such as ClusterMachine), of fixtures, and of
    a real cluster."""
    report = yield
    if report.failed and call.excinfo is not None:
        sections = _story(item, call.excinfo.value)
        if (real := item.stash.get(_REAL, None)) is not None and call.when == "call":
            sections += _attempt("cluster", real.last_words)
        report.sections[:0] = [(f"Captured {name} {call.when}", text) for name, text in sections]
    elif report.passed and call.when == "call" and (doubts := _doubts(item)):
        report.sections.append((DOUBTS, "\n".join(doubts)))
    return report


def _doubts(item: pytest.Item) -> list[str]:
    """Return the sentences that keep a passed test from being taken for more than it is."""
    recording = item.stash.get(_RECORDING, None)
    if recording is None:
        return []
    replay = item.config.stash.get(_REPLAY, None)
    if replay is None:
        return [*recording.blind_spots(), *_recall_failure(recording.machine, item.config.rootpath)]

    digest = recording.sims[-1].world.digest if recording.sims else ""
    causes = replay.explain_pass(digest, item.config.rootpath)
    return [f"The replay did not repeat the failure: {_headline(replay)}", *causes]


def _recall_failure(machine: str, root: Path) -> list[str]:
    """Return what has changed since this state machine failed. Hypothesis forgets an example that passes, silently."""
    path = path_for(machine, root / DIRECTORY)
    if not machine or not path.exists():
        return []
    advice = f"If you have fixed the mistake, delete {path.relative_to(root)}."
    try:
        earlier = read_replay(path)
    except InvalidInput as error:
        return [f"This state machine has failed before, but the record is unreadable: {error}", advice]
    causes = earlier.explain_pass("", root)
    return [f"This run did not repeat the state machine's last failure: {_headline(earlier)}", *causes, advice]


def _headline(replay: Replay) -> str:
    return replay.broken.text.partition("\n")[0].removesuffix("; the last events:")


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Print the doubts, since pytest hides the sections of a passed test."""
    reports = terminalreporter.stats.get("passed", ())
    doubts = [(report.nodeid, text) for report in reports for title, text in report.sections if title == DOUBTS]
    if doubts:
        terminalreporter.section(DOUBTS, yellow=True)
    for test, text in doubts:
        terminalreporter.line(f"{test}\n{textwrap.indent(text, '  ')}")


def _story(item: pytest.Item, error: BaseException) -> list[tuple[str, str]]:
    """Return the report sections for a test whose latest simulation raised `error`. A second call returns none."""
    recording = item.stash.get(_RECORDING, None)
    if recording is None or not recording.sims or not isinstance(error, Exception | pytest.fail.Exception):
        return []
    if item.stash.get(_TOLD, None) is error:
        return []
    item.stash[_TOLD] = error
    failure = Failure(item, recording, error)
    sections = _attempt("simulation", lambda: failure.text(item.config.option.sim_trace))
    if item.config.option.sim_mermaid:
        sections += _attempt("sequence diagram", failure.mermaid)
    if (picture := item.config.option.sim_svg) is not None:
        sections += _attempt("picture", lambda: f"{picture}: {picture.write_text(failure.svg())} characters")
    return sections


def _attempt(name: str, told: Callable[[], str]) -> list[tuple[str, str]]:
    """Build one report section. An error while building it must not abort the remaining tests."""
    try:
        return [(name, told())]
    except (Exception, pytest.fail.Exception, pytest.skip.Exception) as error:  # noqa: BLE001
        return [(name, f"could not be told: {error!r}")]


def _look_for_mistakes(item: pytest.Item) -> None:
    """Fail a test whose faults could not strike or whose job can never start, because it has tested nothing; and one in
    which the cluster has broken a promise."""
    recording = item.stash.get(_RECORDING, None)
    for made in recording.sims if recording is not None else ():
        made.faults.check()
        if made.world.violation is None:
            made.check_promises()
            made.check_jobs_can_start()


@contextlib.contextmanager
def _recording_examples(item: pytest.Item) -> Iterator[None]:
    """Judge each example of a hypothesis test. Keep the latest, so that its faults can be shrunk without a search."""
    handle = getattr(getattr(item, "obj", None), "hypothesis", None)
    recording = item.stash.get(_RECORDING, None)
    if handle is None or recording is None or inspect.iscoroutinefunction(handle.inner_test):
        yield
        return
    inner_test = handle.inner_test
    played_seeds: set[tuple[int, ...]] = set()
    has_failed = False

    def call_and_judge(*args: Any, **kwargs: Any) -> object:
        __tracebackhide__ = True
        earlier = list(recording.sims)  # only the newest few are kept, so none can wait for the end of the test
        result = inner_test(*args, **kwargs)
        for made in recording.sims:
            if made not in earlier and made.world.violation is None:
                made.check_promises()
        return result

    @functools.wraps(inner_test)
    def record_and_call(*args: Any, **kwargs: Any) -> object:
        __tracebackhide__ = True
        nonlocal has_failed
        # A smaller seed gives another plan, but no smaller one. So hypothesis may shrink only the other arguments.
        # Seeds that were played stay allowed, since hypothesis calls a test flaky if an outcome changes.
        if has_failed and not recording.example_seeds <= played_seeds:
            raise UnsatisfiedAssumption
        played_seeds.update(recording.example_seeds)

        recording.last_call = functools.partial(call_and_judge, *args, **kwargs)
        try:
            return recording.last_call()
        except (Exception, pytest.fail.Exception) as error:
            has_failed |= bool(recording.example_seeds) and not isinstance(error, UnsatisfiedAssumption)
            raise

    handle.inner_test = record_and_call
    try:
        yield
    finally:
        handle.inner_test = inner_test


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, Any, Any]:
    if _SIMULATOR not in sys.modules and "sim" not in getattr(item, "fixturenames", ()):
        return (yield)
    try:
        make_recording = recording.Recording
    except ImportError:
        return (yield)  # on Windows; the fixture raises this error again, for its test alone

    replay = item.config.stash.get(_REPLAY, None)
    seed = replay.seed if replay is not None else item.config.option.sim_seed
    faults = None if replay is None else replay.faults
    work = () if replay is None else replay.work
    current = recording.current = item.stash[_RECORDING] = make_recording(item.nodeid, seed, faults, work)
    current.tolerates_unfit_jobs = bool(item.config.getini("sim_tolerates_unfit_jobs"))
    try:
        return (yield)
    finally:
        current.sims.clear()
        recording.current = None


@pytest.fixture(scope="session")
def _mesos_actor_slurm_dir() -> Iterator[str]:
    """A directory with our `sbatch` and its siblings."""
    with tempfile.TemporaryDirectory(prefix="mesos-actor-slurm-") as directory:
        write_commands(directory)
        yield directory


@pytest.fixture
def _mesos_actor_no_cluster(_mesos_actor_slurm_dir: str) -> Iterator[pytest.MonkeyPatch]:
    """Keep the test and its subprocesses from every real cluster, also from a real Slurm."""
    with pytest.MonkeyPatch.context() as patch:  # not the test's own, which the test may undo
        patch.setenv(TEST_MASTERS, NO_MASTERS)
        patch.setenv("PATH", os.pathsep.join([_mesos_actor_slurm_dir, *os.get_exec_path()]))
        yield patch


@pytest.fixture(autouse=True)
def _mesos_actor_guard_first(request: pytest.FixtureRequest) -> Iterator[None]:
    """Guard also those fixtures that a test names before `sim` or `cluster`."""
    if "_mesos_actor_no_cluster" not in request.fixturenames:
        yield
        return

    path = os.pathsep.join([request.getfixturevalue("_mesos_actor_slurm_dir"), *os.get_exec_path()])

    # This restores all variables last, in whichever order our patches and the test's are undone.
    with mock.patch.dict(os.environ, {TEST_MASTERS: NO_MASTERS, "PATH": path}):
        yield


@pytest.fixture
def sim(request: pytest.FixtureRequest, _mesos_actor_no_cluster: pytest.MonkeyPatch) -> "SimCluster":
    """A simulated cluster: three masters, three agents, virtual time; see docs/python/simulator.md.

    `@pytest.mark.sim(agents=5, masters=1, …)` gives other arguments to `mesos_actor.testing.cluster`;
    `chances=Chances(…)` lets the seed draw faults as well.
    """
    current = recording.current
    assert current is not None
    if not current.replays:
        current.seed = getattr(request, "param", current.seed)
    return make_sim(request.node, current.seed)


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest, tmp_path: Path, _mesos_actor_no_cluster: pytest.MonkeyPatch
) -> "Iterator[LocalCluster]":
    """A real cluster for one test: one master and two agents as processes on this host, or with `--cluster-masters` the
    one that is named. Every client in the test and in its subprocesses reaches this cluster, and no other."""
    monkeypatch = _mesos_actor_no_cluster
    with LocalCluster(tmp_path, masters=request.config.option.cluster_masters, fork=True) as local:
        monkeypatch.setenv(MASTERS, local.masters)
        monkeypatch.setenv(TEST_MASTERS, local.masters)
        if local.key_dir is not None:
            monkeypatch.setenv("MESOS_ACTOR_KEY_DIR", str(local.key_dir))
            monkeypatch.delenv("MESOS_ACTOR_CONTEXT", raising=False)
            monkeypatch.delenv("MESOS_ACTOR_INSECURE", raising=False)

        request.node.stash[_REAL] = local
        yield local
