"""A task with an attached reader waits at its file's capacity, and all that it has written is there at its exit."""

import fcntl
import math
import os
import resource
import signal
import socket
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest

from mesos_actor.isolation.launcher.container import Container
from mesos_actor.isolation.launcher.output_relay import OutputRelays
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.output.attached import AttachedReader, capacity_bytes
from mesos_actor.isolation.output_pipes import PIPE_READ_BYTES
from mesos_actor.protocol.messages.containers import ContainerExited, ContainerStarted, KillContainer, LaunchContainer
from mesos_actor.protocol.messages.values import Command, OutputLimit
from tests.cluster.real_cluster import is_alive
from tests.isolation.benches import RealBench
from tests.isolation.container_ids import own_id

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

A = own_id("a")
LIMIT = OutputLimit(64 << 10, 2, is_attached=True)
CAPACITY_BYTES = capacity_bytes(LIMIT)
Launch = Callable[..., LaunchContainer]


class FullTask:
    """A task that has filled its `stdout`, and has the word `last` in its pipe. After `go` it runs `then`."""

    def __init__(self, real: RealBench, make_launch: Launch, then: str = "true") -> None:
        script = f"""head -c {CAPACITY_BYTES} /dev/zero
            until [ $(wc -c <stdout) = {CAPACITY_BYTES} ]; do sleep 0.01; done
            printf last >/dev/stdout; echo full >&2
            until [ -e go ]; do sleep 0.01; done; {then}"""
        real.send(make_launch(A, Command((script,), shell=True, output=LIMIT)))
        self.pid = real.expect(ContainerStarted, A).pid
        self.stdout = real.sandbox(A) / "stdout"
        real.wait_for_file(real.sandbox(A) / "stderr", "full\n")
        assert self.stdout.stat().st_size == CAPACITY_BYTES

        children = psutil.Process(real.launcher_pid()).children()
        (self.relay,) = [child for child in children if child.name() == "mesos-output"]

    def go(self) -> None:
        self.stdout.with_name("go").touch()


@pytest.mark.parametrize("end", ["exit", "kill", "stopped relay", "pipe held open", "dead launcher"])
def test_the_exit_follows_the_last_byte(real: RealBench, make_launch: Launch, end: str) -> None:
    task = FullTask(real, make_launch)
    if end == "stopped relay":
        task.relay.suspend()
    elif end == "dead launcher":
        os.kill(real.launcher_pid(), signal.SIGKILL)

    with open(f"/proc/{task.pid}/fd/1" if end == "pipe held open" else os.devnull, "wb"):
        if end == "kill":
            real.send(KillContainer(A, 0))
        else:
            task.go()
        exited = real.expect(ContainerExited, A)
        assert task.stdout.read_bytes()[CAPACITY_BYTES:] == b"last"

    assert "output" not in exited.text
    real.until(lambda: not is_alive(task.relay.pid))


@pytest.mark.parametrize("how", ["released", "moved", "removed"])
def test_a_task_does_not_wait_for_space_that_nobody_makes(real: RealBench, make_launch: Launch, how: str) -> None:
    task = FullTask(real, make_launch, f"head -c {100 * PIPE_READ_BYTES} /dev/zero")
    task.go()

    if how == "released":
        reader = AttachedReader(LIMIT, is_recovered=False)
        reader.release()
        reader.publish(str(real.sandbox(A)))
    elif how == "moved":
        task.stdout.rename(task.stdout.with_name("other"))
    else:
        task.stdout.unlink()

    assert real.expect(ContainerExited, A).exit_status == 0


@pytest.mark.parametrize("cause", ["its relay was killed", "File too large"])
def test_a_task_whose_output_is_lost_does_not_succeed(real: RealBench, make_launch: Launch, cause: str) -> None:
    task = FullTask(real, make_launch)
    if cause == "File too large":
        resource.prlimit(task.relay.pid, resource.RLIMIT_FSIZE, (1, 1))
    else:
        task.relay.kill()
    task.go()

    exited = real.expect(ContainerExited, A)
    assert exited.exit_status is None
    assert exited.text == f"some of its output is lost: {cause}"


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")  # unlike the launcher, xdist has a thread
@pytest.mark.parametrize("is_killed", [False, True])
def test_only_a_kill_gives_up_output_whose_write_hangs(tmp_path: Path, is_killed: bool) -> None:
    from_task, tasks_output = os.pipe()
    disk, file = os.pipe()
    held = bytes(fcntl.fcntl(file, fcntl.F_GETPIPE_SZ))
    os.write(file, held)  # so the relay's write hangs until the test reads
    os.write(tasks_output, b"last")
    container = Container(A, str(tmp_path))
    container.code, container.is_end_wanted = 0, is_killed
    relays = OutputRelays()
    program = Program(argv=["true"], env={}, cwd=str(tmp_path))
    with relays.start(container, program) as to_relay, socket.socket(fileno=os.dup(to_relay)) as sending:
        socket.send_fds(sending, [b"\0"], [from_task, file])
    for descriptor in (from_task, tasks_output, file):
        os.close(descriptor)
    (pid,) = relays.containers

    assert not relays.finish(container)
    relays.take_overdue(math.inf)
    with open(disk, "rb") as reading:
        written = reading.read()
    relays.on_reaped(pid, os.waitpid(pid, 0)[1])
    relays.on_ended(container)

    if is_killed:
        assert container.code is None
        assert container.text == "some of its output is lost: it could not be written within 30 s"
    else:
        assert container.code == 0
        assert written == held + b"last"
