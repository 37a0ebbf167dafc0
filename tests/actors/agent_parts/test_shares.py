"""Commands and executors are told their threads and GPUs."""

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.host_resources import visible_gpus
from mesos_actor.isolation.pipeline.command import environment_of
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    LaunchContainer,
    RecoveredContainer,
)
from mesos_actor.protocol.messages.values import Command, Task
from mesos_actor.protocol.resources.bundle import Resources
from tests.actors.agent_bench import M1, SETTINGS, Bench, command, custom, only, registered, run

CUDA = "CUDA_VISIBLE_DEVICES"
HOST, GPU = Resources.of(cpus=8, gpus=3), Resources.of(cpus=1, gpus=1)


def agent(environ: dict[str, str]) -> Bench:
    bench = Bench(replace(SETTINGS, resources=HOST, max_tasks=9, visible_gpus=visible_gpus(HOST, environ)))
    bench.tell(M1, registered())
    return bench


def told(bench: Bench, task: Task) -> dict[str, str]:
    return environment_of(only(LaunchContainer, bench.tell(M1, run(task))), "/box", {})


@pytest.mark.parametrize(
    ("task", "threads"),
    [
        (command("t", resources=Resources.of(cpus=0.1)), "1"),
        (command("t", resources=Resources.of(cpus=2.5)), "2"),
        (custom("t", resources=Resources.of(cpus=3)), "3"),
        (command("t", command=Command(("true",), env={"OMP_NUM_THREADS": "7"})), "7"),
    ],
)
def test_threads_follow_the_cpus_or_the_users_value(task: Task, threads: str) -> None:
    env = told(agent({}), task)
    assert env["OMP_NUM_THREADS"] == threads
    assert env["POLARS_MAX_THREADS"] == env["LLAMA_ARG_THREADS"] == threads
    assert env[CUDA] == ""
    assert not env.keys() & {"MKL_NUM_THREADS", "OPENBLAS_NUM_THREADS"}, "they would override a script's own choice"


@pytest.mark.parametrize(("environ", "names"), [({}, "012"), ({CUDA: "7,4,5,6"}, "745")])
def test_a_gpu_has_one_holder_also_across_a_restart(environ: dict[str, str], names: str) -> None:
    bench = agent(environ)
    first = [told(bench, command("a", resources=GPU)), told(bench, custom("b", resources=GPU))]
    ids = [ContainerId(env["MESOS_CONTAINER_ID"]) for env in first]
    bench = bench.restart()
    bench.port(ContainersRecovered(tuple(RecoveredContainer(one, True, 7) for one in ids)))
    bench.tell(M1, registered())
    third = told(bench, command("c", resources=GPU, command=Command(("true",), env={CUDA: "0"})))
    assert "".join(env[CUDA] for env in (*first, third)) == names

    bench.port(ContainerExited(ContainerId(third["MESOS_CONTAINER_ID"]), 0))
    assert told(bench, command("d", resources=GPU))[CUDA] == third[CUDA]


def test_cuda_numbers_the_cards_as_the_agent_does_whatever_the_submitter_has_set() -> None:
    task = command("t", resources=GPU, command=Command(("true",), env={"CUDA_DEVICE_ORDER": "FASTEST_FIRST"}))

    assert told(agent({}), task)["CUDA_DEVICE_ORDER"] == "PCI_BUS_ID"


def test_an_agent_cannot_declare_more_gpus_than_it_sees() -> None:
    with pytest.raises(ConfigError, match=f"gpus is 3, but {CUDA} names 1"):
        agent({CUDA: "2"})


@pytest.mark.parametrize(
    ("task", "value"),
    [
        (command("t"), "1"),
        (custom("t"), "1"),
        (command("t", command=Command(("true",), env={"PYTHONUNBUFFERED": ""})), ""),
    ],
)
def test_python_prints_at_once_unless_the_user_says_no(task: Task, value: str) -> None:
    assert told(agent({}), task)["PYTHONUNBUFFERED"] == value
