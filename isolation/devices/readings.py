"""Reads each GPU's model, memory and utilization from its driver: by NVML for NVIDIA's cards, and by sysfs for AMD's.

A broken driver may never answer, so call this apart from the loop. Kernel document: Documentation/gpu/amdgpu/.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

lazy import pynvml

from mesos_actor.isolation.cgroups.files import text_of
from mesos_actor.isolation.devices.discovery import AMD, NVIDIA, Gpu
from mesos_actor.protocol.messages.health import GpuReading


def read_gpus(gpus: Sequence[Gpu], root: str = "/") -> list[GpuReading]:
    """Return a reading for each of `gpus`. What cannot be read is described in the reading's `error`."""
    readings = _read_nvidia([gpu.address for gpu in gpus if gpu.vendor == NVIDIA])
    for gpu in gpus:
        if gpu.vendor == AMD:
            readings[gpu.address] = _read_amd(Path(root, "sys/bus/pci/devices", gpu.address))

    unsupported = GpuReading(error="only the cards of NVIDIA and AMD can be measured")
    return [readings.get(gpu.address, unsupported) for gpu in gpus]


def _read_number(file: Path) -> int | None:
    text = text_of(file)
    return int(text) if text.isdecimal() else None


def _read_amd(device: Path) -> GpuReading:
    busy_percent = _read_number(device / "gpu_busy_percent")
    return GpuReading(
        model=text_of(device / "product_name"),  # only cards for servers have it
        memory_bytes=_read_number(device / "mem_info_vram_total") or 0,
        used_bytes=_read_number(device / "mem_info_vram_used"),
        busy_percent=busy_percent,
        error=f"cannot read {device}/gpu_busy_percent" if busy_percent is None else "",
    )


def _read_nvidia(addresses: Sequence[str]) -> dict[str, GpuReading]:
    if not addresses:
        return {}

    # An open NVML would keep the operator from resetting a card or unloading the driver.
    try:
        pynvml.nvmlInit()
        try:
            return {address: _read_nvidia_card(address) for address in addresses}
        finally:
            pynvml.nvmlShutdown()
    except pynvml.NVMLError as error:
        return dict.fromkeys(addresses, GpuReading(error=f"NVML: {error}"))


def _read_nvidia_card(address: str) -> GpuReading:
    """Read one card through NVML. Each query can fail by itself: a card with MIG reports its model, but not its
    utilization.
    """
    errors = []

    def ask(question: Callable[[Any], Any]) -> Any:
        try:
            return question(pynvml.nvmlDeviceGetHandleByPciBusId(address))
        except (pynvml.NVMLError, UnicodeDecodeError) as error:
            errors.append(f"NVML: {error}")
            return None

    model = ask(pynvml.nvmlDeviceGetName)
    memory = ask(pynvml.nvmlDeviceGetMemoryInfo)
    rates = ask(pynvml.nvmlDeviceGetUtilizationRates)
    return GpuReading(
        model=model or "",
        memory_bytes=0 if memory is None else memory.total,
        used_bytes=None if memory is None else memory.used,
        busy_percent=None if rates is None else rates.gpu,
        error=next(iter(errors), ""),
    )
