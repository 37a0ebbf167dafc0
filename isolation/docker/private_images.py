"""Records which of Docker Engine's images were pulled with a secret. The engine has one store for all teams.

A repository is private while its directory has an entry: a pull in progress, or a permit. A permit says that the
registry has given one image to one team with one login. Anybody else must pull, so that the registry decides. Images
that the operator has put into the engine are for all. (Kubernetes: KEP-2535, NeverVerifyPreloadedImages)
"""

import hashlib
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from mesos_actor.isolation.docker.engine import EngineError
from mesos_actor.isolation.images.logins import Login, fingerprint
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.validation.image_reference import parse_image_reference

MAX_PERMITS = 200
"""The most permits that are kept for one repository. The oldest are forgotten, which costs their holders a request to
the registry.
"""
MAX_PINS = 2_000
"""The most pins of tags to images that the host keeps. The oldest are forgotten, and those tags then need their
registry.
"""
_LOCK = threading.Lock()


def _digest(*texts: str) -> str:
    return hashlib.sha256("\0".join(texts).encode(errors="replace")).hexdigest()


class ImagePermit:
    """One launch's permission to use an image in Docker Engine's shared store. Methods raise OSError."""

    def __init__(self, directory: Path, launch: LaunchContainer, login: Login | None) -> None:
        reference = parse_image_reference(launch.command.image)
        self._repository = directory / _digest(reference.registry, reference.repository)
        self._permit = self._repository / _digest(str(reference), launch.team_name, fingerprint(login))
        self._pull = self._repository / _digest(launch.container_id)
        self._has_secret = bool(fingerprint(login))

    def is_granted(self) -> bool:
        """Whether the launch may use the engine's copy of the image."""
        with _LOCK:
            return self._permit.exists() or not any(self._repository.glob("*"))

    @contextmanager
    def pulling(self, cancelled: threading.Event) -> Iterator[None]:
        """Keep the repository private during a pull with a secret, and after it unless the engine has refused it."""
        if not self._has_secret and self.is_granted():
            yield
            return
        with _LOCK:
            self._repository.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._pull.touch()
        try:
            yield
        except EngineError as error:
            if error.kind == "image" and not cancelled.is_set():  # otherwise the engine may still complete it
                with _LOCK, suppress(OSError):  # the directory stays if it has other entries
                    self._pull.unlink()
                    self._repository.rmdir()
            raise
        with _LOCK:
            self._permit.touch()
            self._pull.unlink(missing_ok=True)
            for old in sorted(self._repository.iterdir(), key=lambda path: path.stat().st_mtime_ns)[:-MAX_PERMITS]:
                old.unlink()


class LastPin:
    """The stored record of which image in Docker Engine a team last ran under the tag of `launch`. Methods raise
    OSError.

    While the registry is away, a new job can name only the tag. The engine's own tags cannot serve for that: they are
    for all teams, and a user may write any digest behind a tag.
    """

    def __init__(self, directory: Path, launch: LaunchContainer, login: Login | None) -> None:
        reference = parse_image_reference(launch.command.image)
        self._path = directory / _digest(reference.tagged_name, launch.team_name, fingerprint(login))

    def read(self) -> str:
        """Return the name; empty if there is none."""
        with _LOCK:
            return self._path.read_text() if self._path.exists() else ""

    def write(self, name: str) -> None:
        """Record an image that the launch has been allowed to use."""
        if self.read() != name:
            with _LOCK:
                self._path.parent.mkdir(mode=0o700, exist_ok=True)
                self._path.write_text(name)
                for old in sorted(self._path.parent.iterdir(), key=lambda path: path.stat().st_mtime_ns)[:-MAX_PINS]:
                    old.unlink()
