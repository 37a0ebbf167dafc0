"""The Python environment of the worker processes that run calls and actors, and the command that starts a
worker in it.
"""

import hashlib
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.protocol import variables
from mesos_actor.protocol.environment import PYTHON
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Command, ContainerSpec, Uri
from mesos_actor.protocol.messages.values.commands import WORKDIR_SCHEME
lazy from mesos_actor.features.jobs.specs.jobs import TaskSpec

BUILDING = b"%"
"""First byte of the message that a worker repeats while it builds its environment; a text for the user follows."""
REQUIREMENTS_FILE = ".requirements.gz"
"""The file in a worker's sandbox that holds the compressed requirements of its environment."""
MODULES_FILE = ".modules.zip"
"""The file in a worker's sandbox that holds the archive of the program's own modules."""
CLASS_FILE = ".executor.pickle"
"""The file that holds the code of a `PythonExecutor`: a line with Python's version, and then the pickled class."""
PLAIN = Command(())
"""The default surroundings of a worker: an empty command, without variables, files or container."""


class Environment(NamedTuple):
    """The Python environment in which a worker runs; by default the agent's own."""

    description: str = ""
    """The argument of `bootstrap.enter`, or with an image the interpreter in it."""
    image: str = ""
    requirements: bytes = b""
    """The list of packages to install, compressed with gzip. The description has its digest."""

    def command(self, module: str, surroundings: Command = PLAIN) -> Command:
        """Return the command that runs `module` here, with the variables, files and container of `surroundings`."""
        # Without -P, a user's `queue.py` in the sandbox would replace the module that the worker needs.
        if self.image:
            container = surroundings.container or ContainerSpec(self.image)
            container = replace(container, entrypoint=container.entrypoint or ())
            return replace(surroundings, argv=(self.description, "-P", "-m", module), container=container)

        argv: tuple[str, ...] = ("/bin/sh", "-c", f'exec "${{{PYTHON}:-python3}}" -P -m {module} "$@"', "sh")
        if self.description:
            argv += (self.description,)
        uris = surroundings.uris
        if self.requirements:
            uris += (Uri(REQUIREMENTS_FILE, data=self.requirements),)
        return replace(surroundings, argv=argv, uris=uris)


def surroundings_of(task: TaskSpec) -> Command:
    """Return the variables, files and container that the options `task` give a worker's command. Raises InvalidInput
    for what no worker has.
    """
    if any(found[1][0] != '"' for value in task.env.values() for found in variables.VARIABLE.finditer(value)):
        raise InvalidInput(f"env: a worker gets no variables replaced; write {variables.ESCAPE} for a plain {{{{")
    if relation := next((rule for rule in task.parsed_constraints("task") if rule.is_relation), None):
        raise InvalidInput(f"constraints: {relation} is a relation, which workers do not have; remove it")

    env = {name: variables.expand(value, {}) for name, value in task.env.items()}
    return replace(task.to_command(), argv=(), cwd="", env=env, expands=False)


def with_modules(command: Command, workdir: str) -> Command:
    """Return a worker's command with the program's own modules that are stored as `workdir`; empty: with none."""
    uris = tuple(uri for uri in command.uris if uri.output_file != MODULES_FILE)
    if workdir:
        uris += (Uri(WORKDIR_SCHEME + workdir, MODULES_FILE),)
    return replace(command, uris=uris)


def digest_of(code: bytes) -> str:
    """Return the name under which a program's code is sent and cached."""
    return hashlib.sha256(code).hexdigest()[:32]


def image_hint(image: str) -> str:
    """Return what to append to the reason why a worker never started; nothing without an image."""
    return image and f"; check that {image} has this release of mesos-actor for its python3, or for python="
