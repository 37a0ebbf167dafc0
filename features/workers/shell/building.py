"""Builds Python environments with uv, and bounds their cache. This runs as the task that needs one."""

import contextlib
import fcntl
import gzip
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path

import webencodings
lazy from uv import find_uv_bin

from mesos_actor.actors.executor import Executor
from mesos_actor.features.job_client.shell.sending.mirrors import Mirror, find_mirror, hide_passwords
from mesos_actor.features.job_client.shell.sending.requirements import (
    PYLOCK,
    split_off_pypi,
    unpack_requirements,
)
from mesos_actor.features.workers.environment import BUILDING, REQUIREMENTS_FILE, Environment
from mesos_actor.features.workers.shell.caches import (
    DESCRIPTION_FILE,
    PACKAGE,
    VERSION,
    hold,
)
from mesos_actor.features.workers.shell.entering import OWN_PACKAGES, activate_with_own_packages, own_directory
from mesos_actor.features.workers.shell.eviction import UV_CACHE, evict_environments, locked, measure_files
from mesos_actor.features.workers.shell.power_cuts import writing_durably
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.resources.text import size_text
from mesos_actor.runtime.session import run_executor

REPORT_S = 5.0
"""The interval at which a worker reports the progress of its environment's build."""
POLL_S = 0.1
"""The interval at which a worker checks whether its environment's build has ended."""
PROGRESS_S = 15.0
"""The interval at which a build reports how far it is, since uv prints nothing during a download or a compilation."""
NEEDED = {"pyzmq": "zmq", "msgspec": "msgspec", "msgpack": "msgpack", "cloudpickle": "cloudpickle"}
"""The packages that workers and clients import, with their modules. Others would hide gaps in the user's list."""
UV_DEFAULTS = {"UV_CONCURRENT_DOWNLOADS": "4", "UV_CONCURRENT_INSTALLS": "2", "UV_CONCURRENT_BUILDS": "1"}
"""The default variables that limit uv's concurrency. uv sizes itself by the host, and would exceed a small task's
memory.
"""
UV_DEFAULTS |= {"UV_SYSTEM_CERTS": "1", "UV_NATIVE_TLS": "1"}  # trust what the host trusts; the new and the old name
UV_DEFAULTS |= {"UV_LINK_MODE": "hardlink"}  # eviction knows by the links which files are shared
UV_DEFAULTS |= {"UV_PYTHON_DOWNLOADS": "never", "UV_PYTHON_PREFERENCE": "system"}
EVICTION_S = 86_400
"""The least time between two cache evictions that follow the installation of a project's own packages."""
_NO_SPACE = re.compile("No space left on device|[Qq]uota exceeded")


class Builder(Executor):
    """A placeholder executor that stays registered with the agent while a worker's Python environment is built, which
    may outlast the registration timeout. It sends no update for its tasks, so the agent delivers them again when the
    worker registers.
    """

    def __init__(self, work: Callable[[Callable[[str], None]], None], sends_progress: bool) -> None:
        self._work = work
        self._sends_progress = sends_progress
        self._steps = deque(["starting"], 1)
        self.outcome: Future[None] = Future()
        self.is_wanted = True

    def on_start(self) -> None:
        threading.Thread(target=self._build, daemon=True).start()  # only now are the keys gone from the variables
        self.set_timer("poll", POLL_S)
        self.set_timer("report", 1)

    def _build(self) -> None:
        try:
            self._work(self._steps.append)
        except Exception as error:  # noqa: BLE001 - the main thread raises it
            self.outcome.set_exception(error)
        else:
            self.outcome.set_result(None)

    def on_timer(self, name: str) -> None:
        if name == "report":
            text = _progress(self._steps[0])
            if self._sends_progress:
                self.message(BUILDING + text.encode())
            else:
                sys.stderr.write(f"{text}\n")
            self.set_timer(name, REPORT_S)
        elif self.outcome.done():
            self.stop()
        else:
            self.set_timer(name, POLL_S)

    def on_launch(self, task: Task) -> None:
        """Leave the task to the worker."""

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        super().on_kill(task_id, grace_s)
        if not self.tasks:
            self.on_shutdown(grace_s)

    def on_shutdown(self, grace_s: float) -> None:
        self.is_wanted = False
        super().on_shutdown(grace_s)


def _progress(step: str) -> str:
    return f"building the Python environment on {os.uname().nodename}: {step[:200]}"


def build_as_executor(directory: Path, description: str, own_packages: list[str], sends_progress: bool) -> str:
    """Build and activate an environment while registered with the agent, and return its interpreter. Exits if the
    worker is no longer wanted. Raises OSError."""
    requirements = Path(REQUIREMENTS_FILE).read_bytes() if json.loads(description)["digest"] else gzip.compress(b"")
    wanted = Environment(description, requirements=requirements)
    sandbox = Path.cwd()
    builder = Builder(lambda tell: _prepare(directory, wanted, own_packages, sandbox, tell), sends_progress)
    variables = dict(os.environ)
    run_executor(builder)
    if not builder.is_wanted:
        sys.exit()
    os.environ.update(variables)
    builder.outcome.result()
    return activate_with_own_packages(directory, sandbox)


def prepare_for_command(directory: Path, description: str, text: str, own_packages: list[str], sandbox: Path) -> None:
    """Build an environment from the requirements `text` unless it exists, and install the task's own packages. Raises
    OSError."""
    wanted = Environment(description, requirements=gzip.compress(text.encode(), mtime=0))
    _prepare(directory, wanted, own_packages, sandbox, lambda step: sys.stderr.write(f"{_progress(step)}\n"))


def _prepare(
    directory: Path, wanted: Environment, own_packages: list[str], sandbox: Path, tell: Callable[[str], object]
) -> None:
    if not hold(directory):
        build(directory, wanted, tell)

    folders = []
    for name in own_packages:
        is_there = any(os.access(sandbox / name / file, os.R_OK) for file in ("pyproject.toml", "setup.py"))
        if is_there and not name.startswith(".."):
            folders.append(sandbox / name)
        else:
            sys.stderr.write(f"the project's package in {name!r} is not installed; send a workdir that contains it\n")
    if folders:
        _install_own_packages(directory, folders, own_directory(directory, sandbox))


def _install_own_packages(directory: Path, folders: list[Path], target: Path) -> None:
    mirror = find_mirror()
    mirror.env.setdefault("SETUPTOOLS_SCM_PRETEND_VERSION", "0+unknown")  # a workdir has no .git to take a version from
    options = [f"--python={directory}", f"--target={target}", "--no-deps", *mirror.options]
    options += [f"--editable={folder}" for folder in folders]
    with locked(directory.with_name(UV_CACHE), fcntl.LOCK_SH):
        try:  # otherwise each task would ask the index for the build backend, and fail while the index is down
            _uv(directory, mirror, lambda _: None, "pip", "install", "--offline", *options)
        except OSError:
            _uv(directory, mirror, lambda _: None, "pip", "install", *options)

    # Each task leaves a few files in uv's cache, and no build may come to bound that cache.
    last_eviction = directory / "pyproject.toml"
    if time.time() - last_eviction.stat().st_mtime > EVICTION_S:
        last_eviction.touch()
        evict_environments(directory.parent)


def build(directory: Path, wanted: Environment, tell: Callable[[str], object]) -> None:
    """Build the environment, or wait for whoever does, and `hold` it. `tell` gets each step. Raises OSError."""
    tell("starting")
    has_built = True
    try:
        has_built = _build_once(directory, wanted, tell)
    except OSError as error:
        if not _NO_SPACE.search(str(error)):
            raise
        tell("the disk is full, so unused environments are deleted")
        evict_environments(directory.parent, is_disk_full=True)
        _build_once(directory, wanted, tell)
    finally:  # not before the build, which takes from the cache what older environments have brought there
        if has_built:
            evict_environments(directory.parent)


def _build_once(directory: Path, wanted: Environment, tell: Callable[[str], object]) -> bool:
    """Returns False if another task has built the environment meanwhile."""
    with locked(directory, fcntl.LOCK_EX):
        if hold(directory):
            return False
        if directory.exists():
            shutil.rmtree(directory)

        with writing_durably(directory), _telling_progress(directory.with_name(UV_CACHE), tell):
            _install(directory, wanted, tell)
            (directory / REQUIREMENTS_FILE).write_bytes(wanted.requirements)
            (directory / "new").write_text(wanted.description)
        (directory / "new").rename(directory / DESCRIPTION_FILE)
        hold(directory)
    return True


@contextlib.contextmanager
def _telling_progress(uv_cache: Path, tell: Callable[[str], object]) -> Iterator[None]:
    has_ended = threading.Event()

    def report() -> None:
        before_bytes = sum(measure_files(uv_cache).values())
        elapsed_s = 0.0
        while not has_ended.wait(PROGRESS_S):
            elapsed_s += PROGRESS_S
            added_bytes = max(0, sum(measure_files(uv_cache).values()) - before_bytes)
            tell(f"{size_text(added_bytes)} fetched or built after {elapsed_s:.0f} s")

    thread = threading.Thread(target=report, daemon=True)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


def _install(directory: Path, wanted: Environment, tell: Callable[[str], object]) -> None:
    description = json.loads(wanted.description)
    text = gzip.decompress(wanted.requirements).decode()
    scratch = directory / "scratch"
    ours = directory / "worker-packages"
    scratch.mkdir(parents=True)
    ours.mkdir()
    # This ends uv's search for settings, which would go on to directories that anybody can write, such as /var/tmp.
    (directory / "pyproject.toml").write_text("[tool.uv.workspace]\n")
    mirror = find_mirror(text)
    _create_venv(directory, description["python"], mirror, tell)

    def install(name: str, *options: str) -> None:
        options += (f"--python={directory}", *mirror.options)
        _uv(directory, mirror, tell, "pip", "install", "-r", f"scratch/{name}", *options)

    if text.startswith(PYLOCK):
        pylock, public = split_off_pypi(text) if mirror.replaces_pypi else (text, "")
        (scratch / "pylock.toml").write_text(pylock)
        install("pylock.toml")
        if public:
            install(unpack_requirements(public, scratch), "--require-hashes", "--no-deps")
    elif re.search(r"(?m)^[^#\n]*--hash", text):
        install(unpack_requirements(text, scratch), "--require-hashes")
    else:  # a package that depends on mesos-actor must not fetch it from an index either
        (scratch / "overrides.txt").write_text("mesos-actor; sys_platform == 'never'")
        install(unpack_requirements(text, scratch), "--overrides=scratch/overrides.txt")
    packages = next(directory.glob("lib/*/site-packages"))
    if packages.parent.name == f"python{VERSION}":
        for spec in filter(None, map(find_spec, NEEDED.values())):
            (ours / spec.name).symlink_to(Path(str(spec.origin)).parent)
    elif not description.get("is_for_commands"):  # the agent's compiled modules do not fit
        missing = [name for name, module in NEEDED.items() if not (packages / module).exists()]
        sources = re.findall(r"(?m)^-(?![rc]|-require|-constraint).*", text)
        (scratch / "ours.txt").write_text("\n".join([*sources, *(f"{name}=={version(name)}" for name in missing)]))
        install("ours.txt", f"--target={ours}")
    # These fit every version of Python. A client in the task reads job files and requirements with webencodings.
    for package in (PACKAGE, Path(webencodings.__file__).parent):
        (ours / package.name).symlink_to(package)
    # Each interpreter locks its environment, since it may outlive the process that holds it for the task.
    lock = f"import fcntl, os; fcntl.flock(os.open({str(directory / DESCRIPTION_FILE)!a}, os.O_RDONLY), fcntl.LOCK_SH)"
    own = f"import os, site; {OWN_PACKAGES!r} in os.environ and site.addsitedir(os.environ[{OWN_PACKAGES!r}])"
    (packages / "mesos-actor.pth").write_text(f"{ours}\n{lock}\n{own}\n")
    shutil.rmtree(scratch)


def _create_venv(directory: Path, python: str, mirror: Mirror, tell: Callable[[str], object]) -> None:
    base = sys.executable if python == VERSION else python
    pyenv = sorted(Path(os.environ.get("HOME", "/")).glob(".pyenv/versions/*/bin"))
    folders = [Path(sys.executable).parent, *os.get_exec_path(), *pyenv]
    mirror = mirror._replace(env=mirror.env | {"PATH": ":".join(map(str, folders))})
    options = ["--quiet", "--no-project", "--allow-existing", f"--python={base}"]
    try:
        _uv(directory, mirror, tell, "venv", *options, str(directory))
    except OSError as error:
        if "No interpreter found" not in str(error):
            raise
        raise OSError(
            f"this host has no Python {python}; use its Python {VERSION}, put yours on the agent's PATH, or let uv "
            'download it with UV_PYTHON_DOWNLOADS = "automatic" under [agent.env]'
        ) from None


def _uv(directory: Path, mirror: Mirror, tell: Callable[[str], object], *arguments: str) -> None:
    # The cache lies beside the environments, because hard links do not cross file systems.
    command = [find_uv_bin(), f"--cache-dir={directory.with_name(UV_CACHE)}", *arguments]
    env = UV_DEFAULTS | mirror.env
    said: deque[str] = deque(maxlen=30)
    with subprocess.Popen(
        command, cwd=directory, env=env, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, errors="replace"
    ) as process:
        for line in (hide_passwords(raw.strip()) for raw in process.stderr or ()):
            if line.startswith(("Resolved ", "Download", "Building ", "Built ", "Prepared ")):
                tell(line)
            elif not line.startswith(("Using ", "warning: ", "sha256:")):
                said.append(line)
    if process.returncode == -signal.SIGKILL:
        raise OSError("uv was killed, perhaps because the task has too little memory")
    if process.returncode:
        raise OSError(f"uv ended with status {process.returncode}: {' '.join(said)[-1_500:]}")
