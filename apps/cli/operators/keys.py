"""The `keys` commands, which list and revoke the registry's keys, and change a master's key directory."""

import asyncio
import itertools
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Literal

import zmq
from msgspec.structs import replace
from typer import Argument, Option

from mesos_actor.apps.cli.events import local_time
from mesos_actor.apps.cli.options import CLUSTER, AsJson, KeyDir, SecureConnection, Subcommands
from mesos_actor.apps.cli.output import Column, fail, note, print_rows
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.gateway.shell.credentials import new_secret, store_sasl_secret
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Node, Principal, address, node_of
from mesos_actor.protocol.keys import secret_digest
from mesos_actor.protocol.messages.access import RevokeKeys, SetHttpSecret
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import new_id
from mesos_actor.runtime.credentials import credentials, given_key_dir
from mesos_actor.runtime.fan_out import fan_out
from mesos_actor.transport import key_files
from mesos_actor.transport.descriptors import max_links
from mesos_actor.transport.key_ring import Handshake, KeyRing
from mesos_actor.transport.routing.routes import Routes, relay_pass
from mesos_actor.transport.security import AGENT_SUFFIX, Keys, user_key_dir
from mesos_actor.transport.settings import TransportSettings
from mesos_actor.transport.zmq_sockets import Dialled

PROBES_AT_ONCE = 100
"""The most processes that are probed at once for the new key."""
MAX_LISTED = 20
"""The most processes that the error about a missing new key names."""
SUFFIXES = {"user": ".pub", "agent": AGENT_SUFFIX}
"""The suffix of the file under `authorized/` for each kind of key."""


def _state(row: Mapping[str, Any]) -> str:
    if row["source"] == "invitation":
        return f"{row['uses_left']} may join until {local_time(row['expires_us'])}"
    if row["source"] == "job":
        return "until its job ends"
    if row["source"] == "file":
        return "file in authorized/"
    if "expires_us" in row:
        return f"{'expired' if row['source'] == 'expired' else 'until'} {local_time(row['expires_us'])}"
    return f"{row['source']} {local_time(row['since_us'])}"


KEYS = (
    Column("ID", "key_id"),
    Column("KIND", "kind"),
    Column("NAME", "name"),
    Column("STATE", _state),
    Column("INVITED BY", "invited_by", optional=1),
)
"""The columns of `keys list`."""


@listing
def list_keys(as_json: AsJson = False, cluster: SecureConnection = CLUSTER) -> None:
    """List all keys, HTTP secrets, sessions of the web page and open invitations. Users see only their own."""
    rows = sorted(cluster.query("keys"), key=lambda row: (row["kind"], row["name"]))
    print_rows(rows, KEYS, as_json, "nobody has been invited; see: mesos-actor invite --help")


def register_secret(cluster: SecureConnection, name: str, kind: Literal["http", "sasl"], valid_s: float = 0) -> str:
    """Make a secret for the user `name`, register it, and return it. With `valid_s` 0, it lasts until it is revoked."""
    authorized = None
    if kind == "sasl":
        _, own = credentials(cluster.masters, cluster.key_dir)
        if own is None or not own.is_master:
            fail("--sasl writes a file that the masters read; run this with the --key-dir of a master")
        authorized = own.authorized

    secret = new_secret(name)
    cluster.request(SetHttpSecret(new_id(), secret_digest(secret), Principal(name), kind, round(valid_s * 1_000)))
    if authorized is not None:
        store_sasl_secret(authorized, name, secret)
    return secret


def _directory(key_dir: str | Path | None) -> Path:
    return given_key_dir(key_dir) or user_key_dir()


def rotate(key_dir: KeyDir = "") -> None:
    """Make a new cluster key. The previous key stays valid until `keys retire`."""
    key_files.rotate(directory := _directory(key_dir))
    print(
        f"{directory} has a new cluster key, and the previous key is still valid. Next:\n"
        "1. Copy the directory to all hosts that have cluster.key. Invited users and hosts get the key "
        "automatically.\n   "
        "Copy cluster.pub to all others, and then agents.key to the agents among them.\n"
        "2. Run: mesos-actor keys retire"
    )


def retire(
    force: Annotated[
        bool, Option("--force", help="Do not check whether anything still needs the previous key.")
    ] = False,
    cluster: SecureConnection = CLUSTER,
) -> None:
    """End a rotation: make the previous cluster key invalid, unless a process or a secret still needs it."""
    keys = key_files.master_keys(directory := _directory(cluster.key_dir))
    if keys.previous_public is None:
        fail("there is no previous key; a rotation begins with: mesos-actor keys rotate")
    if not force:
        agents = [row["address"] for row in cluster.query("agents", {"state": "active"})]
        of_masters = list(map(node_of, credentials(cluster.masters, cluster.key_dir)[0]))
        nodes = list(dict.fromkeys((*of_masters, *map(node_of, agents))))
        routes = Routes([address(node, "master") for node in of_masters], relay_pass(keys))
        old, silent = asyncio.run(_without_new_key(nodes, keys, routes, cluster.timeout_s))
        if old:
            fail(f"{len(old)} processes do not know the new key yet; copy the files to {', '.join(old[:MAX_LISTED])}")
        if down := ", ".join(node for node in of_masters if node in silent):
            fail(
                f"the master {down} would go on admitting the previous key; start it with the new files, or use --force"
            )
        if secrets := cluster.query("secrets", {"key": "previous"}):
            fail(f"{len(secrets)} secrets are not encrypted with the new key yet; try again in a moment")
    key_files.retire(directory)
    print(
        f"the previous key is retired; copy {directory / 'cluster.pub'} to the masters, "
        "then to those who did not join by invitation, and delete previous.key there"
    )


def _discard(dialled: Dialled) -> None:
    if not dialled.socket.closed:
        dialled.socket.getsockopt(zmq.EVENTS)  # resets the descriptor


async def _without_new_key(
    nodes: list[Node], keys: Keys, routes: Routes, timeout_s: float
) -> tuple[list[Node], set[Node]]:
    """The nodes that refuse the cluster's new key or listen with the previous `agents.key`, and the silent ones."""
    usable = replace(keys, previous_agents_public=None)
    silent = set[Node]()
    loop = asyncio.get_running_loop()
    ring = KeyRing(usable, print)

    numbers = itertools.count()

    async def outcome(node: Node, way: Handshake) -> int | None:
        events: asyncio.Queue[int] = asyncio.Queue()
        settings = TransportSettings()
        number = next(numbers)
        if (via := await routes.find(node)) is None:
            return None
        dialled = Dialled(
            context, loop, node, via, way, settings, number, lambda _, event: events.put_nowait(event), _discard
        )
        try:
            async with asyncio.timeout(timeout_s):
                while (event := await events.get()) in (zmq.EVENT_CONNECTED, zmq.EVENT_CONNECT_RETRIED):
                    pass
            return event
        except TimeoutError:
            return None
        finally:
            dialled.close(0)

    async def refuses(node: Node) -> bool:
        for way in ring.handshakes(node, may_be_agent=True):
            event = await outcome(node, way._replace(public=keys.public, secret=keys.secret))
            if event is None:
                silent.add(node)
                print(f"{node} does not answer; it needs the new files before it starts again")
            if event in (None, zmq.EVENT_HANDSHAKE_SUCCEEDED):
                return False
        return True

    with zmq.Context() as context:
        found = await fan_out(nodes, refuses, min(PROBES_AT_ONCE, max_links()))
    return [node for node, is_old in zip(nodes, found, strict=True) if is_old], silent


def agent(
    host: Annotated[str, Argument(metavar="HOST", help="The IP address or name that the agent advertises.")],
    directory: Annotated[Path, Argument(metavar="DIRECTORY", help="The agent's new key directory.")],
    key_dir: KeyDir = "",
) -> None:
    """Make a key directory for one host's agent, which then needs no cluster.key."""
    key_files.create_agent_key(own := _directory(key_dir), host, directory.expanduser())
    print(
        f"{directory} is the --key-dir for the agent on {host}; move it there. Copy {own}/authorized/{host}.agent "
        "to the masters"
    )


def master(
    host: Annotated[str, Argument(metavar="HOST", help="The IP address or name in the list of masters.")],
    directory: Annotated[Path, Argument(metavar="DIRECTORY", help="The master's new key directory.")],
    key_dir: KeyDir = "",
) -> None:
    """Make a key directory for one master, which then needs no cluster.key."""
    key_files.create_master_key(own := _directory(key_dir), host, directory.expanduser())
    print(
        f"{directory} is the --key-dir for the master on {host}. After the last such key, copy {own / 'cluster.pub'} "
        "into these directories and to all hosts and clients; then move each directory to its master"
    )


def _ban(cluster: SecureConnection, row: Mapping[str, Any]) -> bool:
    """Have a key refused although a file names it. Returns False if only deleting the file helps."""
    if row["kind"] != "user":
        return False
    try:
        cluster.request(RevokeKeys(new_id(), row["key_id"]))
    except InvalidInput as error:
        note(f"mesos-actor: {error}")
        return False
    return True


def revoke(
    name: Annotated[str, Argument(metavar="NAME", help="A user, a host, or an ID from `keys list`.")],
    cluster: SecureConnection = CLUSTER,
) -> None:
    """Withdraw a user's keys, secrets, sessions and invitations, a host's keys, or one ID. Open connections end."""
    if key_files.has_own_key(own := _directory(cluster.key_dir), name):
        for changed in key_files.revoke(own, name):
            if changed == "cluster.pub":
                print(f"copy {own / changed} to all hosts and clients. If the key was stolen, also change the secrets")
            else:
                print(f"{own / changed} is deleted; delete it wherever it was copied")
        print("if that host has also joined by invitation, run this again")
        return
    revoke_in_cluster(cluster, name)


def warn_of_credentials(cluster: SecureConnection, owner: str) -> None:
    """Name the jobs through which the thief of a key could act as `owner`, if there are any.

    New credentials do not keep the thief out, who may have submitted or changed the job that gets them.
    """
    jobs = [row for row in cluster.query("frameworks", {"principal": owner}) if row["state"] != "removed"]
    if jobs:
        cancel = command("cancel", *(job["number"] for job in jobs))
        note(
            f"warning: the jobs of {owner} go on, and get credentials whenever {owner} has a key. If a key was stolen, "
            f"the thief may have changed those jobs. End them before {owner} joins again: {cancel}"
        )


def revoke_in_cluster(cluster: SecureConnection, name: str, *, spares_hosts: bool = False) -> None:
    """Revoke what the leader knows under this name or ID, and print what remains. Exits if a file must be deleted."""
    known = cluster.query("keys")
    named = [row for row in known if name in (row["name"], row["key_id"])]
    if spares_hosts:
        named = [row for row in named if row["kind"] != "agent"]
    (table,) = cluster.query("access")
    owners = {row["invited_by"] for row in known if row["source"] == "job"}
    for owner in owners & {row["name"] for row in named if row["kind"] == "user"}:
        warn_of_credentials(cluster, owner)

    in_files = [row for row in named if row["source"] == "file"]
    has_invited = any(row["source"] == "invitation" and row["invited_by"] == name for row in known)
    if not in_files or in_files != named or has_invited:
        cluster.request(RevokeKeys(new_id(), name, spares_hosts))

    files = [row for row in in_files if not _ban(cluster, row)]
    if files:
        file = " and ".join(sorted(f"authorized/{row['name']}{SUFFIXES[row['kind']]}" for row in files))
        fail(f"a file admits {name}; delete {file} on every master, and wherever else it was copied")

    print(f"{name} is revoked. Jobs and tasks go on until you cancel them")
    if any(name in rule.get("members", ()) for rule in table["rules"]):
        print(
            f"before colleagues can take over services and cron jobs, remove {name} from the team: "
            f"{command('team', 'remove', name)}"
        )
    invited = {row["name"] for row in known if row.get("invited_by") == name and row["source"] in ("joined", "made")}
    if guests := sorted(invited - {name}):
        print(f"{name} has invited others, whose keys stay valid: {', '.join(guests)}")


keys = Subcommands(
    "List and revoke keys, rotate the cluster's key, and make keys for masters and agents.",
    *(list_keys, revoke, rotate, retire, master, agent),
)
