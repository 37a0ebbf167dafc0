"""Frameworks, custom executors and `ClusterExecutor` on a cluster of real processes."""

import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from mesos_actor import Actor
from mesos_actor import Cluster as ActorCluster
from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.features.calls.shell.executor import ClusterExecutor, RemoteTraceback, WorkerLost
from mesos_actor.protocol.ids import AgentId, FrameworkId
from mesos_actor.protocol.messages.values import Offer, Status
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.runtime.session import run
from tests.cluster.real_cluster import LIMIT_S, Cluster, until
from tests.repetitions import thorough

PATH = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}


@pytest.fixture
def started(bare: Cluster) -> Cluster:
    bare.start_master()
    bare.start_agent(env=PATH)
    return bare


@pytest.fixture(scope="module")
def unharmed(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Cluster]:
    """Like `started`, for all tests here that kill no daemon. Idle workers outlive a test, so it is not `shared`."""
    cluster = Cluster(tmp_path_factory.mktemp("frameworks") / "cluster", cluster_keys)
    try:
        cluster.start_master()
        cluster.start_agent(env=PATH)
        yield cluster
    finally:
        cluster.close()


def pool_of(cluster: Cluster) -> ClusterExecutor:
    return ClusterExecutor(masters=cluster.masters, key_dir=cluster.key_dir, cpus=0.5, mem=64)


@pytest.fixture
def pool(unharmed: Cluster) -> Iterator[ClusterExecutor]:
    with pool_of(unharmed) as made:
        yield made


class Resumed(Framework):
    """Starts a task, leaves, and finds it again."""

    failover_timeout_s = 60

    def __init__(self, leave: bool) -> None:
        self.leave = leave
        self.ended: list[Status] = []

    def on_registered(self, framework_id: FrameworkId) -> None:
        if not self.leave:
            self.kill("t")

    def on_offers(self, offers: Sequence[Offer]) -> None:
        wanted = Resources.of(cpus=0.1, mem=16)
        if self.leave and not self.tasks:
            self.accept(offers[0], [command_task("t", ["sleep", "600"], wanted)])

    def on_update(self, status: Status) -> None:
        if self.leave and status.state is TaskState.RUNNING:
            self.stop(failover=True)
        elif status.state in TERMINAL:
            self.ended.append(status)
            self.stop()


def test_a_framework_that_comes_back_finds_its_tasks(shared: Cluster, tmp_path: Path) -> None:
    first = run(Resumed(leave=True), shared.masters, key_dir=shared.key_dir, state_dir=tmp_path)
    shared.until_task("t", "RUNNING")

    second = run(Resumed(leave=False), shared.masters, key_dir=shared.key_dir, state_dir=tmp_path)

    assert second.framework_id == first.framework_id
    assert [status.state for status in second.ended] == [TaskState.KILLED]


@pytest.mark.thorough
def test_a_framework_outlives_its_master(started: Cluster) -> None:
    class Patient(Framework):
        failover_timeout_s = 60
        times = 0

        def on_registered(self, framework_id: FrameworkId) -> None:
            self.times += 1
            registered.set()
            if self.times == 2:
                self.stop()

    registered = threading.Event()
    framework = Patient()
    thread = threading.Thread(target=lambda: run(framework, started.masters, key_dir=started.key_dir))
    thread.start()
    assert registered.wait(LIMIT_S)
    started.master.kill()
    started.start_master()
    thread.join(LIMIT_S)

    assert framework.times == 2


def test_ctrl_c_ends_a_framework_and_its_tasks(unharmed: Cluster) -> None:
    program = unharmed.write_file(
        "endless.py",
        "import mesos_actor\n"
        "from mesos_actor import Resources, command_task\n"
        "class Endless(mesos_actor.Framework):\n"
        "    launched = False\n"
        "    def on_offers(self, offers):\n"
        "        if not self.launched:\n"  # the rest of the agent is offered again while the task runs
        "            self.launched = True\n"
        "            task = command_task('e', ['sleep', '600'], Resources.of(cpus=0.1, mem=16))\n"
        "            self.accept(offers[0], [task])\n"
        "mesos_actor.run(Endless())\n",
    )
    env = unharmed.environment()

    def as_in_a_terminal() -> None:
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # a shell starts what it runs in the background with it ignored

    process = subprocess.Popen(
        [sys.executable, program], env=env, stderr=subprocess.PIPE, text=True, preexec_fn=as_in_a_terminal
    )
    unharmed.until_task("e", "RUNNING")

    process.send_signal(signal.SIGINT)
    _, stderr = process.communicate(timeout=LIMIT_S)

    assert process.returncode == -signal.SIGINT, stderr
    assert "KeyboardInterrupt" in stderr
    until(lambda: not unharmed.pids_with("sleep 600"), "its task was ended")


# -- callables --------------------------------------------------------------------------------------------------------


def test_callables_run_on_the_cluster(pool: ClusterExecutor) -> None:
    """Functions of a module that the agents lack travel by value when they are local ones."""
    offset = 7

    def fails(text: str) -> None:
        raise LookupError(text)

    pids: Callable[[int], tuple[int, int]] = lambda n: (n + offset, os.getpid())  # noqa: E731 - a closure, on purpose

    results = list(pool.map(pids, range(30), chunksize=3))

    assert [value for value, _ in results] == list(range(7, 37))
    assert os.getpid() not in {pid for _, pid in results}
    assert len(pool.submit(bytes, 3_000_000).result(LIMIT_S)) == 3_000_000
    error = pool.submit(fails, "gone").exception(LIMIT_S)
    assert isinstance(error, LookupError) and isinstance(error.__cause__, RemoteTraceback)


def test_a_worker_that_dies_breaks_its_call_only(pool: ClusterExecutor) -> None:
    exit_at_once: Any = os._exit

    error = pool.submit(exit_at_once, 3).exception(LIMIT_S)

    assert isinstance(error, WorkerLost) and "status 3" in str(error)
    assert pool.submit(abs, -5).result(LIMIT_S) == 5


def test_calls_outlive_the_agent_and_the_master(started: Cluster) -> None:
    path = str(started.directory / "go")

    def waits_for(path: str) -> str:
        while not os.path.exists(path):  # noqa: PTH110 - without imports of its own in the worker
            time.sleep(0.02)
        return path

    with pool_of(started) as pool:
        assert pool.submit(abs, -1).result(LIMIT_S) == 1
        waiting = [pool.submit(waits_for, path) for _ in range(3)]
        until(lambda: all(future.running() for future in waiting), "the calls run")

        port = started.ready("h1")["address"].rpartition(":")[2]
        started.agent.kill()
        started.master.kill()
        started.start_master()
        started.start_agent("h1", "--port", port, env=PATH)
        Path(path).touch()

        assert [future.result(LIMIT_S) for future in waiting] == [path] * 3


def test_the_workers_end_with_the_pool(unharmed: Cluster) -> None:
    until(lambda: not unharmed.pids_with("call_worker"), "the workers of other tests have gone")
    with pool_of(unharmed) as pool:
        assert pool.submit(abs, -1).result(LIMIT_S) == 1
        assert unharmed.pids_with("call_worker")

    until(lambda: not unharmed.pids_with("call_worker"), "the workers have gone")
    assert AgentId(unharmed.rows("agents")[0]["agent_id"])


@pytest.mark.parametrize("method", ["terminate_workers", "kill_workers"])
def test_workers_can_be_ended_with_their_calls(pool: ClusterExecutor, method: str) -> None:
    calls = [pool.submit(time.sleep, 600) for _ in range(40)]
    until(calls[0].running, "the first call has a worker")

    getattr(pool, method)()

    assert isinstance(calls[0].exception(LIMIT_S), WorkerLost)
    assert calls[-1].cancelled()


@pytest.mark.thorough
@pytest.mark.parametrize("block", ["with pool: call.result()", *thorough(["call.result()", "pool.shutdown()"])])
def test_ctrl_c_ends_a_script_with_its_calls(unharmed: Cluster, block: str) -> None:
    program = unharmed.write_file(
        "sleeper.py",
        "import os\n"
        "from mesos_actor import ClusterExecutor\n"
        "pool = ClusterExecutor(cpus=0.5, mem=64)\n"
        "call = pool.submit(os.system, 'exec sleep 601')\n"
        f"{block}\n",
    )

    def as_in_a_terminal() -> None:
        signal.signal(signal.SIGINT, signal.SIG_DFL)

    process = subprocess.Popen(
        [sys.executable, program],
        env=unharmed.environment(),
        stderr=subprocess.PIPE,
        text=True,
        preexec_fn=as_in_a_terminal,
    )
    until(lambda: unharmed.pids_with("sleep 601"), "the call runs")

    process.send_signal(signal.SIGINT)
    _, stderr = process.communicate(timeout=LIMIT_S)

    assert process.returncode == -signal.SIGINT, stderr
    until(lambda: not unharmed.pids_with("sleep 601"), "the call was ended")


@pytest.mark.thorough
def test_a_script_of_several_files_runs_as_it_is(unharmed: Cluster, tmp_path: Path) -> None:
    """Its own modules travel along, also those that only a call imports; a call has an executor itself."""
    (tmp_path / "shapes.py").write_text(
        "class Square:\n"
        "    def __init__(self, side): self.side = side\n"
        "class Round(Exception):\n"
        "    def __init__(self, one, two): super().__init__(one + two)\n"
        "def fails(): raise Round(1, 2)\n"
    )
    (tmp_path / "late.py").write_text("WORD = 'late'\n")
    script = tmp_path / "script.py"
    script.write_text(
        "import shapes\n"
        "from mesos_actor import ClusterExecutor\n"
        "def word():\n"
        "    import late\n"
        "    return late.WORD\n"
        "def inner(numbers):\n"
        "    with ClusterExecutor(cpus=0.1, mem=64) as pool:\n"
        "        return list(pool.map(abs, numbers))\n"
        "with ClusterExecutor(cpus=0.1, mem=64) as pool:\n"
        "    print(isinstance(pool.submit(shapes.Square, 3).result(), shapes.Square))\n"
        "    print(isinstance(pool.submit(shapes.fails).exception(), shapes.Round))\n"
        "    print(pool.submit(word).result(), pool.submit(inner, [-1, -2]).result())\n"
        "    print(pool.submit(len, bytes(6_000_000)).result())\n"
    )

    done = subprocess.run(
        [sys.executable, str(script)],
        check=False,
        env=unharmed.environment(),
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )

    assert done.stdout == "True\nTrue\nlate [1, 2]\n6000000\n"
    assert done.stderr == ""


@pytest.mark.thorough
def test_calls_run_although_the_script_ends_without_shutdown(unharmed: Cluster, tmp_path: Path) -> None:
    script = tmp_path / "script.py"
    script.write_text(
        "import pathlib, time\n"
        "from mesos_actor import ClusterExecutor\n"
        "def mark(name):\n"
        "    time.sleep(0.5)\n"
        "    pathlib.Path(name).touch()\n"
        "pool = ClusterExecutor(cpus=0.5, mem=64)\n"
        f"call = pool.submit(mark, {str(tmp_path / 'mark')!r})\n"
        "call.add_done_callback(lambda call: print(call.task_id))\n"
    )

    done = subprocess.run(
        [sys.executable, str(script)],
        check=False,
        env=unharmed.environment(),
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )

    assert done.stdout == "call-0\n"
    assert done.stderr == ""
    assert done.returncode == 0
    assert (tmp_path / "mark").exists()


@pytest.mark.parametrize("lane", [True, False])
@pytest.mark.parametrize("shown", [True, False])
def test_calls_print_and_work_where_the_program_does(
    unharmed: Cluster, capsys: pytest.CaptureFixture[str], lane: bool, shown: bool
) -> None:
    name = f"prints-{lane}-{shown}"
    options: dict[str, Any] = {"key_dir": unharmed.key_dir, "show_output": shown, "lane": lane}
    with ClusterExecutor(masters=unharmed.masters, cpus=0.5, mem=64, name=name, **options) as pool:
        assert pool.submit(os.getcwd).result(LIMIT_S) == str(Path.cwd())
        for _ in range(3):
            pool.submit(print, "the answer").result(LIMIT_S)

    assert capsys.readouterr().out.count(") the answer\n") == 3 * shown
    assert "the answer" in unharmed.ok("logs", name)


def test_actors_print_and_work_where_the_program_does(unharmed: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    class Talker(Actor):
        def say(self, text):
            print(text)
            return str(Path.cwd())

    with ActorCluster(unharmed.masters, key_dir=unharmed.key_dir) as actors:
        talker = actors.spawn(Talker)
        for text in ("x" * 200_000, "the answer"):
            assert talker.ask("say", text).result(LIMIT_S) == str(Path.cwd())

    shown = capsys.readouterr().out
    assert "bytes left out" in shown and len(shown) < 100_000
    (task_id,) = re.findall(r"\((.+)\) the answer", shown)
    assert "the answer" in unharmed.ok("logs", task_id)


def test_output_that_no_reply_carries_reaches_only_the_owner(
    unharmed: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    class Talker(Actor):
        async def say(self, text):
            print(text)
            if text == "parent":
                await (await self.spawn(type(self))).ask("say", "child")

        def on_stop(self) -> None:
            print("the end")

    shown: list[str] = []

    def has_all() -> bool:
        shown.extend(re.findall(r"\) (.+)", capsys.readouterr().out))
        return sorted(shown) == ["child", "parent", "the end", "the end"]

    with ActorCluster(unharmed.masters, key_dir=unharmed.key_dir) as actors:
        parent = actors.spawn(Talker)
        with ActorCluster(unharmed.masters, key_dir=unharmed.key_dir, show_output=False) as other:
            other.lookup(parent.name).ask("say", "parent").result(LIMIT_S)
        actors.stop(parent)
        until(has_all, "the output")
