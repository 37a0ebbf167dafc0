"""What a task of the type `docker` can rely on, with Docker Engine and with the built-in containers alike."""

import os
import random
import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import urllib3
from msgspec.structs import replace

from mesos_actor.features.commands.shell.exec_session import shell_status
from mesos_actor.isolation.images.manifest import OCI_MANIFEST
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ContainerExited, ContainerFailed
from mesos_actor.protocol.messages.exec_sessions import ExecResult, ReadExec, SendSignal, SpawnExec
from mesos_actor.protocol.messages.values import Command, Volume
from tests.cluster.real_cluster import until
from tests.docker.benches import SPEC, TASK, EngineBench, ImageBench, gate, launch_in_image
from tests.docker.daemons import REGISTRY
from tests.isolation import conformance
from tests.isolation.conformance import *  # noqa: F403
from tests.isolation.exec_sessions.port_bench import ID, RunningTask

pytestmark = pytest.mark.cluster


@pytest.fixture(params=[ImageBench, EngineBench], ids=["built-in", "engine"])
def bench(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[ImageBench]:
    with closing(request.param(tmp_path / "agent")) as opened:
        yield opened


@pytest.fixture
def make_launch() -> conformance.Launch:
    return launch_in_image


@pytest.mark.parametrize("status", [0, 1, 255])
def test_exit_status_is_reported(bench: ImageBench, status: int) -> None:
    """In place of the suite's test, whose command may end before the engine is asked for the pid."""
    assert bench.begin(f"echo ready; {gate('go')}; exit {status}") > 0
    bench.open_gate("go")

    assert conformance.ended(bench, TASK) == ContainerExited(TASK, exit_status=status)


def test_standard_input_arrives_once_and_in_order(bench: ImageBench) -> None:
    if isinstance(bench, EngineBench):
        pytest.skip("not applicable: the engine's containers take no input, see docs/operate/isolation.md")
    conformance.test_standard_input_arrives_once_and_in_order(bench, launch_in_image)


@pytest.mark.parametrize("is_agent_away", [False, True])
def test_output_arrives_whole_and_byte_for_byte(bench: ImageBench, is_agent_away: bool) -> None:
    lines = b"".join(b"%d\n" % number for number in range(50_000))
    data = random.Random(0).randbytes(100_000) + lines + "€".encode() * 20_000
    bench.begin(f"echo ready; {gate('go')}; cd $MESOS_SANDBOX; cat data; cat data >&2; touch done; exit 3")
    (bench.sandbox(TASK) / "data").write_bytes(data)

    if is_agent_away:
        bench.drop_agent()
    bench.open_gate("go")
    bench.until((bench.sandbox(TASK) / "done").exists, "the task has written all")
    exited = bench.recover_exit() if is_agent_away else bench.expect(ContainerExited, TASK)

    assert exited.exit_status == 3
    assert bench.output() == b"ready\n" + data
    assert bench.output("stderr") == data


def test_output_goes_on_after_a_restart_of_the_agent(bench: ImageBench) -> None:
    bench.begin(f"seq 20000; echo ready; {gate('go')}; printf later; sleep 100")
    before = bench.output()
    bench.drop_agent()
    assert bench.recover().running
    bench.open_gate("go")

    bench.until(lambda: bench.output() == before + b"later", "the new output")


def test_an_image_that_the_registry_lacks_fails_the_fetch(bench: ImageBench) -> None:
    bench.send(launch_in_image(TASK, Command(("true",), container=replace(SPEC, image=f"{REGISTRY}/busybox:none"))))

    assert bench.expect(ContainerFailed, TASK).reason == "fetch"


def test_a_tag_that_cannot_be_pulled_starts_the_image_that_the_same_team_has_pinned(bench: ImageBench) -> None:
    with urllib3.PoolManager() as pool:
        answer = pool.request("HEAD", f"http://{REGISTRY}/v2/busybox/manifests/1", headers={"Accept": OCI_MANIFEST})
    tag = f"{REGISTRY}/busybox:away"

    def launch(name: str, image: str, team: str) -> ContainerId:
        command = Command(("true",), user="4321:4321", container=replace(SPEC, image=image))
        bench.send(launch_in_image(ContainerId(name), command, private=True, principal=team, team_name=team))
        return ContainerId(name)

    pinned = launch("pinned", f"{tag}@{answer.headers['Docker-Content-Digest']}", "ads")
    assert bench.expect(ContainerExited, pinned).exit_status == 0
    assert bench.expect(ContainerExited, launch("own", tag, "ads")).exit_status == 0
    assert bench.expect(ContainerFailed, launch("other", tag, "maps")).reason == "fetch"


def test_a_read_only_volume_can_only_be_read(bench: ImageBench, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("of the host")
    spec = replace(SPEC, volumes=(Volume(str(tmp_path / "file"), "/file", read_only=True),))
    bench.send(launch_in_image(TASK, Command(("cat /file; echo >/file",), shell=True, container=spec)))

    assert bench.expect(ContainerExited, TASK).exit_status == 1
    assert bench.output() == b"of the host"


def test_a_member_writes_to_her_image_and_is_not_root_on_the_host(bench: ImageBench) -> None:
    script = "mkdir /var/cache/app && touch $MESOS_SANDBOX/made && echo $OF_IMAGE"
    command = Command((script,), shell=True, user="4321:4321")
    bench.send(launch_in_image(TASK, command, private=True, principal="ann", team_name="ads"))

    assert bench.expect(ContainerExited, TASK).exit_status == 0, bench.output("stderr")
    assert bench.output() == b"yes\n"
    assert (bench.sandbox(TASK) / "made").stat().st_uid == 4321


def test_a_session_has_the_tasks_user_and_leaves_nothing(bench: ImageBench) -> None:
    script = "trap 'exit 7' ALRM; echo ready; while :; do sleep 0.05; done"
    task = RunningTask(bench, Command((script,), shell=True, user="1000", container=SPEC), "ready")

    assert task.run("sleep 999 >&- 2>&- & id -u; exit 3") == ("1000\n", 3 << 8)
    until(lambda: "sleep 999" not in task.run("ps")[0], "the orphan is killed")
    task.ask(SendSignal(ID, task.launch, task.pid, signal.SIGALRM))
    assert bench.expect(ContainerExited).exit_status == 7


def test_a_persons_session_has_its_directory_and_never_takes_the_tasks_end_for_its_own(bench: ImageBench) -> None:
    task = RunningTask(bench, Command(("echo ready; exec sleep 999",), shell=True, container=SPEC), "ready")
    assert shell_status(task.run("kill -KILL $$", keeps_detached=True)[1]) == 137

    launch = replace(task.launch, command=replace(task.launch.command, argv=("pwd; exec sleep 999",)))
    task.ask(SpawnExec(ID, "s", launch, task.pid, keeps_detached=True, cwd="/bin"))
    assert task.ask(ReadExec(ID, "s", 0)).data == b"/bin\n"
    os.kill(task.pid, signal.SIGKILL)

    task.tell(ReadExec(ID, "s", len("/bin\n")))
    assert bench.expect(ExecResult).is_cut_short
