"""The commands `masters`, `masters transfer`, `masters add`, `masters remove` and `finish-upgrade`."""

import time
from functools import partial
from typing import Annotated, Any

import typer
from typer import Argument, BadParameter

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.options import CLUSTER, SLOW_CLUSTER, SLOWEST_CLUSTER, AsJson, Subcommands, is_typed
from mesos_actor.apps.cli.output import Column, Row, fail, note, print_rows, printable, size
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.protocol import releases
from mesos_actor.protocol.messages.clients import FinishUpgrade
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.client import new_id
from mesos_actor.runtime.clients import registry_client
from mesos_actor.runtime.clients.registry_client import MasterStatus, describe, leader_of, silent_leader_text
from mesos_actor.runtime.config_values import host_and_port, join_host_port, name_of
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import activity
lazy from mesos_actor.features.results.shell import master_changes

SILENT_MS = 2_000
"""The silence after which a follower counts as cut off or without a leader. A leader contacts followers many times a
second.
"""

MASTERS = (
    Column("MASTER", lambda row: row["master"] + (" *" if row["leads"] else "")),
    Column("STATE", "state"),
    Column("TERM", "term", right=True),
    Column("COMMIT", "commit_index", right=True),
    Column("APPLIED", "applied_index", right=True, optional=2),
    Column("LAG", lambda row: "unknown" if _is_silent(row) else row["lag"], right=True),
    Column("LOG", lambda row: size(row["log_bytes"]) if "log_bytes" in row else "", right=True, optional=2),
    Column("HEARD", lambda row: _heard(row), right=True),
    Column("CLOCK", lambda row: _clock(row.get("ahead_ms")), right=True, optional=1),
    Column("RELEASE", "version"),
    Column("DISK ID", lambda row: row.get("storage_id", "")[:8], optional=3),
)
"""The columns of `masters`."""


@listing
def show_masters(context: typer.Context, cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the masters, with the leader (*) and the state of each master's copy of the registry.

    LAG: entries that the leader has and this master lacks; unknown if the master has not heard from the leader for two
    seconds. LOG: size of the log. HEARD: how long ago the master heard from the leader. CLOCK: how far its clock is
    ahead of the leader's, if by a second or more. DISK: the id of the master's disk. Naming one master is enough to
    find the others. The exit status is 69 when no master leads.

    \b
    Examples:
      mesos-actor masters
      mesos-actor masters --masters 10.0.0.1:5050 --json
      mesos-actor masters transfer 10.0.0.2:5050
    """
    if context.invoked_subcommand is not None:
        _refuse_options_before(context)
        return
    with activity("asking the masters"):
        standings = cluster.call(describe)
    rows = master_rows(standings)
    print_rows(rows, MASTERS, as_json, "no masters")
    for row in rows:
        if hint := _advice(row):
            note(hint)
        if condition := row.get("condition"):
            since = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(row["condition_since_us"] / 1_000_000))
            note(f"{row['master']}: {condition} (since {since})")
    if not any(row["leads"] for row in rows):
        no_leader = "no master leads now: a majority of all masters must run and reach one another"
        fail(silent_leader_text(standings) or no_leader, Exit.AWAY)


def _refuse_options_before(context: typer.Context) -> None:
    """Reject options before the subcommand: `masters --json transfer` would silently ignore them."""
    for parameter in context.command.params:
        if is_typed(context, parameter.name or ""):
            word = context.invoked_subcommand
            raise BadParameter(f"write {parameter.opts[0]} after {word}, not before it")


def master_rows(standings: list[MasterStatus]) -> list[dict[str, Any]]:
    """Return a row per master. For a master that did not reply, use the leader's information."""
    leader = leader_of(standings)
    peers = {peer.name: peer for peer in leader.peers} if leader is not None else {}
    rows = []
    for standing in standings:
        description = standing.description
        row: dict[str, Any] = {"master": standing.name, "leads": description is not None and description is leader}
        if description is None:
            state = "refused" if standing.has_refused else "no answer"
            row |= {"state": state, "problem": standing.problem}
        else:
            row |= {
                "state": "old leader" if description.state == "leader" and not row["leads"] else description.state,
                "version": description.version,
                "term": description.origin.term,
                "cluster_id": description.origin.cluster_id,
                "storage_id": description.origin.storage_id,
                "leader": name_of(description.leader),
                "first_index": description.first_index,
                "last_index": description.last_index,
                "commit_index": description.commit_index,
                "applied_index": description.applied_index,
                "snapshot_index": description.snapshot_index,
                "log_bytes": description.log_bytes,
                "silent_ms": description.silent_ms,
                "missing": list(description.missing),
                "condition": description.condition,
                "condition_since_us": description.condition_since_us,
            }
        peer = peers.get(standing.name)
        known = None
        if description is not None:
            known = description.last_index
        elif peer is not None:
            known = peer.match_index
        row["lag"] = None
        if leader is not None and known is not None and not _is_silent(row):
            row["lag"] = max(0, leader.last_index - known)
        if peer is not None and peer.ahead_ms is not None:
            row["ahead_ms"] = peer.ahead_ms
        rows.append(row)
    return rows


def _heard(row: Row) -> str:
    if row["leads"] or "silent_ms" not in row:
        return ""
    if row["silent_ms"] < 0:
        return "never"
    return f"{row['silent_ms']} ms" if row["silent_ms"] < 10_000 else f"{row['silent_ms'] // 1_000} s"


def _is_silent(row: Row) -> bool:
    """Whether this master's lag is unknown, because the leader's log may have advanced or diverged."""
    return not row["leads"] and "silent_ms" in row and not 0 <= row["silent_ms"] <= SILENT_MS


def _clock(ahead_ms: int | None) -> str:
    if ahead_ms is None:
        return ""
    return f"{ahead_ms / 1_000:+.1f} s" if abs(ahead_ms) >= 1_000 else "ok"


def _advice(row: Row) -> str:
    """Return advice for the operator about a master that has not joined yet."""
    others = ", ".join(row.get("missing", ()))
    if row["state"] == "founding":
        waits = (
            f"waits for {others}: start those masters, with --initialize in a new cluster but not after an import"
            if others
            else "waits for the first leader"
        )
        return f"{row['master']} {waits}"
    if row["state"] == "learner":
        return f"{row['master']} has a new disk and no vote until the others, as a majority, let it in" + (
            f"; missing: {others}" if others else ""
        )
    if row["state"] == "joining":
        return f"{row['master']} has no vote until you add it: {command('masters', 'add', row['master'])}"
    if row["state"] == "refused":
        return f"{row['master']}: {row['problem']}"
    if _is_silent(row):
        since = "since it was started" if row["silent_ms"] < 0 else f"for {_heard(row)}"
        return f"{row['master']} has heard from no leader {since}: it is cut off from the others, or nobody leads"
    return ""


def transfer(
    to: Annotated[
        str, Argument(metavar="[HOST:PORT]", help="The new leader. Default: the most up-to-date master.")
    ] = "",
    cluster: Connection = SLOW_CLUSTER,
) -> None:
    """Transfer leadership to another master without interrupting work, and print the new leader.

    \b
    Example, before the leading master's host is taken down: mesos-actor masters transfer 10.0.0.2:5050
    """
    wanted = join_host_port(*host_and_port("transfer", to)) if to else ""
    with activity("waiting for the new leader"):
        leader = cluster.call(lambda client: registry_client.transfer(client, wanted))
    print(f"{leader} leads")
    if wanted and leader != wanted:
        fail(f"{wanted} did not get the lead, {leader} did; see: mesos-actor masters")


def add(
    master: Annotated[str, Argument(metavar="HOST:PORT", help="The new master, as `masters` shows it.")],
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Add a master that was started with --join. The new master gets a copy of the registry, and then a vote.

    \b
    Example:
      mesos-actor start --as master --join --masters 10.0.0.1    # on 10.0.0.4
      mesos-actor masters add 10.0.0.4
    """
    _change(cluster, master, adds=True)


def remove(
    master: Annotated[str, Argument(metavar="HOST:PORT", help="The master, as `masters` shows it.")],
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Remove a master for good, whether it leads, follows or is dead. Its process exits.

    Refused unless a majority of the remaining masters answers. These first copy the saved results that they lack.

    \b
    Example: mesos-actor masters remove 10.0.0.1
    """
    _change(cluster, master, adds=False)


def _change(cluster: Connection, master: str, adds: bool) -> None:
    name = join_host_port(*host_and_port("master", master))
    with activity("asking the leader") as doing:
        show = partial(setattr, doing, "text")
        if not adds:
            cluster.call(lambda client: master_changes.copy_before_removal(client, name, show))
        cluster.call(lambda client: registry_client.change_masters(client, name, adds, show))
        problem = ""
        if adds:
            show(master_changes.COPYING)
            problem = cluster.call(lambda client: master_changes.copy_to(client, name))
    print(f"{name} was {'added' if adds else 'removed'}")
    if problem:
        note(printable(f"mesos-actor: {name} has not copied all saved results: {problem}; it tries again every hour"))


def finish_upgrade(cluster: Connection = CLUSTER) -> None:
    """End the way back to the previous release, and allow what is new in this one.

    All masters must run the release of this command. Hosts may still lag, and jobs with new keys then avoid them.
    Afterwards, the previous release refuses the work directories of all upgraded masters and agents.

    \b
    Examples:
      mesos-actor finish-upgrade
    """
    cluster.request(FinishUpgrade(new_id(), str(releases.THIS)))
    print(f"the upgrade to {releases.THIS} is finished")


masters = Subcommands(show_masters, transfer, add, remove)
