"""Settings that every test shares."""

import contextlib
import gc
import os
import signal
import sys
import zlib
from collections.abc import Generator, Iterator
from pathlib import Path

import hypothesis
import pytest

from mesos_actor.apps.resident.front import OFF_VARIABLE
from mesos_actor.isolation.selection import possible_here
from tests import no_literals
from tests.residents import residents_at

ROOT = Path(__file__).resolve().parents[1]
SHELL = (
    *(f"tests/{folder}/" for folder in ("apps", "isolation", "runtime", "transport")),
    *(f"{path.relative_to(ROOT)}/" for path in sorted(ROOT.glob("tests/features/*/shell"))),
)

for profile, examples in (("ci", 30), ("thorough", 60)):
    hypothesis.settings.register_profile(
        profile, deadline=None, derandomize=True, database=None, max_examples=examples, print_blob=True
    )
hypothesis.settings.register_profile("explore", deadline=None, max_examples=2_000)
hypothesis.settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "ci"))
if hypothesis.settings().derandomize:
    no_literals.pytest_configure()


def pytest_configure() -> None:
    """Run the garbage collector rarely, print tables at their full width, and let signals reach programs."""
    gc.set_threshold(50_000, 10, 1_000_000)  # full collections are left to `pytest_runtest_setup`
    # GNU readline, which pytest imports, exports COLUMNS without telling Python.
    os.environ.pop("COLUMNS", None)
    os.unsetenv("COLUMNS")
    # A typed `python3` from our home, such as pyenv's, would rightly fail in a task of another user.
    os.environ["PATH"] = ":".join(dict.fromkeys([str(Path(sys.executable).parent), *os.get_exec_path()]))

    # `&` in a script and `nohup` leave signals ignored, and every program that a test starts would inherit that.
    # A handler, in contrast, ends with the exec.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, lambda *_: None)


def pytest_report_header() -> str:
    """Which isolation the real clusters of these tests use."""
    choice = possible_here()
    return f"real clusters: --isolation {choice.name}{f' ({choice.warning})' if choice.warning else ''}"


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the tests of the shell, of which `scripts/test --all` runs the fast ones on the newest Python. Leave two
    thirds of the sampled cases, always the same ones, to `--thorough`.
    """
    if item.nodeid.startswith(SHELL):
        item.add_marker("shell")
    if item.get_closest_marker("sampled") and zlib.crc32(item.nodeid.encode()) % 3:
        item.add_marker("thorough")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector from ever scanning the modules and the collected tests, which stay until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_runtest_setup() -> None:
    """Make a full collection between tests. On a busy host it takes seconds, which a test's timeouts would count."""
    _, _, partial_collections = gc.get_count()
    if partial_collections >= 10:
        gc.collect()


@pytest.fixture(autouse=True)
def _own_home(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Keys, state and configuration of the person who runs the tests are never read nor written."""
    home: Path = tmp_path_factory.getbasetemp() / "home"
    home.mkdir(exist_ok=True)
    monkeypatch.setenv("HOME", str(home))
    for name in ("XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR"):
        monkeypatch.delenv(name, raising=False)
    for name in list(os.environ):
        if name.startswith("MESOS_ACTOR_"):
            monkeypatch.delenv(name)
    monkeypatch.setenv(OFF_VARIABLE, "1")  # a test takes the path through a resident process only if it asks for that


@pytest.fixture(autouse=True)
def _own_connections() -> Iterator[None]:
    """A test inherits no connection, whose port may belong to another cluster by then."""
    yield
    if kept := sys.modules.get("mesos_actor.runtime.channels.kept"):
        kept.close_idle()


@pytest.fixture(autouse=True, scope="session")
def _no_resident_is_left(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """A cluster ends its own. This is for tests that make up their commands' environment."""
    yield
    for pid in residents_at(tmp_path_factory.getbasetemp()):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


@pytest.fixture(params=["finished", "unfinished"])
def upgrade(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a simulation twice. The second time, the leader says that the cluster may still go back a release."""
    from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
    from mesos_actor.protocol.releases import THIS

    if request.param == "unfinished":
        previous = property(lambda _cluster: str(THIS.previous), lambda _cluster, _release: None)
        monkeypatch.setattr(ClusterState, "finished_release", previous, raising=False)
