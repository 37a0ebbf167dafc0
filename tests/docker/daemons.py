"""A real Docker Engine and a real registry, in the namespaces of scripts/with-docker."""

import json
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import urllib3

from mesos_actor.isolation.docker.engine import Engine, ignoring
from mesos_actor.isolation.images.manifest import OCI_MANIFEST
from tests.cluster.real_cluster import until
from tests.isolation.images.image_files import archive, blobs_of, link, member
from tests.patience import PATIENCE_S

REGISTRY = "127.0.0.1:5000"
IMAGE = f"{REGISTRY}/busybox:1"
PLACE = Path("/run/daemons")
"""In memory, and gone with the namespaces."""


@contextmanager
def _running(*command: str | Path) -> Iterator[None]:
    with _start(*command) as process:
        try:
            yield
        finally:
            process.kill()


def _start(*command: str | Path) -> subprocess.Popen[bytes]:
    with (PLACE / f"{command[0]}.log").open("ab") as log:
        return subprocess.Popen(command, stdout=log, stderr=log)


def _is_listening(family: socket.AddressFamily, address: str | tuple[str, int]) -> bool:
    with socket.socket(family) as connection:
        return connection.connect_ex(address) == 0


@contextmanager
def registry_and_containerd() -> Iterator[None]:
    """Run the daemons that no test restarts. The registry has IMAGE."""
    PLACE.mkdir()
    storage = {"filesystem": {"rootdirectory": f"{PLACE}/registry"}}
    (PLACE / "registry.yml").write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}}))
    (PLACE / "containerd.toml").write_text(
        f'version = 2\nroot = "{PLACE}/containerd"\n'
        'disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n'
    )
    with (
        _running("docker-registry", "serve", PLACE / "registry.yml"),
        _running("containerd", "--config", PLACE / "containerd.toml"),
    ):
        until(lambda: _is_listening(socket.AF_INET, ("127.0.0.1", 5000)), "the registry listens")
        until(lambda: _is_listening(socket.AF_UNIX, "/run/containerd/containerd.sock"), "containerd listens")
        _push_image()
        yield


def _push_image() -> None:
    busybox = Path(str(shutil.which("busybox")))
    applets = set(subprocess.check_output([busybox, "--list"], text=True).split()) - {"busybox"}
    layer = archive(
        *map(member, ("bin", "etc", "var", "var/cache")),
        member("etc/passwd", b"root:x:0:0::/:/bin/sh\n"),
        member("bin/busybox", busybox.read_bytes(), mode=0o755),
        *(link(f"bin/{name}", "busybox") for name in sorted(applets)),
    )
    manifest, blobs = blobs_of([layer], Env=["PATH=/bin", "OF_IMAGE=yes"])

    repository = f"http://{REGISTRY}/v2/busybox"
    with urllib3.PoolManager() as pool:
        for digest, blob in blobs.items():
            upload = pool.request("POST", f"{repository}/blobs/uploads/").headers["Location"]
            assert pool.request("PUT", f"{upload}&digest={digest}", body=blob).status == 201
        headers = {"Content-Type": OCI_MANIFEST}
        assert pool.request("PUT", f"{repository}/manifests/1", body=manifest, headers=headers).status == 201


class Dockerd:
    """The engine, at its usual socket. Its log is rotated early, so no test passes by reading that log."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._options: tuple[str, ...] = ()

    def start(self, *options: str) -> None:
        """Have the engine running with these options."""
        if self._process is not None and options == self._options:
            return

        self.stop()
        self._options = options
        self._process = _start(
            "dockerd",
            f"--data-root={PLACE}/docker",
            "--containerd=/run/containerd/containerd.sock",
            "--storage-driver=vfs",
            "--exec-opt=native.cgroupdriver=cgroupfs",
            f"--cgroup-parent=/{os.environ['TEST_DOCKER_CGROUP']}",
            "--log-opt=max-size=100k",
            "--log-opt=max-file=2",
            *options,
        )
        until(self._answers, "the engine answers")

    def _answers(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, (PLACE / "dockerd.log").read_text()[-3_000:]
        with ignoring("away"), closing(Engine()) as engine:
            return bool(engine.ping())
        return False

    def stop(self, number: int = signal.SIGTERM) -> None:
        """Signal the engine, and wait for its end."""
        if self._process is not None:
            self._process.send_signal(number)
            self._process.wait(PATIENCE_S)
            self._process = None
