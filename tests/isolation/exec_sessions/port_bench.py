"""The port `exec` beside a real containerizer."""

import signal
import subprocess
from typing import Any

from msgspec.structs import replace

from mesos_actor.isolation.exec_sessions.port import ExecPort
from mesos_actor.protocol.ids import OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ContainerExited, ContainerStarted, LaunchContainer
from mesos_actor.protocol.messages.exec_sessions import CloseExec, ExecResult, ReadExec, SendSignal, SpawnExec
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import AGENT, FRAMEWORK, RealBench
from tests.isolation.container_ids import own_id

ID = OperationId("o")
DESCRIBE = (
    "id; pwd; env | sort; grep -E '^(Cap|NoNewPrivs|Seccomp)' /proc/self/status; cat /proc/self/cgroup; "
    "for one in /proc/self/ns/*; do readlink $one; done; ls / /proc/self/fd; echo described"
)
"""A script that prints everything that a session must share with its task."""


class RunningTask:
    """Launches `command`, and waits until it has printed `ready`."""

    def __init__(
        self,
        bench: RealBench,
        command: Command,
        ready: str,
        has_cgroups: bool = False,
        name: str = "task",
        **fields: Any,
    ) -> None:
        self._bench, self.name = bench, own_id(name)
        self.launch = LaunchContainer(self.name, FRAMEWORK, command, Resources.of(cpus=1, mem=64), **fields)
        bench.send(self.launch)
        self.pid = bench.expect(ContainerStarted, self.name).pid
        self.output = bench.wait_for_file(bench.sandbox(self.name) / "stdout", ready)
        self._port = ExecPort(bench.work_dir, has_cgroups)
        self._port.start(bench.inbox)

    def tell(self, message: Message) -> None:
        self._bench.do(lambda: self._port.on_message(AGENT, "", Principal("local"), message))

    def ask(self, message: Message) -> ExecResult:
        self.tell(message)
        result = self._bench.expect(ExecResult)
        assert not result.error, result.error
        return result

    def run(self, script: str, nested_id: str = "", keeps_detached: bool = False) -> tuple[str, int]:
        """Run the session `s`, and return its output and wait status."""
        launch = replace(self.launch, command=replace(self.launch.command, argv=(script,)))
        self.ask(SpawnExec(ID, "s", launch, self.pid, nested_id=nested_id, keeps_detached=keeps_detached))
        return self.rest()

    def rest(self) -> tuple[str, int]:
        data = b""
        while (result := self.ask(ReadExec(ID, "s", len(data)))).wait_status is None:
            data += result.data
        self.tell(CloseExec("s"))
        return data.decode(), result.wait_status


def check_detached_process(bench: RealBench, task: RunningTask) -> None:
    """A process that has detached outlasts its session, may write to its streams, and ends with the task."""
    sandbox = bench.sandbox(task.name)
    logs = "head -c 300000 /dev/zero && head -c 300000 /dev/zero >&2"  # more than a pipe holds
    daemon = f"until [ -e go ]; do sleep 0.05; done; {logs} && echo alive >said; exec sleep 1000"
    assert task.run(f"setsid flock held sh -c '{daemon}' &", keeps_detached=True) == ("", 0)
    task.run("touch go")
    bench.wait_for_file(sandbox / "said", "alive")

    task.ask(SendSignal(ID, task.launch, task.pid, signal.SIGKILL))
    bench.expect(ContainerExited)
    bench.until(lambda: subprocess.call(["flock", "--nonblock", sandbox / "held", "true"]) == 0, "the daemon has ended")
