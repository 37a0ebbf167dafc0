"""The backend with joblib's and scikit-learn's documented examples, and with failures."""

import asyncio
import math
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import joblib
import numpy as np
import pytest
from joblib import Parallel, delayed, parallel_config
from sklearn import datasets, svm
from sklearn.model_selection import GridSearchCV
from threadpoolctl import threadpool_info

from mesos_actor import InvalidInput, Resources, WorkerLost
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.local_processes import read_process
from mesos_actor.testing import LocalCluster
from mesos_actor_joblib import NAME, release_workers
from mesos_actor_joblib.capacity import capacity


@pytest.fixture(autouse=True, scope="module")
def _backend(two_agents: LocalCluster) -> Iterator[None]:
    with parallel_config(NAME, n_jobs=2):
        yield
    release_workers()


def frameworks(count: int = 4, **options: Any) -> set[str]:
    """The frameworks in which some calls ran."""
    return set(Parallel(**options)(delayed(os.getenv)("MESOS_FRAMEWORK_ID") for _ in range(count)))


def test_joblibs_first_example() -> None:
    assert Parallel()(delayed(math.sqrt)(i**2) for i in range(10)) == list(range(10))


@pytest.mark.parametrize("load", [datasets.load_iris, datasets.load_digits])
def test_grid_search_gives_the_local_scores(load: Any) -> None:
    def scores() -> list[float]:
        search = GridSearchCV(svm.SVC(), {"kernel": ("linear", "rbf"), "C": [1, 10]})
        return list(search.fit(*load(return_X_y=True)).cv_results_["mean_test_score"])

    on_the_cluster = scores()
    with parallel_config("sequential", n_jobs=1):
        assert on_the_cluster == scores()


def test_workers_are_kept_between_calls_and_contexts(tmp_path: Path) -> None:
    def meet(directory: Path) -> int:
        directory.mkdir(exist_ok=True)
        (directory / str(os.getpid())).touch()
        while len(list(directory.iterdir())) < 2:
            time.sleep(0.01)
        return os.getpid()

    first = set(Parallel()(delayed(meet)(tmp_path / "first") for _ in range(2)))
    with parallel_config(NAME, n_jobs=2):
        second = set(Parallel()(delayed(os.getpid)() for _ in range(20)))

    assert second <= first and os.getpid() not in first


def test_all_workers_means_the_cluster_also_inside_an_event_loop() -> None:
    async def count(**options: Any) -> int:
        with parallel_config(NAME, **options):
            return int(joblib.effective_n_jobs(-1))

    assert [asyncio.run(count(**options)) for options in ({}, {"cpus": 2}, {"mem": "2500MiB"}, {"cpus": 9})] == [
        8,
        4,
        6,
        2,
    ]


def test_calls_run_on_both_agents() -> None:
    def agent(directory: str) -> str:
        Path(directory, os.environ["MESOS_AGENT_ID"]).touch()
        while len(list(Path(directory).iterdir())) < 2:
            time.sleep(0.01)
        return os.environ["MESOS_AGENT_ID"]

    with parallel_config(NAME, cpus=4, n_jobs=-1):
        assert len(set(Parallel()(delayed(agent)(os.environ["HOME"]) for _ in range(2)))) == 2


def test_capacity_leaves_out_other_roles_and_agents_that_take_no_tasks() -> None:
    resources = {"cpus": 2, "cpus(ml)": 1.5, "cpus(web)": 8, "mem": 4096, "ports": "[1-2, 5-9]"}
    agent: Any = {"state": "active", "mode": "", "resources": resources}
    agents = [agent, agent | {"mode": "cordoned"}, agent | {"state": "unreachable"}]

    assert [capacity(agents, Resources.of(cpus=0.5, mem=1), role) for role in ("*", "ml/a")] == [4, 7]


@pytest.mark.parametrize(("options", "threads"), [({}, 1), ({"cpus": 2, "inner_max_num_threads": 3}, 3)])
def test_native_threads_are_limited(options: dict[str, int], threads: int) -> None:
    def seen() -> set[int]:
        return {library["num_threads"] for library in threadpool_info()} | {int(os.environ["OMP_NUM_THREADS"])}

    with parallel_config(NAME, **options):
        assert Parallel(2)([delayed(seen)()]) == [{threads}]


def test_an_error_terminates_running_calls_and_the_parallel_object_still_works(
    two_agents: LocalCluster, tmp_path: Path
) -> None:
    def stay() -> None:
        (tmp_path / "pid").symlink_to(str(os.getpid()))
        signal.pause()

    def fail() -> None:
        while not (tmp_path / "pid").is_symlink():
            time.sleep(0.01)
        raise KeyError("planned")

    with Parallel(batch_size=1) as parallel:
        with pytest.raises(KeyError, match="planned"):
            parallel([delayed(stay)(), delayed(fail)()])
        two_agents.until(lambda: not read_process(int((tmp_path / "pid").readlink().name), "cmdline"))
        assert parallel([delayed(abs)(-1)]) == [1]


def test_an_aborted_call_does_not_harm_another() -> None:
    results = Parallel(return_as="generator")(delayed(abs)(-i) for i in range(200))
    with pytest.raises(WorkerLost):
        Parallel()([delayed(os._exit)(1)])

    assert list(results) == list(range(200))


def test_a_late_call_that_cannot_be_pickled_raises() -> None:
    with pytest.raises(TypeError, match="pickle"):
        Parallel()(delayed(id)(threading.Lock() if i == 50 else i) for i in range(60))


def test_a_shared_array_is_mapped_and_no_call_sees_the_writes_of_another() -> None:
    def spoil(array: Any) -> tuple[float, int]:
        total = float(array.sum())
        array[:] = 0
        return total, Path("/proc/self/maps").read_text().count("/worker-")

    columns = np.ones((1000, 101))[:, :100]
    totals, mapped = zip(*Parallel(batch_size=1)(delayed(spoil)(columns) for _ in range(30)), strict=True)

    assert set(totals) == {100_000} and min(mapped) >= 1


def test_a_timeout_raises() -> None:
    with pytest.raises(joblib.parallel.TimeoutError):
        Parallel(timeout=0.1)([delayed(signal.pause)()])


def test_a_framework_that_was_removed_between_calls_is_replaced(two_agents: LocalCluster) -> None:
    (removed,) = frameworks()
    subprocess.run([sys.executable, "-m", "mesos_actor", "cancel", removed], check=True)
    two_agents.until(lambda: all(thread.name != "joblib" for thread in threading.enumerate()))

    assert frameworks().isdisjoint({removed, None})


def test_released_workers_leave_the_cluster() -> None:
    (kept,) = frameworks()
    release_workers()

    assert [row["state"] for row in Connection(timeout_s=30).query("frameworks", {"framework_id": kept})] == ["removed"]


def test_options_of_parallel_reach_the_cluster_and_unknown_ones_are_refused() -> None:
    (framework,) = frameworks(backend=NAME, name="tuning")

    assert [row["name"] for row in Connection(timeout_s=30).query("frameworks", {"framework_id": framework})] == [
        "tuning"
    ]
    with pytest.raises(InvalidInput, match="max_workers: the backend has no such option"):
        frameworks(max_workers=3)
    with pytest.raises(InvalidInput, match="mem_mb: unknown key"):
        frameworks(mem_mb=3)


def test_a_time_limit_ends_a_call() -> None:
    with parallel_config(NAME, n_jobs=2, time_limit="1s"), pytest.raises(WorkerLost, match="time"):
        Parallel()([delayed(time.sleep)(600)])


def test_a_script_ends_although_its_workers_are_kept() -> None:
    script = "import joblib, mesos_actor_joblib; print(joblib.Parallel(2, 'mesos-actor')([joblib.delayed(abs)(-7)]))"
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)

    assert ended.stdout == "[7]\n"


def test_ctrl_c_ends_a_script_and_its_calls(two_agents: LocalCluster, tmp_path: Path) -> None:
    script = (
        "import joblib, mesos_actor_joblib, os, signal, sys\n"
        "signal.signal(signal.SIGINT, signal.default_int_handler)\n"
        "stay = lambda path: (os.symlink(str(os.getpid()), path), signal.pause())\n"
        "joblib.Parallel(2, 'mesos-actor')([joblib.delayed(stay)(sys.argv[1])])"
    )
    with subprocess.Popen([sys.executable, "-c", script, tmp_path / "pid"], stderr=subprocess.PIPE) as process:
        two_agents.until((tmp_path / "pid").is_symlink, 180)
        process.send_signal(signal.SIGINT)
        assert process.communicate()[1].endswith(b"KeyboardInterrupt\n")
    two_agents.until(lambda: not read_process(int((tmp_path / "pid").readlink().name), "cmdline"))
