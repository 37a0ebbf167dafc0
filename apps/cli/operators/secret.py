"""The `secret` commands."""

from __future__ import annotations

import getpass
import sys
from typing import Annotated

import typer

from ....protocol.ids import Role
from ....protocol.messages.access import MAX_SECRET_BYTES, PutSecret, RemoveSecret, SecretValue
from ....runtime.connection import Connection, new_id
from ...terminal.listing import listing
from ..events import local_time
from ..options import CLUSTER, AsJson, Group, SecureConnection
from ..output import Column, fail, print_rows

Name = Annotated[str, typer.Argument(metavar="NAME", help="The secret's name, which is that of its file in a task.")]
OfRole = Annotated[str, typer.Option("--role", help="The role whose tasks may use it, with the roles below.")]

SECRETS = (
    Column("ROLE", "role"),
    Column("NAME", "name"),
    Column("SET BY", "principal"),
    Column("SET AT", lambda row: local_time(row["since_us"])),
    Column("KEY", "key", optional=1),
)


def set_secret(name: Name, role: OfRole = "*", cluster: SecureConnection = CLUSTER) -> None:
    """Create or replace a secret. Its value is the standard input, or is asked for on a terminal."""
    data = getpass.getpass("Value: ").encode() if sys.stdin.isatty() else sys.stdin.buffer.read(MAX_SECRET_BYTES + 1)
    if not 0 < len(data) <= MAX_SECRET_BYTES:
        fail(f"the value is {'too long' if data else 'empty'}; give 1 to {MAX_SECRET_BYTES} bytes on standard input")
    cluster.order(PutSecret(new_id(), Role(role), SecretValue(name, data)))
    print(f"secret {name} of role {role}: set; running tasks keep their old value")


def remove(name: Name, role: OfRole = "*", cluster: SecureConnection = CLUSTER) -> None:
    """Delete a secret. Running tasks keep their copies."""
    cluster.order(RemoveSecret(new_id(), Role(role), name))
    print(f"secret {name} of role {role}: removed")


@listing
def list_secrets(as_json: AsJson = False, cluster: Connection = CLUSTER) -> None:
    """The names of your roles' secrets, and which cluster key encrypts each. No command shows a value."""

    print_rows(cluster.query("secrets"), SECRETS, as_json, "there are no secrets")


secret = Group("Store secrets that tasks get as files in memory.", set_secret, remove, list_secrets)
