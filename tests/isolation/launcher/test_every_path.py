"""A task sees the same, whichever path starts it: every field of a Program, by every path, in a real launcher.

A new field needs a line in `samples`, and `OBSERVER` must print what the field changes.
"""

import os
import pwd
import resource
import shutil
import signal
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from mesos_actor.isolation.launcher.limits import get_limit
from mesos_actor.isolation.launcher.program import FIELDS, OutputFileFields, Program, Shortcut, encode_program
from mesos_actor.isolation.launcher.shortcut import SHORTCUT_FIELDS, with_shortcut
from mesos_actor.isolation.reuse.terms import REUSE_FIELDS
from mesos_actor.protocol import environment
from tests.isolation.launcher.launcher_host import Host, _until

DECLARED = {
    "fork": FIELDS,
    "shortcut": SHORTCUT_FIELDS | {"shortcut"},
    "reuse": REUSE_FIELDS,
}
OWN_USER = pwd.getpwuid(os.geteuid())
OTHER_USER = pwd.getpwnam("nobody") if os.geteuid() == 0 else OWN_USER

OBSERVER = """
top=${0%/*}
out=$(readlink /proc/$$/fd/1)
err=$(readlink /proc/$$/fd/2)
read -r input
read -r parent </proc/$PPID/comm
[ "$parent" = mesos-runner ] && BY_REUSE=reuse
[ -s "$top/task/cgroup.procs" ] && cgroup=joined
cat >>"$top/task/seen" <<END
paths=$BY_SHORTCUT $BY_REUSE
arguments=$*
variable=$MESOS_SAMPLE
directory=$(pwd -P)
out=${out%:*}
err=${err%:*}
input=$input
user=$(id -u)
stack=$(ulimit -s)
umask=$(umask)
processors=$(nproc)
cgroup=$cgroup
no_new_privs=$(grep -c '^NoNewPrivs:.1' /proc/$$/status)
wrapped=$WRAPPED
END
[ -e "$top/task/awaits_kill" ] || exit 0

trap 'echo signal=USR1 >>"$top/task/seen"; exit' USR1
rm "$top/task/awaits_kill"
while :; do sleep 0.01; done
"""
PATCHES = """
from mesos_actor.isolation.reuse import keeper, cache
cache.PRICE = 0
cache.SHORT_S = cache.MAX_AGE_S = 10_000
keeper._find_own_cgroup = lambda _: "/dev/null"
"""
"""The first task gets a reused container already, and an ordinary file serves as a cgroup."""

LEASE = 7


class Sample(NamedTuple):
    """A value of a field, and the lines of `OBSERVER` that it changes."""

    value: Any
    changes: dict[str, str]


def samples(top: Path, base: Program) -> dict[str, Sample]:
    """Return a sample for each field of `base`, whose files are in `top`."""
    task = top / "task"
    moved = {"directory": f"{task}/other", "out": f"{task}/other/stdout", "err": f"{task}/other/stderr"}
    output_file = OutputFileFields(streams=["stdout"], directory=str(task), name="file", marker="marker", receipt="r")
    return {
        "argv": Sample([*base.argv, "sample"], {"arguments": "sample"}),
        "env": Sample(base.env | {"MESOS_SAMPLE": "sample"}, {"variable": "sample"}),
        "cwd": Sample(f"{task}/other", moved),
        "chdir": Sample(f"{task}/other", {"directory": f"{task}/other"}),
        "out": Sample("sample", {"out": f"{task}/sandbox/sample"}),
        "err": Sample("sample", {"err": f"{task}/sandbox/sample"}),
        "output_files": Sample([output_file], {"out": f"{task}/file"}),
        "output_capacity_bytes": Sample(1 << 20, {"out": "pipe", "err": "pipe"}),
        "input": Sample(True, {"input": "fed"}),
        "user": Sample(OTHER_USER.pw_name, {"user": str(OTHER_USER.pw_uid)}),
        "limits": Sample({"stack": (77 << 20, get_limit(resource.RLIMIT_STACK)[1])}, {"stack": str(77 << 10)}),
        "umask": Sample(0o027, {"umask": "0027"}),
        "processors": Sample([max(os.sched_getaffinity(0))], {"processors": "1"}),
        "cgroup": Sample(f"{task}/cgroup.procs", {"cgroup": "joined"}),
        "confine": Sample({"no_new_privs": True}, {"no_new_privs": "1"}),
        "wrapper": Sample(["/bin/sh", f"{top}/wrapper"], {"wrapped": "yes"}),
        "shortcut": Sample(shortcut_for(base._replace(argv=[*base.argv, "short"])), {"arguments": "short"}),
        "stop_signal": Sample(int(signal.SIGUSR1), {"signal": "USR1"}),
        # A task must not notice these.
        "team": Sample("ann", {}),
        "reuse": Sample("another job", {}),
        "max_reused": Sample(100, {}),
        "lease": Sample(LEASE, {}),
        "links": Sample([(b"data", b"/usr")], {}),
    }


def base_program(top: Path, path: str) -> Program:
    """Return the simplest program that takes `path`. `Bench.observe` adds the shortcut."""
    env = {
        "PATH": "/usr/bin:/bin",
        environment.CONTAINER_ID: "c",
        environment.SANDBOX: f"{top}/task/sandbox",
    }
    program = Program(["/bin/sh", "-c", f'exec /bin/sh {top}/observer "$@"', "sh"], env, f"{top}/task/sandbox")
    if path == "reuse":
        return program._replace(user=OWN_USER.pw_name, reuse="job", max_reused=50)
    return program


def shortcut_for(program: Program) -> Shortcut:
    """Return a shortcut that stands in for `program`, and marks its task."""
    return Shortcut(
        argv=program.argv,
        env=program.env | {"BY_SHORTCUT": "shortcut"},
        directory_env={},
        directory=program.chdir or program.cwd,
        umask=0o022,
        streams=[os.devnull, f"{program.cwd}/{program.out}", f"{program.cwd}/{program.err}"],
        appends=True,
        folders=[],
        scripts={},
        links={},
        stop_hook=["/bin/true"],
    )


class Bench:
    """A launcher that runs `OBSERVER`, one task after another."""

    def __init__(self, top: Path) -> None:
        self.top = top
        self._task = top / "task"
        (top / "observer").write_text(OBSERVER)
        (top / "wrapper").write_text('shift; WRAPPED=yes exec "$@"')
        for file in (top, *top.iterdir()):
            file.chmod(0o755)

        self.host = Host(top / "launcher")
        self.host.start_as_subreaper(PATCHES)
        self._link = self.host.link()
        self._link.greet()
        self.renew_lease(LEASE, 3_600)

    def renew_lease(self, number: int, left_s: float) -> None:
        self._link.say(k="lease", number=number, until_s=time.monotonic() + left_s)

    def launch_in_vain(self, program: Program, path: str) -> tuple[str, str, str]:
        """Launch `program` over an earlier attempt's output. Returns the answer, its reason, and that output."""
        self._renew_files()
        output = self._task / "file"
        output.write_text("a result")
        if path == "shortcut":
            streams = [os.devnull, str(output), str(output)]
            program = with_shortcut(program, shortcut_for(program)._replace(streams=streams, appends=False))

        self._link.say(k="launch", id="c", **encode_program(program))
        answer = self._link.hear()
        assert not (self._task / "seen").exists()
        return answer["k"], answer.get("reason", ""), output.read_text()

    def observe(self, program: Program, path: str) -> tuple[list[str], dict[str, str]]:
        """Run `program`. Returns the paths that it has taken, and what it has seen."""
        if path == "shortcut":
            program = with_shortcut(program, shortcut_for(program))
        self._renew_files()
        awaits_kill = self._task / "awaits_kill"
        if program.stop_signal:
            awaits_kill.touch()

        self._link.say(k="launch", id="c", **encode_program(program))
        started = self._link.hear()
        assert started["k"] == "started", started
        if program.input:
            self._link.say(k="input", id="c", offset=0, data=b"fed\n", end=True, operation="feed")
        if program.stop_signal:
            _until(lambda: not awaits_kill.exists())
            self._link.say(k="kill", id="c", grace_ms=60_000)
        self._link.hear_kind("exited")
        self._link.say(k="forget", ids=["c"])

        seen = dict(line.split("=", 1) for line in (self._task / "seen").read_text().splitlines())
        paths = seen.pop("paths").split()
        return paths or ["fork"], seen

    def _renew_files(self) -> None:
        if self._task.exists():
            shutil.rmtree(self._task)
        for name in ("", "sandbox", "other", "marker"):
            (self._task / name).mkdir()
            (self._task / name).chmod(0o777)
        (self._task / "marker/batch").touch()
        (self._task / "cgroup.procs").touch()


@pytest.fixture
def bench() -> Iterator[Bench]:
    with tempfile.TemporaryDirectory(dir="/tmp") as top:  # other users cannot enter pytest's directories
        made = Bench(Path(top).resolve())
        yield made
        made.host.close()


def test_every_field_has_a_sample() -> None:
    top = Path("/top")
    base = base_program(top, "fork")
    by_field = samples(top, base)

    assert by_field.keys() == FIELDS, "give each field of Program a line in `samples`"
    assert [name for name, sample in by_field.items() if sample.value == getattr(base, name)] == []
    assert FIELDS.union(*DECLARED.values()) == FIELDS


@pytest.mark.slow
@pytest.mark.parametrize("path", DECLARED)
def test_a_task_sees_every_field_by_every_path(bench: Bench, path: str) -> None:
    _, usual = bench.observe(base_program(bench.top, "fork"), "fork")
    base = base_program(bench.top, path)

    for name, sample in samples(bench.top, base).items():
        paths, seen = bench.observe(base._replace(**{name: sample.value}), path)
        assert seen == usual | sample.changes, f"the field {name!r}, started by {paths}"

        is_supported = name in DECLARED[path]
        if path != "fork":
            assert (path in paths) == is_supported, f"the field {name!r} was started by {paths}"

        # Nothing of the sample may remain for the next task.
        assert bench.observe(base, path) == ([path], usual), f"after the field {name!r}"


@pytest.mark.slow
def test_a_lower_limit_gets_a_container_of_its_own(bench: Bench) -> None:
    program = base_program(bench.top, "reuse")._replace(limits={"stack": (1 << 20, 1 << 20)})
    paths, seen = bench.observe(program, "reuse")

    assert paths == ["fork"]
    assert seen["stack"] == "1024"


@pytest.mark.slow
@pytest.mark.parametrize("path", DECLARED)
def test_no_path_starts_a_task_or_touches_its_output_without_a_lease(bench: Bench, path: str) -> None:
    base = base_program(bench.top, path)._replace(lease=LEASE)
    programs = [base]
    if "output_files" in DECLARED[path]:
        programs.append(base._replace(output_files=samples(bench.top, base)["output_files"].value))

    for program in programs:
        for number, left_s in ((LEASE, 0), (LEASE + 1, 3_600)):
            bench.renew_lease(LEASE, 3_600)
            assert bench.observe(base, path)[0] == [path]

            bench.renew_lease(number, left_s)
            assert bench.launch_in_vain(program, path) == ("failed", "expired", "a result")
