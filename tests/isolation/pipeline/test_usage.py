"""Without cgroups, the use of a container includes its sessions, so that work in one keeps the task from being idle."""

import sys
from subprocess import PIPE, Popen

import pytest

from mesos_actor.isolation.pipeline.usage import ProcessTrees
from mesos_actor.protocol.environment import CONTAINER_ID
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import Usage
from tests.isolation.container_ids import own_id
from tests.isolation.last_thread import WITHOUT_MAIN_THREAD


def measure(pids: dict[ContainerId, int], now_us: int) -> list[Usage]:
    return [sample.usage for sample in ProcessTrees().measure(pids, now_us)]


def test_a_process_outside_the_tree_counts_by_its_marker() -> None:
    name = own_id("task")
    waiting = ["/bin/sh", "-c", "echo; read line"]
    with (
        Popen(waiting, stdin=PIPE, stdout=PIPE, start_new_session=True) as main,
        Popen(waiting, stdin=PIPE, stdout=PIPE, start_new_session=True, env={CONTAINER_ID: name}) as detached,
    ):
        assert detached.stdout is not None and detached.stdout.readline()

        assert [usage.processes for usage in measure({name: main.pid}, 0)] == [2]


@pytest.mark.parametrize(("env", "is_counted"), [({}, True), ({CONTAINER_ID: "another"}, False)])
def test_a_daemon_without_a_sign_of_its_task_may_be_any_earlier_tasks(env: dict[str, str], is_counted: bool) -> None:
    computing = "import sys, time\nwhile time.process_time() < 0.1: pass\nprint(flush=True); sys.stdin.read()"
    with (
        Popen(["/bin/cat"], stdin=PIPE, start_new_session=True) as main,
        Popen([sys.executable, "-c", computing], stdin=PIPE, stdout=PIPE, start_new_session=True, env=env) as daemon,
    ):
        assert daemon.stdout is not None and daemon.stdout.readline()
        (usage,) = measure({own_id("task"): main.pid}, 0)

    assert usage.processes == 1
    assert (usage.orphans_cpu_time_ms >= 50) == is_counted


def test_processes_whose_main_threads_have_ended_are_measured() -> None:
    name = own_id("task")
    with (
        Popen(WITHOUT_MAIN_THREAD, stdout=PIPE, start_new_session=True) as main,
        Popen(WITHOUT_MAIN_THREAD, stdout=PIPE, start_new_session=True, env={CONTAINER_ID: name}) as detached,
    ):
        try:
            assert main.stdout is not None and main.stdout.readline()
            assert detached.stdout is not None and detached.stdout.readline()
            (usage,) = measure({name: main.pid}, 0)
        finally:
            main.kill()
            detached.kill()

    assert usage.processes == 2
    assert usage.rss_bytes > 0
