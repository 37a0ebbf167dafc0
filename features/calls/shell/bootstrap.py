"""Moves a starting worker into the Python environment that its program asks for, and builds it if necessary.

This runs as the task, so with its user and limits. It imports little, because every worker's start waits for it.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import pwd
import re
import signal
import site
import sys
from pathlib import Path

MAX_CACHED = 8
"""A user's environments on one host. Beyond this, the least recently started ones are deleted unless in use."""
PACKAGE = Path(__file__).parents[3]
VERSION = f"{sys.version_info[0]}.{sys.version_info[1]}"
problems: list[str] = []
"""Why this process is not in the environment that was asked for. A worker refuses all work with this text."""


def enter(module: str) -> None:
    """Replace this process by `module` in the environment that its argument describes (see `describe_environment`).
    Returns if this interpreter is the one to use, or after adding to `problems`."""
    if len(sys.argv) < 2:
        return
    wanted = json.loads(sys.argv.pop())
    python = wanted["python"]
    try:
        if "requirements" in wanted:
            python = str(cached(cache_directory("environments"), python, wanted["requirements"]) / "bin/python")
        elif "files" in wanted and any(fingerprint(path) != seen for path, seen in wanted["files"].items()):
            return
        if python != sys.executable:
            os.execvp(python, [python, "-m", module])
    except OSError as error:
        problems.append(
            f"no environment of Python {python} on {os.uname().nodename}: {error}; check python= and packages="
        )


def run_command(requirements: str, argv: list[str]) -> None:
    """Replace this process by `argv`, with an environment of `requirements` activated, or exit with a message."""
    try:
        directory = cached(cache_directory("environments"), VERSION, requirements)
        os.environ.update(VIRTUAL_ENV=str(directory), PATH=":".join([f"{directory}/bin", *os.get_exec_path()]))
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, which the command would inherit
            signal.signal(number, signal.SIG_DFL)
        os.execvp(argv[0], argv)
    except OSError as error:
        sys.exit(f"cannot run {argv[0]} with its packages on {os.uname().nodename}: {error}")


def fingerprint(path: str) -> str:
    """Return what tells a file from another host's file at the same path; empty if it cannot be read. The owner is
    part of it, since another user could forge the rest."""
    if not os.access(path, os.R_OK):
        return ""
    found = os.lstat(path)
    return f"{found.st_uid}:{found.st_size}:{found.st_mtime_ns}"


def cache_directory(kind: str) -> Path:
    """Return this user's cache of `kind` on this host. The caller must check its owner. Raises OSError."""
    uid = os.getuid()
    try:  # not HOME, which may end with the task
        cache = Path(pwd.getpwuid(uid).pw_dir, ".cache/mesos-actor", kind)
        cache.mkdir(0o700, parents=True, exist_ok=True)
        cache.touch()
    except (KeyError, OSError):
        cache = Path(f"/var/tmp/mesos-actor-{kind}-{uid}")
        cache.mkdir(0o700, exist_ok=True)
    return cache


def cached(cache: Path, python: str, requirements: str) -> Path:
    """Return the environment of `python`, a version or path, with `requirements`; build it if `cache` lacks it. It is
    safe from eviction until this process ends, also after an exec. Raises OSError."""
    found = cache.lstat()
    if found.st_uid != os.getuid() or found.st_mode & 0o022:
        raise PermissionError(f"other users can change {cache}, so remove it")
    key = json.dumps([python, requirements, sys.executable, sys.version, str(PACKAGE), fingerprint(__file__)])
    directory = cache / hashlib.sha256(key.encode()).hexdigest()[:32]
    if not _hold(directory):
        with (cache / ".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            while not _hold(directory):
                _evict(cache)
                _build(directory, python, requirements)
    return directory


def _hold(directory: Path) -> bool:
    """Mark a complete environment as in use. Returns False if there is none."""
    try:
        ready = os.open(directory / "ready", os.O_RDONLY)
    except FileNotFoundError:
        return False
    fcntl.flock(ready, fcntl.LOCK_SH)
    if not os.fstat(ready).st_nlink:  # evicted meanwhile
        os.close(ready)
        return False
    os.set_inheritable(ready, True)
    os.utime(ready)
    return True


def _evict(cache: Path) -> None:
    """Make room for one environment, and delete what interrupted builds have left."""
    import shutil

    for ready in sorted(cache.glob("*/ready"), key=os.path.getmtime, reverse=True)[MAX_CACHED - 1 :]:
        with ready.open("r+") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                continue
            ready.unlink()
    for directory in cache.iterdir():
        if directory.is_dir() and not (directory / "ready").exists():
            shutil.rmtree(directory)


def _build(directory: Path, python: str, requirements: str) -> None:
    from importlib.metadata import requires

    sys.stderr.write(f"building the Python environment {directory}\n")
    _uv("venv", "--no-project", f"--python={sys.executable if python == VERSION else python}", str(directory))
    install = ("pip", "install", f"--python={directory}", "--compile-bytecode", "-r", "-")
    packages = next(directory.glob("lib/*/site-packages"))
    is_like_ours = packages.parent.name == f"python{VERSION}"
    # Workers get mesos-actor from their agent: whatever has that name in an index may be somebody else's.
    requirements = re.sub(r"(?im)^\s*mesos[-_.]+actor(?![\w.-]).*", "", requirements)
    if not is_like_ours:  # the agent's compiled dependencies do not fit
        requirements += "".join(f"\n{line}" for line in requires("mesos-actor") or () if "extra ==" not in line)
    _uv(*install, text=requirements)
    if is_like_ours:
        ours = [path for path in (site.getusersitepackages(), *site.getsitepackages()) if path in sys.path]
        (packages / "agent.pth").write_text("\n".join(ours))
    (packages / PACKAGE.name).symlink_to(PACKAGE)
    (directory / "ready").touch()


def _uv(*arguments: str, text: str = "") -> None:
    import subprocess

    command = [sys.executable, "-m", "uv", "--quiet", "--no-cache", "--no-python-downloads", *arguments]
    done = subprocess.run(command, input=text, text=True, capture_output=True, check=False)
    if done.returncode:
        raise OSError(f"uv ended with status {done.returncode}: {' '.join(done.stderr.split())}")
