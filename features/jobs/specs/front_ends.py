"""The front ends through which work enters the cluster, such as `submit`, `run` and the Python classes, and how they
differ.

Every front end takes every key of a batch and of its task, except those that are listed here with a reason.
docs/reference/front-ends.md is generated from this file.
"""

from collections.abc import Iterable, Mapping
from typing import Literal, NamedTuple

from mesos_actor.protocol.errors import InvalidInput


class FrontEnd(NamedTuple):
    """A front end through which work is submitted, with the job keys that it refuses and how it gets defaults."""

    name: str
    refusals: Mapping[str, str]
    """Keys, separated by spaces -> why the front end cannot take them, and what to do instead."""
    defaults: Literal["stored", "checked", "unasked"]
    """What the admission does about the cluster's default memory and time limits. `stored`: writes them into the job.
    `checked`: only refuses a limit above the maximum, because the work outlives hosts and limits, and each task gets
    the defaults of its own day. `unasked`: nothing, because none apply, or the caller must not wait for a master."""

    def check_keys(self, keys: Iterable[str], where: str = "") -> None:
        """Raise InvalidInput for the first key that this front end does not take. `where` precedes the key."""
        given = set(keys)
        for refused, reason in self.refusals.items():
            for key in filter(given.__contains__, refused.split()):
                raise InvalidInput(f"{where}{key}: not for {self.name}: {reason}")


_OF_A_SWEEP = "array each table indexes max_running max_failures"
_FILES = "stdout stderr output_files"
_ATTENDED = {
    "after hold start_at nice": "only a submitted batch waits in the queue without its program; submit a batch",
    "service mounts": "only a job that the cluster keeps can own services or borrow volumes; submit a batch",
}
_WORKERS = _ATTENDED | {
    f"instances {_OF_A_SWEEP} gang start_timeout": "your program says what runs; start as many as you need",
    _FILES: "output appears in your program; return results as values",
    "ports container.publish template terminal sidecar init group_volumes health_check readiness_check": (
        "a host provides that only to a command; use Commands, or a service"
    ),
    "limits oom_kill idle_limit exclusive revocable reuse_container": (
        "it needs a container for each task, and a worker's container serves many; use Commands"
    ),
    "stop_signal warn_before warn_signal requeues": "a worker handles its signals and its exit itself; use Commands",
    "checkpoint checkpoint_wait": "a worker serves many calls, and has no attempts of its own; submit a batch",
    "container.network": "a worker must reach its agent and your program; use Commands",
    "placement max_agent_losses": "workers are placed and replaced by rules of their own; see constraints",
}

BATCH = FrontEnd("a batch", {}, "stored")
"""The front end of submitted batches."""
RUN = FrontEnd("run", _ATTENDED, "stored")
"""The front end of the command `run`."""
CRON = FrontEnd(
    "a cron job",
    {
        "after hold start_at": "the schedule says when a run starts; to pause it, use: mesos-actor cron suspend",
        "parent": "it lasts until you remove it; leave the key out",
        _FILES: "it saves no files; read output with: mesos-actor logs",
    },
    "checked",
)
"""The front end of cron jobs."""
SERVICE = FrontEnd(
    "a service",
    {
        "time_limit idle_limit warn_before warn_signal retries requeues": (
            "its instances run until they are stopped, and always restart; for work that ends, write a [[task]]"
        ),
        f"{_OF_A_SWEEP} gang start_timeout": "its instances are alike and independent; set instances",
        _FILES: "it saves no files; read output with: mesos-actor logs",
        "checkpoint checkpoint_wait": "its instances keep their files in volumes; see [[volume]]",
        "hold start_at nice": "it does not wait in the batches' queue; apply the file when the service is due",
        "preemptible revocable exclusive": "its instances keep exactly what they request; see priority and scale",
    },
    "unasked",
)
"""The front end of services."""
COMMANDS = FrontEnd(
    "Commands",
    _ATTENDED
    | {
        f"instances {_OF_A_SWEEP} gang": "your program says what runs; call start for each command, or start_gang",
        _FILES: "your program reads the files; use on_output, or the handle's output",
        "checkpoint checkpoint_wait": "only a job with a fixed list of tasks keeps checkpoints; submit a batch",
        "requeues max_agent_losses revocable": "a command runs again only as often as retries says; set that",
    },
    "unasked",
)
"""The front end of the Python class `Commands`."""
CALLS = FrontEnd("ClusterExecutor", _WORKERS, "checked")
"""The front end of the Python class `ClusterExecutor`."""
ACTORS = FrontEnd(
    "actors",
    _WORKERS
    | {
        "retries kill_grace": "the supervisor stops and restarts an actor; see restart and max_restarts",
        "priority preemptible parent notify": "a namespace is one job, which all your programs share; leave it out",
    },
    "unasked",
)
"""The front end of users' actors."""
