"""`python -m laptop PATIENCE_S STOP OPTIONS HOST...` is a member's program, which runs until the file STOP appears.

Its calls, its actor and its framework work all the time. When a file `HOST.visit` appears, the program starts new
workers on that host, expects them to have the version in that file, and deletes the file. OPTIONS is the JSON of an
executor's options with which its workers keep the program's own release, such as an image.
"""

import json
import os
import random
import sys
import time
import traceback
import zlib
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import mesos_actor
from mesos_actor import Cluster, ClusterExecutor, Framework, Offer, Ref, Resources, Status, TaskState, command_task
from mesos_actor.protocol.task_state import Reason
from mesos_actor.transport.codec import EARLY_MESSAGES

from .own_code import Counter, examine, wait_once

LARGE = random.Random(0).randbytes(5 << 20)
STOP = Path(sys.argv[2])
PATIENCE_S = float(sys.argv[1])
PACE_S = PATIENCE_S / 240
"""A second, or more on a slow machine."""


class Chain(Framework):
    """Runs one task after another."""

    failover_timeout_s = 3_600

    def __init__(self) -> None:
        self.finished = 0
        self.launches = 0
        self.current = ""
        self.started = ""

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            share = offer.resources.take(Resources.of(cpus=0.1, mem=32))
            if share is None or self.current:
                self.decline(offer)
            else:
                self.launches += 1
                self.current = f"link-{self.launches}"
                self.accept(offer, [command_task(self.current, f"sleep {3 * PACE_S}", share)])

    def on_update(self, status: Status) -> None:
        if status.task_id != self.current:
            return
        if not mesos_actor.is_terminal(status.state):
            if status.state is TaskState.RUNNING:
                self.started = status.task_id
            return

        # A launch that meets the restart of a daemon is dropped, or is lost with the leader and unknown to the next.
        is_unknown = (status.state, status.reason) == (TaskState.GONE, Reason.RECONCILIATION)
        has_never_run = self.started != self.current and (is_unknown or status.state is TaskState.DROPPED)
        assert status.state is TaskState.FINISHED or has_never_run, status
        self.finished += status.state is TaskState.FINISHED
        self.current = ""
        if STOP.exists():
            self.stop()


def open_executor(host: str, **options: Any) -> ClusterExecutor:
    return ClusterExecutor(cpus=0.1, mem=200, retries=0, constraints=[f"hostname=={host}"], **options)


def call_all_the_time(cluster: Cluster, host: str) -> int:
    counter = cluster.spawn(Counter).options(retry=True)
    count = 0
    with open_executor(host) as executor, open_executor(host) as patient:
        long_call = patient.submit(wait_once, STOP)
        while not STOP.exists():
            count += 1
            assert counter.ask(Counter.add).result() == count, "the actor has restarted"
            executor.submit(time.sleep, PACE_S).result()
        long_call.result()
    return count


def check_late_imports(actor: Ref[Counter]) -> None:
    """Make an actor's process load more modules, after its installation has been replaced."""
    for value in range(EARLY_MESSAGES + 1):  # the answer to each commit is a message
        actor.ask(Counter.save, value).result()
    assert actor.ask(Counter.count_in_child).result() == 1
    assert actor.ask(Counter.add).result() == 2, "the actor has restarted"


def serve_visits(cluster: Cluster, host: str, options: dict[str, Any]) -> int:
    request = Path(f"{host}.visit")
    count = 0
    actor = cluster.spawn(Counter, constraints=[f"hostname=={host}"])
    while True:
        assert actor.ask(Counter.add).result() == 1
        # These are opened before the host changes its release, and have no worker until their first call.
        with open_executor(host) as plain, open_executor(host, **options) as older:
            while not request.exists():
                if STOP.exists():
                    return count
                time.sleep(0.2)
            for executor, version in ((plain, request.read_text()), (older, mesos_actor.__version__)):
                found, *results = executor.submit(examine, LARGE).result()
                assert found == version, f"a worker on {host} has {found}, and not {version}"
                assert results == [zlib.crc32(LARGE), LARGE[::-1]]

        check_late_imports(actor)
        actor = cluster.spawn(Counter, constraints=[f"hostname=={host}"])
        assert actor.ask(Counter.version).result() == request.read_text()
        count += 1
        request.unlink()


def exit_on_failure(future: Future[Any]) -> None:
    if error := future.exception():
        traceback.print_exception(error)
        os._exit(1)  # the other threads would go on


def main(options: str, *hosts: str) -> None:
    with Cluster(timeout_s=PATIENCE_S) as cluster, ThreadPoolExecutor(len(hosts) + 2) as threads:
        chain = threads.submit(mesos_actor.run, Chain())
        calls = threads.submit(call_all_the_time, cluster, hosts[0])
        visits = [threads.submit(serve_visits, cluster, host, json.loads(options)) for host in hosts]
        futures: list[Future[Any]] = [chain, calls, *visits]
        for future in futures:
            future.add_done_callback(exit_on_failure)

    visited = sum(visit.result() for visit in visits)
    assert calls.result() and chain.result().finished
    print(f"{calls.result()} calls, {chain.result().finished} tasks of a framework, {visited} rounds of new workers")


if __name__ == "__main__":
    main(*sys.argv[3:])
