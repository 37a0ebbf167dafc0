"""Provides /etc/hosts and /etc/resolv.conf to containers with an image.

Images leave both files to the runtime: they are missing, empty, or those of the host that built the image. Each
container gets its own copies, which it may change.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

from ..network.isolator import RESOLVER
from .plan import Confinement, Volume

HOSTS = "/etc/hosts"
LOCALHOST = b"127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n"


def name_volumes(plan: Confinement, directory: Path, host: Path = Path("/")) -> tuple[Volume, ...]:
    """Write the files into `directory` and return their volumes. Omits a file that a volume of `plan` provides. `host`
    is the host's root. Raises OSError."""
    volumes = []
    for target, content in _contents(plan, host):
        if not content or any(Path(target).is_relative_to(volume.target) for volume in plan.volumes):
            continue
        copy = directory / Path(target).name
        copy.write_bytes(content)
        copy.chmod(0o644)
        volumes.append(Volume(source=str(copy), target=target, read_only=plan.read_only_root))
    return tuple(volumes)


def _contents(plan: Confinement, host: Path) -> Iterator[tuple[str, bytes]]:
    own = f"127.0.1.1\t{plan.hostname}\n".encode() if plan.hostname else b""
    if plan.network == "host":
        yield HOSTS, own + (_read(host, HOSTS) or LOCALHOST)
        yield RESOLVER, _read(host, RESOLVER)
    elif plan.network == "join":
        # The host's name must still lead to the host. The network isolator gives the resolver.
        yield HOSTS, LOCALHOST + own
    else:
        yield HOSTS, LOCALHOST + f"127.0.1.1\t{plan.hostname or socket.gethostname()}\n".encode()


def _read(host: Path, path: str) -> bytes:
    try:
        return (host / path.lstrip("/")).read_bytes()
    except FileNotFoundError:
        return b""
