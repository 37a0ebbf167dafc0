"""Tests in a new process which means of hiding tasks from each other this host allows the agent."""

import functools
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.runtime.own_python import own_python, with_packages
lazy from mesos_actor.isolation.confinement import entry, user_namespace

TIMEOUT_S = 10.0
"""The timeout of a trial process."""


def hiding_error(directory: Path) -> str:
    """Try to hide `directory` in a new process. Returns why the host refuses that; empty if it does not, or if the
    trial itself fails, so that doubt does not expose the keys."""
    return _run_trial("try_hiding", str(directory))


@functools.cache
def can_mirror_ids() -> bool:
    """Whether the host allows the user namespace of `mirror_mapping`. True if the trial itself fails: a launch that
    cannot get the namespace fails too, and says why."""
    return not _run_trial("try_mirroring")


def _run_trial(function: str, *arguments: str) -> str:
    command, env = own_python("-c", with_packages(f"from {__name__} import {function}; {function}()"), *arguments)
    try:
        ended = subprocess.run(command, env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    except OSError, subprocess.TimeoutExpired:
        return ""
    return ended.stdout.strip()


def try_mirroring() -> None:
    """Create a user namespace as for a team's task, and print what fails."""
    try:
        user_namespace.create(user_namespace.mirror_mapping(0))
    except SpawnError as error:
        print(error.text)


def try_hiding() -> None:
    """Take the steps of a private launch (plan.py) for the directory in `sys.argv[1]`, and print what fails."""
    found = Path(sys.argv[1]).stat()
    user_id = os.geteuid()
    group_id = os.getegid()
    fields: dict[str, Any] = {"hidden": [[sys.argv[1], found.st_dev, found.st_ino]], "kept": [], "no_new_privs": True}
    if user_id:
        maps = {"uid_map": [[user_id, user_id, 1]], "gid_map": [[group_id, group_id, 1]]}
        fields |= {"namespaces": ["user", "mount"], "landlock": "optional", **maps}
    else:
        fields |= {"namespaces": ["mount"], "landlock": "required"}
    try:
        entry.enter(fields)
    except SpawnError as error:
        print(error.text)
