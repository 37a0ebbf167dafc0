"""Spark's properties on this cluster, and the tasks that follow from them."""

import importlib.metadata
import math
import re
import shlex
import sys
from collections.abc import Mapping, Sequence
from typing import Literal

from mesos_actor import InvalidInput

from .on_host import HOST_VARIABLE, Launch

STOP_SIGNAL = "PWR"
"""An executor then finishes its tasks, hands over its blocks, and exits."""
KILL_GRACE_S = 120
TASK_ENV = {HOST_VARIABLE: "{{ host.name }}"}
REFUSED = {
    "cpus": "Spark must know it; set spark.executor.cores or spark.driver.cores",
    "mem": "Spark must know it; set spark.executor.memory or spark.driver.memory",
    **dict.fromkeys(("cwd", "ports", "stop_signal"), "the adapter sets it; leave it out"),
}
MIN_HEAP_MB = 480
"""Spark wants 450 MiB, and Java keeps a part of the heap for itself."""
MIN_OVERHEAD_MB = 384
PYTHON_PROCESS_MB = 256

_DEFAULTS = {
    "spark.driver.cores": "1",
    "spark.driver.memory": "1g",
    "spark.executor.cores": "1",
    "spark.executor.memory": "1g",
    "spark.dynamicAllocation.minExecutors": "0",
    "spark.dynamicAllocation.maxExecutors": "100",
    # Spark's default keeps an idle executor for as long as the program could read its shuffle data again.
    "spark.dynamicAllocation.shuffleTracking.timeout": "5min",
    "spark.storage.decommission.enabled": "true",
    # With Spark's 30 s, an executor outlasts the grace of a preemption.
    "spark.storage.decommission.replicationReattemptInterval": "1s",
    "spark.network.crypto.enabled": "true",
    # Spark recommends this key exchange, and keeps a weaker default only for old peers.
    "spark.network.crypto.authEngineVersion": "2",
    "spark.network.crypto.saslFallback": "false",
    # The UI has no login.
    "spark.ui.killEnabled": "false",
    "spark.ui.threadDumpsEnabled": "false",
    "spark.ui.heapHistogramEnabled": "false",
}
_REQUIRED = {
    "spark.authenticate": ("true", "anybody could otherwise run code as you"),
    "spark.decommission.enabled": ("true", "idle executors would never end"),
    "spark.dynamicAllocation.enabled": ("true", "for a fixed number, make minExecutors and maxExecutors equal"),
    "spark.shuffle.readHostLocalDisk": ("false", "executors cannot read each other's sandboxes"),
    "spark.shuffle.service.enabled": ("false", "the hosts run no shuffle service"),
    "spark.ui.enabled": ("true", "the UI serves the demand for executors"),
}
_UNSUPPORTED = re.compile(
    r"spark\.(master|remote|submit\.deployMode|authenticate\.secret.*|cores\.max|blockManager\.port"
    r"|(driver|executor|task)\.resource\..*)"
)
_NEEDED_TO_CONNECT = ("spark.auth", "spark.network.", "spark.rpc.", "spark.ssl.")
"""An executor gets all other properties from its driver."""
_EXECUTOR_VARIABLES = {
    "spark.executor.extraClassPath": "SPARK_EXECUTOR_CLASSPATH",
    "spark.executor.extraLibraryPath": "LD_LIBRARY_PATH",
    "spark.local.dir": "SPARK_LOCAL_DIRS",
}
_PROJECT_FILE = re.compile(r"(.*/)?(uv\.lock|pylock.*\.toml|pyproject\.toml)")
_UNIT_BYTES = {"b": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40}


def _with_defaults(given: Mapping[str, str]) -> dict[str, str]:
    for key in given:
        if _UNSUPPORTED.fullmatch(key):
            raise InvalidInput(f"{key}: this cannot be set on a mesos-actor cluster; leave it out")

    properties = dict(_DEFAULTS)
    if tuple(map(int, importlib.metadata.version("pyspark").split(".")[:2])) >= (4, 3):
        # Unlike Spark's default, this cipher detects changed messages. It was broken before: SPARK-56227.
        properties["spark.network.crypto.cipher"] = "AES/GCM/NoPadding"
    if "spark.storage.decommission.fallbackStorage.path" in given:
        properties["spark.dynamicAllocation.shuffleTracking.enabled"] = "false"
        properties["spark.storage.decommission.fallbackStorage.cleanUp"] = "true"
    properties.update(given)

    for key, (value, reason) in _REQUIRED.items():
        if properties.setdefault(key, value).lower() != value:
            raise InvalidInput(f"{key}: must stay {value}; {reason}")
    return properties


class Settings:
    """What both kinds of driver have in common. Raises InvalidInput for a property that cannot work."""

    def __init__(self, given: Mapping[str, str], requirements: Sequence[str], *, uses_python: bool) -> None:
        self.properties = _with_defaults(given)
        self._uses_python = uses_python

        self.packages = list(requirements)
        is_project = any(_PROJECT_FILE.fullmatch(item) for item in requirements)
        if requirements and not is_project:  # a project names its own pyspark, and nothing can be added to a lock
            self.packages.append(f"pyspark=={importlib.metadata.version('pyspark')}")
        self.python = self.properties.setdefault("spark.pyspark.python", "python3" if requirements else sys.executable)

        self.min_executors = self._count("spark.dynamicAllocation.minExecutors", least=0)
        self.max_executors = self._count("spark.dynamicAllocation.maxExecutors", least=max(1, self.min_executors))
        self.driver_cores = self._count("spark.driver.cores", least=1)
        self.executor_cores = self._count("spark.executor.cores", least=1)
        self.driver_mb = self._java_mb("driver") + self._python_mb(processes=1)
        self.executor_mb = self._executor_mb()
        self.properties["spark.master"] = f"local-cluster[0,{self.executor_cores},{self._heap_mb('executor')}]"

    def executor_launch(self) -> Launch:
        """Do what Spark leaves to a cluster manager: the options and variables of the executor's process."""
        # Java would size its thread pools, and so their memory, by the whole host.
        options = [f"-XX:ActiveProcessorCount={self.executor_cores}"]
        env = {"SPARK_EXECUTOR_MEMORY": f"{self._heap_mb('executor')}m"}
        for key, value in sorted(self.properties.items()):
            if key.startswith(_NEEDED_TO_CONNECT):
                options.append(shlex.quote(f"-D{key}={value}"))
            elif key in ("spark.executor.defaultJavaOptions", "spark.executor.extraJavaOptions"):
                options.append(value)
            elif key.startswith("spark.executorEnv."):
                env[key.removeprefix("spark.executorEnv.")] = value
            elif key in _EXECUTOR_VARIABLES:
                env[_EXECUTOR_VARIABLES[key]] = value

        env["SPARK_EXECUTOR_OPTS"] = " ".join(options)
        return Launch(["--cores", str(self.executor_cores)], env)

    def _executor_mb(self) -> int:
        total_mb = self._java_mb("executor")
        total_mb += self._size_mb("spark.executor.pyspark.memory") or self._python_mb(self.executor_cores)
        if self.properties.get("spark.memory.offHeap.enabled", "").lower() == "true":
            total_mb += self._size_mb("spark.memory.offHeap.size", default_unit="b")
        return total_mb

    def _python_mb(self, processes: int) -> int:
        return processes * PYTHON_PROCESS_MB if self._uses_python else 0

    def _java_mb(self, process: Literal["driver", "executor"]) -> int:
        """The heap and the overhead, by Spark's rule for YARN and Kubernetes."""
        key = f"spark.{process}.memoryOverheadFactor"
        factor = self.properties.get(key, "0.1")
        if not re.fullmatch(r"\d*\.?\d+", factor):
            raise InvalidInput(f"{key}: {factor!r} is no number; write one such as 0.2")

        heap_mb = self._heap_mb(process)
        least_mb = self._size_mb(f"spark.{process}.minMemoryOverhead") or MIN_OVERHEAD_MB
        usual_mb = max(least_mb, int(heap_mb * float(factor)))
        return heap_mb + (self._size_mb(f"spark.{process}.memoryOverhead") or usual_mb)

    def _heap_mb(self, process: Literal["driver", "executor"]) -> int:
        key = f"spark.{process}.memory"
        heap_mb = self._size_mb(key)
        if heap_mb < MIN_HEAP_MB:
            raise InvalidInput(f"{key}: Spark does not start with {self.properties[key]}; give {MIN_HEAP_MB}m or more")
        return heap_mb

    def _size_mb(self, key: str, default_unit: str = "m") -> int:
        text = self.properties.get(key, "0")
        size = re.fullmatch(r"(\d+)(?:([bkmgt])b?)?", text.lower())
        if size is None:
            raise InvalidInput(f"{key}: {text!r} is no size; write one such as 512m or 4g")
        return math.ceil(int(size[1]) * _UNIT_BYTES[size[2] or default_unit] / _UNIT_BYTES["m"])

    def _count(self, key: str, least: int) -> int:
        text = self.properties[key]
        if not text.isdecimal() or int(text) < least:
            raise InvalidInput(f"{key}: {text!r} is not possible; give a whole number from {least}")
        return int(text)
