"""The provider with the real Parsl: its quickstart, scaling, and the ends of blocks."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import parsl
import pytest
from app_functions import hang_once, meet
from cluster_view import live_tasks, rows, time_limit_ms
from parsl import Config, HighThroughputExecutor, python_app
from parsl.executors.errors import BadStateException
from parsl.jobs.states import JobState

from mesos_actor import InvalidInput
from mesos_actor.testing import LocalCluster
from mesos_actor_parsl import MesosActorProvider

pytestmark = pytest.mark.usefixtures("two_agents", "in_tmp_path")

PAGE = (Path(__file__).parents[3] / "docs/python/integrations/parsl.md").read_text()
LIMIT_S = 120
IMPORTS = f"export PYTHONPATH={shlex.quote(str(Path(__file__).parent))}"


@pytest.fixture
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def loaded(provider: MesosActorProvider, **options: Any) -> Any:
    executor = HighThroughputExecutor(
        provider=provider, address="127.0.0.1", heartbeat_period=1, heartbeat_threshold=20, encrypted=True
    )
    return parsl.load(Config(executors=[executor], strategy_period=0.5, **options))


def has_left() -> bool:
    return not live_tasks() and all(row["state"] == "removed" for row in rows("frameworks"))


def test_the_quickstart() -> None:
    Path("hello.py").write_text(re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)[0])

    ended = subprocess.run([sys.executable, "hello.py"], capture_output=True, text=True, check=False)

    assert ended.returncode == 0, ended.stderr
    assert ended.stdout == "Hello World (Python)\nHello World (Bash)\n", ended.stderr
    assert has_left()


def test_blocks_follow_the_load(two_agents: LocalCluster) -> None:
    provider = MesosActorProvider(
        cores_per_node=2,
        mem_per_node=0.5,
        init_blocks=0,
        max_blocks=2,
        constraints=["hostname:UNIQUE"],
        role="lab",
        worker_init=IMPORTS,
    )
    with loaded(provider, max_idletime=1):
        futures = [python_app(meet)(number) for number in range(4)]
        two_agents.until(lambda: len(live_tasks()) == 2, LIMIT_S)
        assert [(task["role"], task["resources"]) for task in live_tasks()] == [("lab", {"cpus": 2, "mem": 512})] * 2
        seen = {future.result(LIMIT_S) for future in futures}
        assert len(seen) == 2 and {workers for _, workers in seen} == {2}
        two_agents.until(has_left, LIMIT_S)
        assert python_app(meet)(0).result(LIMIT_S)
    two_agents.until(has_left)


def test_an_app_is_retried_in_a_new_block_after_a_drain(two_agents: LocalCluster) -> None:
    provider = MesosActorProvider(worker_init=IMPORTS)
    with loaded(provider, retries=1):
        future = python_app(hang_once)()
        two_agents.until(Path("started").exists, LIMIT_S)
        first = live_tasks()[0]
        cli = [sys.executable, "-m", "mesos_actor"]
        subprocess.run([*cli, "drain", first["hostname"], "--force"], check=True)
        try:
            assert future.result(LIMIT_S) != first["task_id"]
        finally:
            subprocess.run([*cli, "uncordon", first["hostname"]], check=True)
        assert provider.status([first["task_id"]])[0].state is JobState.CANCELLED


def test_parsls_error_tells_why_a_block_has_failed() -> None:
    provider = MesosActorProvider(worker_init="echo no module $((2 + 3)) >&2; exit 7")

    with loaded(provider), pytest.raises(BadStateException) as raised:
        python_app(os.getpid)().result(LIMIT_S)

    assert re.search(r"on agent\d is failed: Command exited with status 7", str(raised.value))
    assert "STDERR: no module 5" in str(raised.value)


def test_a_block_that_is_out_of_memory(two_agents: LocalCluster, limiting_agent: str) -> None:
    provider = MesosActorProvider(mem_per_node=0.05, constraints=[limiting_agent])
    provider.script_dir = "."
    block = provider.submit("python -c 'bytes([1]) * (200 << 20)'", 1)
    two_agents.until(lambda: provider.status([block])[0].terminal, LIMIT_S)

    status = provider.status([block])[0]
    assert status.state is JobState.FAILED and "raise mem_per_node" in str(status.message)


def test_options_arrive(two_agents: LocalCluster) -> None:
    Path("code/src").mkdir(parents=True)
    Path("code/src/sent").write_text("along")
    provider = MesosActorProvider(cpus=2, mem="512MiB", time_limit="1h", workdir="code", cwd="src")
    provider.script_dir = "."
    block = provider.submit("echo $(cat sent) $PARSL_CORES $PARSL_MEMORY_GB", 1)
    two_agents.until(lambda: provider.status([block])[0].terminal, LIMIT_S)

    assert provider.status([block])[0].stdout == "along 2 0.5\n"
    assert time_limit_ms(rows("tasks", task_id=block)[0]) == 3_600_000


def test_states_of_blocks(two_agents: LocalCluster) -> None:
    short, large = MesosActorProvider(walltime="00:00:01"), MesosActorProvider(cores_per_node=99)
    short.script_dir = large.script_dir = "."
    late, quick, waiting = short.submit("sleep 600", 1), short.submit("echo $PARSL_CORES", 2), large.submit("true", 1)
    assert [one.state for one in large.status([waiting, "other"])] == [JobState.PENDING, JobState.UNKNOWN]
    assert large.cancel([waiting, "other"]) == [True, False]

    two_agents.until(lambda: all(one.terminal for one in short.status([late, quick]) + large.status([waiting])))

    assert short.status([late])[0].state is JobState.TIMEOUT
    assert large.status([waiting])[0].state is JobState.CANCELLED
    assert short.status([quick])[0].state == JobState.COMPLETED
    assert short.status([quick])[0].stdout == "1\n1\n"
    two_agents.until(has_left)


@pytest.mark.parametrize(
    "wrong",
    [
        {"walltime": "10m"},
        {"walltime": "00:00:00"},
        {"cores_per_node": 0.5},
        {"failover_timeout_s": 1},
        {"walltime": "01:00:00", "time_limit": "1h"},
        {"mem_per_node": 1, "mem": "1GiB"},
    ],
)
def test_invalid_arguments(wrong: dict[str, Any]) -> None:
    with pytest.raises(InvalidInput, match=next(iter(wrong))):
        MesosActorProvider(**wrong)
