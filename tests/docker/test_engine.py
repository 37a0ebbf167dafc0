"""What only Docker Engine can do to a task: stop it, die beneath it, and come back."""

import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import docker
import pytest
from msgspec.structs import replace

from mesos_actor.isolation.docker.engine import Engine
from mesos_actor.isolation.docker.relay import GAP_NOTE, RELAYS_DIRECTORY
from mesos_actor.isolation.docker.spec import agent_key, create_parameters, engine_name
from mesos_actor.protocol.messages.containers import ContainerExited, ContainerStarted, KillContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from tests.cluster.conftest import bare, cluster_keys, make_cluster
from tests.cluster.real_cluster import Cluster, is_alive, until
from tests.docker.benches import TASK, EngineBench, gate, launch_in_image
from tests.docker.daemons import IMAGE, REGISTRY, Dockerd

__all__ = ["bare", "cluster_keys", "make_cluster"]
pytestmark = pytest.mark.cluster
SAVES_ON_TERM = f"trap 'echo saved; exit 0' TERM; echo ready; {gate('go')}"


@pytest.fixture
def bench(tmp_path: Path, dockerd: Dockerd) -> Iterator[EngineBench]:
    with closing(EngineBench(tmp_path / "agent")) as opened:
        yield opened
        dockerd.start()


def name_in_engine(bench: EngineBench) -> str:
    return engine_name(agent_key(str(bench.work_dir)), TASK)


def test_a_container_that_the_engine_stopped_while_the_agent_was_away_is_lost(
    bench: EngineBench, dockerd: Dockerd
) -> None:
    bench.begin(SAVES_ON_TERM)
    bench.drop_agent()
    dockerd.stop()
    dockerd.start()

    exited = bench.recover_exit()
    assert exited.exit_status is None
    assert exited.signal is None
    assert bench.output() == b"ready\nsaved\n"


def test_a_success_before_the_engines_restart_stays_one(bench: EngineBench, dockerd: Dockerd) -> None:
    bench.begin(SAVES_ON_TERM)
    bench.open_gate("go")
    bench.expect(ContainerExited, TASK)
    bench.drop_agent()
    dockerd.stop()
    dockerd.start()

    assert bench.recover_exit().exit_status == 0


def test_docker_stop_loses_the_task(bench: EngineBench) -> None:
    bench.begin(SAVES_ON_TERM)
    with closing(docker.APIClient()) as client:
        client.stop(name_in_engine(bench))

    exited = bench.expect(ContainerExited, TASK)
    assert exited.exit_status is None
    assert exited.text == "Docker Engine has stopped the container"


@pytest.mark.parametrize("then", ["the task dies", "the task is killed", "the engine returns"])
def test_a_task_of_a_crashed_engine_ends(bench: EngineBench, dockerd: Dockerd, then: str) -> None:
    pid = bench.begin(SAVES_ON_TERM)
    dockerd.stop(signal.SIGKILL)
    if then == "the task dies":
        os.kill(pid, signal.SIGKILL)
    elif then == "the task is killed":
        bench.send(KillContainer(TASK, 0))
    else:
        dockerd.start()

    exited = bench.expect(ContainerExited, TASK)
    assert exited.exit_status is None
    assert exited.signal is None
    assert is_alive(pid) is False


def test_with_live_restore_a_task_outlasts_the_engine(bench: EngineBench, dockerd: Dockerd) -> None:
    dockerd.start("--live-restore")
    bench.restart_agent()  # so that it has not seen the engine away
    bench.begin(f"echo ready; {gate('away')}; echo meanwhile; {gate('back')}; printf '\\377'")
    dockerd.stop()
    bench.open_gate("away")
    dockerd.start("--live-restore")
    bench.wait_for_file(bench.sandbox(TASK) / ".warnings", GAP_NOTE)
    bench.open_gate("back")

    assert bench.expect(ContainerExited, TASK).exit_status == 0
    assert bench.output() == b"ready\nmeanwhile\n\xff"


@pytest.mark.parametrize(("meanwhile", "status"), [("nothing", 0), ("it ends", 0), ("the engine restarts", None)])
def test_a_container_without_a_relay_is_taken_over(
    bench: EngineBench, dockerd: Dockerd, meanwhile: str, status: int | None
) -> None:
    bench.drop_agent()
    sandbox = bench.sandbox(TASK)
    sandbox.mkdir(parents=True)
    launch = launch_in_image(TASK, Command((f"{SAVES_ON_TERM}; echo upgrade; {gate('end')}",), shell=True))
    parameters = create_parameters(launch, IMAGE, str(sandbox), agent_key(str(bench.work_dir)), {})
    name = name_in_engine(bench)
    with closing(Engine()) as engine, closing(docker.APIClient()) as client:
        engine.pull(IMAGE, threading.Event(), None)
        engine.start(engine.create(name, parameters))
        (sandbox / "stdout").write_bytes(until(lambda: client.logs(name), "the first line"))
        bench.open_gate("go")
        until(lambda: b"upgrade" in client.logs(name), "the second line")
        if meanwhile == "it ends":
            bench.open_gate("end")
            client.wait(name)
    if meanwhile == "the engine restarts":
        dockerd.stop()
        dockerd.start()

    recovered = bench.recover()
    assert recovered.running == (meanwhile == "nothing")
    bench.wait_for_file(sandbox / ".warnings", "interrupted")
    bench.open_gate("end")
    assert bench.expect(ContainerExited, TASK).exit_status == status
    assert bench.output().removesuffix(b"saved\n") == b"ready\nupgrade\n"


def test_running_out_of_memory_is_reported(bench: EngineBench) -> None:
    launch = launch_in_image(TASK, Command((f"{gate('go')}; tail /dev/zero; sleep 1",), shell=True))
    bench.send(replace(launch, resources=Resources.parse("mem:32;cpus:0.5")))
    bench.expect(ContainerStarted, TASK)
    bench.open_gate("go")

    assert bench.expect(ContainerExited, TASK).limitation == "memory"


def test_a_batch_outlasts_an_outage_of_the_engine_and_status_names_the_outage(bare: Cluster, dockerd: Dockerd) -> None:
    bare.start_master()
    agent = bare.start_agent("h1", "--containerizers", "docker", "--insecure-registries", REGISTRY)
    container = {"image": IMAGE, "type": "docker", "network": "bridge"}
    job = bare.batch("half", shell=SAVES_ON_TERM, container=container, mem=64, retries=0)

    def outputs() -> list[Path]:
        return [path for path in bare.directory.rglob(f"sandboxes/{job}/*/stdout") if "ready" in path.read_text()]

    until(outputs, "the first attempt")
    dockerd.stop()
    until(lambda: "Docker Engine that does not answer" in bare.cli("status").out, "the problem")
    assert bare.ok("run", "--", "echo", "other work") == "other work\n"
    agent.kill()
    agent.start()
    assert bare.ok("run", "--", "echo", "after the restart") == "after the restart\n"

    dockerd.start()
    until(lambda: len(outputs()) == 2, "the second attempt")
    for path in outputs():
        path.with_name("go").touch()
    bare.ok("wait", "half")
    assert "Docker Engine" not in bare.cli("status").out


def test_a_success_whose_output_did_not_fit_on_the_disk_is_lost(bench: EngineBench) -> None:
    bench.sandbox(TASK).mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "none", bench.sandbox(TASK)], check=True)
    bench.send(launch_in_image(TASK, Command(("head", "-c", "1000000", "/dev/zero"))))

    exited = bench.expect(ContainerExited, TASK)
    assert exited.exit_status is None
    assert "bytes of its output could not be written: No space left" in exited.text


def kill_relay(bench: EngineBench) -> None:
    (pid,) = subprocess.check_output(["pgrep", "-f", f"relay_process.py {bench.work_dir}/"]).split()
    os.kill(int(pid), signal.SIGKILL)


@pytest.mark.parametrize("then", ["the disk stays full", "the relay is replaced"])
def test_output_that_a_full_work_directory_dropped_is_never_forgotten(tmp_path: Path, then: str) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256k", "none", tmp_path], check=True)
    with closing(EngineBench(tmp_path / "agent")) as bench:
        bench.begin(f"echo ready; {gate('go')}; seq 100000; {gate('end')}")
        bench.open_gate("go")
        if then == "the relay is replaced":
            (report,) = (bench.work_dir / RELAYS_DIRECTORY).glob("*.json")
            bench.wait_for_file(report, "No space left")
            subprocess.run(["mount", "-o", "remount,size=8m", tmp_path], check=True)
            kill_relay(bench)
            bench.wait_for_file(bench.sandbox(TASK) / ".warnings", GAP_NOTE)
        bench.open_gate("end")

        exited = bench.expect(ContainerExited, TASK)
        assert exited.exit_status is None
        assert "could not be written: No space left" in exited.text


@pytest.mark.parametrize("has_died", [False, True])
def test_an_agent_that_restarts_without_its_engine_knows_what_runs(
    bench: EngineBench, dockerd: Dockerd, has_died: bool
) -> None:
    dockerd.start("--live-restore")
    bench.restart_agent()  # so that it has not seen the engine away
    pid = bench.begin(SAVES_ON_TERM)
    bench.drop_agent()
    dockerd.stop()
    if has_died:
        os.kill(pid, signal.SIGKILL)
        until(lambda: not is_alive(pid), "the task's end")

    assert bench.recover().running != has_died
    dockerd.start("--live-restore")
    bench.open_gate("go")
    assert bench.expect(ContainerExited, TASK).exit_status == (None if has_died else 0)
