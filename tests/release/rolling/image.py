"""An image that the previous release has pulled, and that must start when its registry is gone."""

import contextlib
import hashlib
import os
import random
import re
import shutil
from collections.abc import Generator, Sequence
from pathlib import Path

from tests.isolation.images.fake_registry import Registry
from tests.isolation.images.image_files import archive, blobs_of, member, sha
from tests.release.building import output_of
from tests.release.rolling.host import SMALL, Host

PROGRAMS = ("sh", "cat", "mkfifo", "sha256sum")
WEIGHTS = random.Random(0).randbytes(2**20)


def find_libraries(*programs: Path) -> dict[str, Path]:
    """Return the shared libraries that the programs need, by their names in a layer."""
    paths = re.findall(r"(/\S+) \(0x", output_of("ldd", *programs))
    return {os.path.normpath(path).removeprefix("/"): Path(path) for path in paths}


def pack_programs() -> bytes:
    """Return a layer with this machine's `PROGRAMS` and their libraries."""
    files: dict[str, Path] = {}
    for name in PROGRAMS:
        program = shutil.which(name)
        assert program is not None, f"{name} is not installed"
        files[f"bin/{name}"] = Path(program)
        files |= find_libraries(Path(program))
    return archive(*(member(name, path.read_bytes(), mode=0o755) for name, path in files.items()))


class CachedImage:
    def __init__(self) -> None:
        self.name = ""
        self.pinned_name = ""
        """With the digest, as a job has it that was submitted while the registry answered."""

    @contextlib.contextmanager
    def serve(self, *more_layers: bytes) -> Generator[None]:
        """Serve the image from a registry, which is gone for good afterwards."""
        # The upper layer replaces a file of the lower one, so the layers must also keep their order.
        layers = [pack_programs(), archive(member("weights", b"untrained")), archive(member("weights", WEIGHTS))]
        registry = Registry()
        try:
            manifest, registry.blobs = blobs_of([*layers, *more_layers], packed=not more_layers, Env=["PATH=/bin"])
            registry.tags = {"v1": manifest}
            self.name = f"{registry.host}/team/app:v1"
            self.pinned_name = f"{self.name}@{sha(manifest)}"
            yield
        finally:
            registry.close()

    def run_on_all(self, laptop: Host, agents: Sequence[Host]) -> None:
        """Start the image on each agent, by its tag and by its digest. After `serve`, a pull would fail."""
        for agent in agents:
            self.run(laptop, agent, self.name)
            self.run(laptop, agent, self.pinned_name)

    def run(self, laptop: Host, agent: Host, name: str) -> None:
        where = ("--constraint", f"hostname=={agent.name}")
        printed = laptop.ok("run", "--image", name, *where, *SMALL, "--", "sha256sum /weights")
        assert printed == f"{hashlib.sha256(WEIGHTS).hexdigest()}  /weights\n", printed
