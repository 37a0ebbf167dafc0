"""Masters and agents of two releases work together, and each may take the other's place while tasks run on.

The other release is a commit of this repository, unpacked beside it and run by the same Python.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from mesos_actor import __version__
from tests.cluster.real_cluster import Cluster, Process, gate, until
from tests.cluster.real_masters import Masters
from tests.repetitions import thorough

BEFORE = "a33caacc9896d6abc3311574df5256a28f14d8f4"
"""The last commit in which the modules stood in other folders under other names."""
ROOT = Path(__file__).resolve().parents[2]

Env = dict[str, str]


@pytest.fixture(scope="module")
def before(tmp_path_factory: pytest.TempPathFactory) -> Env:
    return unpacked(BEFORE, tmp_path_factory.mktemp("release-before"))


def unpacked(commit: str, directory: Path) -> Env:
    """Return the variables that make a process run the release of this commit."""
    if shutil.which("git") is None:
        pytest.skip("the release before is taken from the history, and git is not installed")
    archive = subprocess.run(["git", "-C", str(ROOT), "archive", commit], capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"the history of this checkout does not reach back to {commit}")
    subprocess.run(["tar", "-x", "-C", str(directory)], input=archive.stdout, check=True)
    env = {"PYTHONPATH": str(directory), "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}
    program = "import mesos_actor; print(mesos_actor.__file__)"
    # Of a program given by -c the working directory comes before PYTHONPATH.
    ask = [sys.executable, "-c", program]
    found = subprocess.run(ask, cwd=directory, env=env, capture_output=True, text=True, check=True).stdout
    assert found.startswith(str(directory))
    return env


def replace(cluster: Cluster, name: str, process: Process, env: Env) -> Process:
    """Another release in the place of this process, on its disk and, a master, under its address."""
    process.kill()
    if name == "master":
        return cluster.start_master(cluster.masters.rpartition(":")[2], env=env)
    return cluster.start_agent(name, env=env)


@pytest.mark.parametrize("upgrade", thorough([True, False]), ids=["upgrade", "downgrade"])
def test_tasks_run_on_while_releases_change(bare: Cluster, before: Env, upgrade: bool, tmp_path: Path) -> None:
    old, new = (before, Env()) if upgrade else (Env(), before)
    master = bare.start_master(env=before)
    if not upgrade:  # that release cannot read the event journal
        bare.rows("status")
        master = replace(bare, "master", master, {"MESOS_ACTOR_MASTER_EVENT_WRITE_DELAY": "0s"})
    agent = bare.start_agent("h1", env=old)
    framework_id = bare.batch("kept", shell=f"echo begin; {gate(tmp_path / 'go')}; echo end; exit 7", group="kept")
    task = bare.until_task("kept.0", "RUNNING")

    replace(bare, "master", master, new)
    until(lambda: [row["state"] for row in bare.rows("agents")] == ["active"], "the other release's agent has joined")
    assert bare.until_task("kept.0", "RUNNING")["agent_id"] == task["agent_id"]
    bare.batch("between", shell="true", group="between")
    bare.until_task("between.0", "FINISHED")

    replace(bare, "h1", agent, new)
    bare.until_task("kept.0", "RUNNING")
    (tmp_path / "go").touch()

    assert bare.until_task("kept.0", "FAILED")["message"] == "Command exited with status 7"
    assert bare.cli("wait", framework_id).status == 1
    assert bare.ok("logs", "kept.0") == "begin\nend\n"


def test_an_upgrade_from_the_last_release_and_the_way_back(
    tmp_path: Path, cluster_keys: Path, request: pytest.FixtureRequest
) -> None:
    """The steps of docs/operations/upgrade.md, with a job that runs through all of them."""
    last = tomllib.loads((ROOT / "deploy" / "releases.toml").read_text())["release"][-1]
    (tmp_path / "last").mkdir()
    old = unpacked(last["commit"], tmp_path / "last")
    held = {"MESOS_ACTOR_MASTER_MAX_REGISTRY_VERSION": str(last["registry_version"])}
    cluster = Masters(tmp_path / "cluster", cluster_keys)
    request.addfinalizer(cluster.end)

    def restart(number: int, env: Env) -> None:
        cluster.kill(number)
        cluster.spawn_one(number, env=env)
        cluster.until_caught_up(number)

    def versions() -> list[str]:
        return [row["version"] for row in cluster.rows("agents") if row["state"] == "active"]

    for number in cluster.numbers:
        cluster.spawn_one(number, "--initialize", env=old)
    cluster.until_leader()
    agent = cluster.start_agent("h1", env=old)
    job = cluster.batch("kept", shell=f"echo begin; {gate(tmp_path / 'go')}; echo end; exit 7", group="kept")
    cluster.until_task("kept.0", "RUNNING")
    assert versions() == [last["version"]]

    for number in cluster.numbers:
        restart(number, held if number == 1 else {})
    agent = replace(cluster, "h1", agent, {})
    until(lambda: versions() == [__version__], "the new agent has joined")
    assert cluster.cli("run", "--cpus", "0.1", "--", "echo", "old client", env=old).out == "old client\n"
    cluster.ok("weight", "ads", "2")
    assert "max_registry_version" in cluster.cli("quota", "set", "ads", "--limit", "cpus:1").err

    replace(cluster, "h1", agent, old)
    for number in reversed(cluster.numbers):
        restart(number, old)
    (tmp_path / "go").touch()

    assert cluster.until_task("kept.0", "FAILED")["message"] == "Command exited with status 7"
    assert (cluster.cli("wait", job).status, cluster.ok("logs", "kept.0")) == (1, "begin\nend\n")
