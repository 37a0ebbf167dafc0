"""A command gets its project, its version of Python, and the packages of the host's mirror."""

import base64
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from mesos_actor.features.job_client.shell.sending.local_files import with_local_files
from mesos_actor.features.workers.shell import bootstrap, building
from mesos_actor.features.workers.shell.caches import VERSION
from mesos_actor.features.workers.shell.environments import describe_environment
from mesos_actor.protocol.environment import PACKAGES, SANDBOX
from mesos_actor.protocol.errors import InvalidInput
from tests.features.workers.shell.wheels import write_project, write_wheel

pytestmark = pytest.mark.slow

ANSWER = "python -c 'import solver; print(solver.ANSWER)'"
WHEEL = "solver-1-py3-none-any.whl"


@pytest.fixture(autouse=True)
def laptop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith(("PIP_", "UV_"))]:
        monkeypatch.delenv(name)
    for name in ("XDG_CACHE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    write_project(tmp_path / "lab")


def run(line: str, *packages: str, workdir: str = "lab") -> str:
    """Send a task as a client does, and run it as an agent does. Returns its output, or its errors if it fails."""
    task = with_local_files({"packages": list(packages), "workdir": workdir})
    sandbox = Path(tempfile.mkdtemp(dir=Path.cwd()))
    shutil.copytree(workdir, sandbox, dirs_exist_ok=True)
    for file in task.get("files", ()):
        (sandbox / file["name"]).write_bytes(base64.b64decode(file["data"]))

    env = os.environ | {SANDBOX: str(sandbox), PACKAGES: "\n".join(task["packages"])}
    argv = [sys.executable, "-P", "-m", "mesos_actor.with_packages", "sh", "-c", line]
    done = subprocess.run(argv, cwd=sandbox, env=env, capture_output=True, text=True, check=False)
    assert "sesame" not in done.stderr
    return done.stderr if done.returncode else done.stdout.strip()


@pytest.mark.parametrize(
    ("option", "output"),
    [
        ("--no-dev", "trained alone"),
        ("--extra fast", "trained with solver"),
        ("--group=tuning", "trained with solver"),
        ("--package words", "not found"),
        ("--no-emit-workspace", "not found"),
    ],
)
def test_a_project_without_a_lock_runs_and_gets_none(option: str, output: str) -> None:
    assert output in run("train", "lab/pyproject.toml", option)
    assert not Path("lab/uv.lock").exists()


def test_changed_code_runs_in_the_same_environment() -> None:
    subprocess.run([sys.executable, "-m", "uv", "lock", "-p", sys.executable], cwd="lab", check=True)
    before = run("echo $VIRTUAL_ENV; train", "lab/uv.lock")
    Path("lab/words/src/words/__init__.py").write_text("DONE = 'tuned'")
    after = run("echo $VIRTUAL_ENV; train", "lab/pyproject.toml")

    assert after == before.replace("trained", "tuned") != before
    assert Path("lab/uv.lock").exists()


def test_a_job_with_only_dependencies_is_defined_as_in_the_previous_release() -> None:
    """Otherwise `apply` would replace the instances of an unchanged service."""
    task = with_local_files({"packages": ["lab/pyproject.toml", "--no-emit-workspace"]})
    assert task["packages"] == [f"pylock.{task['files'][0]['sha256'][:8]}.toml"]


def test_a_package_outside_the_workdir_is_named() -> None:
    assert "package in '..' is not installed" in run("train", "lab/pyproject.toml", workdir="lab/words")


@pytest.mark.parametrize("name", ["environment.yml", "envs/conda.yaml", "pixi.lock", "pixi.toml"])
def test_a_file_of_conda_is_refused_with_a_recipe(name: str) -> None:
    with pytest.raises(InvalidInput, match="pixi run"):
        run("true", name)
    describe_environment(["ruamel.yaml"])


def test_a_missing_python_is_never_replaced_by_another() -> None:
    subprocess.run([sys.executable, "-m", "uv", "lock", "-p", sys.executable], cwd="lab", check=True)
    Path("lab/.python-version").write_text("# the next but many\n3.99\n")
    Path("pylock.toml").write_text('lock-version = "1.0"\nrequires-python = ">=3.99"')

    for package in ("lab/uv.lock", "lab/words/pyproject.toml", "pylock.toml", "--python 3.99"):
        assert "3.99; use its Python" in run("true", package)
    assert run("train", "lab/uv.lock", f"--python {VERSION}") == "trained alone"


def test_an_environment_with_the_python_of_another_host_is_not_used() -> None:
    python = Path(run("command -v python", "--no-index"))
    python.unlink()
    python.symlink_to("/on/another/host")
    assert run('"$VIRTUAL_ENV/bin/python" -V', "--no-index").startswith(f"Python {VERSION}")


def test_a_worker_without_packages_looks_for_the_version_of_its_program(monkeypatch: pytest.MonkeyPatch) -> None:
    def run_executor(builder: building.Builder) -> None:
        monkeypatch.setattr(builder, "set_timer", lambda *_: None)
        builder.on_start()

    wanted = json.loads(describe_environment(None).description) | {"version": "3.99", "files": {"/laptop/python": "1"}}
    monkeypatch.setattr(sys, "argv", ["worker", json.dumps(wanted)])
    monkeypatch.setattr(bootstrap, "problems", [])
    monkeypatch.setattr(building, "run_executor", run_executor)
    bootstrap.enter("worker")
    assert "this host has no Python 3.99" in bootstrap.problems[0]


class Guarded(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.headers["Authorization"] == f"Basic {base64.b64encode(b'ann:sesame').decode()}":
            super().do_GET()
        else:
            self.send_error(401)


@pytest.fixture
def mirror(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The address of an index with `solver`, which pip's settings name with a password."""
    Path("solver").mkdir()
    write_wheel(Path("solver"))
    with ThreadingHTTPServer(("127.0.0.1", 0), Guarded) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        address = f"127.0.0.1:{server.server_port}"
        Path("pip.conf").write_text(f"[install]\nindex_url = http://ann:sesame@{address}")
        monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
        yield f"http://{address}"
        server.shutdown()


@pytest.mark.usefixtures("mirror")
def test_the_mirror_is_used_and_its_password_is_written_nowhere() -> None:
    Path("pyproject.toml").write_text('[project]\nname = "mine"\nversion = "1"\ndependencies = ["solver"]')
    assert run(ANSWER, "pyproject.toml") == "42"
    assert run(ANSWER, "solver") == "42"
    assert "absent" in run("true", "absent")
    assert "sesame" not in run("env", "solver")

    files = [path for path in Path().rglob("*") if path.is_file() and not path.is_symlink()]
    assert [path.name for path in files if b"sesame" in path.read_bytes()] == ["pip.conf"]
    Path("pip.conf").write_text("index-url = http://ann:sesame@host")
    assert "pip.conf is malformed" in run("true", "other")


@pytest.mark.usefixtures("mirror")
def test_only_the_first_task_needs_the_index_for_the_build_backend(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("lab/pyproject.toml").write_text(
        'project = {name = "solver", version = "2"}\n'
        'build-system = {requires = ["solver==1"], build-backend = "backend", backend-path = ["."]}'
    )
    wheel = write_wheel(Path("lab"), version=2).name
    Path("lab/backend.py").write_text(
        f"import shutil\ndef build_editable(to, *_): shutil.copy({wheel!r}, to); return {wheel!r}"
    )
    assert run(ANSWER, "lab/pyproject.toml") == "42"

    monkeypatch.setattr(Guarded, "do_GET", lambda request: request.send_error(403))
    assert run(ANSWER, "lab/pyproject.toml") == "42"


def test_the_index_of_a_job_wins_over_the_mirror(mirror: str) -> None:
    assert "uv ended" in run(ANSWER, f"--index-url {mirror}/empty", "solver")


@pytest.mark.usefixtures("mirror")
@pytest.mark.parametrize("is_offline", [False, True])
def test_a_lock_from_pypi_is_served_by_the_mirror_with_its_hashes(tmp_path: Path, is_offline: bool) -> None:
    if is_offline:
        Path("pip.conf").write_text(f"[install]\nno-index = true\nfind-links = /missing {tmp_path}/solver")
    right = hashlib.sha256(Path("solver", WHEEL).read_bytes()).hexdigest()
    outputs = []
    for digest in (right, "f" * 64):
        Path("pylock.toml").write_text(f"""lock-version = "1.0"\ncreated-by = "hand"\n[[packages]]\nname = "solver"
            version = "1"\nindex = "https://pypi.org/simple"\nmarker = "os_name == 'posix'"
            wheels = [{{url = "https://files.invalid/{WHEEL}", hashes = {{sha256 = "{digest}"}}}}]""")
        outputs.append(run(ANSWER, "pylock.toml"))
    assert outputs[0] == "42"
    assert "mismatch" in outputs[1]


@pytest.mark.usefixtures("mirror")
def test_the_scripts_use_the_mirror(pytestconfig: pytest.Config) -> None:
    script = [sys.executable, "-S", str(pytestconfig.rootpath / "scripts/lib/mirror.py")]
    assert subprocess.check_output([*script, "fetch", WHEEL]) == Path("solver", WHEEL).read_bytes()
    resolve = [*script, "run", sys.executable, "-m", "uv", "pip", "compile", "-"]
    assert b"solver==1" in subprocess.check_output(resolve, input=b"solver")
