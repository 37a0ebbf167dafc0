"""A large, real image for trainings: this host's Python with PyTorch and NumPy, in the storage of a real registry.

    python -m benchmarks.containers.training_image      builds the image, unless it is there

Needs Debian's docker-registry. The image is built once, in .venv/training; MESOS_ACTOR_VENVS replaces .venv.
PyPI's PyTorch brings gigabytes of CUDA libraries, which every host would unpack. So let pip's own settings, such as
PIP_EXTRA_INDEX_URL, name a build for CPUs. If that build needs another Python, name it in TRAINING_PYTHON.
"""

import contextlib
import hashlib
import json
import os
import platform
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator, Sequence
from pathlib import Path
from typing import NamedTuple

import urllib3

NAME = "training"
TAG = "1"
REQUIREMENTS = ("torch", "numpy")
DIRECTORY = Path(os.environ.get("MESOS_ACTOR_VENVS") or Path(__file__).parents[2] / ".venv").resolve() / "training"
PACKAGES = DIRECTORY / "packages"
"""What the image has in /opt/packages. With this PYTHONPATH, `PYTHON` runs a training without a container."""
PYTHON = Path(os.environ.get("TRAINING_PYTHON") or sys.executable).resolve()
OCI = "application/vnd.oci.image."
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
START_LIMIT_S = 60


class Layer(NamedTuple):
    path: Path
    diff_id: str


def make_registry_command(address: str) -> tuple[str, ...]:
    """Return the command that serves the image at `HOST:PORT`, by plain HTTP."""
    return "env", f"REGISTRY_HTTP_ADDR={address}", "docker-registry", "serve", str(DIRECTORY / "registry.yml")


@contextlib.contextmanager
def serve_on_loopback() -> Generator[str]:
    """Run the registry during the block, and yield its address. Raises TimeoutError if the registry does not start."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        host, port = free.getsockname()

    command = make_registry_command(f"{host}:{port}")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as registry:  # which would list every request
        try:
            _wait_for_listener(host, port)
            yield f"{host}:{port}"
        finally:
            registry.kill()


def _wait_for_listener(host: str, port: int) -> None:
    deadline_s = time.monotonic() + START_LIMIT_S
    while time.monotonic() < deadline_s:
        with socket.socket() as probe:
            if probe.connect_ex((host, port)) == 0:
                return
        time.sleep(0.1)
    raise TimeoutError(f"docker-registry does not listen on {host}:{port}")


def build_image() -> None:
    """Put the image into the registry's storage, unless it is there. Raises CalledProcessError and OSError."""
    stamp = DIRECTORY / "built-from"
    wanted = f"{PYTHON} {REQUIREMENTS}"
    if stamp.exists() and stamp.read_text() == wanted:
        return

    print(f"building the image {NAME} in {DIRECTORY}, which takes some minutes ...", file=sys.stderr, flush=True)
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    pip = [sys.executable, "-m", "pip", "--python", str(PYTHON)]
    subprocess.run([*pip, "install", "--quiet", "--target", PACKAGES, *REQUIREMENTS], check=True)
    storage = {"filesystem": {"rootdirectory": str(DIRECTORY / "registry")}}
    settings = {"version": "0.1", "log": {"level": "error"}, "storage": storage}
    (DIRECTORY / "registry.yml").write_text(json.dumps(settings))

    with tempfile.TemporaryDirectory(dir=DIRECTORY) as scratch, serve_on_loopback() as address:
        layers = [_pack_layer(Path(scratch, str(number)), names) for number, names in enumerate(_list_layers())]
        _push_image(f"http://{address}/v2/{NAME}", layers, Path(scratch))
    stamp.write_text(wanted)


def _list_layers() -> list[list[str]]:
    """Return the arguments of tar for each layer: the system, PyTorch, and the other packages."""
    question = "import sysconfig; print(sysconfig.get_path('stdlib'))"
    library = Path(subprocess.check_output([PYTHON, "-c", question], text=True).strip())
    programs = ["/bin/sh", "/bin/true", "/usr/bin/nice", str(PYTHON)]
    modules = [*library.glob("lib-dynload/*.so"), *PACKAGES.rglob("*.so")]
    # ldd fails for a module that needs a library of another module, and still lists the others.
    linked = subprocess.run(["ldd", *programs, *modules], capture_output=True, text=True, check=False).stdout
    found = set(re.findall(r"\s(/\S+) \(", linked))
    libraries = sorted(path for path in found if not path.startswith(str(PACKAGES)))

    as_python3 = f"--transform=s,^{str(PYTHON).lstrip('/')}$,{str(PYTHON.parent).lstrip('/')}/python3,"
    system = [path.lstrip("/") for path in (*programs, str(library), *libraries)]
    in_packages = ["-C", str(PACKAGES), "--transform=s,^,opt/packages/,S"]
    others = sorted(path.name for path in PACKAGES.iterdir() if path.name != "torch")
    return [["--dereference", as_python3, "-C", "/", *system], [*in_packages, "torch"], [*in_packages, *others]]


def _pack_layer(path: Path, arguments: Sequence[str]) -> Layer:
    subprocess.run(["tar", "--create", "--hard-dereference", "--file", path, *arguments], check=True)
    diff_id = _hash_file(path)
    subprocess.run(["gzip", "--fast", path], check=True)
    return Layer(path.with_suffix(".gz"), diff_id)


def _hash_file(path: Path) -> str:
    with path.open("rb") as file:
        return "sha256:" + hashlib.file_digest(file, "sha256").hexdigest()


def _push_image(repository: str, layers: Sequence[Layer], scratch: Path) -> None:
    config = {
        "os": "linux",
        "architecture": ARCHITECTURES[platform.machine()],
        "config": {"Env": [f"PATH={PYTHON.parent}:/usr/bin:/bin", "PYTHONPATH=/opt/packages"]},
        "rootfs": {"type": "layers", "diff_ids": [layer.diff_id for layer in layers]},
    }
    (scratch / "config").write_text(json.dumps(config))

    manifest = {
        "schemaVersion": 2,
        "mediaType": OCI + "manifest.v1+json",
        "config": _push_blob(repository, scratch / "config", "config.v1+json"),
        "layers": [_push_blob(repository, layer.path, "layer.v1.tar+gzip") for layer in layers],
    }
    headers = {"Content-Type": OCI + "manifest.v1+json"}
    _check(urllib3.request("PUT", f"{repository}/manifests/{TAG}", body=json.dumps(manifest), headers=headers))


def _push_blob(repository: str, path: Path, kind: str) -> dict[str, object]:
    """Return the blob's descriptor for a manifest."""
    digest = _hash_file(path)
    upload = _check(urllib3.request("POST", f"{repository}/blobs/uploads/")).headers["Location"]
    with path.open("rb") as blob:
        _check(urllib3.request("PUT", f"{upload}&digest={digest}", body=blob, timeout=None))
    return {"mediaType": OCI + kind, "digest": digest, "size": path.stat().st_size}


def _check(response: urllib3.BaseHTTPResponse) -> urllib3.BaseHTTPResponse:
    if response.status not in (201, 202):
        raise OSError(f"the registry has answered {response.status}: {response.data.decode()}")
    return response


if __name__ == "__main__":
    build_image()
