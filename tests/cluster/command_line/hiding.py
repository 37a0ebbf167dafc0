"""Finds out whether this host can hide files from tasks."""

import os
import subprocess


def can_hide() -> bool:
    """Whether this host lets us make the mount namespace of a private task."""
    command = ["unshare", "--mount" if os.geteuid() == 0 else "-Um", "--propagation", "unchanged", "true"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0
