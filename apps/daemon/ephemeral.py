"""The process of an ephemeral agent: a work directory of its own, its end time, and the cleanup after it."""

import contextlib
import fcntl
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NoReturn

from msgspec.structs import replace

from mesos_actor.apps.daemon.config import AGENT_KEYS, load_config
from mesos_actor.apps.daemon.process import Daemon
from mesos_actor.apps.daemon.start_config import Lifetime, StartConfig
from mesos_actor.apps.daemon.stopping import end_tasks, has_exited
from mesos_actor.isolation.allotment import SLURM_JOB
from mesos_actor.isolation.inside import remove_tree
from mesos_actor.isolation.pipeline.paths import sandboxes_of
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.runtime.standard_streams import say
from mesos_actor.runtime.system.zygote import show_as
from mesos_actor.runtime.work_directory import STORE_FILE
from mesos_actor.transport.codec import build_frame_decoder

SQUEUE_TIMEOUT_S = 20.0
"""The timeout for asking `squeue` when the surrounding Slurm job ends."""
SAVED_FILE = "saved"
"""The marker file that says that nothing in the work directory is needed any more."""


def find_end_us(ends_in_s: float | None, environ: Mapping[str, str]) -> int:
    """Return the earlier of the given end and that of the Slurm job around this process; 0 if there is neither."""
    ends_s = [time.time() + ends_in_s] if ends_in_s else []
    if SLURM_JOB in environ:
        job_end = environ.get("SLURM_JOB_END_TIME") or _ask_slurm_for_end(environ)
        if job_end.isdecimal():
            ends_s.append(int(job_end))
    return round(min(ends_s, default=0) * 1_000_000)


def _ask_slurm_for_end(environ: Mapping[str, str]) -> str:
    """Ask Slurm when its job ends. Slurm sets SLURM_JOB_END_TIME only since 23.02."""
    job_id = environ[SLURM_JOB]
    variables = {name: value for name, value in environ.items() if not name.startswith("SQUEUE_")}
    try:
        listing = subprocess.check_output(
            ["squeue", "--noheader", f"--jobs={job_id}", "--format=%A %e"],
            env=variables | {"SLURM_TIME_FORMAT": "%s"},
            text=True,
            timeout=SQUEUE_TIMEOUT_S,
        )
    except (OSError, subprocess.SubprocessError) as error:
        say(f"the end of Slurm's job {job_id} is not known, so only --ends-in counts: {error}")
        return ""

    # The id of an array's last task lists the whole array.
    rows = (line.partition(" ") for line in listing.splitlines())
    return next((end for listed_id, _, end in rows if listed_id == job_id), "")


@contextlib.contextmanager
def own_work_dir(config: StartConfig) -> Iterator[Path]:
    """Yield a new work directory. Its tasks are ended and it is removed after the block, or when this process is
    killed. Call it before any thread starts. Raises ConfigError."""
    work_dir = _make_directory(config)
    agent_pid = os.getpid()
    ours, theirs = socket.socketpair()
    child = os.fork()
    if not child:
        ours.close()
        _clean_up_after(agent_pid, theirs, work_dir)

    theirs.close()
    os.waitpid(child, 0)
    try:
        with _locked_against_cleaning(work_dir):
            yield work_dir
    finally:
        _clean_up(work_dir)
        with ours, contextlib.suppress(ConnectionError):  # somebody has killed the janitor
            ours.sendall(b"!")
            ours.recv(1)


@contextlib.contextmanager
def _locked_against_cleaning(work_dir: Path) -> Iterator[None]:
    """Lock the work directory. systemd-tmpfiles deletes old files in /tmp and /var/tmp, but skips a locked directory:
    see tmpfiles.d(5).
    """
    descriptor = os.open(work_dir, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH)
    except OSError as error:  # some network file systems have no locks
        say(f"{work_dir} cannot be locked ({error.strerror}), so make sure that systemd-tmpfiles does not clean it")

    try:
        yield
    finally:
        os.close(descriptor)


def _make_directory(config: StartConfig) -> Path:
    # A user's default is in the home directory, which the nodes of a cluster often share over NFS.
    parent = Path(tempfile.gettempdir())
    if "work_dir" in config.sources or (os.geteuid() == 0 and "TMPDIR" not in os.environ):
        parent = config.work_dir

    try:
        parent.mkdir(0o755, parents=True, exist_ok=True)
        work_dir = Path(tempfile.mkdtemp(prefix="ephemeral-", dir=parent))
        work_dir.chmod(0o755)
    except OSError as error:
        raise ConfigError(f"work_dir: {parent} cannot be used: {error.strerror}; name another --work-dir") from None
    return work_dir


def _clean_up_after(agent_pid: int, link: socket.socket, work_dir: Path) -> NoReturn:
    """Be the janitor, until the agent dismisses it. Like the launcher, it leaves the agent's group and family, so
    whatever kills the agent and spares the tasks spares it too."""
    try:
        os.setsid()
        if os.fork():
            os._exit(0)
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, lambda *_: None)
        _rename("mesos-actor-janitor", str(work_dir))

        if not link.recv(1):
            has_exited(agent_pid)  # it may still hold its locks
            _clean_up(work_dir)
    except Exception:  # noqa: BLE001 a fork must not return into its parent's code
        traceback.print_exc()
    os._exit(0)


def _rename(*command: str) -> None:
    """Change the command line, which has the token and is visible to all users."""
    with contextlib.suppress(OSError):  # not every kernel allows it, and the agent works without
        show_as(command)


def _clean_up(work_dir: Path) -> None:
    directory = work_dir / "agent"
    remove_tree(work_dir / AGENT_KEYS)
    if (directory / STORE_FILE).exists():
        end_tasks(directory)

    sandboxes = sandboxes_of(directory)
    if any(sandboxes.glob("*/*")) and not (work_dir / SAVED_FILE).exists():
        say(f"this agent did not complete a drain, so its tasks' files are kept in {sandboxes}")
        return

    if directory.is_mount():  # --disk-image
        subprocess.run(["umount", "--lazy", directory], check=True)
    remove_tree(work_dir)


def run_agent(options: dict[str, Any], lifetime: Lifetime) -> int:
    """Run an ephemeral agent with the options of `start`. Returns 0 if it has left without loss, otherwise 1."""
    _rename(sys.executable, "-m", "mesos_actor.apps.daemon", json.dumps(options))  # `stop` knows it by that
    build_frame_decoder()

    def load() -> StartConfig:
        return replace(load_config(options), lifetime=lifetime)

    daemon = Daemon(load(), load=load)
    daemon.run()

    agent = None if daemon.agent is None else daemon.agent.actor
    if agent is None or not agent.departure.is_released or agent.unsaved_results:
        return 1
    (daemon.config.work_dir / SAVED_FILE).touch()
    say("this host has left the cluster")
    return 0
