"""Environments are built from a folder of wheels, reused and evicted."""

import hashlib
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.features.calls.shell import building, eviction
from mesos_actor.features.calls.shell.caches import DESCRIPTION_FILE, directory_of
from mesos_actor.features.calls.shell.environments import Packages, describe_environment, requirements_of
from mesos_actor.protocol.errors import InvalidInput
from tests.features.calls.shell.wheels import write_wheel

INDEX = ["--no-index", "--find-links ."]


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def built(packages: Packages) -> Path:
    wanted = describe_environment(packages)
    directory = directory_of(wanted.description)
    building.build(directory, wanted, print)
    return directory


def test_an_environment_is_built_once_and_takes_mesos_actor_from_no_index(tmp_path: Path) -> None:
    wheel = write_wheel(tmp_path, requires="mesos-actor")
    first = built([*INDEX, "solver", "Mesos_Actor>=1"])
    wheel.unlink()
    assert built([*INDEX, "solver"]) == first
    subprocess.run([first / "bin/python", "-I", "-c", "import solver; from mesos_actor import *"], check=True)


@pytest.mark.parametrize(("bound", "value"), [("MAX_CACHED", 1), ("DISK_SHARE", 1 << 60)])
def test_only_environments_that_nobody_uses_are_evicted(
    monkeypatch: pytest.MonkeyPatch, bound: str, value: int
) -> None:
    held = built(INDEX)
    monkeypatch.setattr(building, "hold", lambda _: False)  # as if their tasks had ended
    running, _ = built(INDEX * 2), built(INDEX * 3)
    monkeypatch.setattr(eviction, bound, value)
    program = [str(running / "bin/python"), "-uc", "print(); open(0).read()"]
    with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        process.stdout.readline()
        with pytest.raises(OSError, match="absent"):
            built([*INDEX, "absent"])
    assert {one.parent for one in held.parent.glob(f"*/{DESCRIPTION_FILE}")} == {held, running}


@pytest.mark.parametrize("name", ["requirements.txt", "pylock.toml"])
def test_the_hashes_of_a_lock_file_are_checked(tmp_path: Path, name: str) -> None:
    wheel = write_wheel(tmp_path)

    def lock(digest: str) -> str:
        hashes = "".join(f" \\\n --hash=sha256:{number:064}" for number in range(1_000))
        pylock = f"""lock-version = "1.0"\ncreated-by = "hand"\n[[packages]]\nname = "solver"\nversion = "1"
            wheels = [{{path = "{wheel.name}", hashes = {{sha256 = "{digest}"}}}}]"""
        listed = "\n".join([*INDEX, f"solver==1 --hash=sha256:{digest}{hashes}"])
        Path(name).write_text(pylock if name == "pylock.toml" else listed)
        return name

    assert list(built(lock(hashlib.sha256(wheel.read_bytes()).hexdigest())).rglob("solver.py"))
    with pytest.raises(OSError, match="mismatch"):
        built(lock("f" * 64))


def test_a_uv_lock_is_installed(tmp_path: Path) -> None:
    write_wheel(tmp_path)
    Path("pyproject.toml").write_text('[project]\nname = "mine"\nversion = "1"\ndependencies = ["solver"]')
    subprocess.run([sys.executable, "-m", "uv", "lock", "--no-index", "-f", ".", "-p", sys.executable], check=True)
    assert list(built("uv.lock").rglob("solver.py"))


@pytest.mark.parametrize(("name", "head"), [("uv.toml", ""), ("pyproject.toml", "[tool.uv.workspace]\n[tool.uv]\n")])
def test_settings_above_the_cache_are_not_read(tmp_path: Path, name: str, head: str) -> None:
    write_wheel(tmp_path)
    Path(name).write_text(f"{head}find-links = ['{tmp_path}']")
    with pytest.raises(OSError, match="solver"):
        built(["--no-index", "solver"])


def test_lists_are_made_self_contained() -> None:
    Path("a.txt").write_text("-r b.txt\none  # why")
    Path("b.txt").write_text("two")
    assert requirements_of(["a.txt", "three"]).split() == ["two", "one", "three"]
    assert f"pytest=={pytest.__version__}" in requirements_of("same").split()


@pytest.mark.parametrize("packages", ["numpy", "loop.txt", "other.lock", ["-e ."], ["uv.lock", "numpy"]])
def test_what_would_mean_something_else_is_refused(packages: Packages) -> None:
    Path("loop.txt").write_text("-r loop.txt")
    Path("other.lock").touch()
    with pytest.raises(InvalidInput, match="packages: "):
        describe_environment(packages)


def test_a_cache_that_others_can_change_is_refused() -> None:
    directory_of("").parent.chmod(0o777)
    with pytest.raises(PermissionError, match="other users"):
        directory_of("")
