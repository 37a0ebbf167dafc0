"""Commands for reservations and persistent volumes."""

import sys
from collections.abc import Callable, Sequence
from typing import Annotated

import typer
from typer import Argument, Option

from mesos_actor.actors.reservations import plans
from mesos_actor.actors.reservations.plans import select
from mesos_actor.apps.cli.operators.hosts import agents_of
from mesos_actor.apps.cli.options import CLUSTER, AsJson, Subcommands
from mesos_actor.apps.cli.output import Column, Row, fail, note, print_rows, printable
from mesos_actor.apps.terminal.cells import amount
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.jobs.shell.roles import ask_role
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.operations import ChangeResources
from mesos_actor.protocol.resources import operations
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.resources.text import milli_of, scalar_text
from mesos_actor.runtime.connection import Connection, new_id
lazy from mesos_actor.apps.cli.operators.volume_moves import move_volume
lazy from mesos_actor.protocol.rows.hosts import HostRow

Host = Annotated[str, Argument(metavar="HOST", help="A host name, or an agent's id.")]
ForRole = Annotated[str, Option("--role", metavar="ROLE", help="The role that the resources are reserved for.")]
OfRole = Annotated[str, Option("--role", metavar="ROLE", help="Show only this role.")]
OnHost = Annotated[str, Option("--host", metavar="HOST", help="Only on this host or agent.")]
Name = Annotated[str, Argument(metavar="VOLUME", help="The volume's id, unique for its role on its agent.")]
Size = Annotated[str, Option("--size", metavar="SIZE", help="The volume's size, in MB or with a unit: 10GiB.")]
Labels = Annotated[list[str] | None, Option("--label", metavar="KEY=VALUE", help="A label of the reservation.")]


def _amount(field: str) -> Callable[[Row], str]:
    """Return a function that formats a resource's amount. Scalars get their unit; ranges and sets are text already."""
    return lambda row: row[field] if isinstance(row[field], str) else amount(row["name"], row[field])


_WHERE = (Column("HOST", "hostname"), Column("AGENT", "agent_id", optional=3), Column("ROLE", "role"))
RESERVATIONS = (
    *_WHERE,
    Column("RESOURCE", "name"),
    Column("AMOUNT", _amount("amount"), right=True),
    Column("UNUSED", _amount("free"), right=True),
    Column("KIND", "reservation"),
    Column("ON DISK", "disk", optional=1),
    Column("VOLUME", "volume_id", optional=1),
    Column("LABELS", lambda row: [f"{key}={value}" for key, value in row["labels"].items()], optional=2),
)
"""The columns of the list of reservations."""
VOLUMES = (
    Column("VOLUME", "volume_id"),
    *_WHERE,
    Column("SIZE", lambda row: amount("disk", row["amount"]), right=True),
    Column("ON DISK", "disk", optional=1),
    Column("SHARED", "shared", optional=2),
    Column("STATE", "state"),
    Column("USED BY", lambda row: [user["task_id"] for user in row["used_by"]]),
)
"""The columns of `volume list`."""


def _query(cluster: Connection, what: str, host: str = "", **match: str) -> list[Row]:

    match = {key: value for key, value in match.items() if value}
    places = [{"agent_id": agent["agent_id"]} for agent in agents_of(cluster, host)] if host else [{}]
    return [row for place in places for row in cluster.query(what, match | place)]


def _unused(cluster: Connection, host: str) -> tuple[HostRow, Resources]:
    """The one agent that `host` names, and its resources that no task uses."""
    agent, *others = agents_of(cluster, host)
    if others:
        fail(f"{host!r} has {len(others) + 1} agents; give the id of one agent, as `mesos-actor agents` shows it")
    if agent["state"] != "active":
        fail(f"{host!r} is {agent['state']}; try again when its agent is back")
    rows = _query(cluster, "resources", agent_id=agent["agent_id"])
    return agent, Resources.from_json([entry for row in rows for entry in row["unused"]])


def _change(cluster: Connection, agent: Row, plan: Sequence[operations.ResourceOperation], done: str) -> None:
    if plan:
        cluster.request(ChangeResources(new_id(), agent["agent_id"], tuple(plan)))
    print(printable(f"{agent['hostname']}: {done}"))


def _labels(texts: list[str] | None) -> dict[str, str]:
    if wrong := [text for text in texts or () if "=" not in text]:
        raise InvalidInput(f"--label: {wrong[0]!r} has no value; write KEY=VALUE")
    return dict(text.split("=", 1) for text in texts or ())


# -- reservations


def add_reservation(
    host: Host,
    resources: Annotated[
        str, Argument(metavar="RESOURCES", help="The resources to reserve, such as 'cpus:2;mem:4GiB'.")
    ],
    role: ForRole,
    label: Labels = None,
    cluster: Connection = CLUSTER,
) -> None:
    """Reserve unused resources of a host for a role and the roles below it.

    To refine a reservation, name its role: 'cpus(eng):2' --role eng/web.
    """
    wanted = Resources.parse(resources)
    agent, unused = _unused(cluster, host)
    operation = operations.reserve(select(unused, wanted), role, labels=_labels(label))
    _change(cluster, agent, [operation], f"reserved {operation.result.without_details()}")


def remove_reservation(
    host: Host,
    role: ForRole,
    resources: Annotated[
        str,
        Argument(
            metavar="[RESOURCES]", help="The resources to release. Default: all unused resources of the reservation."
        ),
    ] = "",
    label: Labels = None,
    cluster: Connection = CLUSTER,
) -> None:
    """Undo dynamic reservations of a role that no task or volume uses."""
    labels = set(_labels(label).items())
    agent, unused = _unused(cluster, host)
    stacks = ((entry, entry.details.reservations) for entry in unused.reserved(role) if entry.details is not None)
    found = Resources(
        tuple(entry for entry, made in stacks if made and not entry.volume_id and labels <= {*made[-1].labels})
    )
    if not found:
        fail(f"{host!r} has no such unused dynamic reservation of {role!r}; see: mesos-actor reservation list")
    chosen = select(found, Resources.parse(resources, role)) if resources else found
    _change(cluster, agent, [operations.unreserve(chosen)], f"unreserved {chosen.without_details()}")


@listing
def list_reservations(
    role: OfRole = "", host: OnHost = "", cluster: Connection = CLUSTER, as_json: AsJson = False
) -> None:
    """List the static and dynamic reservations of the registered agents."""
    rows = _query(cluster, "resources", host, role=role, reserved="true")
    print_rows(rows, RESERVATIONS, as_json, "no reservations")


reservation = Subcommands(
    "Reserve resources of a host for a role, and undo that.", list_reservations, add_reservation, remove_reservation
)


# -- volumes


def _volumes(cluster: Connection, host: str, **match: str) -> list[Row]:
    rows = _query(cluster, "volumes", host, **match)
    if silent := list({row["agent_id"]: row["hostname"] for row in rows if "resource" not in row}.values()):
        note(f"the volumes of {len(silent)} agents are not shown until they return: {', '.join(silent[:5])}")
    return [row for row in rows if "resource" in row]


def _only(rows: Sequence[Row], name: str) -> Row:
    if len(rows) != 1 or not name:
        fail(f"{len(rows)} volumes have the id {name!r}; see `mesos-actor volume list`, and give --role and --host")
    return rows[0]


def _one_volume(cluster: Connection, name: str, role: str, host: str) -> tuple[Row, Resource]:
    row = _only(_volumes(cluster, host, volume_id=name, role=role), name)
    if users := [user["task_id"] for user in row["used_by"]]:
        fail(printable(f"volume {name!r} is in use by {', '.join(users[:5])}; end those tasks first"))
    return row, Resources.from_json([row["resource"]]).entries[0]


@listing
def list_volumes(role: OfRole = "", host: OnHost = "", cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the volumes, with the tasks that use them."""
    print_rows(_volumes(cluster, host, role=role), VOLUMES, as_json, "no volumes")


def create(
    name: Name,
    host: Annotated[str, Option("--host", metavar="HOST", help="A host name, or an agent's id.")],
    size: Size,
    role: Annotated[
        str, Option("--role", metavar="ROLE", help="The role that the volume belongs to. *: your default.")
    ] = "*",
    path: Annotated[str, Option(metavar="NAME", help="The volume's name in a sandbox. Default: its id.")] = "",
    disk: Annotated[str, Option(metavar="DIR", help="An additional disk, as the agent declares it.")] = "",
    shared: Annotated[bool, Option("--shared", help="Let several tasks use the volume at once.")] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Create a volume on the role's reserved disk, or reserve the disk for it."""
    size_milli = _size_milli(size)
    role = cluster.ask(lambda client: ask_role(client, role))
    if role == "*":
        fail("a volume cannot belong to the shared role '*'; name another with --role")

    agent, unused = _unused(cluster, host)
    plan = plans.creation(unused, role, name, size_milli, path or name, root=disk, shared=shared)
    _change(cluster, agent, plan, f"created {name}, {scalar_text(plan[-1].result.scalar('disk'))} MiB")


def resize(name: Name, size: Size, role: OfRole = "", host: OnHost = "", cluster: Connection = CLUSTER) -> None:
    """Grow or shrink a volume that no task uses. For a service's volumes, change its file and apply it."""
    size_milli = _size_milli(size)
    row, volume = _one_volume(cluster, name, role, host)
    agent, unused = _unused(cluster, row["agent_id"])
    plan = plans.resizing(unused, volume, size_milli)
    plans.after(plan, unused)
    _change(cluster, agent, plan, f"{name} has {scalar_text(size_milli)} MiB")


def move(
    name: Name,
    to: Annotated[str, Option("--to", metavar="HOST", help="The new host, or its agent's id.")],
    new_ports: Annotated[
        bool, Option("--new-ports", help="Move even if the instance's ports are taken there.")
    ] = False,
    role: OfRole = "",
    host: OnHost = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Move a volume to another host, with the service that uses it.

    The tasks that use the volume are stopped while its files are copied. The other volumes of the same instance go
    along. The move continues if this command ends. To cancel a move, name the old host with --to.
    """
    rows = _volumes(cluster, host, volume_id=name, role=role)
    left_behind = {(row["role"], row.get("moved_from")) for row in rows}
    rows = [row for row in rows if (row["role"], row["agent_id"]) not in left_behind]
    target, _ = _unused(cluster, to)
    move_volume(cluster, _only(rows, name), target, keeps_ports=not new_ports)


def _confirm(question: str) -> None:
    try:
        typer.confirm(printable(question), abort=True)
    except typer.Abort:
        raise KeyboardInterrupt from None


def destroy(
    name: Name,
    role: OfRole = "",
    host: OnHost = "",
    yes: Annotated[bool, Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Delete a volume that no task uses, with its data. Disk that was reserved for it is unreserved."""
    row, volume = _one_volume(cluster, name, role, host)
    if not yes and not sys.stdin.isatty():
        fail(f"this deletes the data of {name!r} for good; add --yes")
    if not yes:
        _confirm(f"Delete {name} of role {row['role']} on {row['hostname']} with its data?")
    _change(cluster, row, plans.destruction(volume), f"destroyed {name}")


def _size_milli(size: str) -> int:
    if (size_milli := milli_of("--size", size, sized=True)) <= 0:
        raise InvalidInput(f"--size: {size!r} is not positive; write a size like 10GiB")
    return size_milli


volume = Subcommands(
    "Persistent volumes: directories that outlive their tasks.", list_volumes, create, resize, move, destroy
)
