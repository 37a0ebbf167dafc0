"""Real Spark, in few tests because Java starts slowly. examples/data has the drain and the preemption."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from cluster_view import command_lines, live_tasks, rows, time_limit_ms

import mesos_actor_spark
from mesos_actor import LocalError
from mesos_actor.testing import LocalCluster
from mesos_actor_spark import on_host

PATIENCE_S = 240
SMALL_JAVA = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
QUICK = {
    "spark.driver.extraJavaOptions": SMALL_JAVA,
    "spark.executor.extraJavaOptions": f"{SMALL_JAVA} -Xms1g -XX:+AlwaysPreTouch",
    "spark.dynamicAllocation.executorIdleTimeout": "5s",
}
SUBMIT = ["mesos-actor-spark-submit", *(f"--conf={key}={value}" for key, value in QUICK.items())]
APPLICATION = """
import sys, time
from pathlib import Path
from pyspark import SparkContext
from helper import meet

context = SparkContext()
maps = context.accumulator(0)
place = Path(sys.argv[1])
def pair(number):
    meet(place, number)
    maps.add(1)
    return "sum", number + 20
sums = context.parallelize([0, 1], 2).map(pair).reduceByKey(int.__add__, 1)
print("first", sums.collect(), maps.value)
meet(place, 2)
print("again", sums.collect(), maps.value)
"""
HELPER = """
import time
def meet(place, number):
    (place / f"reached{number}").touch()
    while not (place / f"go{number}").exists():
        time.sleep(0.2)
"""


@pytest.fixture(autouse=True)
def cancel_leftovers(two_agents: LocalCluster) -> Iterator[None]:
    yield
    for job in rows("frameworks", name="app", state="active"):
        subprocess.run(["mesos-actor", "cancel", job["framework_id"]], check=True)


def executor_pids() -> list[int]:
    """Of this cluster only."""
    found = command_lines("CoarseGrainedExecutorBackend", "-Xms1g")
    return [pid for pid in found if os.environ["MESOS_ACTOR_MASTERS"].encode() in _environment_of(pid)]


def _environment_of(pid: int) -> bytes:
    return Path(f"/proc/{pid}/environ").read_bytes()


def wait_for_tasks(cluster: LocalCluster, count: int) -> None:
    def is_reached() -> bool:
        cluster.run(0.5)
        return len(live_tasks()) == count

    cluster.until(is_reached, PATIENCE_S)


def test_executors_follow_an_application_down_to_zero_and_back(two_agents: LocalCluster, tmp_path: Path) -> None:
    (tmp_path / "app.py").write_text(APPLICATION)
    (tmp_path / "helper.py").write_text(HELPER)
    storage = f"--conf=spark.storage.decommission.fallbackStorage.path=file://{tmp_path}/shuffle/"
    command = [*SUBMIT, storage, "--py-files", "helper.py", "app.py", str(tmp_path)]
    submit = subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True)
    two_agents.until(lambda: len(list(tmp_path.glob("reached*"))) == 2 or submit.poll() is not None, PATIENCE_S)
    assert not command_lines(psutil.Process(executor_pids()[0]).environ()[on_host.SECRET_VARIABLE])

    # Only Spark knows which executor becomes idle, so the service must kill neither.
    (tmp_path / "go0").touch()
    wait_for_tasks(two_agents, 2)
    (tmp_path / "go1").touch()
    wait_for_tasks(two_agents, 1)
    states = [task["state"] for task in rows("tasks") if "executors" in task["task_id"]]
    # The two agents offer the same ports of this host, and drop a launch whose port is taken.
    assert [state for state in states if state != "DROPPED"] == ["FINISHED"] * 2

    (tmp_path / "go2").touch()
    output, _ = submit.communicate()
    assert submit.returncode == 0
    # Spark repeats a map whose output has moved within a host during its stage, but none after the stage.
    assert re.fullmatch(r"first (\[\('sum', 41\)\] [23])\nagain \1\n", output)
    wait_for_tasks(two_agents, 0)


def test_a_host_without_java_is_named_and_ctrl_c_cancels(two_agents: LocalCluster, tmp_path: Path) -> None:
    (tmp_path / "app.py").write_text("import time; time.sleep(600)")
    without_java = ["--conf=spark.executorEnv.JAVA_HOME=/absent", "--constraint=hostname==agent1"]
    command = [*SUBMIT, *without_java, "--min-executors=1", "app.py"]
    submit = subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True)
    assert submit.stderr is not None

    assert any("Spark needs Java, but the host agent1 has none" in line for line in submit.stderr)

    submit.send_signal(signal.SIGINT)
    submit.communicate()
    assert submit.returncode == 130
    wait_for_tasks(two_agents, 0)


def join_with_wrong_secret(executor: psutil.Process) -> str:
    command = executor.cmdline()
    command[command.index("--executor-id") + 1] = "999"
    env = executor.environ() | {on_host.SECRET_VARIABLE: "wrong"}
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=PATIENCE_S, check=False).stderr


def test_a_notebook(two_agents: LocalCluster, caplog: pytest.LogCaptureFixture) -> None:
    conf = QUICK | {"spark.dynamicAllocation.maxExecutors": "1"}
    conf["spark.dynamicAllocation.shuffleTracking.timeout"] = "30s"
    with mesos_actor_spark.session("notes", conf, time_limit="1h") as spark:
        assert not live_tasks()
        assert spark.conf.get("spark.network.crypto.enabled") == "true"
        with pytest.raises(LocalError, match="has a SparkSession already"):
            mesos_actor_spark.session()

        counts = spark.range(1000).selectExpr("id % 2 AS odd").groupBy("odd").count()
        assert counts.rdd.map(lambda row: (row["count"], sys.prefix)).collect() == [(500, sys.prefix)] * 2

        assert time_limit_ms(live_tasks()[0]) == 3_600_000
        (executor,) = map(psutil.Process, executor_pids())
        processes = [executor, *executor.children(recursive=True)]
        used_mb = sum(process.memory_info().rss for process in processes) >> 20
        print(f"with a full heap, the executor uses {used_mb} MiB")
        assert 1024 < used_mb < live_tasks()[0]["resources"]["mem"]
        assert not command_lines(executor.environ()[on_host.SECRET_VARIABLE])
        # With encryption the driver just hangs up, so only the place of the exception shows why.
        errors = join_with_wrong_secret(executor)
        assert 'Exception in thread "main"' in errors
        assert "AuthClientBootstrap.doBootstrap" in errors  # of any attempt: the last may lose a race with the hang-up
        wait_for_tasks(two_agents, 0)

    conf["spark.executorEnv.JAVA_HOME"] = "/absent"
    with mesos_actor_spark.session("notes", conf | {"spark.dynamicAllocation.minExecutors": 1}):
        two_agents.until(lambda: all(f"host agent{number} has none" in caplog.text for number in (0, 1)), PATIENCE_S)
    two_agents.until(lambda: all(job["state"] == "removed" for job in rows("frameworks", name="notes")))
