"""Job admission for the Python classes that run their own schedulers: `Commands`, `ClusterExecutor` and `Cluster`."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.features.job_client.shell.admitting.admission import admit
from mesos_actor.features.job_client.shell.admitting.image_pins import ImagePins
from mesos_actor.features.job_client.shell.sending.local_files import checked_batch, with_local_files
from mesos_actor.features.jobs.specs.fields import archives_in
from mesos_actor.features.jobs.specs.front_ends import FrontEnd
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec, batch_spec
from mesos_actor.features.jobs.specs.options import STAND_IN, batch_of, check_options, errors_by_option, with_options
from mesos_actor.protocol import releases
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S, duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.progress import notices_to

TIMEOUT_S = 30.0
"""How long a request waits for a leading master."""


class ProgramJob:
    """The admitted job of one Python object, such as a `Commands` or a `ClusterExecutor`. The task's keys among its
    `options` are the defaults of all its tasks.

    The constructor reads and sends the local files, and pins the image. It raises InvalidInput, and Unavailable if one
    of those steps gets no answer. Notices become warnings in `log`.
    """

    def __init__(self, cluster: Connection, front_end: FrontEnd, options: Mapping[str, Any], log: Log) -> None:
        check_options(front_end, options)
        self._cluster = cluster
        self._front_end = front_end
        self._log = log
        written = batch_of("job", {**options, **STAND_IN})
        written.setdefault("failover_timeout", FAILOVER_TIMEOUT_S)
        self._pins = ImagePins(cluster, written.get("role", "*"))

        self._unsent = with_local_files(written)
        (task,) = self._unsent["task"]
        path = task.get("workdir")
        if path and isinstance(path, str) and not WorkdirName.parse(path):
            task["workdir"] = str(Path(path).absolute())  # the program may change its directory
        self.send()
        self.failover_timeout_s = duration_ms(self.spec.failover_timeout, "failover_timeout") / 1_000

    def send(self) -> None:
        """Admit the job, with its folders as they are now. A second call keeps the pinned images."""
        data, self.spec = self._admit(self._unsent)
        self.defaults: dict[str, Any] = data["task"][0]
        """The admitted keys that every task has, unless it has its own."""

    def configure(self, scheduler: BuiltInFramework, name: str) -> None:
        """Give the job's keys to its scheduler. Raises ConfigError for an invalid name."""
        scheduler.name = name
        scheduler.addition = releases.find_addition(self.spec)
        scheduler.roles = (self.spec.role,)
        scheduler.priority = self.spec.priority
        scheduler.preemptible = self.spec.preemptible
        scheduler.labels = {**scheduler.labels, **self.spec.labels()}
        scheduler.failover_timeout_s = self.failover_timeout_s
        scheduler.info()

    def admit_task(self, own: Mapping[str, Any]) -> TaskSpec:
        """Return a task with these keys and the defaults. Raises like the constructor."""
        table = with_local_files(own)
        if archives_in(table):  # the masters keep only the few archives that the job's labels name
            raise InvalidInput("workdir, uris: a folder or a large file is sent only once; give it to the constructor")

        # The job's archives have been sent, and a task must not wait for a master to confirm that.
        data = {"name": "job", "role": self.spec.role, "task": [with_options(self.defaults, table)]}
        _, spec = self._admit(data, are_archives_sent=True)
        return spec.task[0]

    def _admit(self, data: dict[str, Any], are_archives_sent: bool = False) -> tuple[dict[str, Any], BatchSpec]:
        with errors_by_option(), notices_to(self._warn):
            spec = checked_batch(data, data)
            admitted, _ = admit(
                self._cluster, self._front_end, data, spec, pins=self._pins, are_archives_sent=are_archives_sent
            )
            if admitted != data:
                spec = batch_spec(admitted)
        return admitted, spec

    def _warn(self, text: str) -> None:
        self._log.event("warning", "admission", {"text": text})
