"""Engines on a real cluster, through `Cluster` and through `ipcluster`."""

import asyncio
import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import ipyparallel as ipp
import pytest
from cluster_view import command_lines, live_tasks, rows, time_limit_ms
from traitlets.config import Config

from mesos_actor import InvalidInput
from mesos_actor.testing import LocalCluster

WAIT_S = 120


@pytest.fixture(autouse=True)
def nothing_is_left(two_agents: LocalCluster) -> Iterator[None]:
    yield
    two_agents.until(lambda: not live_tasks() and not command_lines(str(two_agents.directory), "engine.json"))
    assert {row["state"] for row in rows("frameworks")} == {"removed"}


def cluster_of(n: int, **settings: Any) -> Any:
    config = Config({"MesosActorEngineSetLauncher": settings})
    return ipp.Cluster(engines="mesos-actor", n=n, config=config, engine_timeout=WAIT_S)


def test_the_quickstart_runs_on_both_agents_and_the_key_is_in_a_private_file() -> None:
    """The first example of IPython Parallel's documentation, with shorter sleeps."""
    task_durations = [0.1] * 25
    with cluster_of(2) as rc:
        view = rc.load_balanced_view()
        asyncresult = view.map_async(time.sleep, task_durations)
        asyncresult.wait_interactive()
        assert asyncresult.get() == [None] * 25

        tasks = {row["task_id"]: row["hostname"] for row in live_tasks()}
        assert sorted(tasks[one] for one in rc[:].apply_sync(os.getenv, "MESOS_TASK_ID")) == ["agent0", "agent1"]
        path = Path(rc[0].apply_sync(os.getenv, "MESOS_SANDBOX"), "engine.json")
        assert path.stat().st_mode & 0o777 == 0o600
        key = json.loads(path.read_text())["curve_serverkey"]
        assert key and not command_lines(key)
        assert key not in Path(f"/proc/{rc[0].apply_sync(os.getpid)}/environ").read_text()


def test_engines_are_interrupted_and_restarted(two_agents: LocalCluster, tmp_path: Path) -> None:
    async def main() -> None:
        cluster = cluster_of(1, job_options={"cwd": str(tmp_path)})
        async with cluster as rc:
            sleeping = rc[0].execute("import time; open('began', 'w').close(); time.sleep(600)")
            two_agents.until((tmp_path / "began").exists)
            await cluster.signal_engines(signal.SIGINT)
            with pytest.raises(ipp.error.RemoteError, match="KeyboardInterrupt"):
                sleeping.get(WAIT_S)
            await cluster.restart_engines()
            two_agents.until(lambda: rc.ids == [1], WAIT_S)
            [task] = await asyncio.to_thread(live_tasks)
            assert rc[1].apply_sync(os.getenv, "MESOS_TASK_ID") == task["task_id"]

    asyncio.run(main())


def test_options_arrive_and_the_environment_stays_as_it_is(tmp_path: Path) -> None:
    (tmp_path / "sent").write_text("along")
    text = "{{ x }} ${HOST} {{ copy }}"
    with cluster_of(1, job_options={"time_limit": "1h", "workdir": tmp_path}, environment={"TEXT": text}) as rc:
        assert rc[0].apply_sync(Path("sent").read_text) == "along"
        assert rc[0].apply_sync(os.getenv, "TEXT") == text
        assert [time_limit_ms(task) for task in live_tasks()] == [3_600_000]


def test_a_key_outside_job_options_is_refused() -> None:
    cluster = cluster_of(1, mem=1)
    try:
        with pytest.raises(InvalidInput, match=r"mem: .* give it in job_options"):
            cluster.start_cluster_sync()
    finally:
        cluster.stop_cluster_sync()


def test_engines_that_crash_fail_the_start_and_show_their_output(caplog: pytest.LogCaptureFixture) -> None:
    cluster = cluster_of(2, engine_cmd=["sh", "-c", "echo no such module; exit 3"])
    cluster.start_cluster_sync()
    asyncio.run(cluster.engine_set.join(WAIT_S))
    with cluster.connect_client_sync() as rc, pytest.raises(ipp.error.EngineError, match="'exit_code': 3"):
        rc.wait_for_engines(2, timeout=WAIT_S)
    assert "no such module" in caplog.text
    cluster.stop_cluster_sync()


def test_a_daemonized_ipcluster_is_used_and_stopped_by_other_programs(two_agents: LocalCluster, tmp_path: Path) -> None:
    subprocess.run(["ipcluster", "start", "--engines=mesos-actor", "-n", "2", "--daemonize"], check=True)
    try:
        cluster = ipp.Cluster.from_file()
        with cluster.connect_client_sync() as rc:
            rc.wait_for_engines(2, timeout=WAIT_S)
            assert set(rc[:].apply_sync(os.getenv, "MESOS_TASK_ID")) == {row["task_id"] for row in live_tasks()}
            sleeping = rc[0].execute(f"import time; open('{tmp_path}/began', 'w').close(); time.sleep(600)")
            two_agents.until((tmp_path / "began").exists)
            cluster.signal_engines_sync(signal.SIGINT)
            with pytest.raises(ipp.error.RemoteError, match="KeyboardInterrupt"):
                sleeping.get(WAIT_S)
    finally:
        subprocess.run(["ipcluster", "stop"], check=True)
    assert not live_tasks()


def test_ctrl_c_of_ipcluster_ends_the_engines(two_agents: LocalCluster) -> None:
    with subprocess.Popen(["ipcluster", "start", "--engines=mesos-actor", "-n", "1"], process_group=0) as ipcluster:
        two_agents.until(lambda: [row["state"] for row in live_tasks()] == ["RUNNING"], WAIT_S)
        os.killpg(ipcluster.pid, signal.SIGINT)
    assert ipcluster.returncode == 0
    assert live_tasks() == []
