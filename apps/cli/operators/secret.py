"""The `secret` commands."""

import getpass
import sys
from typing import Annotated

from typer import Argument, Option

from mesos_actor.apps.cli.events import local_time
from mesos_actor.apps.cli.options import CLUSTER, AsJson, SecureConnection, Subcommands
from mesos_actor.apps.cli.output import Column, fail, print_rows
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.jobs.shell.roles import ask_role
from mesos_actor.features.jobs.summary import submitted_kind
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import MAX_SECRET_BYTES, PutSecret, RemoveSecret, SecretValue
from mesos_actor.runtime.connection import Connection, new_id
lazy from mesos_actor.features.job_client.shell import jobs
lazy from mesos_actor.features.jobs.specs.definition import secrets_of

Name = Annotated[str, Argument(metavar="NAME", help="The secret's name, which is also its file name in a task.")]
OfRole = Annotated[
    str, Option("--role", help="The role whose tasks may use the secret, including sub-roles. *: your default role.")
]

SECRETS = (
    Column("ROLE", "role"),
    Column("NAME", "name"),
    Column("SET BY", "principal"),
    Column("SET AT", lambda row: local_time(row["since_us"])),
    Column("KEY", "key", optional=1),
)
"""The columns of `secret list`."""


def set_secret(name: Name, role: OfRole = "*", cluster: SecureConnection = CLUSTER) -> None:
    """Create or replace a secret. Its value is the standard input, or is asked for on a terminal."""
    data = getpass.getpass("Value: ").encode() if sys.stdin.isatty() else sys.stdin.buffer.read(MAX_SECRET_BYTES + 1)
    if not 0 < len(data) <= MAX_SECRET_BYTES:
        fail(f"the value is {'too long' if data else 'empty'}; give 1 to {MAX_SECRET_BYTES} bytes on standard input")
    role = cluster.ask(lambda client: ask_role(client, role))
    cluster.request(PutSecret(new_id(), Role(role), SecretValue(name, data)))
    print(f"secret {name} of role {role}: set; running tasks keep their old value")


def remove(
    name: Name,
    role: OfRole = "*",
    force: Annotated[bool, Option("--force", help="Delete the secret even if a job uses it.")] = False,
    cluster: SecureConnection = CLUSTER,
) -> None:
    """Delete a secret, unless a job names it. Running tasks keep their copies."""
    role = cluster.ask(lambda client: ask_role(client, role))
    if not force and (users := _users_of(cluster, name, role)):
        fail(
            f"secret {name} of role {role} is used by {', '.join(users)}, whose tasks could no longer start; "
            "change or remove that first, or add --force"
        )
    cluster.request(RemoveSecret(new_id(), Role(role), name))
    print(f"secret {name} of role {role}: removed")


def _users_of(cluster: Connection, name: str, role: str) -> list[str]:
    """The jobs whose tasks get this secret: those of its role, and of roles below that have none of its name."""
    holders = [row["role"] for row in cluster.query("secrets") if row["name"] == name]
    users = []
    for row in cluster.query("frameworks"):
        kind = submitted_kind(row)
        above = (holder for holder in holders if f"{row['roles'][0]}/".startswith(f"{holder}/"))
        gets_secret = max(above, key=len, default="") == role
        if kind in ("batch", "service", "cron") and row["state"] != "removed" and gets_secret:
            try:
                shown = {} if kind == "batch" else jobs.describe(cluster, [row])[0]
                if name in secrets_of(kind, shown.get("spec") or jobs.read(cluster, row["framework_id"])[0].spec):
                    users.append(f"the {kind} job {row['name']}")
                elif name in shown.get("rollback_secrets", ()):
                    users.append(f"the version to which the service {row['name']} would roll back")
            except InvalidInput:
                users.append(f"perhaps the {kind} job {row['name']} (you may not read it)")
    return users


@listing
def list_secrets(as_json: AsJson = False, cluster: Connection = CLUSTER) -> None:
    """List the names of your roles' secrets, and which cluster key encrypts each. No command shows a value."""

    print_rows(cluster.query("secrets"), SECRETS, as_json, "there are no secrets")


secret = Subcommands("Store secrets that tasks get as files or variables.", set_secret, remove, list_secrets)
