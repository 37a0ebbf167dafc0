"""Starts Spark's processes in a task. It is sent along, so the host needs only Java and pyspark.

python on_host.py driver
python on_host.py executor DRIVER_ADDRESS UI_PORT [ID]
python on_host.py demand
"""

import ctypes
import importlib.metadata
import json
import os
import shutil
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

TESTED_VERSIONS = ("4.3.0",)
SECRET_VARIABLE = "_SPARK_AUTH_SECRET"
HOST_VARIABLE = "SPARK_HOST_NAME"
SECRET_FILE = "spark-secret"
LAUNCH_FILE = "spark-launch.json"
UNFIT_HOST = 69
"""The exit status on a host that lacks Java or pyspark: EX_UNAVAILABLE."""
ANSWER_LIMIT_S = 20


class Launch(NamedTuple):
    """The content of LAUNCH_FILE."""

    arguments: list[str]
    env: dict[str, str]


class Executors(NamedTuple):
    """A driver's counts."""

    wanted: int
    registered: int


def java_error(hostname: str) -> str:
    """Say so if Spark's scripts would find no Java here; otherwise empty."""
    home = os.environ.get("JAVA_HOME")
    if shutil.which(f"{home}/bin/java" if home else "java"):
        return ""
    place = f"in JAVA_HOME ({home})" if home else "on its PATH"
    return f"Spark needs Java, but the host {hostname} has none {place}: apt-get install default-jre-headless"


def version_warning(version: str) -> str:
    """Empty for a version of Spark that was tested."""
    if version in TESTED_VERSIONS:
        return ""
    return (
        f"mesos-actor-spark uses internals of Spark, and was tested with {', '.join(TESTED_VERSIONS)}, "
        f"not with {version}; if no executor starts, install pyspark=={TESTED_VERSIONS[-1]}"
    )


def join_address(ip: str, port: str) -> str:
    return f"{bracket_ipv6(ip)}:{port}"


def bracket_ipv6(ip: str) -> str:
    return f"[{ip}]" if ":" in ip else ip


def _ask_driver(ui_address: str, path: str) -> Any:
    """Return its JSON, or None while it has no complete SparkContext. Raises OSError."""
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with without_proxy.open(f"http://{ui_address}{path}", timeout=ANSWER_LIMIT_S) as response:
            is_starting = "json" not in response.headers.get_content_type()
            return None if is_starting else json.load(response)
    except urllib.error.URLError as error:
        if isinstance(error.reason, ConnectionRefusedError):
            return None
        raise


def count_executors(ui_address: str) -> Executors:
    """Raises OSError, and KeyError if Spark lacks the gauges."""
    metrics = _ask_driver(ui_address, "/metrics/json/")
    if metrics is None:
        return Executors(0, 0)
    gauges = {name.rpartition(".")[2]: gauge for name, gauge in metrics["gauges"].items()}
    return Executors(gauges["numberTargetExecutors"]["value"], gauges["numberAllExecutors"]["value"])


def _listening_ip() -> str:
    return os.environ.get("MESOS_CONTAINER_IP") or os.environ["MESOS_ACTOR_HOST_IP"]


def _refuse_host(text: str) -> NoReturn:
    print(text, file=sys.stderr)
    sys.exit(UNFIT_HOST)


def _prepare() -> Launch:
    """Set the variables of Spark's scripts. Exits if the host is unfit."""
    launch = Launch(*json.loads(Path(LAUNCH_FILE).read_text()))
    os.environ.update(launch.env)

    hostname = os.environ[HOST_VARIABLE]
    if error := java_error(hostname):
        _refuse_host(error)
    try:
        pyspark = importlib.metadata.distribution("pyspark")
    except importlib.metadata.PackageNotFoundError:
        _refuse_host(f"The host {hostname} has no pyspark in {sys.executable}: install it, or give it as a requirement")
    if warning := version_warning(pyspark.version):
        print(warning, file=sys.stderr)

    os.environ["SPARK_HOME"] = str(pyspark.locate_file("pyspark"))
    os.environ["SPARK_LOCAL_IP"] = _listening_ip()
    os.environ.setdefault("SPARK_LOCAL_DIRS", str(Path.cwd()))
    # Each arena keeps freed memory, which counts towards the task's limit.
    os.environ.setdefault("MALLOC_ARENA_MAX", "2")
    return launch


def _execute(script: str, arguments: list[str]) -> NoReturn:
    """Java becomes the task's main process, and so gets its stop signal."""
    os.execvp("bash", ["bash", f"{os.environ['SPARK_HOME']}/bin/{script}", *arguments])


def run_driver() -> NoReturn:
    launch = _prepare()
    properties = {
        "spark.authenticate.secret": os.environ[SECRET_VARIABLE],
        "spark.driver.host": bracket_ipv6(os.environ["MESOS_ACTOR_HOST_IP"]),
        "spark.driver.bindAddress": bracket_ipv6(_listening_ip()),
        "spark.driver.port": os.environ["PORT_RPC"],
        "spark.driver.blockManager.port": os.environ["PORT_BLOCKS"],
        "spark.ui.port": os.environ["PORT_UI"],
    }

    # A file in memory keeps the secret out of command lines and off the disk.
    descriptor = ctypes.CDLL(None).memfd_create(b"spark.properties", 0)  # conda's Python lacks os.memfd_create
    os.write(descriptor, "".join(f"{key}={value}\n" for key, value in properties.items()).encode())
    _execute("spark-submit", ["--properties-file", f"/dev/fd/{descriptor}", "--load-spark-defaults", *launch.arguments])


def _wait_for_application(ui_address: str) -> str:
    """Return its id. An executor may start together with its driver, and ends with one that never makes a context."""
    while True:
        try:
            if applications := _ask_driver(ui_address, "/api/v1/applications"):
                return str(applications[0]["id"])
        except TimeoutError:
            print(f"The driver at {ui_address} is slow to answer; asking again", file=sys.stderr)
        time.sleep(1)


def run_executor(driver_address: str, ui_port: str, executor_id: str) -> NoReturn:
    launch = _prepare()
    if SECRET_VARIABLE not in os.environ:
        os.environ[SECRET_VARIABLE] = Path(SECRET_FILE).read_text()
        Path(SECRET_FILE).unlink()

    driver_host, _, _ = driver_address.rpartition(":")
    application_id = _wait_for_application(f"{driver_host}:{ui_port}")

    os.environ["SPARK_EXECUTOR_OPTS"] += f" -Dspark.blockManager.port={os.environ['PORT0']}"
    arguments = ["org.apache.spark.executor.CoarseGrainedExecutorBackend", *launch.arguments]
    arguments += ["--driver-url", f"spark://CoarseGrainedScheduler@{driver_address}"]
    arguments += ["--app-id", application_id, "--executor-id", executor_id]
    arguments += ["--hostname", bracket_ipv6(os.environ["MESOS_ACTOR_HOST_IP"])]
    arguments += ["--bind-address", bracket_ipv6(_listening_ip())]
    _execute("spark-class", arguments)


def print_demand() -> None:
    """An executor counts until Spark lets it go. Otherwise the service might stop the one that runs the last task."""
    executors = count_executors(join_address(_listening_ip(), os.environ["PORT_UI"]))
    print(max(executors.wanted, executors.registered))


def main() -> None:
    match sys.argv[1:]:
        case ["driver"]:
            run_driver()
        case ["executor", driver_address, ui_port]:
            run_executor(driver_address, ui_port, os.environ["MESOS_ACTOR_LAUNCH"])
        case ["executor", driver_address, ui_port, executor_id]:
            run_executor(driver_address, ui_port, executor_id)
        case ["demand"]:
            print_demand()
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
