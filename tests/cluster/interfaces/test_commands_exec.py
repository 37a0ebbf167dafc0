"""`CommandHandle.exec` on a real cluster: a result is the program's own, and all else raises."""

import asyncio
import random
import signal
from collections.abc import Iterator
from concurrent.futures import Future
from subprocess import CompletedProcess, TimeoutExpired
from typing import Any

import pytest

from mesos_actor import CommandHandle, Commands, InvalidInput, LocalError, MesosActorError
from mesos_actor.testing import LocalCluster
from tests.cluster.real_cluster import until
from tests.patience import PATIENCE_S


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with LocalCluster(tmp_path_factory.mktemp("exec"), agents=1, resources="cpus:2;mem:512") as cluster:
        yield cluster


@pytest.fixture
def commands(cluster: LocalCluster) -> Iterator[Commands]:
    with Commands(cluster.masters, key_dir=cluster.key_dir, cpus=2, mem=256, kill_grace="1s") as commands:
        yield commands


@pytest.fixture
def box(commands: Commands) -> CommandHandle:
    return commands.start("until [ -e end ]; do sleep 0.1; done; exit 9")


def run(box: CommandHandle, command: str | list[str], **options: Any) -> CompletedProcess[bytes]:
    return box.exec(command, **options).result(PATIENCE_S)


def begin(box: CommandHandle) -> Future[CompletedProcess[bytes]]:
    """Start a program that has a child in another process group, and that answers a stop signal with success."""
    future = box.exec(
        "trap 'exit 0' TERM; trap '' HUP; flock held timeout 900 sh -c 'touch begun; exec sleep 900' & wait"
    )
    until(lambda: run(box, "test -e begun").returncode == 0, "the program has begun")
    return future


def test_a_result_has_the_programs_streams_and_status(box: CommandHandle) -> None:
    data = random.Random(0).randbytes(3 << 20)
    run(box, ["mkdir", "inner"])

    done = run(box, "cat; echo $COLOUR ${PWD##*/} >&2; exit 125", input=data, env={"COLOUR": "red"}, cwd="inner")

    assert done.returncode == 125
    assert done.stderr == b"red inner\n"
    assert done.stdout == data
    assert run(box, ["true"], input=data).returncode == 0
    assert run(box, "kill -KILL $$").returncode == -signal.SIGKILL
    assert run(box, ["missing"]).returncode == 127
    with pytest.raises(MesosActorError, match="cannot enter the directory 'missing'"):
        run(box, ["true"], cwd="missing")


def test_output_is_never_cut_unasked(box: CommandHandle) -> None:
    assert run(box, "printf 12345", max_bytes=5).stdout == b"12345"
    assert run(box, "printf 12345", max_bytes=3, truncate=True).stdout == b"345"
    with pytest.raises(LocalError, match="exceeds 3 bytes"):
        run(box, "yes >&2", max_bytes=3)


def test_invalid_arguments_are_refused_at_once(box: CommandHandle) -> None:
    valid: dict[str, Any] = {"command": "true"}
    wrong: list[dict[str, Any]] = [
        {"command": []},
        {"env": {"A": 1}},
        {"timeout_s": 0},
        {"max_bytes": 0},
        {"input": "text"},
    ]
    for arguments in wrong:
        with pytest.raises(InvalidInput):
            box.exec(**valid | arguments)


def test_a_cancellation_and_a_time_limit_kill_the_programs_processes(box: CommandHandle) -> None:
    assert begin(box).cancel()
    assert run(box, "flock held true").returncode == 0

    with pytest.raises(TimeoutExpired):
        run(box, "trap '' HUP TERM; flock held sleep 900", timeout_s=0.3)
    assert run(box, "flock held true").returncode == 0


def test_a_time_limit_blames_only_a_program_that_it_has_killed(commands: Commands, box: CommandHandle) -> None:
    assert run(box, "sleep 900 & echo ready", timeout_s=1.5).stdout == b"ready\n"  # its pipes stay open for 2 s
    box.kill(grace_s=0)

    stubborn = commands.start("trap '' TERM; touch ready; sleep 900", kill_grace="5s")
    until(lambda: run(stubborn, "test -e ready").returncode == 0, "the task ignores its stop signal")
    future = stubborn.exec("trap '' TERM; touch begun; sleep 900", timeout_s=3)
    until(lambda: run(stubborn, "test -e begun").returncode == 0, "the program has begun")
    stubborn.kill()
    with pytest.raises(MesosActorError, match="was killed"):
        future.result(PATIENCE_S)


def test_a_failure_in_a_task_that_is_being_stopped_raises(commands: Commands) -> None:
    script = "trap 'echo stopping' TERM; touch ready; until [ -e end ]; do sleep 0.1; done"
    stopping = commands.start(script, kill_grace="5m")
    until(lambda: run(stopping, "test -e ready").returncode == 0, "the task handles its stop signal")
    stopping.kill()
    assert next(iter(stopping.output())) == b"stopping\n"

    try:
        assert run(stopping, "echo still here").stdout == b"still here\n"
        with pytest.raises(MesosActorError, match="was killed"):
            run(stopping, "false")
    finally:
        stopping.exec("touch end").exception(PATIENCE_S)


def test_more_programs_than_a_host_has_sessions_wait_for_their_turn(box: CommandHandle) -> None:
    async def run_all() -> list[CompletedProcess[bytes]]:
        return await asyncio.gather(*(asyncio.wrap_future(box.exec(f"sleep 1; exit {n}")) for n in range(24)))

    assert [done.returncode for done in asyncio.run(run_all())] == list(range(24))


def test_a_preemption_raises_and_is_told_from_a_kill(cluster: LocalCluster, box: CommandHandle) -> None:
    future = begin(box)
    with Commands(cluster.masters, key_dir=cluster.key_dir, cpus=2, mem=64, priority=10) as urgent:
        other = urgent.start(["sleep", "900"])
        with pytest.raises(MesosActorError, match="was preempted"):
            future.result(PATIENCE_S)
        other.started.result(PATIENCE_S)

    assert box.done.result(PATIENCE_S).evicted
    assert not other.done.result(PATIENCE_S).evicted
    with pytest.raises(MesosActorError, match="has ended"):
        run(box, "true")


def test_the_end_of_the_task_raises_with_its_cause(box: CommandHandle) -> None:
    with pytest.raises(MesosActorError, match="has ended: Command exited with status 9"):
        run(box, "touch end; sleep 900")


def test_closing_fails_the_open_calls_and_refuses_new_ones(commands: Commands, box: CommandHandle) -> None:
    futures = [begin(box), commands.start(["true"], cpus=64).exec("true")]

    commands.close()

    assert all(isinstance(future.exception(PATIENCE_S), MesosActorError) for future in futures)
    with pytest.raises(LocalError, match="closed"):
        box.exec("true")
