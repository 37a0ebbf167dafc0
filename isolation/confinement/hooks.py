"""Runs the hooks of a device's driver, such as the one that enters its libraries into the image's ld.so.cache.

They run in the container's namespaces and cgroup, after its mounts, and while the root is still the host's. A hook
finds the container's root through an OCI bundle, so one is made in memory, where only this mount namespace sees it.

Standard library only. Source: OCI runtime-spec, config.md ("CreateContainer Hooks") and runtime.md ("State").
"""

import os
from typing import Any
lazy import json
lazy import subprocess

from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.spawn_errors import SpawnError, step
from mesos_actor.runtime.system import syscalls as linux_calls

OCI_VERSION = "1.0.2"
"""The version of the OCI runtime specification that a hook's bundle and state declare."""
MAX_QUOTED_BYTES = 500
"""The most bytes from the end of a failed hook's output that the error quotes."""


def make_bundle(bundle: str) -> str:
    """Cover the directory with an empty bundle, and return the mount point for the root. Raises SpawnError."""
    root = f"{bundle}/rootfs"
    with step("make the bundle for the driver's hooks"):
        with closed_after(os.open(bundle, os.O_PATH | os.O_DIRECTORY)) as directory:
            linux_calls.attach_mount(linux_calls.new_mount("tmpfs", {"mode": "700"}, 0), directory)

        os.mkdir(root)  # noqa: PTH102 - the launcher does without pathlib
        with open(f"{bundle}/config.json", "w", encoding="ascii") as file:
            json.dump({"ociVersion": OCI_VERSION, "root": {"path": root}}, file)
    return root


def run_hook(hook: dict[str, Any], bundle: str) -> None:
    """Run one of `hooks` in entry.py to its end. Raises SpawnError."""
    name = " ".join((hook["path"], *hook["args"][1:2]))
    unique = os.urandom(8).hex()
    state = {"ociVersion": OCI_VERSION, "id": unique, "status": "creating", "pid": os.getpid(), "bundle": bundle}
    with step(f"run the driver's hook {name}"):
        try:
            subprocess.check_output(
                hook["args"],
                executable=hook["path"],
                env=hook["env"],
                cwd=bundle,
                umask=0o022,
                input=json.dumps(state).encode(),
                stderr=subprocess.STDOUT,
                timeout=hook["timeout_s"],
            )
        except subprocess.TimeoutExpired:
            raise SpawnError("spawn", f"the driver's hook {name} takes more than {hook['timeout_s']} s") from None
        except subprocess.CalledProcessError as error:
            output = error.output[-MAX_QUOTED_BYTES:].decode(errors="replace").strip()
            raise SpawnError("spawn", f"the driver's hook {name} exits with {error.returncode}: {output}") from None
