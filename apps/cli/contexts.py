"""The `context` commands, which choose among the clusters that this user has joined."""

import os
import shutil
from typing import Annotated

from typer import Argument

from mesos_actor.apps.cli.options import AsJson, Subcommands
from mesos_actor.apps.cli.output import Column, fail, print_rows
from mesos_actor.runtime import credentials
from mesos_actor.runtime.config_values import name_of
from mesos_actor.runtime.credentials import CONTEXT_VARIABLE, LOCAL_CONTEXT

Name = Annotated[str, Argument(metavar="NAME", help="A name from `context list`.")]
CONTEXTS = (
    Column("NAME", "name"),
    Column("CURRENT", lambda row: "yes" if row["current"] else ""),
    Column("MASTERS", "masters"),
)
"""The columns of `context list`."""


def list_contexts(as_json: AsJson = False) -> None:
    """List the clusters that this user has joined. `local` is the cluster of a plain `start`."""
    current = credentials.given_key_dir(None) or credentials.context_dir(LOCAL_CONTEXT)
    rows = []
    for name in credentials.context_names():
        directory = credentials.context_dir(name)
        masters = ",".join(map(name_of, credentials.stored_masters(directory))) or credentials.default_masters()
        rows.append({"name": name, "current": directory == current, "masters": masters, "key_dir": str(directory)})
    print_rows(rows, CONTEXTS, as_json, "")


def use(name: Name) -> None:
    """Send commands and Python programs to this cluster from now on."""
    credentials.use_context(name)
    print(f"the current context is {name}")
    for variable in (CONTEXT_VARIABLE, "MESOS_ACTOR_KEY_DIR", "MESOS_ACTOR_MASTERS"):
        if os.environ.get(variable):
            print(f"but {variable} is set, and overrides the context; unset it")


def remove(name: Name) -> None:
    """Delete a context with its key. To use that cluster again, you need a new invitation."""
    if name == LOCAL_CONTEXT:
        fail(f"{name} holds the key of this host's own cluster, and stays")
    directory = credentials.existing_context(name)
    if credentials.current_context() == name:
        credentials.use_context(LOCAL_CONTEXT)
    shutil.rmtree(directory)
    print(f"{name} is removed; the current context is {credentials.current_context()}")


context = Subcommands("List the clusters that you have joined, and choose one.", list_contexts, use, remove)
