"""`MesosActorCluster`: a dask scheduler in this process, with workers on the agents."""

import asyncio
import atexit
import itertools
import json
import logging
import math
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Unpack

import dask.config
from dask.utils import parse_timedelta
from distributed import Scheduler, Security, SpecCluster
from distributed.comm.addressing import get_address_host
from distributed.core import Status
from distributed.exceptions import WorkerStartTimeoutError
from distributed.utils import get_ip

from mesos_actor import Commands, JobOptions, Unavailable
from mesos_actor.features.commands.adapters import adapter_options
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import milli_of
from mesos_actor.protocol.variables import escaped
from mesos_actor.runtime.config_values import name_of
from mesos_actor.runtime.credentials import Masters, credentials
from mesos_actor_dask.worker_job import WorkerJob

logger = logging.getLogger(__name__)

MAX_FAILED_STARTS = 3
"""`wait_for_workers` raises after this many workers in a row have ended before they reached the scheduler."""
MAX_BACKOFF_S = 60.0
"""Limit on the delay before such a worker is replaced. The delay starts at 1 s and doubles."""
HANDOVER_S = 30.0
"""The default time that a worker has to hand over its results when its task is killed."""
EXIT_TIMEOUT_S = 10.0
POLL_S = 0.05
REFUSED = {
    "retries": "a worker that ends is always replaced; leave it out",
    "job_options": 'give its keys as arguments, such as time_limit="2h"',
}


class MesosActorCluster(SpecCluster):
    """A dask cluster that keeps `n_workers` workers running, or as many as `scale` and `adapt` ask for.

    Each worker is a task with `options`, which are the keys of a job file: by default `cpus=1` and `mem="2GiB"`. It has
    `threads` threads, by default one per cpu, and runs `python`, by default this interpreter's path.
    `worker_options` (JSON values) go to `distributed.Worker`, `scheduler_options` to `distributed.Scheduler`, and
    `asynchronous` and `cluster_options` to `SpecCluster`. `security` is True for TLS with a temporary key, False for
    none, or a `Security`. `masters`, `name`, `key_dir`, `insecure` and `files` are those of `Commands` and its `start`.

    Raises the errors of `Commands`, or RuntimeError if the scheduler cannot start.
    """

    scheduler: Scheduler

    def __init__(
        self,
        n_workers: int = 0,
        *,
        threads: int | None = None,
        python: str = sys.executable,
        files: Mapping[str, bytes | str] | None = None,
        worker_options: Mapping[str, Any] | None = None,
        scheduler_options: Mapping[str, Any] | None = None,
        cluster_options: Mapping[str, Any] | None = None,
        asynchronous: bool = False,
        security: bool | Security = True,
        masters: Masters = None,
        name: str = "dask",
        key_dir: str | Path | None = None,
        insecure: bool = False,
        **options: Unpack[JobOptions],
    ) -> None:
        defaults = JobOptions(cpus=1, mem="2GiB", kill_grace=HANDOVER_S, env=_nanny_environment())
        options = adapter_options(defaults, options, REFUSED)
        if isinstance(security, bool):
            security = Security.temporary() if security else Security(require_encryption=False)
        addresses, _ = credentials(masters, key_dir, insecure)
        scheduler = {
            # The address by which this host reaches a master is the likeliest to be reachable from the agents.
            "host": get_ip(get_address_host(name_of(addresses[0]))),
            "protocol": "tls" if security.require_encryption else "tcp",
            "port": 0,
            "security": security,
            "dashboard": True,
            "dashboard_address": "127.0.0.1:8787",  # it has no authentication
            **(scheduler_options or {}),
        }
        worker = {
            "nthreads": max(milli_of("cpus", options["cpus"]) // 1_000, 1) if threads is None else threads,
            "memory_limit": milli_of("mem", options["mem"], sized=True) * 2**20 // 1_000,
            "security": _worker_security(security),
            "dashboard_address": "127.0.0.1:0",
            "death_timeout": 60,
            **_json_values(worker_options or {}),
            "cluster": self,
            "python": python,
            "files": files or {},
        }
        self._numbers = itertools.count()
        self._failed_starts = 0
        self._last_failure = ""
        self._refusal: Exception | None = None
        self.new_spec = {"cls": WorkerJob, "options": worker}
        self.commands = Commands(masters, name=name, listening="both", key_dir=key_dir, insecure=insecure, **options)
        try:
            super().__init__(
                workers={self._new_worker_name(number): self.new_spec for number in range(n_workers)},
                scheduler={"cls": Scheduler, "options": scheduler},
                worker=self.new_spec,
                security=security,
                name=name,
                asynchronous=asynchronous,
                **{"silence_logs": logging.WARNING, **(cluster_options or {})},  # as LocalCluster
            )
            if self._refusal is not None:
                self.close()
                raise self._refusal
        except BaseException:
            self.commands.close()
            raise
        atexit.register(self._close_at_exit)

    def _close_at_exit(self) -> None:
        """Close before `Commands` does, whose kills would look like lost workers."""
        if not self.asynchronous:
            self.close(EXIT_TIMEOUT_S)

    def _new_worker_name(self, worker_number: int) -> str:
        """Never repeat a name: 15 s after a worker has left, `SpecCluster` closes whichever job has its name and has
        not yet joined."""
        return f"worker-{next(self._numbers)}"

    def _update_worker_status(self, op: str, msg: Any) -> None:
        if op == "add":
            self._failed_starts = 0
            for info in msg["workers"].values():
                if worker := self.workers.get(info["name"]):
                    worker.joined = True
        super()._update_worker_status(op, msg)

    async def _retire_surplus(self) -> None:
        """Move the results of the unwanted workers to the others. `SpecCluster` tries that too, but passes names where
        the scheduler expects addresses (findings/dask-scale-down-runs-tasks-again.sh)."""
        names = self.workers.keys() - self.worker_spec.keys()
        if self.status == Status.running and self.scheduler.status == Status.running:
            await self.scheduler.retire_workers(names=list(names), close_workers=True)
        for name in names:  # those whose results have no recipient
            await self._remove_from_scheduler(name, expected=True)

    async def _remove_from_scheduler(self, name: str, expected: bool) -> None:
        if address := self.scheduler.aliases.get(name):
            await self.scheduler.remove_worker(address, expected=expected, stimulus_id=f"mesos-actor-{name}")

    async def _on_worker_end(self, worker: WorkerJob, exited_normally: bool, reason: str) -> None:
        """Replace a wanted worker whose job has ended. `SpecCluster` would wait for the next `scale`."""
        # If the host is lost, the scheduler would notice only after `worker-ttl`, five minutes by default.
        await self._remove_from_scheduler(worker.name, expected=False)
        if not worker.joined:
            self._failed_starts += 1
            self._last_failure = f"{worker.name} did not reach the scheduler at {self.scheduler.address}: {reason}"
            logger.error("%s", self._last_failure)
            await asyncio.sleep(min(2 ** (self._failed_starts - 1), MAX_BACKOFF_S))
        elif not exited_normally:
            logger.warning("%s has ended: %s", worker.name, reason)
        if self.status != Status.running or self.scheduler.status != Status.running:
            return
        if self.worker_spec.pop(worker.name, None) is None:
            return
        # `Adaptive` retires a worker before it tells the cluster, and asks for another one itself if it needs one.
        if not (exited_normally and self._adaptive is not None and self._adaptive.state == "running"):
            self.worker_spec.update(self.new_worker_spec())
        self._correct_state()  # not awaited: it closes `worker`, which cancels this task

    def _on_refusal(self, error: Exception) -> None:
        """`Commands` refuses the options or has ended, so no worker can start any more."""
        if self._refusal is None:
            logger.error("workers cannot be started: %s", error)
        self._refusal = error

    async def _wait_for_workers(self, n_workers: int = 0, timeout: float | str | None = None) -> None:
        """As in `Cluster`, but raises the reason if workers cannot start: Unavailable, or the error of `Commands`."""
        deadline_s = time.monotonic() + (parse_timedelta(timeout) if timeout else math.inf)
        # `scale` chooses by `scheduler_info`, which follows the scheduler with a delay.
        while (
            count := sum(one.address in self.scheduler_info["workers"] for one in self.scheduler.running)
        ) < n_workers:
            if self._refusal is not None:
                raise self._refusal
            if self._failed_starts >= MAX_FAILED_STARTS:
                raise Unavailable(self._last_failure)
            if timeout and time.monotonic() > deadline_s:
                raise WorkerStartTimeoutError(count, n_workers, parse_timedelta(timeout))
            await asyncio.sleep(POLL_S)

    async def _close(self) -> None:
        try:
            await super()._close()
        finally:
            atexit.unregister(self._close_at_exit)
            await self.commands.__aexit__(None, None, None)


def _nanny_environment() -> dict[str, str]:
    """Return the variables that dask's nanny would set."""
    nanny = dask.config.get("distributed.nanny")
    # Without one seed, workers would hash the same string to different partitions. 6640 is the nanny's.
    defaults = {"PYTHONHASHSEED": 6640, **nanny["pre-spawn-environ"], **nanny["environ"]}
    return {name: escaped(str(value)) for name, value in defaults.items() if value is not None}


def _json_values(options: Mapping[str, Any]) -> Mapping[str, Any]:
    if "name" in options:
        raise InvalidInput(f"worker_options: name={options['name']!r} would be every worker's name; remove it")
    for name, value in options.items():
        try:
            json.dumps(value)
        except TypeError, ValueError:
            raise InvalidInput(f"worker_options: {name}={value!r} cannot be sent; give a JSON value") from None
    return options


def _worker_security(security: Security) -> dict[str, Any]:
    """Return the arguments of a worker's `Security`, with the contents of files instead of their paths."""
    settings = ("require_encryption", "tls_ciphers", "tls_min_version", "tls_max_version")
    arguments = {name: getattr(security, name) for name in settings}
    for name in ("tls_ca_file", "tls_worker_cert", "tls_worker_key"):
        if pem := getattr(security, name):
            arguments[name] = pem if "\n" in pem else Path(pem).read_text()
    return arguments
