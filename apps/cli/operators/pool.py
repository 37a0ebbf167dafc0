"""Commands for autoscaled pools of hosts: pool apply|list|show|remove, and demand."""

import json
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

from typer import Argument, Option
lazy import tomli_w

from mesos_actor.apps.cli.options import CLUSTER, AsJson, FileVars, Subcommands
from mesos_actor.apps.cli.output import Column, fail, note, print_object, print_rows, printable
from mesos_actor.apps.cli.views.columns import resource_columns
from mesos_actor.apps.terminal.cells import Quantity, duration
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.messages.hosts import RemovePool
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection, new_id
lazy from mesos_actor.apps.cli.submission.apply import apply_as
lazy from mesos_actor.features.job_client.file_kinds import FileKind
lazy from mesos_actor.features.job_client.shell.submitting.applying import Options
lazy from mesos_actor.protocol.rows.hosts import PoolHostRow, PoolRow
lazy from mesos_actor.protocol.rows.queue import DemandRow

Name = Annotated[str, Argument(metavar="NAME", help="The pool's name.")]


def _summarize(row: PoolRow) -> str:
    words = [f"{count} {state}" for state, count in Counter(host["state"] for host in row["hosts"]).items()]
    if row["problem"]:
        words.append("failing")
    if row["removed"]:
        words.append("being removed")
    return ", ".join(words) or "empty"


POOLS: Sequence[Column[PoolRow]] = [
    Column("POOL", "name"),
    Column("PROVIDER", "provider", optional=2),
    *resource_columns(lambda row: row["resources"], rank=1),
    Column("MIN", "min", right=True),
    Column("MAX", "max", right=True),
    Column("HOSTS", lambda row: len(row["hosts"]), right=True),
    Column("HOST-HOURS", lambda row: Quantity(f"{row['host_hours']:,.2f}", row["host_hours"]), right=True),
    Column("STATE", _summarize),
]
"""The columns of `pool list`."""
HOSTS: Sequence[Column[PoolHostRow]] = [
    Column("HOST", "hostname"),
    Column("STATE", "state"),
    Column("AGE", lambda row: duration(time.time() - row["since_us"] / 1e6), right=True),
]
"""The columns of the hosts in `pool show`."""
DEMAND: Sequence[Column[DemandRow]] = [
    Column("ROLE", "role"),
    Column("TASKS", "tasks", right=True),
    *resource_columns(lambda row: row["resources"], rank=0),
    Column("GANG OF", lambda row: row["gang_size"] or "", right=True),
    Column("TIME LIMIT", lambda row: exact_text(row["time_limit_ms"]) if row["time_limit_ms"] else "", right=True),
    Column("CONSTRAINTS", lambda row: " ".join(row["constraints"])),
]
"""The columns of `demand`."""


@listing
def demand(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the waiting tasks that more hosts would start, by the shape of one task.

    Tasks that wait because of a quota's limit, a hold, `after` or `max_running` are left out.
    """
    print_rows(cluster.query("demand"), DEMAND, as_json, "no task waits for a host")


def apply(
    file: Annotated[Path, Argument(help="The pool, as TOML or JSON; - reads standard input.")],
    var: FileVars = None,
    cluster: Connection = CLUSTER,
) -> None:
    """Define or change a pool. This also ends the pool's delay after failures. Running hosts keep their resources.

    `mesos-actor apply` does the same, and also takes the other kinds of file.

    Example: mesos-actor pool apply spot.toml
    """
    apply_as(FileKind.POOL, cluster, file, var, Options())


def _find_pool(cluster: Connection, name: str) -> PoolRow:
    pools: list[PoolRow] = cluster.query("pools/list")
    for row in pools:
        if row["name"] == name:
            return row
    fail(f"there is no pool {name!r}; see: mesos-actor pool list")


@listing
def list_pools(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the pools, with their hosts and host-hours."""
    rows = cluster.query("pools/list")
    print_rows(rows, POOLS, as_json, "there is no pool; define one with: mesos-actor apply FILE")


def show(name: Name, cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """Show a pool's hosts and its current problem. Operators also see the pool's file."""
    row = _find_pool(cluster, name)
    if as_json:
        print_object(row, as_json=True)
        return

    print_rows([row], POOLS, as_json=False, empty="")
    if row["problem"]:
        print(f"\nproblem: {printable(row['problem'])}")
    if row["hosts"]:
        print()
        print_rows(row["hosts"], HOSTS, as_json=False, empty="")
    if row.get("file"):
        written = {key: value for key, value in json.loads(row.get("file", "")).items() if value is not None}
        print("", *map(printable, tomli_w.dumps(written, multiline_strings=True).splitlines()), sep="\n")


def remove(
    name: Name,
    forget: Annotated[
        bool, Option("--forget", help="Leave the pool's machines running; you must terminate them yourself.")
    ] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Drain and terminate a pool's hosts, and then delete the pool. Running tasks may run for one more hour."""
    hosts = [host["hostname"] for host in _find_pool(cluster, name)["hosts"]]
    cluster.request(RemovePool(new_id(), name, forget))
    if hosts and not forget:
        print(f"pool {name}: removed once its hosts have left; see: {command('pool', 'show', name)}")
        return

    print(f"pool {name}: removed")
    if hosts:
        note(f"mesos-actor: these hosts may still cost money: {' '.join(hosts)}")


pool = Subcommands(
    "Start and end hosts automatically (autoscaling): apply, list, show, remove, demand.",
    apply,
    list_pools,
    show,
    remove,
    demand,
)
