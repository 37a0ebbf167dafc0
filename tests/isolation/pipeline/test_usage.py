"""Without cgroups, the use of a container includes its sessions, so that work in one keeps the task from being idle."""

from __future__ import annotations

import os
from subprocess import PIPE, Popen

from mesos_actor.isolation.pipeline.usage import measure
from mesos_actor.protocol.environment import CONTAINER_ID
from mesos_actor.protocol.ids import ContainerId


def test_a_process_outside_the_tree_counts_by_its_marker() -> None:
    name = ContainerId(f"usage-{os.getpid()}")
    waiting = ["/bin/sh", "-c", "echo; read line"]
    with (
        Popen(waiting, stdin=PIPE, stdout=PIPE, start_new_session=True) as main,
        Popen(waiting, stdin=PIPE, stdout=PIPE, start_new_session=True, env={CONTAINER_ID: name}) as detached,
    ):
        assert detached.stdout is not None and detached.stdout.readline()

        assert [usage.processes for usage in measure({name: main.pid}, 0)] == [2]
