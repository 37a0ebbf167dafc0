"""`MesosActorCluster` with dask's documented example, while scaling, and with failures."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import psutil
import pytest
from cluster_view import rows, time_limit_ms
from distributed import Client, Security

from mesos_actor import CommandState, LocalError, Unavailable
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.testing import LocalCluster
from mesos_actor_dask import MesosActorCluster

WITHIN_S = 180
new_cluster = partial(MesosActorCluster, scheduler_options={"dashboard_address": "127.0.0.1:0"})


@pytest.fixture(scope="module")
def shared(two_agents: LocalCluster) -> Iterator[MesosActorCluster]:
    """An agent has capacity for one of its workers."""
    with new_cluster(name="shared", cpus=3, threads=1) as cluster:
        yield cluster


@pytest.fixture
def client(shared: MesosActorCluster) -> Iterator[Client]:
    """A client of `shared`, with two workers."""
    shared.scale(2)
    with Client(shared) as connected:
        connected.wait_for_workers(2, WITHIN_S)
        yield connected


def names(cluster: MesosActorCluster) -> set[str]:
    return set(map(str, cluster.scheduler.aliases.copy()))


def command(*arguments: str) -> None:
    subprocess.run([sys.executable, "-m", "mesos_actor", *arguments], check=True)


def spread_results(client: Client, runs: Path) -> Callable[[], int]:
    """Compute 20 results, some on each worker. The function that is returned gathers them, and counts the runs."""

    def work(number: int) -> int:
        with runs.open("a") as lines:
            lines.write(f"{number}\n")
        return number

    futures = client.map(work, range(20), pure=False)
    client.gather(futures)
    assert all(client.has_what().values())

    def count() -> int:
        assert client.gather(futures) == list(range(20))
        return len(runs.read_text().split())

    return count


def test_the_quickstart(client: Client) -> None:
    squares = client.map(lambda x: x**2, range(10))
    negated = client.map(lambda x: -x, squares)

    assert client.submit(sum, negated).result() == -285
    assert len(set(client.run(os.getenv, "MESOS_AGENT_ID").values())) == 2
    assert len(set(client.run(hash, "the same on all workers").values())) == 1


def test_only_holders_of_the_key_connect(shared: MesosActorCluster, client: Client) -> None:
    stranger = Security.temporary()
    # It trusts the scheduler, but not the other way round.
    stranger.tls_ca_file = shared.security.get_tls_config_for_role("client")["ca_file"]

    with pytest.raises(OSError):
        Client(shared.scheduler_address, security=stranger, timeout=2)
    assert all(address.startswith("tls://") for address in (shared.scheduler_address, *client.nthreads()))
    for pid in client.run(os.getpid).values():
        process = psutil.Process(pid)
        left = [path.read_text(errors="replace") for path in Path(process.cwd()).iterdir() if path.is_file()]
        assert "PRIVATE KEY" not in repr((process.cmdline(), process.environ(), left))
        assert {one.laddr.ip for one in process.net_connections() if one.status == "LISTEN"} == {"127.0.0.1"}


def test_scaling_down_runs_no_task_again(
    two_agents: LocalCluster, shared: MesosActorCluster, client: Client, tmp_path: Path
) -> None:
    runs = spread_results(client, tmp_path / "runs")
    shared.scale(1)
    two_agents.until(lambda: len(shared.commands.unfinished) == 1, WITHIN_S)

    assert runs() == 20


def test_a_drain_runs_no_task_again(
    two_agents: LocalCluster, shared: MesosActorCluster, client: Client, tmp_path: Path
) -> None:
    runs = spread_results(client, tmp_path / "runs")
    before = names(shared)
    command("drain", "agent0", "--watch")
    command("uncordon", "agent0")
    client.wait_for_workers(2, WITHIN_S)

    assert runs() == 20
    assert len(names(shared) - before) == 1


def test_a_killed_worker_is_replaced_without_another_scale(
    two_agents: LocalCluster, shared: MesosActorCluster, client: Client, tmp_path: Path
) -> None:
    runs = spread_results(client, tmp_path / "runs")
    before = names(shared)
    os.kill(min(client.run(os.getpid).values()), signal.SIGKILL)
    two_agents.until(lambda: len(names(shared) - before) == 1, WITHIN_S)

    assert runs() > 20
    assert len(shared.commands.unfinished) == len(names(shared)) == 2


def test_a_removed_framework_is_reported(two_agents: LocalCluster) -> None:
    with new_cluster(1, name="removed", cpus=0.1) as cluster:
        cluster.wait_for_workers(1, WITHIN_S)
        command("cancel", "removed")
        with pytest.raises(LocalError, match="make a new Commands"):
            cluster.wait_for_workers(2, WITHIN_S)


def test_restart_gives_new_workers(shared: MesosActorCluster, client: Client) -> None:
    before = names(shared)
    client.restart(timeout=WITHIN_S)

    assert len(names(shared) - before) == 2


def test_adapt_starts_workers_for_work_and_releases_them(two_agents: LocalCluster) -> None:
    with new_cluster(security=False) as cluster, Client(cluster) as client:
        cluster.adapt(minimum=0, maximum_cores=2, interval="200ms")
        future = client.submit(abs, -1)
        assert future.result(WITHIN_S) == 1 and cluster.scheduler_address.startswith("tcp://")
        del future
        two_agents.until(lambda: not cluster.commands.unfinished and not cluster.worker_spec, WITHIN_S)


def test_waiting_jobs_are_given_up_first_and_closing_ends_all(
    two_agents: LocalCluster, shared: MesosActorCluster
) -> None:
    shared.scale(0)

    async def use() -> list[CommandState]:
        async with new_cluster(3, cpus=4, asynchronous=True) as cluster:
            await cluster.wait_for_workers(2, WITHIN_S)
            jobs, running = list(cluster.commands.unfinished), names(cluster)
            await cluster.scale(2)
            assert set(cluster.worker_spec) == running
        return [job.state for job in jobs]

    assert [state.is_terminal for state in asyncio.run(use())] == [True] * 3


def test_options_arrive_also_from_an_event_loop(two_agents: LocalCluster, tmp_path: Path) -> None:
    (tmp_path / "sent").write_text("along")

    async def use() -> None:
        cluster = new_cluster(1, mem="1.5GiB", time_limit="1h", workdir=tmp_path, asynchronous=True)
        async with cluster, Client(cluster, asynchronous=True) as client:
            assert await client.submit(Path("sent").read_text) == "along"
            [task] = rows("tasks", task_id=await client.submit(os.getenv, "MESOS_TASK_ID"))
            assert (time_limit_ms(task), task["resources"]["mem"]) == (3_600_000, 1536)
            assert [one.memory_limit for one in cluster.scheduler.workers.values()] == [1536 << 20]

    asyncio.run(use())


def test_a_worker_that_cannot_start_says_why(two_agents: LocalCluster) -> None:
    with new_cluster(1, python="/no/python") as cluster, pytest.raises(Unavailable, match="/no/python: not found"):
        cluster.wait_for_workers(1)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"retries": 1}, "retries: a worker"),
        ({"constraints": ["nonsense"]}, "nonsense"),
        ({"memory": "1GiB"}, "memory: unknown key"),
        ({"time_limit_s": 1}, "time_limit_s: unknown key"),
        ({"job_options": {}}, "give its keys as arguments"),
        ({"worker_options": {"plugins": [object()]}}, "worker_options: plugins"),
        ({"cpus": -1}, "cpus"),
    ],
)
def test_mistakes_are_refused(two_agents: LocalCluster, options: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidInput, match=text):
        new_cluster(1, **options)


def test_a_script_that_does_not_close_ends_with_its_workers(two_agents: LocalCluster) -> None:
    script = (
        "import os, mesos_actor_dask\n"
        "cluster = mesos_actor_dask.MesosActorCluster(1, scheduler_options={'dashboard_address': '127.0.0.1:0'})\n"
        "print(cluster.get_client().submit(os.getpid).result())"
    )
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)

    assert not psutil.pid_exists(int(ended.stdout))
    assert not [text for text in ("has ended", "cannot be started", "Traceback") if text in ended.stderr], ended.stderr
