"""The `reload` command, which makes masters and agents read their configuration files again."""

import json
from typing import Annotated

from typer import Argument

from mesos_actor.actors.master_parts.problems.problem import named
from mesos_actor.apps.cli.options import CLUSTER, AsJson
from mesos_actor.apps.cli.output import Column, Row, fail, note, print_rows
from mesos_actor.features.job_client.shell.finding.names import agents_named
from mesos_actor.protocol.errors import NotFound
from mesos_actor.protocol.ids import Node, address, node_of
from mesos_actor.protocol.messages.reload import ReloadSettings
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.registry_client import describe
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.fan_out import fan_out
from mesos_actor.runtime.progress import activity

COLUMNS = (
    Column("PROCESS", "process"),
    Column("RESULT", "result"),
    Column("SETTING", "setting"),
    Column("CHANGE", lambda row: _change(row), prose=True),
)
"""The columns of `reload`."""


def reload(
    hosts: Annotated[
        list[str] | None,
        Argument(metavar="[HOST]...", help="Agents' host names or ids, or masters' HOST:PORT. Default: all."),
    ] = None,
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """Make masters and agents read their configuration files again.

    Prints what was applied and what needs a restart. A process whose file is invalid keeps its settings; then, and if a
    process does not answer, the exit status is 1. SIGHUP reloads one process, which logs the result.
    """

    results = cluster.call(lambda client: _reload_all(client, hosts or []))
    rows = [row for result in results for row in result]
    print_rows(rows, COLUMNS, as_json, f"no setting has changed; processes asked: {len(results)}")
    if any(row["result"] == "needs restart" for row in rows):
        note("tasks keep running through a restart; restart masters one at a time")
    if failed := sum(row["result"] in ("refused", "silent") for row in rows):
        fail(f"{failed} of {len(results)} processes were not reloaded")


def _change(row: Row) -> str:
    change = f"{row['old'] or 'unset'} -> {row['new'] or 'unset'}" if row.get("setting") else ""
    return "; ".join(filter(None, (change, row["text"])))


async def _processes(client: Client, hosts: list[str]) -> dict[str, str]:
    """Map the node of each wanted process to its name. Masters can be named while none leads. Raises NotFound."""
    names = [standing.name for standing in await describe(client)]
    found = {f"tcp://{name}": f"master {name}" for name in names if name in hosts or not hosts}
    others = [host for host in hosts if host not in names]
    if others or not hosts:
        agents = [row for row in await client.query("agents") if row["state"] != "gone"]
        if unknown := [host for host in others if not agents_named(agents, host)]:
            raise NotFound(f"there is no host {unknown[0]!r}; see: mesos-actor hosts, mesos-actor masters")
        wanted = [row for host in others for row in agents_named(agents, host)]
        if not wanted and (away := [row["hostname"] for row in agents if row["state"] == "unreachable"]):
            note(f"not asked, because unreachable: {named(away)}")
        for row in wanted or [row for row in agents if row["state"] != "unreachable"]:
            found.setdefault(node_of(row["address"]), row["hostname"])
    return found


async def _reload_all(client: Client, hosts: list[str]) -> list[list[Row]]:
    processes = await _processes(client, hosts)
    done = 0

    async def reload_node(node: str, name: str) -> list[Row]:
        nonlocal done
        request = ReloadSettings(new_id())
        answer = await client.ask(address(Node(node), "settings"), request, request.operation_id, client.timeout_s)
        done += 1
        shown.text = f"{done} of {len(processes)} processes have answered"
        shown.fraction = done / len(processes)

        if isinstance(answer, OperationResult) and answer.ok:
            return [{"process": name, **change} for change in json.loads(answer.data)]
        if answer is None:
            return [{"process": name, "result": "silent", "text": "no answer; is it running?"}]
        return [{"process": name, "result": "refused", "text": getattr(answer, "text", "")}]

    with activity("reloading") as shown:
        return await fan_out(processes.items(), lambda process: reload_node(*process))
