"""The Python environment of workers, of calls and of actors alike, and the command that starts a worker in it."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from ...protocol.environment import PYTHON
from ...protocol.messages.values import Command, ContainerSpec, Uri
from ...protocol.messages.values.commands import WORKDIR_SCHEME

BUILDING = b"%"
"""First byte of the message that a worker repeats while it builds its environment; a text for the user follows."""
BUILDING_TEXT = "building the Python environment"
REQUIREMENTS_FILE = ".requirements.gz"
MODULES_FILE = ".modules.zip"


class Environment(NamedTuple):
    """By default the agent's own."""

    description: str = ""
    """The argument of `bootstrap.enter`, or with an image the interpreter in it."""
    image: str = ""
    requirements: bytes = b""
    """Compressed with gzip. The description has their digest."""

    def command(self, module: str) -> Command:
        """Return the command that runs `module` here."""
        if self.image:
            return Command((self.description, "-m", module), container=ContainerSpec(self.image, entrypoint=()))
        argv = ("/bin/sh", "-c", f'exec "${{{PYTHON}:-python3}}" -m {module} "$@"', "sh")
        files = (Uri(REQUIREMENTS_FILE, data=self.requirements),) if self.requirements else ()
        return Command((*argv, self.description) if self.description else argv, uris=files)


def with_modules(command: Command, workdir: str) -> Command:
    """Return a worker's command with the program's own modules that are stored as `workdir`; empty: with none."""
    uris = tuple(uri for uri in command.uris if uri.output_file != MODULES_FILE)
    if workdir:
        uris += (Uri(WORKDIR_SCHEME + workdir, MODULES_FILE),)
    return replace(command, uris=uris)


def image_hint(image: str) -> str:
    """Return what to append to the reason why a worker never started; nothing without an image."""
    return image and f"; check that {image} has this release of mesos-actor for its python3, or for python="
