"""A cluster of real processes with cgroups: from the command line to the kernel and back."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.apps.cli import app
from mesos_actor.isolation.linux import tree_name
from mesos_actor.transport.security import create_cluster_key
from tests.cluster.real_cluster import RESOURCES, Cluster, until

pytestmark = [pytest.mark.cgroup, pytest.mark.slow]

TOP = Path("/sys/fs/cgroup")
GROW = "head -c 400M /dev/zero | tail >/dev/null"


NOBODY = 65_534


@pytest.fixture(scope="module")
def place() -> Iterator[Path]:
    """A directory that everybody can reach, which pytest's own are not."""
    made = Path(tempfile.mkdtemp())
    made.chmod(0o755)
    yield made
    shutil.rmtree(made, ignore_errors=True)


@pytest.fixture(scope="module")
def whole(place: Path) -> Iterator[Cluster]:
    keys = place / "keys"
    made = Cluster(place / "cluster", keys)
    made.ok("init", "--key-dir", str(keys))
    # An agent takes half a minute to be started again there, which is not meant to count as unreachable.
    made.start_master(env={"MESOS_ACTOR_MASTER_MAX_MISSED_PINGS": "100"})
    yield made
    made.close()


@pytest.fixture
def cluster(_only_in_the_machine: None, request: pytest.FixtureRequest) -> Cluster:
    """One with a master."""
    made: Cluster = request.getfixturevalue("whole")
    return made


@pytest.fixture
def small_disk(cluster: Cluster) -> Iterator[None]:
    """The host h1 has a small file system of its own."""
    place = cluster.directory / "h1"
    place.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m,mode=755", "tmpfs", str(place)], check=True)
    yield
    subprocess.run(["umount", "-l", str(place)], check=True)


@pytest.mark.usefixtures("_only_in_the_machine")
def test_one_host_uses_cgroups_and_tells_why_a_task_was_killed(
    place: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """The short form of the next test. Each further process of ours takes half a minute of emulation."""
    create_cluster_key(keys := place / "keys-of-one")
    one = Cluster(place / "one", keys)
    try:
        env = {"MESOS_ACTOR_MASTER_MAX_MISSED_PINGS": "100"}
        one.start("both", "--port", "0", "--work-dir", str(one.directory / "work"), "--resources", RESOURCES, env=env)
        one.masters = one.ready("both")["address"]
        show = "cat /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/pids.max"
        for name, value in one.environment().items():
            monkeypatch.setenv(name, value)
        with pytest.raises(SystemExit) as ended:
            app.run(["run", "--mem", "64", "--limit", "pids:30", "--shell", "--", f"{show}; {GROW}"])

        out, err = capfd.readouterr()
        assert ended.value.code == 128 + signal.SIGKILL, f"{err}\n{one.logs()}"
        assert out == "30\n", f"{err}\n{one.logs()}"
        assert [row["reason"] for row in one.rows("tasks")] == ["CONTAINER_LIMITATION_MEMORY"]
    finally:
        one.close()


@pytest.mark.thorough
@pytest.mark.usefixtures("small_disk")
def test_limits_and_causes_reach_whoever_asked_for_them(cluster: Cluster) -> None:
    """An agent that joins a cluster uses cgroups without being told. It is killed while a task runs, which lives on
    with its limits. Another one then runs out of memory, a third fills the disk, and their owners read why."""
    agent = cluster.start_agent()
    (row,) = cluster.rows("agents")
    assert row["isolation"] == "cgroups"
    assert row["warning"] == ""
    tree = TOP / tree_name(cluster.directory / "h1" / "agent")
    lasting = cluster.spawn_cli(
        *("run", "--cpus", "0.5", "--mem", "64", "--limit", "cpus:1;mem:96MiB;pids:50"),
        *("--name", "lasting", "--", "sleep", "1000"),
    )
    until(lambda: [task["state"] for task in cluster.rows("tasks")] == ["RUNNING"], "it runs")
    (task,) = cluster.rows("tasks")
    cgroup = tree / task["container_id"]
    files = ("cpu.weight", "cpu.max", "memory.max", "pids.max")
    limits = [(cgroup / name).read_text().strip() for name in files]
    assert limits == ["50", "100000 100000", str(96 << 20), "50"]

    agent.kill()
    (tree / "left.000000000009").mkdir()
    agent = cluster.start_agent()
    inside = cluster.ok("exec", "--timeout", "100", task["task_id"], "--", "cat", "/proc/self/cgroup")
    assert inside.endswith(f"/{cgroup.name}\n")
    hog = cluster.cli("run", "--mem", "64", "--name", "hog", "--shell", "--", GROW)

    assert hog.status == 128 + signal.SIGKILL
    assert cgroup.exists(), f"{cluster.rows('tasks')}\n{cluster.logs()}"
    assert (cgroup / "cgroup.procs").read_text().split()
    ended = next(row for row in cluster.rows("tasks") if row["name"].startswith("hog"))
    assert ended["state"] == "FAILED"
    assert ended["reason"] == "CONTAINER_LIMITATION_MEMORY"
    assert "memory limit of 64 MiB exceeded, peak 6" in ended["message"]
    assert "biggest process 'tail'" in ended["message"]

    fill = "while :; do cat /dev/zero >>all; sleep 0.1; done"
    filler = cluster.cli("run", "--mem", "64", "--name", "filler", "--shell", "--", fill)
    assert filler.status == 128 + signal.SIGKILL, f"{filler}\n{cluster.logs()}"
    ended = next(row for row in cluster.rows("tasks") if row["name"].startswith("filler"))
    assert ended["state"] == "FAILED"
    assert ended["reason"] == "CONTAINER_LIMITATION_DISK"
    assert "no other task here was as far above its share" in ended["message"]
    assert (cgroup / "cgroup.procs").read_text().split()
    lasting.signal(signal.SIGINT)
    lasting.ended()
    until(lambda: [path.name for path in tree.iterdir() if path.is_dir()] == [], "no cgroup is left")
    agent.signal(signal.SIGTERM)
    agent.ended()


@pytest.mark.thorough
def test_ordinary_user_runs_an_agent_in_the_cgroup_that_was_delegated_to_it(cluster: Cluster, place: Path) -> None:
    (TOP / "cgroup.subtree_control").write_text("+cpu +memory +pids")
    part = TOP / "of-the-user"
    part.mkdir()
    keys, work_dir = place / "keys-of-the-user", cluster.directory / "h2"
    shutil.copytree(cluster.key_dir, keys)
    work_dir.mkdir()
    handed_over = [part / name for name in ("", "cgroup.procs", "cgroup.subtree_control", "cgroup.threads")]
    for path in (*handed_over, keys, *keys.iterdir(), work_dir, cluster.directory):
        os.chown(path, NOBODY, NOBODY)
    let_everybody_reach(Path(sys.base_prefix), Path(sys.prefix), Path(__file__).resolve().parents[2])
    enter = f'echo 0 >{part}/cgroup.procs && exec setpriv --reuid={NOBODY} --regid={NOBODY} --clear-groups "$@"'
    env = {"MESOS_ACTOR_KEY_DIR": str(keys), "HOME": str(work_dir)}

    agent = cluster.start_agent("h2", env=env, through=("/bin/sh", "-c", enter, "sh"))
    show = "id -u; own=$(cut -d: -f3 /proc/self/cgroup); echo $own; cd /sys/fs/cgroup$own; cat cpu.max pids.max"
    hog = cluster.cli(
        *("run", "--cpus", "0.5", "--mem", "64", "--limit", "cpus:0.5;pids:30", "--name", "rootless"),
        *("--shell", "--", f"{show}; {GROW}"),
    )

    assert hog.status == 128 + signal.SIGKILL, f"{hog}\n{cluster.logs()}"
    user, own, quota, pids = hog.out.splitlines()
    assert user == str(NOBODY)
    assert quota == "50000 100000"
    assert pids == "30"
    assert own.startswith(f"/of-the-user/{tree_name(work_dir / 'agent')}/"), own
    ended = next(row for row in cluster.rows("tasks") if row["name"].startswith("rootless"))
    assert ended["state"] == "FAILED"
    assert ended["reason"] == "CONTAINER_LIMITATION_MEMORY"
    assert "memory limit of 64 MiB exceeded" in ended["message"]
    agent.signal(signal.SIGTERM)
    agent.ended()


def let_everybody_reach(*paths: Path) -> None:
    """Where a directory above is somebody's alone, put one in its place that leads to `paths` only."""
    for above in sorted({above for path in paths for above in path.parents}):
        if not above.stat().st_mode & 0o001:
            instead = Path(tempfile.mkdtemp())
            instead.chmod(0o755)
            for child in {path.relative_to(above).parts[0] for path in paths if above in path.parents}:
                (instead / child).mkdir()
                subprocess.run(["mount", "--rbind", above / child, instead / child], check=True)
            subprocess.run(["mount", "--rbind", instead, above], check=True)
