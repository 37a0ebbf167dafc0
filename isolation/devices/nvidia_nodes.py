"""Has the device nodes of NVIDIA's cards created.

After a boot, many hosts lack them until a CUDA program has run the set-user-ID `nvidia-modprobe`. A confined task
cannot do that, so the agent does.
"""

import math
import threading
import time

from msgspec.structs import replace

from mesos_actor.isolation.devices.discovery import Gpu, discover, lacks_nvidia_uvm, nvidia_minors
from mesos_actor.runtime.system.operator_programs import run_operator_program

PROGRAM = "nvidia-modprobe"
"""NVIDIA's program that loads the driver's modules, and creates their nodes."""
CONTROL_MINOR = "255"
"""The minor number of /dev/nvidiactl."""
TIMEOUT_S = 30
"""How long one run of the program may take."""
RETRY_S = 60
"""The pause before the program is run again. The GPUs are looked for every few seconds."""


class GpuFinder:
    """A function like `discover`, which first has the missing nodes created. It blocks, and is thread-safe."""

    def __init__(self, root: str = "/") -> None:
        self._root = root
        self._lock = threading.Lock()
        self._retry_s = -math.inf
        self._failure = ""

    def __call__(self) -> tuple[Gpu, ...]:
        with self._lock:
            if time.monotonic() >= self._retry_s and lacks_nvidia_uvm(self._root):
                self._failure = self._create_nodes()
                self._retry_s = time.monotonic() + RETRY_S
            failure = self._failure

        found = discover(self._root)
        return tuple(replace(gpu, fault=f"{gpu.fault}; {failure}") if gpu.fault and failure else gpu for gpu in found)

    def _create_nodes(self) -> str:
        """Return why that has failed, if it has."""
        # With -u, the number names the nodes of unified memory. The cards have numbers only once the driver is loaded.
        failure = _run("-u", "-c", "0")
        for minor in (CONTROL_MINOR, *nvidia_minors(self._root)):
            failure = failure or _run("-c", minor)
        return failure


def _run(*options: str) -> str:
    command = [PROGRAM, *options]
    try:
        end = run_operator_program(command, timeout_s=TIMEOUT_S)
    except OSError as error:
        return f"{PROGRAM} cannot be run: {error.strerror}"
    return end.failure and f"`{' '.join(command)}` has failed: {end.failure}"
