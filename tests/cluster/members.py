"""Puts a test in the chair of an invited member of a team, as docs/operate/production.md sets one up."""

import functools
import os
import subprocess
import sys

from tests.cluster.command_line.hiding import can_hide
from tests.cluster.real_cluster import Cluster

UNIX_USER = "nobody"
"""Every host has it, and like a user of `useradd --system` it has no home."""


@functools.cache
def can_have_members() -> bool:
    """Whether we are root, and another user can run this installation."""
    if os.geteuid() != 0 or not can_hide():
        return False
    command = ["sh", "-c", '"$0" -c "import mesos_actor"', sys.executable]
    return subprocess.run(command, user=UNIX_USER, cwd="/", capture_output=True, check=False).returncode == 0


def invite(cluster: Cluster, name: str, *options: str) -> dict[str, str]:
    """Invite a user, and return the variables with which a command is theirs."""
    env = {"MESOS_ACTOR_KEY_DIR": str(cluster.directory / f"keys-of-{name}")}
    _, *join = cluster.ok("invite", "user", name, *options).split()
    joined = cluster.cli(*join, env=env)
    assert joined.status == 0, joined
    return env


def become_member(cluster: Cluster) -> None:
    """Where that is possible, make all further commands and programs those of alice in the team `ads`."""
    if can_have_members():
        cluster.ok("access", "set", "@ads", "--members", "alice", "--roles", "ads", "--users", UNIX_USER)
        cluster.user_env = invite(cluster, "alice")
