"""Commands for service discovery."""

import asyncio
import json
from collections.abc import Sequence
from functools import partial
from typing import Annotated

import msgspec
from typer import Argument, Option

from mesos_actor.actors.endpoint_list import Endpoint
from mesos_actor.apps.cli.options import CLUSTER, AsJson, number_option, seconds, whole
from mesos_actor.apps.cli.output import Column, Row, note, print_rows
from mesos_actor.features.dns.shell.endpoints import read_endpoints, refreshed, watch_endpoints
from mesos_actor.features.job_client.shell.finding.names import find_job
from mesos_actor.features.jobs.summary import kind_of
from mesos_actor.protocol.ids import qualified_name
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.features.dns.shell.endpoints import EndpointCache
lazy from mesos_actor.features.dns.shell.server import Zone, serving

COLUMNS = (
    Column("ADDRESS", "address"),
    Column("TASK", "task_id"),
    Column("HOST", "hostname"),
    Column("PORTS", lambda row: [f"{port['name']}:{port['number']}" for port in row["ports"]]),
)
"""The columns of `endpoints`."""


def endpoints(
    service: Annotated[str, Argument(help="A service's name, TASK.JOB, or a job's number.")],
    watch: Annotated[
        bool, Option("--watch", "-w", help="Print all addresses on one line, and again after each change.")
    ] = False,
    port: Annotated[str, Option(metavar="NAME", help="Use this port, such as http, not the first.")] = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """List the addresses of a service's ready instances.

    An instance leaves the list when its kill is requested, and is signalled after the service's shutdown_delay. With
    --watch and --json, each line is a JSON array. A watch continues through changes of leader and outages of the
    masters.
    """

    async def once(client: Client) -> None:
        found = await read_endpoints(client, await _name_or_id(client, service))
        print_rows(_rows(found.endpoints, port), COLUMNS, as_json, f"{service} has no endpoints")
        if found.is_withheld:
            note("mesos-actor: the instances are listed when the host of each is known; see: mesos-actor service list")
        if found.recovering_agents:
            note(f"mesos-actor: {found.recovering_agents} agents are recovering; their instances are not listed")

    async def follow(client: Client) -> None:
        name = await _name_or_id(client, service)
        async for found in watch_endpoints(client, name, lambda error: note(f"mesos-actor: {error} Trying again.")):
            rows = _rows(found, port)
            print(json.dumps(rows) if as_json else " ".join(row["address"] for row in rows), flush=True)

    cluster.call(follow if watch else once)


async def _name_or_id(client: Client, word: str) -> str:
    """Return the name under which the leader knows what `word` means. If several roles have a service of that name, it
    means the same one as in every other command."""
    if word.isdecimal():
        return (await find_job(client, word))["framework_id"]

    instance, _, rest = word.partition(".")
    name = rest if rest and (instance == "all" or instance.isdecimal()) else word
    services = [job for job in await client.query("frameworks", {"name": name}) if kind_of(job) == "service"]
    if len({job["roles"][0] for job in services}) < 2:
        return word
    job = await find_job(client, name, "service")
    return word.removesuffix(name) + qualified_name(name, job["roles"])


def _ttl_s(text: str) -> int:
    return whole(0, 3_600)(f"{seconds(0)(text):g}")


def dns(
    bind: Annotated[
        str, Option(metavar="HOST", help="The address to listen on. DNS clients are not authenticated.")
    ] = "127.0.0.1",
    port: Annotated[int, number_option("The UDP and TCP port; 0: any free port.", 0, 65_535)] = 8053,
    domain: Annotated[str, Option(metavar="NAME", help="The zone to serve.")] = "mesos",
    ttl: Annotated[int, Option(metavar="DURATION", parser=_ttl_s, help="How long clients may cache an answer.")] = 1,
    cluster: Connection = CLUSTER,
) -> None:
    """Serve the endpoints of all services by DNS, in the foreground.

    SERVICE.mesos has A and AAAA records, and _SERVICE._tcp.mesos has SRV records with the ports. 0.SERVICE.mesos
    is one instance, and all.SERVICE.mesos every instance, ready or not.
    """

    async def serve(client: Client) -> None:
        cache = EndpointCache(partial(refreshed, client, with_parents=True), lambda text: note(f"mesos-actor: {text}"))
        async with serving(Zone(domain, ttl, cache.look_up), bind, port) as bound:
            note(f"serving the zone {domain} on {bind}, port {bound}")
            await asyncio.Event().wait()

    cluster.call(serve)


def _rows(found: Sequence[Endpoint], port_name: str) -> list[Row]:
    rows: list[Row] = [
        {**msgspec.to_builtins(endpoint), "address": at} for endpoint in found if (at := endpoint.address(port_name))
    ]
    if found and not rows:
        note(f"mesos-actor: --port {port_name}: no ready instance has such a port; without --port, all ports are shown")
    return rows
