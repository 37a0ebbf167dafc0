"""`mesos-actor-spark-submit`: turns a command line of `spark-submit` into a batch that owns a service."""

import argparse
import contextlib
import json
import os
import re
import secrets
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from mesos_actor import InvalidInput, MesosActorError, Unavailable
from mesos_actor.features.commands.adapters import adapter_options
from mesos_actor.features.jobs.specs.front_ends import BATCH, SERVICE
from mesos_actor.features.jobs.specs.options import JOB_KEYS, with_options
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.protocol.ids import plain_name
from mesos_actor.protocol.messages.bounds import MAX_CARRIED_BYTES
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.user_text import read_text

from . import on_host
from .settings import KILL_GRACE_S, REFUSED, STOP_SIGNAL, TASK_ENV, Settings

PROGRAM = "mesos-actor-spark-submit"
MESOS_ACTOR = (sys.executable, "-m", "mesos_actor")
POLL_S = 3
INTERRUPTED = 130
PROPERTY_OPTIONS = {
    "--name": "spark.app.name",
    "--driver-cores": "spark.driver.cores",
    "--driver-memory": "spark.driver.memory",
    "--driver-java-options": "spark.driver.extraJavaOptions",
    "--driver-class-path": "spark.driver.extraClassPath",
    "--driver-library-path": "spark.driver.extraLibraryPath",
    "--executor-cores": "spark.executor.cores",
    "--executor-memory": "spark.executor.memory",
    "--num-executors": "spark.executor.instances",
    "--min-executors": "spark.dynamicAllocation.minExecutors",
    "--max-executors": "spark.dynamicAllocation.maxExecutors",
    "--py-files": "spark.submit.pyFiles",
    "--files": "spark.files",
    "--archives": "spark.archives",
    "--jars": "spark.jars",
    "--packages": "spark.jars.packages",
    "--exclude-packages": "spark.jars.excludes",
    "--repositories": "spark.jars.repositories",
}
REFUSED_IN_SUBMIT = REFUSED | {
    "role": "give --role",
    "constraints": "give --constraint or --driver-constraint",
    "packages": "give --requirement",
    **dict.fromkeys(("instances", "array", "each", "service", "readiness_check"), "the adapter sets it; leave it out"),
}
FILE_LISTS = ("spark.submit.pyFiles", "spark.files", "spark.archives", "spark.jars")
DRIVER_ADDRESS = re.compile(r"spark\.(ui\.port|driver\.(host|bindAddress|port|blockManager\.port))")


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog=PROGRAM,
        usage="%(prog)s [OPTION...] APPLICATION [ARGUMENT...]",
        description="Run a Spark application on the cluster, and show its driver's output. Ctrl-C cancels it.",
        allow_abbrev=False,
    )
    parser.add_argument("application", help="a Python file or a jar")
    parser.add_argument("arguments", nargs=argparse.REMAINDER, help="the application's own")
    parser.add_argument("--detach", action="store_true", help="print the job's number, and return")
    parser.add_argument("--role", default="*", help="the role whose share it uses")
    parser.add_argument("--job-options", type=json.loads, default={}, metavar="JSON", help="keys of a job file")
    parser.add_argument("--class", dest="main_class", metavar="CLASS", help="a jar's main class")
    parser.add_argument("--properties-file", type=Path, metavar="FILE", help="Spark's properties, one a line")

    repeated = parser.add_argument_group("options that may be repeated")
    for names, value, text in (
        (["-c", "--conf"], "KEY=VALUE", "a property of Spark"),
        (["--constraint"], "RULE", "what an executor's host must meet, such as rack==r1"),
        (["--driver-constraint"], "RULE", "the same for the driver"),
        (["--requirement"], "PACKAGE", "a Python package that the hosts install, together with your pyspark"),
        (["--env"], "NAME", "one of your variables, passed to driver and executors as a secret"),
    ):
        repeated.add_argument(*names, action="append", default=[], metavar=value, help=text)

    shorthands = parser.add_argument_group("shorthands for properties")
    for option, key in PROPERTY_OPTIONS.items():
        shorthands.add_argument(option, dest=key, metavar="VALUE", help=key)

    # Known only to be refused: their values would otherwise be taken for the application.
    parser.add_argument("--master", dest="spark.master", help=argparse.SUPPRESS)
    parser.add_argument("--deploy-mode", dest="spark.submit.deployMode", help=argparse.SUPPRESS)
    return parser


def _read_properties(path: Path) -> dict[str, str]:
    properties = {}
    for number, line in enumerate(map(str.strip, read_text(path).split("\n")), start=1):
        if not line or line.startswith(("#", "!")):
            continue
        entry = re.fullmatch(r"([^\s=:\\]+)\s*[\s=:]\s*([^\\]*)", line)
        if entry is None:
            raise InvalidInput(f"{path}:{number}: write a key and a value without backslashes, or use --conf")
        properties[entry[1]] = entry[2]
    return properties


def _given_properties(options: argparse.Namespace) -> dict[str, str]:
    properties = _read_properties(options.properties_file) if options.properties_file else {}
    for text in options.conf:
        key, equals, value = text.partition("=")
        if not equals:
            raise InvalidInput(f"--conf {text}: write KEY=VALUE")
        properties[key] = value
    properties |= {key: value for key, value in vars(options).items() if key.startswith("spark.") and value is not None}

    for key in properties:
        if DRIVER_ADDRESS.fullmatch(key):
            raise InvalidInput(f"{key}: the cluster chooses the driver's address and ports; leave it out")
    return properties


def _send_along(location: str, uris: list[str]) -> str:
    """Add a local file to `uris`, and return its name in the sandbox. Any other location is returned as it is."""
    if not location or re.match(r"\w+:", location):
        return location

    name, mark, alias = location.partition("#")
    path = Path(name)
    if path.is_absolute() and (not path.exists() or path.stat().st_size > MAX_CARRIED_BYTES):
        return location
    if not path.exists():
        raise InvalidInput(f"{name}: there is no such file here; for one on the hosts, give its absolute path")

    uris.append(os.path.relpath(path))
    return path.name + mark + alias


def _task_files(launch: on_host.Launch, directory: Path) -> list[str]:
    directory.mkdir()
    path = directory / on_host.LAUNCH_FILE
    path.write_text(json.dumps(launch))
    return [os.path.relpath(path), os.path.relpath(on_host.__file__)]


def _driver_table(options: argparse.Namespace, settings: Settings, directory: Path) -> dict[str, Any]:
    uris: list[str] = []
    properties = dict(settings.properties)
    for key in FILE_LISTS:
        if key in properties:
            properties[key] = ",".join(_send_along(location, uris) for location in properties[key].split(","))

    arguments = ["--class", options.main_class] if options.main_class else []
    for key, value in properties.items():
        arguments += ["--conf", f"{key}={value}"]
    arguments += [_send_along(options.application, uris), *options.arguments]

    return {
        "name": "driver",
        "command": [settings.python, "on_host.py", "driver"],
        "uris": uris + _task_files(on_host.Launch(arguments, {}), directory),
        "packages": settings.packages,
        "env": TASK_ENV,
        "cpus": settings.driver_cores,
        "mem": settings.driver_mb,
        "ports": ["rpc", "ui", "blocks"],
        "constraints": options.driver_constraint,
        "kill_grace": "10s",
    }


def _executors_table(options: argparse.Namespace, settings: Settings, directory: Path) -> dict[str, Any]:
    driver = ["{{ service.parent.address }}", "{{ service.parent.ports.ui }}"]
    return {
        "name": "executors",
        "command": [settings.python, "on_host.py", "executor", *driver],
        "uris": _task_files(settings.executor_launch(), directory),
        "packages": settings.packages,
        "env": TASK_ENV,
        "cpus": settings.executor_cores,
        "mem": settings.executor_mb,
        "ports": ["blocks"],
        "constraints": options.constraint,
        # The port opens once the executor has registered, so a drain waits for one that can take the blocks.
        "readiness_check": {"tcp": True},
        "min_instances": 0,
        "shutdown_delay": 0,
        "stop_signal": STOP_SIGNAL,
        "kill_grace": KILL_GRACE_S,
        # When Spark lets an idle executor go, the service must shrink after its exit and before its restart.
        "backoff": "15s",
        "scale": {
            "min": settings.min_executors,
            "max": settings.max_executors,
            "command": [settings.python, "-IS", "on_host.py", "demand"],
            "interval": "2s",
            "timeout": on_host.ANSWER_LIMIT_S,
            "down_after": "6s",
        },
    }


def make_job(options: argparse.Namespace, directory: Path) -> dict[str, Any]:
    """Return the job file's keys, which name files that are written to `directory`. Raises InvalidInput, OSError."""
    application = Path(options.application)
    settings = Settings(_given_properties(options), options.requirement, uses_python=application.suffix == ".py")
    keys = adapter_options({"role": options.role, "cwd": "."}, options.job_options, REFUSED_IN_SUBMIT, BATCH)
    of_driver = {key: value for key, value in keys.items() if key not in JOB_KEYS}
    # The executors end with the driver, so they need no key such as time_limit.
    only_of_batches = " ".join(SERVICE.refusals).split()
    of_executors = {key: value for key, value in of_driver.items() if key not in only_of_batches}
    return {
        "name": plain_name(settings.properties.get("spark.app.name", application.stem), "spark"),
        **{key: value for key, value in keys.items() if key in JOB_KEYS},
        "task": [with_options(_driver_table(options, settings, directory / "driver"), of_driver)],
        "service": [with_options(_executors_table(options, settings, directory / "executors"), of_executors)],
    }


def _submit(options: argparse.Namespace) -> str:
    """Return the job's number. Exits if it is refused."""
    passed = [f"--env={name}" for name in (on_host.SECRET_VARIABLE, *options.env)]
    with tempfile.TemporaryDirectory() as directory:
        submitted = subprocess.run(
            [*MESOS_ACTOR, "submit", *passed, "-"],
            input=json.dumps(make_job(options, Path(directory))),
            env=os.environ | {on_host.SECRET_VARIABLE: secrets.token_hex(32)},
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
    if submitted.returncode:
        sys.exit(submitted.returncode)
    return submitted.stdout.strip()


def _tell(text: str) -> None:
    print(f"{PROGRAM}: {text}", file=sys.stderr, flush=True)


def _report_failed_executors(cluster: Connection, job: str, reported_hosts: set[str]) -> None:
    """Show the first failure on each host. The driver never hears of an executor that could not start."""
    for service in cluster.query("frameworks", {"name": f"executors-{job}"}):
        for task in cluster.query("tasks", {"framework_id": service["framework_id"], "state": "FAILED"}):
            if task["hostname"] in reported_hosts:
                continue
            reported_hosts.add(task["hostname"])
            _tell(f"{task['task_id']} failed on {task['hostname']}: {task['message']}")
            last_line = [*MESOS_ACTOR, "logs", "--stderr", "--tail", "1", task["task_id"]]
            subprocess.run(last_line, stdout=sys.stderr, check=False)


def _wait_for_progress(number: str) -> None:
    """Until the job has reported that it has just one task, `logs` would put that task's id before each line."""
    cluster = Connection(timeout_s=FAILOVER_TIMEOUT_S)
    while True:
        jobs = cluster.query("frameworks", {"number": number})
        if all("progress" in job or job["state"] == "removed" for job in jobs):
            return
        time.sleep(0.5)


def _follow(job: str) -> int:
    """Show the driver's output, and return the exit status of `wait`, or that of `logs` if output is missing."""
    cluster = Connection()
    reported_hosts: set[str] = set()
    logs = subprocess.Popen([*MESOS_ACTOR, "logs", "--follow", job])
    try:
        while not _ends_within(logs, POLL_S):
            with contextlib.suppress(Unavailable):  # `logs` says so
                _report_failed_executors(cluster, job, reported_hosts)
    finally:
        logs.terminate()

    waited = subprocess.run([*MESOS_ACTOR, "wait", job], stdout=sys.stderr, check=False)
    return waited.returncode or logs.returncode


def _ends_within(process: subprocess.Popen[bytes], limit_s: float) -> bool:
    try:
        process.wait(limit_s)
    except subprocess.TimeoutExpired:
        return False
    return True


def main() -> int:
    parser = make_parser()
    options = parser.parse_args()
    try:
        job = _submit(options)
    except (InvalidInput, OSError) as error:
        parser.exit(2, f"{PROGRAM}: {error}\n")

    if options.detach:
        print(job)
        return 0

    try:
        _tell(f"the driver is job {job}, and its executors are the service executors-{job}")
        _wait_for_progress(job)
        return _follow(job)
    except MesosActorError as error:
        parser.exit(1, f"{PROGRAM}: job {job} goes on, but cannot be followed: {error}\n")
    except KeyboardInterrupt:
        subprocess.run([*MESOS_ACTOR, "cancel", job], stdout=sys.stderr, check=False)
        return INTERRUPTED
