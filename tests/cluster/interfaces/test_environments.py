"""Calls, actors and commands get the packages that they ask for, on an agent that lacks them."""

import fcntl
import json
import random
import site
import subprocess
import sys
import venv
import zipfile
from pathlib import Path

import pytest

from mesos_actor.features.workers.shell.caches import directory_of
from tests.cluster.real_cluster import LIMIT_S, Cluster, until
from tests.features.workers.shell.wheels import write_project, write_wheel

CALL = """
import json, sys, mesos_actor
with mesos_actor.ClusterExecutor(cpus=0.1, **json.loads(sys.argv[1])) as pool:
    print(pool.submit(lambda: __import__("solver").ANSWER).result(120))
"""
ACTORS = """
import sys, mesos_actor
class Node(mesos_actor.Actor):
    def answer(self, module: str) -> int:
        return __import__(module).ANSWER
    async def ask_child(self) -> int:
        return await (await self.spawn(Node)).ask("answer", "solver")
with mesos_actor.Cluster(namespace="packages", packages=sys.argv[1:], show_output=False) as cluster:
    node = cluster.spawn(Node, restart="temporary")
    print(node.ask(Node.ask_child).result())
    node.ask(Node.answer, "jinja2").result()
"""
OWN_CODE = """
import os, pathlib, sys, mesos_actor
sys.path.append(os.path.abspath("target"))
import lab, solver
def look():
    secret = pathlib.Path(os.environ["MESOS_ACTOR_SECRETS"], "token").read_text()
    with mesos_actor.ClusterExecutor(cpus=0.1, mem=64) as inner:
        return f"{inner.submit(lab.size).result()} {secret} {pathlib.Path(solver.__file__).parent.name}"
class Model(mesos_actor.Actor):
    async def look(self) -> str:
        return await self.run_blocking(look)
    async def ask_child(self) -> int:
        return await (await self.spawn(Model)).ask("size")
    def size(self) -> int:
        return lab.size()
rights = dict(secrets=["token"], credential=True, cpus=0.1, mem=128)
with mesos_actor.ClusterExecutor(**rights) as pool:
    print(pool.submit(look).result())
with mesos_actor.Cluster() as cluster:
    print(cluster.spawn(Model, name="model", detached=True, **rights).ask("look").result())
"""
PROJECT = """
import subprocess, sys, mesos_actor
keys = dict(workdir="lab", packages=["lab/pyproject.toml", "--extra fast"], env={"XDG_CACHE_HOME": sys.argv[1]})
class Trainer(mesos_actor.Actor):
    def train(self) -> str:
        return subprocess.getoutput("train")
with mesos_actor.ClusterExecutor(**keys) as pool:
    print(pool.submit(subprocess.getoutput, "train").result(120))
with mesos_actor.Cluster(namespace="project", **keys) as cluster:
    print(cluster.spawn(Trainer, restart="temporary").ask("train").result(), flush=True)
options = ["--workdir=lab", "--package=lab/pyproject.toml", "--package=--extra=fast"]
options += [f"--env=XDG_CACHE_HOME={sys.argv[1]}"]
subprocess.run([sys.executable, "-m", "mesos_actor", "run", *options, "--", "train"])
"""
LATER = """
import mesos_actor
with mesos_actor.Cluster() as cluster:
    print(cluster.lookup("model").ask("ask_child").result())
"""


@pytest.fixture
def packages(tmp_path: Path) -> list[str]:
    write_wheel(tmp_path)
    return ["--no-index", f"--find-links {tmp_path}", "solver"]


def ran(cluster: Cluster, cwd: Path, *argv: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(argv, cwd=cwd, env=cluster.environment(), capture_output=True, text=True, timeout=LIMIT_S)


def test_calls_use_the_interpreter_of_the_program(shared: Cluster, tmp_path: Path) -> None:
    venv.create(tmp_path, symlinks=True)
    installed = next(tmp_path.glob("lib/*/site-packages"))
    (installed / "ours.pth").write_text(f"import site; site.addsitedir({site.getsitepackages()[0]!r})")
    (installed / "solver.py").write_text("ANSWER = 42")
    done = ran(shared, tmp_path, tmp_path / "bin/python", "-c", CALL, "{}")
    assert done.stdout == "42\n", done.stderr


@pytest.mark.thorough
def test_a_worker_is_registered_and_reports_during_its_build(
    shared: Cluster, tmp_path: Path, packages: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    cache = directory_of("").parent
    for number in range(256):
        (cache / f".lock-{number:02x}").symlink_to(tmp_path / "lock")
    argv = [sys.executable, "-c", CALL, json.dumps({"packages": packages, "env": {"XDG_CACHE_HOME": str(tmp_path)}})]
    with (tmp_path / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        program = subprocess.Popen(argv, env=shared.environment(), stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        assert any(b"building the Python environment on" in line for line in program.stderr or ())
    assert program.communicate(timeout=LIMIT_S)[0] == b"42\n"


@pytest.mark.thorough
def test_children_inherit_the_packages_and_the_agent_adds_none(
    bare: Cluster, tmp_path: Path, packages: list[str]
) -> None:
    bare.start_master()
    bare.start_agent(env={"HOME": str(tmp_path)})
    done = ran(bare, tmp_path, sys.executable, "-c", ACTORS, *packages)
    assert done.stdout == "42\n", done.stderr
    assert "lacks this module; name its package in packages=" in done.stderr


def test_a_command_gets_the_packages_of_a_file(shared: Cluster, tmp_path: Path, packages: list[str]) -> None:
    (tmp_path / "needs.txt").write_text("\n".join(packages))
    options = ("--package", "needs.txt", "--env", f"XDG_CACHE_HOME={tmp_path}")
    command = ("python", "-c", "import solver; print(solver.ANSWER)")
    done = ran(shared, tmp_path, sys.executable, "-m", "mesos_actor", "run", *options, "--", *command)
    assert done.stdout == "42\n", done.stderr


def test_calls_actors_and_commands_have_the_programs_of_a_project(shared: Cluster, tmp_path: Path) -> None:
    write_project(tmp_path / "lab")
    done = ran(shared, tmp_path, sys.executable, "-c", PROJECT, tmp_path)
    assert done.stdout.splitlines() == ["trained with solver"] * 3, done.stderr


@pytest.mark.thorough
def test_calls_and_actors_get_the_same_code_and_rights(bare: Cluster, tmp_path: Path) -> None:
    bare.start_master()
    bare.start_agent()
    set_secret = [sys.executable, "-m", "mesos_actor", "secret", "set", "token"]
    subprocess.run(set_secret, input=b"sesame", env=bare.environment(), check=True)
    with zipfile.ZipFile(write_wheel(tmp_path)) as wheel:
        wheel.extractall(tmp_path / "target")
    (tmp_path / "target/solver-1.dist-info/RECORD").write_text("solver.py,,")
    (tmp_path / "lab").mkdir()
    (tmp_path / "lab/table").write_bytes(random.Random(0).randbytes(2_000_000))
    (tmp_path / "lab/__init__.py").write_text("import os\ndef size(): return os.path.getsize(__path__[0] + '/table')")

    done = ran(bare, tmp_path, sys.executable, "-c", OWN_CODE)
    assert done.stdout.splitlines() == ["2000000 sesame target"] * 2, done.stderr

    (tmp_path / "lab/table").unlink()
    done = ran(bare, tmp_path, sys.executable, "-c", LATER)
    assert done.stdout == "2000000\n", done.stderr
    until(lambda: "mesos-actor/workdirs" in str(bare.rows("frameworks")), "the job names its modules")
