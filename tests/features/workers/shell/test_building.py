"""Environments are built from a folder of wheels, reused and evicted."""

import hashlib
import shutil
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from mesos_actor.features.job_client.shell.sending.requirements import requirements_of
from mesos_actor.features.workers.shell import building, eviction
from mesos_actor.features.workers.shell.caches import DESCRIPTION_FILE, directory_of
from mesos_actor.features.workers.shell.environments import describe_environment
from mesos_actor.protocol.errors import InvalidInput
from tests.features.workers.shell.wheels import write_wheel
from tests.patience import PATIENCE_S

INDEX = ["--no-index", "--find-links ."]


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def built(packages: list[str]) -> Path:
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
    running, _, latest = (built(INDEX * times) for times in (2, 3, 4))
    monkeypatch.setattr(eviction, bound, value)
    program = [str(running / "bin/python"), "-uc", "print(); open(0).read()"]
    with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        process.stdout.readline()
        with pytest.raises(OSError, match="absent"):
            built([*INDEX, "absent"])
    assert {one.parent for one in held.parent.glob(f"*/{DESCRIPTION_FILE}")} == {held, running, latest}


@pytest.mark.parametrize("name", ["requirements.txt", "pylock.toml"])
def test_the_hashes_of_a_lock_file_are_checked(tmp_path: Path, name: str) -> None:
    wheel = write_wheel(tmp_path)

    def lock(digest: str) -> list[str]:
        hashes = "".join(f" \\\n --hash=sha256:{number:064}" for number in range(1_000))
        pylock = f"""lock-version = "1.0"\ncreated-by = "hand"\n[[packages]]\nname = "solver"\nversion = "1"
            wheels = [{{path = "{wheel.name}", hashes = {{sha256 = "{digest}"}}}}]"""
        listed = "\n".join([*INDEX, f"solver==1 --hash=sha256:{digest}{hashes}"])
        Path(name).write_text(pylock if name == "pylock.toml" else listed)
        return [name]

    assert list(built(lock(hashlib.sha256(wheel.read_bytes()).hexdigest())).rglob("solver.py"))
    with pytest.raises(OSError, match="mismatch"):
        built(lock("f" * 64))


def test_a_uv_lock_is_installed(tmp_path: Path) -> None:
    write_wheel(tmp_path)
    Path("pyproject.toml").write_text('[project]\nname = "mine"\nversion = "1"\ndependencies = ["solver"]')
    subprocess.run([sys.executable, "-m", "uv", "lock", "--no-index", "-f", ".", "-p", sys.executable], check=True)
    assert list(built(["uv.lock"]).rglob("solver.py"))


@pytest.mark.parametrize(("name", "head"), [("uv.toml", ""), ("pyproject.toml", "[tool.uv.workspace]\n[tool.uv]\n")])
def test_settings_above_the_cache_are_not_read(tmp_path: Path, name: str, head: str) -> None:
    write_wheel(tmp_path)
    Path(name).write_text(f"{head}find-links = ['{tmp_path}']")
    with pytest.raises(OSError, match="solver"):
        built(["--no-index", "solver"])


@pytest.mark.parametrize("line", ["-c pins.txt  # why", "--constraint=pins.txt", "-r ../needs/pins.txt"])
def test_included_files_travel_to_the_host(tmp_path: Path, line: str) -> None:
    for version in (1, 2):
        write_wheel(tmp_path, version=version)
    Path("needs").mkdir()
    Path("needs/all.txt").write_text(f"{line}\n--no-index\n-f ..\nsolver  # without --hash")
    Path("needs/pins.txt").write_text("solver<2\r\n", encoding="utf-16")
    Path("carried.txt").write_text(requirements_of(["needs/all.txt"]).text)
    for file in Path("needs").iterdir():
        file.unlink()

    assert list(built(["carried.txt"]).rglob("solver-1.dist-info"))


def test_a_package_takes_space_once_and_until_its_last_environment_goes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(building, "hold", lambda _: False)
    monkeypatch.setattr(eviction, "DISK_SHARE", shutil.disk_usage(tmp_path).total // 500_000)
    write_wheel(tmp_path, data_bytes=1_000_000)

    def megabytes_after(*packages: str) -> int:
        return sum(eviction.measure_files(built([*INDEX, *packages]).parent).values()) // 1_000_000

    first = built([*INDEX, "solver"])
    assert megabytes_after("solver==1") == 1
    assert first.exists()
    assert megabytes_after() == 0
    assert megabytes_after("solver") == 1


def test_a_full_disk_costs_the_unused_environments_and_not_the_build(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(building, "hold", lambda _: False)
    unused = built(INDEX)

    def install(directory: Path, *_: object) -> None:
        directory.mkdir()
        if unused.exists():
            raise OSError("uv ended with status 2: Disk quota exceeded (os error 122)")

    monkeypatch.setattr(building, "_install", install)
    assert (built(INDEX * 2) / DESCRIPTION_FILE).exists()


def test_a_build_tells_its_progress_while_uv_is_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    was_told = threading.Event()

    def install(directory: Path, *_: object) -> None:
        directory.mkdir()
        assert was_told.wait(PATIENCE_S)

    monkeypatch.setattr(building, "PROGRESS_S", 0.001)
    monkeypatch.setattr(building, "_install", install)
    wanted = describe_environment(INDEX)
    building.build(directory_of(""), wanted, lambda step: was_told.set() if "fetched" in step else None)


def test_same_pins_what_is_installed() -> None:
    assert f"pytest=={pytest.__version__}" in requirements_of(["same"]).text.split()


@pytest.mark.parametrize("packages", ["numpy", ["loop.txt"], ["-r other.lock"], ["-e ."], ["uv.lock", "numpy"]])
def test_what_would_mean_something_else_is_refused(packages: list[str]) -> None:
    Path("loop.txt").write_text("-r loop.txt")
    Path("other.lock").touch()
    with pytest.raises(InvalidInput, match="packages: "):
        describe_environment(packages)


def test_a_cache_that_others_can_change_is_refused() -> None:
    directory_of("").parent.chmod(0o777)
    with pytest.raises(PermissionError, match="other users"):
        directory_of("")
