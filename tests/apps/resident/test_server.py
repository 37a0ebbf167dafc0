"""When a resident process starts and ends, and what it holds meanwhile."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.apps.resident import address, headroom
from mesos_actor.apps.resident.front import OFF_VARIABLE
from mesos_actor.features.slurm.allocation import REQUEST
from mesos_actor.features.slurm.shell.commands import write_commands
from tests.apps.resident.user import HELLO, SLURM, User
from tests.cluster.real_cluster import until
from tests.residents import SERVED_ONLY


def with_setting(user: User, statement: str) -> None:
    """Have each of the user's interpreters run this first."""
    (user.directory / "site").mkdir()
    (user.directory / "site/sitecustomize.py").write_text(statement)
    user.env |= {"PYTHONPATH": str(user.directory / "site"), "PYTHONDONTWRITEBYTECODE": "1"}


@pytest.mark.slow
def test_the_second_command_starts_the_resident_which_inherits_nothing(user: User) -> None:
    with_setting(user, "from mesos_actor.apps.resident import start; start.REPEATED_WITHIN_S = 1e6")
    for _ in range(3):
        user.run(*SLURM, *HELLO, env=user.env | {OFF_VARIABLE: "1"})
    user.run(*SLURM, *HELLO)
    assert user.residents() == []

    reading, writing = os.pipe()
    ended = user.run(*SLURM, *HELLO, pass_fds=[writing], env=user.env | {"PASSWORD": "swordfish"})
    os.close(writing)
    with open(reading) as pipe:
        assert ended.stdout == "hello\n"
        assert pipe.read() == ""

    (pid,) = user.residents()
    assert b"swordfish" not in Path(f"/proc/{pid}/environ").read_bytes()
    until(lambda: Path(f"/proc/{pid}/cwd").readlink() == Path("/"), "it has left the command's directory")


@pytest.mark.slow
def test_an_idle_resident_exits(user: User) -> None:
    setting = "server.IDLE_S = server.LOOK_S = server.UNLIMITED_LOOK_S = 0.5"
    with_setting(user, f"import sys\nif '-X' in sys.orig_argv: from mesos_actor.apps.resident import server; {setting}")

    assert user.run(*SERVED_ONLY, "slurm", *HELLO).stdout == "hello\n"

    until(lambda: not user.residents(), "the resident has ended")


@pytest.mark.slow
def test_srun_is_handed_over_only_outside_a_job(user: User) -> None:
    program = user.directory / "front.py"
    program.write_text("from mesos_actor.slurm import hand_over; hand_over(); print('not served')")
    command = (sys.executable, "-P", str(program), "srun", "--version")
    user.start_resident()

    assert user.run(*command).stdout.startswith("slurm ")
    assert user.run(*command, env=user.env | {REQUEST: "[]"}).stdout == "not served\n"


@pytest.mark.slow
def test_a_module_that_is_edited_in_place_is_noticed_by_the_next_command(user: User) -> None:
    copy = shutil.copytree(address.PACKAGE, user.directory / "site/mesos_actor")
    user.env |= {"PYTHONPATH": str(copy.parent)}
    user.start_resident()

    with (copy / "features/slurm/shell/scontrol.py").open("a") as module:
        module.write("\nprint('edited')\n")

    assert user.run(*SLURM, *HELLO).stdout == "edited\nhello\n"


@pytest.mark.slow
def test_installed_commands_outlast_a_resident_that_hangs_or_dies_and_an_installation_that_moves(user: User) -> None:
    write_commands(str(user.directory))
    command = user.directory / HELLO[0]
    user.env = {name: value for name, value in user.env.items() if not name.startswith("PYTHON")}
    pid = user.start_resident()

    for number in (signal.SIGSTOP, signal.SIGKILL):
        os.kill(pid, number)
        assert user.run(str(command), *HELLO[1:]).stdout == "hello\n"

    line = f"sys.path.append({str(Path(address.PACKAGE).parent)!a})"
    assert line in command.read_text()
    command.write_text(command.read_text().replace(line, "sys.path.append('/moved')"))
    assert user.run(str(command), *HELLO[1:]).stdout == "hello\n"


def test_the_front_loads_no_module_of_the_standard_library_that_is_written_in_python() -> None:
    program = (
        f"import sys; sys.path.append({str(Path(address.PACKAGE).parent)!r}); before = set(sys.modules);"
        "import mesos_actor.slurm, mesos_actor.apps.cli; print(*set(sys.modules) - before)"
    )

    loaded = subprocess.check_output([sys.executable, "-IS", "-c", program], text=True).split()

    assert {name for name in loaded if not name.startswith("mesos_actor")} == {"_socket", "gc"}


LOAD_IN_THE_DARK = """
import builtins, os, sys, time

def watched(name, function):
    def call(*arguments, **options):
        frame = sys._getframe(1)
        while frame.f_globals["__name__"].partition(".")[0] in ("os", "posixpath", "pathlib", "random", "collections"):
            frame = frame.f_back
        if frame.f_globals["__name__"].startswith("mesos_actor"):
            print(frame.f_globals["__name__"], "calls", name)
        return function(*arguments, **options)
    return call

for owner, names in {
    os: "getcwd getpid urandom isatty uname",
    os._Environ: "__getitem__ __iter__",
    time: "time time_ns monotonic monotonic_ns localtime",
    builtins: "open",
}.items():
    for name in names.split():
        setattr(owner, name, watched(name, getattr(owner, name)))

from mesos_actor.apps.resident import programs
programs.load()
print("threads:", len(os.listdir("/proc/self/task")), "descriptors:", len(os.listdir("/proc/self/fd")) - 1)
"""


@pytest.mark.slow
def test_loading_learns_nothing_that_differs_between_commands() -> None:
    said = subprocess.check_output([sys.executable, "-c", LOAD_IN_THE_DARK], text=True)

    assert said == "threads: 1 descriptors: 3\n"


PARSE_AFTER_LOADING = """
import sys
from mesos_actor.apps.resident import programs
programs.load()
from mesos_actor.apps.cli.app import command_tree
before = set(sys.modules)
command_tree().commands["status"].make_context("status", ["--timeout", "1s"])
print(*set(sys.modules) - before)
"""


def test_typer_imports_nothing_more_in_a_worker() -> None:
    """Not marked as slow, because only the quick tests also run with the newest Typer."""
    assert subprocess.check_output([sys.executable, "-c", PARSE_AFTER_LOADING], text=True).split() == []


@pytest.mark.parametrize(
    ("files", "may_start", "may_stay"),
    [
        ({}, True, True),
        ({"job/task/memory.max": 256}, True, True),
        ({"job/task/memory.max": 128}, False, True),
        ({"job/task/memory.max": 64}, False, False),
        ({"job/task/memory.high": 64}, False, False),
        ({"job/task/memory.max": 256, "job/memory.max": 64}, False, False),
        ({"job/task/pids.max": 10}, False, False),
    ],
)
def test_the_resident_needs_headroom_below_every_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, int], may_start: bool, may_stay: bool
) -> None:
    """The task holds 40 MiB, and the rest of its 60 MiB is cache."""
    for cgroup in (tmp_path / "job", tmp_path / "job/task"):
        cgroup.mkdir()
        (cgroup / "memory.max").write_text("max\n")
        (cgroup / "memory.current").write_text(f"{60 << 20}\n")
        (cgroup / "memory.stat").write_text(f"anon {40 << 20}\nactive_file {5 << 20}\ninactive_file {15 << 20}\n")
        (cgroup / "pids.current").write_text("3\n")
    for name, limit in files.items():
        (tmp_path / name).write_text(f"{limit << 20 if 'memory' in name else limit}\n")
    (tmp_path / "own").write_text("1:cpu:/elsewhere\n0::/job/task\n")
    monkeypatch.setattr(headroom, "_MOUNT", tmp_path)
    monkeypatch.setattr(headroom, "_OWN_CGROUPS", tmp_path / "own")

    assert headroom.has_headroom(headroom.TO_START) == may_start
    assert headroom.has_headroom(headroom.TO_STAY) == may_stay
