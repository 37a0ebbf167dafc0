"""Turns a program's `packages=`, `python=` and image into the environment of its workers."""

import gzip
import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from mesos_actor.features.job_client.shell.sending.requirements import Requirements, requirements_of
from mesos_actor.features.workers.environment import REQUIREMENTS_FILE, Environment
from mesos_actor.features.workers.shell.caches import DESCRIPTION_FILE, VERSION, fingerprint
from mesos_actor.features.workers.shell.entering import describe_requirements
from mesos_actor.features.workers.shell.modules import target_records
from mesos_actor.features.workers.shell.process_settings import interpreter_variables
from mesos_actor.protocol.errors import InvalidInput
lazy from mesos_actor.features.jobs.specs.jobs import TaskSpec
lazy from mesos_actor.features.workers.shell.program import Program, describe_program

MAX_REQUIREMENTS_BYTES = 900_000
"""Limit on an environment's compressed requirements. They must fit into one record of the actors' supervisor."""


def describe_environment(
    packages: Sequence[str] | None, python: str | Path | None = None, image: str = "", workdir: str = ""
) -> Environment:
    """Return the workers' environment; by default the program's own. `workdir` is the local folder that the
    workers get. Raises InvalidInput."""
    is_list = isinstance(packages, list) and all(isinstance(item, str) for item in packages)
    if packages is not None and not is_list:
        raise InvalidInput(f"packages: needs a list of texts, as in job files; write packages=[{str(packages)!r}]")
    if image:
        if packages is not None:
            raise InvalidInput("packages: cannot be added to an image; install them in the image")
        return Environment(str(python or "python3"), image)
    if packages is not None:
        if any(item.startswith("--python") for item in packages):
            raise InvalidInput("packages: workers need this program's version of Python; name a path with python=")
        wanted = requirements_of(packages, Path(workdir))
        own_packages = wanted.own_packages if workdir else ()  # the program's modules travel with the calls anyway
        wanted = Requirements(wanted.text, str(python or VERSION), own_packages)
        description = describe_requirements(wanted, is_for_workers=True)
        return Environment(description, requirements=pack_requirements(wanted.text))
    if python is not None:
        return Environment(json.dumps({"python": str(python)}))
    if (built := Path(sys.prefix, DESCRIPTION_FILE)).exists():  # other hosts can build this environment too
        found = json.loads(built.read_text())
        if found.pop("is_for_commands", False):  # which may have asked for a range of versions
            found["python"] = VERSION
        return Environment(json.dumps(found), requirements=built.with_name(REQUIREMENTS_FILE).read_bytes())
    files = {path: fingerprint(path) for path in (sys.executable, __file__)}
    records = {str(path): fingerprint(str(path)) for path in target_records()}
    return Environment(json.dumps({"python": sys.executable, "version": VERSION, "files": files, "records": records}))


def pack_requirements(text: str) -> bytes:
    """Return the `Environment.requirements` of this text. Raises InvalidInput."""
    packed = gzip.compress(text.encode(), mtime=0)
    if len(packed) > MAX_REQUIREMENTS_BYTES:
        raise InvalidInput(f"packages: over {MAX_REQUIREMENTS_BYTES} bytes when compressed; lock fewer platforms")
    return packed


def with_interpreter_variables(task: TaskSpec) -> TaskSpec:
    """Return the options for a worker whose interpreter starts like this one, unless the user has said otherwise."""
    return replace(task, env=interpreter_variables() | task.env)


def describe_process(task: TaskSpec, environment: Environment, *, has_own_python: bool, **options: Any) -> Program:
    """Describe this process for workers with the keys `task`. `options` are those of `describe_program`. Raises
    OSError."""
    # Beside the files that were sent, unless the user has named a directory.
    cwd = task.cwd or ("." if task.workdir or task.uris or task.files else "")
    requirements = gzip.decompress(environment.requirements).decode() if environment.requirements else ""
    is_chosen = bool(environment.image) or (has_own_python and not requirements)
    checked = None if is_chosen else requirements
    return describe_program(cwd, task.variable_names(), checked, **options)
