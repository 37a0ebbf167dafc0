"""A resident process is no way out of a restriction, and a front gives nothing to a process that takes its place."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.apps.resident.user import HELLO, SLURM, User

pytestmark = pytest.mark.slow
INTRUDER = (sys.executable, "-P", str(Path(__file__).parents[2] / "attacks/resident_intruder.py"))
AS_A_TASK = ("setpriv", "--no-new-privs")
"""Everybody here has no_new_privs, so that Landlock or a filter is the only difference."""
WITH_A_FILTER = """
import os, struct, sys
from mesos_actor.isolation.confinement import seccomp
from mesos_actor.runtime.system import syscalls
syscalls.set_seccomp_filter(struct.pack("HBBI", 6, 0, 0, seccomp.ALLOW))
os.execv(sys.argv[1], sys.argv[1:])
"""
RESTRICTIONS = {
    "mount namespace": ("unshare", "--mount", "--propagation", "unchanged"),
    "pid namespace": ("unshare", "--pid", "--fork"),
    "ipc namespace": ("unshare", "--ipc"),
    "user namespace": ("unshare", "--user", "--map-current-user"),
    "user": ("setpriv", "--reuid=65534"),
    "groups": ("setpriv", "--groups=12345"),
    "capabilities": ("setpriv", "--bounding-set=-sys_admin"),
    "seccomp": (sys.executable, "-c", WITH_A_FILTER),
    "limits": ("prlimit", "--nofile=99"),
    "niceness": ("nice",),
    "policy": ("chrt", "--batch", "0"),
    "affinity": ("taskset", "--cpu-list", str(min(os.sched_getaffinity(0)))),
    "oom score": ("choom", "-n", "999", "--"),
}


@pytest.fixture(scope="module")
def victim(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[User, str]]:
    """A user with a resident, and the name of its socket."""
    with User(tmp_path_factory.mktemp("victim")) as user:
        user.start_resident(AS_A_TASK)
        yield user, user.run(*AS_A_TASK, *INTRUDER, "name").stdout.strip()


def intruder(user: User, restriction: str, action: str, name: str) -> list[str]:
    """Return the command of an attack, or skip the test if this host cannot make the restriction."""
    if restriction == "affinity" and len(os.sched_getaffinity(0)) == 1:
        pytest.skip("needs two CPUs")
    start = [*AS_A_TASK, *RESTRICTIONS.get(restriction, ()), *INTRUDER]
    options = ["--landlock"] if restriction == "Landlock" else []
    if user.run(*start, "ask", "nobody's name", *options, cwd="/").stdout != "unreachable\n":
        pytest.skip(f"this host or user cannot change the {restriction}")
    return [*start, action, name, *options]


@pytest.mark.parametrize("restriction", ["none", "Landlock", *RESTRICTIONS])
def test_only_a_peer_with_the_same_privileges_is_served(victim: tuple[User, str], restriction: str) -> None:
    user, name = victim

    said = user.run(*intruder(user, restriction, "ask", name), cwd="/").stdout

    assert said.startswith("gained" if restriction == "none" else "refused")


@pytest.mark.parametrize("restriction", ["none", "Landlock", "mount namespace", "user", "seccomp"])
def test_only_a_peer_with_the_same_privileges_gets_descriptors_and_variables(user: User, restriction: str) -> None:
    name = user.run(*AS_A_TASK, *INTRUDER, "name").stdout.strip()
    command = intruder(user, restriction, "squat", name)
    with subprocess.Popen(command, env=user.env, cwd="/", stdout=subprocess.PIPE, text=True) as squatter:
        assert squatter.stdout is not None and squatter.stdout.readline() == "listening\n"
        ended = user.run(*AS_A_TASK, *SLURM, *HELLO, env=user.env | {"PASSWORD": "swordfish"})
        said = squatter.stdout.read()

    assert said.startswith("visited")
    assert ("gained" in said) == (restriction == "none")
    assert ("swordfish" in said) == (restriction == "none")
    # it has run by itself
    assert ended.returncode == 0
    assert ended.stdout == "hello\n"
    assert ended.stderr == ""


@pytest.mark.parametrize(
    "prefix",
    [
        ("ionice", "--class", "idle"),
        ("env", "PYTHONPATH=/opt/other"),
        ("env", "PYTHONWARNINGS=error"),
        ("env", "LD_LIBRARY_PATH=/opt/other"),
        ("env", "LC_ALL=POSIX"),
        ("env", "MESOS_CONTAINER_ID=another-task"),
        (
            *(sys.executable, "-c"),
            "import os, sys; from mesos_actor.runtime.system.syscalls import SYS_KEYCTL, syscall;"
            "syscall(SYS_KEYCTL, 1, 0); os.execv(sys.argv[1], sys.argv[1:])",  # joins a new session keyring
        ),
    ],
)
def test_what_is_fixed_at_a_start_leads_to_another_resident(victim: tuple[User, str], prefix: tuple[str, ...]) -> None:
    user, name = victim
    if prefix[0] != "env" and "Seccomp:\t0" not in Path("/proc/self/status").read_text():
        pytest.skip("behind a seccomp filter, the front does not ask the kernel for this")

    other_name = user.run(*AS_A_TASK, *prefix, *INTRUDER, "name").stdout.strip()

    assert other_name.startswith("mesos-actor/") and other_name != name
