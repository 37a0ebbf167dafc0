"""Makes an MPI world of a Slurm step's tasks. If the step has several nodes, the step server runs its hub."""

import contextlib
import os
import signal
import threading
from collections.abc import Mapping

from mesos_actor.features.pmi.shell.endpoints import Endpoints
from mesos_actor.features.pmi.world import World


def create_world(hosts: list[str], task_counts: list[int]) -> World:
    """Return a world with new secrets, and as yet without a hub."""
    return World(os.urandom(16).hex(), os.urandom(32).hex(), hosts, task_counts)


class NodePmi:
    """The PMI server for the MPI tasks of a Slurm step on this node, which runs in a thread."""

    def __init__(self, world: World, node: int, env: Mapping[str, str]) -> None:
        self.endpoints = Endpoints(world, node)
        #: Once this is set, the tasks must be ended.
        self.abort_status: int | None = None
        self._thread = threading.Thread(target=self.endpoints.serve, args=(env, self._on_abort), daemon=True)

    def start(self) -> None:
        """Start serving. Call this when all tasks have been started."""
        self._thread.start()

    def finish(self) -> None:
        """Stop serving. Call this when all tasks have ended. `abort_status` is final afterwards."""
        self.endpoints.stop()
        self._thread.join()

    def _on_abort(self, status: int, reason: str) -> None:
        host = self.endpoints.world.hosts[self.endpoints.node]
        with contextlib.suppress(OSError):  # the step must end all the same
            os.write(2, os.fsencode(f"srun: error: {host}: {reason}\n"))

        self.abort_status = status
        os.kill(os.getpid(), signal.SIGCHLD)  # makes the main thread look at its tasks
