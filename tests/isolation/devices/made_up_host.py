"""A host's /sys, /proc and /dev in a directory."""

from pathlib import Path

from mesos_actor.isolation.devices.discovery import AMD


class Host:
    """A directory with what the kernel and its drivers would show."""

    def __init__(self, root: Path) -> None:
        self.root = root

    def write(self, path: str, text: str = "") -> None:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def device(self, address: str, kind: str, vendor: str = "0x1002") -> str:
        where = f"sys/bus/pci/devices/{address}"
        self.write(f"{where}/class", f"{kind}\n")
        self.write(f"{where}/vendor", f"{vendor}\n")
        self.write(f"{where}/device", "0x73bf\n")
        return where

    def gpu(self, address: str, number: int, kind: str = "0x030000", vendor: str = AMD) -> None:
        where = self.device(address, kind, vendor)
        for name, minor in ((f"card{number}", number), (f"renderD{128 + number}", 128 + number)):
            self.write(f"{where}/drm/{name}/dev", f"226:{minor}\n")
            self.write(f"dev/dri/{name}")
