"""A plain `start` on a host with other users, a shared home, and a Python from `module load`."""

import contextlib
import itertools
import os
import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

from mesos_actor.runtime.local_processes import LocalProcess
from tests.cluster.real_cluster import Cluster, until

WITH_STATE_AT_HOME = """
from mesos_actor.apps.daemon import config, default_directory
config.default_work_dir = lambda environ, is_root: default_directory.default_work_dir(environ, is_root=False)
from mesos_actor.apps.cli import main
main()
"""
"""The command line, which leaves /var/lib alone even if root runs the tests."""


class User:
    def __init__(self, cluster: Cluster, name: str) -> None:
        self._cluster = cluster
        self.home = cluster.directory / name
        self.home.mkdir()
        self._names = (f"{name}-{number}" for number in itertools.count())

    def spawn(self, *words: str) -> LocalProcess:
        unset = ("MESOS_ACTOR_MASTERS", "MESOS_ACTOR_KEY_DIR", "XDG_CONFIG_HOME", "XDG_STATE_HOME")
        env = ["env", *(f"--unset={name}" for name in unset), f"HOME={self.home}"]
        return self._cluster.spawn_program(
            next(self._names), [*env, sys.executable, "-c", WITH_STATE_AT_HOME, *words], None
        )

    def start(self) -> LocalProcess:
        process = self.spawn("start", "--isolation", "process")
        until(lambda: "to end it" in process.out(), "the cluster is ready")
        return process


def test_two_users_start_their_own_clusters_and_their_commands_find_them(bare: Cluster) -> None:
    users = [User(bare, "ann"), User(bare, "bob")]
    with socket.socket() as colleague:
        with contextlib.suppress(OSError):  # then another program has taken the port
            colleague.bind(("127.0.0.1", 5050))
        clusters = [user.start() for user in users]

    for user in users:
        ended = user.spawn("run", "--", "pwd").ended()
        assert ended.out.startswith(f"{user.home}/.local/state/mesos-actor/by-host/"), ended

    clusters[0].signal(signal.SIGTERM)
    greeting = clusters[0].ended().out
    assert "mesos-actor run -- echo hello" in greeting
    assert users[0].start().out() == greeting


def make_module_python(directory: Path) -> Path:
    """Return a copy of this Python that starts only with `directory` in LD_LIBRARY_PATH."""
    libraries = subprocess.check_output(["ldd", sys.executable], text=True)
    python = directory / "bin/python"
    python.parent.mkdir(parents=True)
    python.write_bytes(Path(sys.executable).read_bytes().replace(b"libc.so.6", b"libC.so.6"))
    python.chmod(0o755)
    (directory / "libC.so.6").symlink_to(re.findall(r"/\S+/libc\.so\.6", libraries)[0])
    for name in ("pyvenv.cfg", "lib"):
        (directory / name).symlink_to(Path(sys.prefix, name))
    return python


def test_a_python_that_needs_a_library_path_runs_tasks_calls_and_sessions(bare: Cluster) -> None:
    module = bare.directory / "module"
    python = make_module_python(module)
    assert b"libC.so.6" in subprocess.run([python, "-V"], capture_output=True, check=False).stderr
    library_path = os.pathsep.join([str(module), f"{sys.base_prefix}/lib"])
    start = [str(python), "-m", "mesos_actor", "start", "--port=0", f"--work-dir={bare.directory}/work"]
    both = bare.spawn_program("both", [*start, "--resources=cpus:4;mem:4GiB"], {"LD_LIBRARY_PATH": library_path})
    (bare.masters,) = until(lambda: re.findall(r"cluster at (\S+)\n", both.out()), "the cluster is ready")

    code = bare.directory / "code"
    code.mkdir()
    (code / "hello.py").write_text("print('hello')")
    options = ("--workdir", str(code), "--env", "LD_LIBRARY_PATH=/its/own")
    assert bare.ok("run", *options, "--shell", "--", '"$MESOS_ACTOR_PYTHON" hello.py') == "hello\n"

    call = (
        "from mesos_actor import ClusterExecutor\nwith ClusterExecutor() as pool: print(pool.submit(abs, -7).result())"
    )
    assert bare.spawn_program("call", [sys.executable, "-c", call], None).ended().out == "7\n"

    bare.batch("long", shell="sleep 1000")
    bare.until_task("t.0", "RUNNING")
    assert bare.ok("exec", "t.0", "--", "echo", "inside") == "inside\n"
