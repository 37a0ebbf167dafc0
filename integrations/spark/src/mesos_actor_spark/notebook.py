"""A SparkSession whose driver belongs to this process, and whose executors run on the cluster."""

import itertools
import json
import logging
import os
import secrets
import socket
import threading
import time
import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Unpack

lazy import pyspark
lazy from pyspark import SparkConf, SparkContext
lazy from pyspark.sql import SparkSession

from mesos_actor import CommandHandle, Commands, CommandState, JobOptions, LocalError, MesosActorError
from mesos_actor.features.commands.adapters import adapter_options
from mesos_actor.protocol.ids import host_of
from mesos_actor.runtime.credentials import Masters, credentials

from . import on_host
from .settings import KILL_GRACE_S, REFUSED, STOP_SIGNAL, TASK_ENV, Settings

POLL_S = 1.0
MAX_BACKOFF_S = 60.0
REFUSED_IN_SESSION = REFUSED | {
    "retries": "an executor that ends is replaced while Spark needs it; leave it out",
}
logger = logging.getLogger("mesos_actor.spark")


def session(
    name: str = "spark",
    conf: Mapping[str, str | int | float | bool] | None = None,
    *,
    masters: Masters = None,
    key_dir: str | Path | None = None,
    **options: Unpack[JobOptions],
) -> SparkSession:
    """Start a SparkSession whose executors follow its demand, until its `stop()` or the end of this program.

    Example:
        spark = session("report", {"spark.executor.memory": "4g"})
        spark.range(1000).count()

    Args:
        name: The application's name, in Spark and in `mesos-actor jobs`.
        conf: Spark's properties.
        masters: As for `Commands`.
        key_dir: As for `Commands`.
        options: The keys of a job file, for the executors. Your version of pyspark is added to any `packages`,
            unless they name a project or its lock.

    Returns:
        The session. It has no executor until it has work.

    Raises:
        InvalidInput: A property or an option cannot work here.
        LocalError: This host has no Java, this process has a session already, or the cluster has refused it.
        ConfigError: No cluster is known.
    """
    defaults = JobOptions(preemptible=True, parent=os.environ.get("MESOS_FRAMEWORK_ID", ""), kill_grace=KILL_GRACE_S)
    options = adapter_options(defaults, options, REFUSED_IN_SESSION)
    if error := on_host.java_error(socket.gethostname()):
        raise LocalError(error)
    if _active_context() is not None:
        raise LocalError("session: this process has a SparkSession already; use that one, or call its stop() first")
    if warning := on_host.version_warning(pyspark.__version__):
        warnings.warn(warning, stacklevel=2)

    addresses, _ = credentials(masters, key_dir, insecure=False)
    given = {"spark.app.name": name, "spark.driver.host": _own_ip_towards(host_of(addresses[0]))}
    given |= {key: str(value) for key, value in (conf or {}).items()}
    settings = Settings(given, list(map(str, options.get("packages", ()))), uses_python=True)
    options["packages"] = settings.packages

    secret = secrets.token_hex(32)
    commands = Commands(masters, name=name, listening="both", key_dir=key_dir, **options)
    try:
        commands.framework_id.result()
        spark = _start_driver(settings, secret)
    except BaseException:
        commands.close()
        raise

    pool = _ExecutorPool(spark.sparkContext, commands, settings, options.get("constraints", ()), secret)
    threading.Thread(target=pool.follow_demand, name="spark executors", daemon=True).start()
    return spark


def _active_context() -> SparkContext | None:
    return SparkContext._active_spark_context


def _own_ip_towards(host: str) -> str:
    family, kind, _, _, address = socket.getaddrinfo(host.strip("[]"), 1, type=socket.SOCK_DGRAM)[0]
    with socket.socket(family, kind) as probe:
        probe.connect(address)
        return on_host.bracket_ipv6(probe.getsockname()[0])


def _start_driver(settings: Settings, secret: str) -> SparkSession:
    # pyspark puts all properties on Java's command line, so Java starts before the secret is among them.
    conf = SparkConf().setAll(list(settings.properties.items()))
    SparkContext._ensure_initialized(conf=conf)

    spark = SparkSession.Builder().config(conf=conf).config("spark.authenticate.secret", secret).getOrCreate()
    spark.sparkContext.pythonExec = settings.python
    return spark


class _ExecutorPool:
    def __init__(
        self, context: SparkContext, commands: Commands, settings: Settings, constraints: Sequence[str], secret: str
    ) -> None:
        self._context = context
        self._commands = commands
        self._settings = settings
        self._constraints = constraints
        self._files = {
            "on_host.py": Path(on_host.__file__).read_text(),
            on_host.LAUNCH_FILE: json.dumps(settings.executor_launch()),
            on_host.SECRET_FILE: secret,
        }

        host = settings.properties["spark.driver.host"]
        self._driver_address = f"{host}:{context.getConf().get('spark.driver.port')}"
        self._ui_port = str(context.uiWebUrl).rpartition(":")[2]
        self._ui_address = f"{host}:{self._ui_port}"

        self._ids = itertools.count()
        self._executors: list[CommandHandle] = []
        self._unfit_hosts: set[str] = set()
        self._backoff_s = POLL_S
        self._next_start_s = 0.0

    def follow_demand(self) -> None:
        """Returns when the session has stopped."""
        with self._commands:
            while _active_context() is self._context:
                try:
                    self._collect_ended()
                    self._scale_to(on_host.count_executors(self._ui_address).wanted)
                except OSError as error:
                    logger.info("Spark's driver did not say how many executors it needs: %s", error)
                except (MesosActorError, KeyError) as error:
                    # Its queries would otherwise wait for ever.
                    logger.error("The SparkSession is stopped, because no executor can be started: %r", error)
                    self._context.stop()
                time.sleep(POLL_S)

    def _scale_to(self, wanted: int) -> None:
        if time.monotonic() >= self._next_start_s:
            for _ in range(wanted - len(self._executors)):
                self._executors.append(self._start_executor())

        for executor in self._executors[wanted:]:
            if executor.location is None:
                executor.kill()

    def _start_executor(self) -> CommandHandle:
        settings = self._settings
        return self._commands.start(
            [settings.python, "on_host.py", "executor", self._driver_address, self._ui_port, str(next(self._ids))],
            name="executor",
            cpus=settings.executor_cores,
            mem=settings.executor_mb,
            ports=1,
            env=TASK_ENV,
            files=self._files,
            cwd=".",  # the sandbox, also in an image
            constraints=[*self._constraints, *(f"hostname!={host}" for host in sorted(self._unfit_hosts))],
            stop_signal=STOP_SIGNAL,
        )

    def _collect_ended(self) -> None:
        for executor in [executor for executor in self._executors if executor.done.done()]:
            self._executors.remove(executor)
            if executor.state is CommandState.FINISHED:
                self._backoff_s = POLL_S
            elif executor.state is CommandState.FAILED:
                self._report_failure(executor)
                self._next_start_s = time.monotonic() + self._backoff_s
                self._backoff_s = min(2 * self._backoff_s, MAX_BACKOFF_S)

    def _report_failure(self, executor: CommandHandle) -> None:
        result = executor.done.result()
        if result.exit_status != on_host.UNFIT_HOST or executor.location is None:
            logger.warning("An executor failed: %s; see: mesos-actor logs %s", result.message, executor.id)
        elif executor.location.hostname not in self._unfit_hosts:
            self._unfit_hosts.add(executor.location.hostname)
            logger.warning(executor.output("stderr").read().decode(errors="replace").strip())
