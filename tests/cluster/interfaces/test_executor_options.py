"""What the options of `ClusterExecutor` do on real agents."""

import os
import tempfile
import time
from concurrent.futures.process import BrokenProcessPool
from pathlib import Path
from typing import Any

import pytest

from mesos_actor import ClusterExecutor
from tests.cluster.interfaces.laptop import python
from tests.cluster.real_cluster import LIMIT_S, Cluster, until

PATIENCE_S = 4 * LIMIT_S
INITIALIZED = """
import mesos_actor, threading
model, table, calls, scale = None, {}, 0, 1

class Holder:
    value = None

def load(data):
    global model, lock, calls
    model, table["key"], Holder.value, lock, calls = data, "item", "attribute", threading.Lock(), 0

def use():
    global calls
    with lock:
        calls += 1
    return len(model), table["key"], Holder.value, calls, scale

options = dict(initializer=load, initargs=[bytes(5_000_000)], max_tasks_per_child=2, constraints=["rack==r1"])
with mesos_actor.ClusterExecutor(1, **options) as pool:
    for scale in range(3):
        print(*pool.submit(use).result())
"""


def executor(cluster: Cluster, **options: Any) -> ClusterExecutor:
    return ClusterExecutor(1, masters=cluster.masters, key_dir=cluster.key_dir, **options)


def test_an_initializer_sets_the_globals_of_the_script_in_each_new_process(shared: Cluster) -> None:
    ended = python(shared, "-c", INITIALIZED)

    assert ended.stdout.splitlines() == [f"5000000 item attribute {end}" for end in ("1 0", "2 1", "1 2")], ended.stderr


def test_a_failed_initializer_breaks_the_executor(shared: Cluster) -> None:
    go = shared.directory / "fail-now"

    def fail() -> None:
        while not go.exists():
            time.sleep(0.01)
        raise OSError("no model")

    with executor(shared, initializer=fail, lane=False) as pool:
        futures = [pool.submit(abs, 1) for _ in range(5)]
        go.touch()
        for future in futures:
            with pytest.raises(BrokenProcessPool, match="no model") as raised:
                future.result(PATIENCE_S)
            assert "in fail" in str(raised.value.__cause__)
        with pytest.raises(BrokenProcessPool, match="no model"):
            pool.submit(abs, 1)
    own = pool._calls.framework.framework_id
    until(lambda: shared.framework(own)["state"] == "removed", "its framework has ended", PATIENCE_S)


@pytest.mark.parametrize("ending", ["raise ImportError('of another release')", "os._exit(1)"])
def test_a_call_needs_no_retry_if_its_worker_ends_while_it_imports(shared: Cluster, ending: str) -> None:
    """A worker ends like this if an upgrade replaces the installation just then."""
    path = Path(tempfile.mkdtemp(dir=shared.directory))
    path.chmod(0o777)
    broken_once = path / "zmq.py"
    broken_once.write_text(f"import os\nos.remove(__file__)\n{ending}\n")

    with executor(shared, env={"PYTHONPATH": str(path)}, retries=0) as pool:
        assert pool.submit(abs, -1).result(PATIENCE_S) == 1

    assert not broken_once.exists()


@pytest.mark.parametrize("rack", [1, 2])
def test_calls_meet_their_constraints_and_have_their_variables(shared: Cluster, rack: int) -> None:
    with executor(shared, constraints=[f"rack==r{rack}"], env={"MODE": "a b"}, lane=False) as pool:
        agent_id, mode = pool.map(os.getenv, ["MESOS_AGENT_ID", "MODE"], timeout=PATIENCE_S)

    assert shared.rows("agents", agent_id=str(agent_id))[0]["hostname"] == f"h{rack}"
    assert mode == "a b"


@pytest.mark.thorough
def test_a_call_holds_its_resources_says_why_its_own_calls_wait_and_is_measured(
    cluster: Cluster, capfd: pytest.CaptureFixture[str]
) -> None:
    cluster.start_agent("g", resources="cpus:4;mem:2048;gpus:1;licence:1")
    go = cluster.directory / "go"

    def outer() -> tuple[str, bool]:
        with ClusterExecutor(custom_resources={"licence": 1}) as inner:
            future = inner.submit(abs, 1)
            while not go.exists():
                time.sleep(0.05)
            return os.environ["CUDA_VISIBLE_DEVICES"], future.cancel()

    with executor(cluster, gpus=1, custom_resources={"licence": 1}, credential=True) as pool:
        future = pool.submit(outer)
        try:
            until(lambda: future.done() or "keeps its resources" in capfd.readouterr().err, "it is told", PATIENCE_S)
        finally:
            go.touch()
        assert future.result(PATIENCE_S) == ("0", True)

    (row,) = until(lambda: [row for row in cluster.json("history") if row["cpu_time_ms"]], "its usage is recorded")
    assert 1 << 20 < row["memory_peak_bytes"] < 1 << 30
