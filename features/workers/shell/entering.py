"""Names and activates a built Python environment. Each task with packages imports this, so it loads little."""

import hashlib
import json
import os
from pathlib import Path

from mesos_actor.features.job_client.shell.sending.requirements import Requirements
from mesos_actor.features.workers.shell.caches import activate

OWN_PACKAGES = "MESOS_ACTOR_OWN_PACKAGES"
"""The variable that tells a shared environment's Python where this task has installed the project's own packages."""


def describe_requirements(wanted: Requirements, is_for_workers: bool) -> str:
    """Return the `Environment.description` of an environment that is built from requirements."""
    digest = hashlib.sha256(wanted.text.encode()).hexdigest()
    description: dict[str, object] = {"python": wanted.python, "digest": digest}
    if not is_for_workers:
        description["is_for_commands"] = True
    if wanted.own_packages:
        description["own_packages"] = wanted.own_packages
    return json.dumps(description)


def own_directory(directory: Path, sandbox: Path) -> Path:
    """Return where a task installs its project's own packages. A sidecar shares the sandbox, and may have another
    environment."""
    return sandbox / f".packages-{directory.name[:8]}"


def activate_with_own_packages(directory: Path, sandbox: Path) -> str:
    """Put an environment and the task's own packages first on PATH, and return its interpreter. Raises OSError."""
    python = activate(directory)
    own = own_directory(directory, sandbox)
    if own.exists():
        os.environ.update({OWN_PACKAGES: str(own), "PATH": f"{own}/bin:{os.environ['PATH']}"})
    return python
