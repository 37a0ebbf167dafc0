"""GPUs are read from a made-up sysfs, and through NVIDIA's bindings from a made-up driver."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pynvml
import pytest

from mesos_actor.isolation.devices.discovery import AMD, INTEL, NVIDIA, Gpu
from mesos_actor.isolation.devices.readings import read_gpus
from mesos_actor.isolation.devices.selection import GpuSelection
from mesos_actor.isolation.pipeline.records import Assigned
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.health import GpuReading

ADDRESS = "0000:3b:00.0"


def test_amds_card_is_read_under_its_declared_name(tmp_path: Path) -> None:
    device = tmp_path / "sys/bus/pci/devices" / ADDRESS
    device.mkdir(parents=True)
    files = {"product_name": "MI210", "mem_info_vram_total": 64, "mem_info_vram_used": 3, "gpu_busy_percent": 0}
    for name, value in files.items():
        (device / name).write_text(f"{value}\n")
    cards = [Gpu(ADDRESS, AMD, "", ()), Gpu("0000:5e:00.0", AMD, "", ()), Gpu("0000:6e:00.0", INTEL, "", ())]
    container = ContainerId("c")

    measured = GpuSelection(3, find=lambda: cards).measure([Assigned(container, (ADDRESS, "gone"))], str(tmp_path))

    assert measured.cards.pop("0") == GpuReading("MI210", 64, 3, 0)
    assert [(card.busy_percent, bool(card.error)) for card in measured.cards.values()] == [(None, True)] * 2
    assert measured.assigned == {container: ("0", "gone")}


@pytest.mark.parametrize(
    ("failing", "expected"),
    [
        ("nothing", GpuReading("NVIDIA L4", 24, 5, 70)),
        ("Utilization", GpuReading("NVIDIA L4", 24, 5, error="NVML: Not Supported")),
        ("Handle", GpuReading(error="NVML: Not Supported")),
        ("Init", GpuReading(error="NVML: Not Supported")),
    ],
)
def test_what_nvidias_driver_refuses_is_unknown(
    failing: str, expected: GpuReading, monkeypatch: pytest.MonkeyPatch
) -> None:
    def function_named(name: str) -> Callable[..., Any]:
        def call(*arguments: Any) -> Any:
            if "Handle" in name:
                assert arguments[0].value == ADDRESS.encode()
            elif "Name" in name:
                arguments[1].value = b"NVIDIA L4"
            elif "Memory" in name:
                arguments[1]._obj.total = 24
                arguments[1]._obj.used = 5
            elif "Utilization" in name:
                arguments[1]._obj.gpu = 70
            return pynvml.NVML_ERROR_NOT_SUPPORTED if failing in name else pynvml.NVML_SUCCESS

        return call

    monkeypatch.setattr(pynvml, "_LoadNvmlLibrary", lambda: None)
    monkeypatch.setattr(pynvml, "_nvmlGetFunctionPointer", function_named)

    assert read_gpus([Gpu(ADDRESS, NVIDIA, "", ())]) == [expected]
