"""The command `page`, which serves the cluster's web page on this host."""

import asyncio
from typing import Annotated

from typer import BadParameter, Option

from mesos_actor.apps.cli.options import CLUSTER, number_option
from mesos_actor.apps.cli.output import note
from mesos_actor.features.gateway.shell.credentials import new_secret
from mesos_actor.protocol.keys import LINK_VALID_MS, SESSION_VALID_MS, secret_digest
from mesos_actor.protocol.messages.access import SignIn
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.credentials import credentials
lazy from mesos_actor.features.page.shell.process import serve

DEFAULT_PORT = 8050
"""The port on which `page` listens by default."""


def page(
    link: Annotated[
        bool, Option("--link", help="Only print a single-use sign-in link to the page that the masters serve.")
    ] = False,
    port: Annotated[int, number_option("The port on 127.0.0.1; 0: any free port.", 0, 65_535)] = DEFAULT_PORT,
    read_only: Annotated[bool, Option("--read-only", help="Allow no actions, for example on a shared screen.")] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Serve the cluster's web page on this host, and print its address. The page has the rights of your key.

    The masters need no HTTP port. From another host, forward the port: ssh -L 8050:127.0.0.1:8050 HOST
    """
    if link:
        if read_only or port != DEFAULT_PORT or cluster.insecure:
            raise BadParameter(
                "--port, --read-only and --insecure are for the page on this host; leave out either these options or "
                "--link"
            )
        _print_link(cluster)
        return

    def show(address: str) -> None:
        print(address, flush=True)
        note("Open this address in a browser. Ctrl-C stops the page.")

    cluster.call(lambda client: client.leader())  # for its advice if none answers
    masters, keys = credentials(cluster.masters, cluster.key_dir, cluster.insecure)
    asyncio.run(serve(masters, keys, port, cluster.timeout_s, show, read_only))


def _print_link(cluster: Connection) -> None:
    secret = new_secret("page")
    answer = cluster.call(lambda client: client.request(SignIn(new_id(), secret_digest(secret))))
    print(f"{answer.data.decode()}/page/#link={secret}", flush=True)
    minutes = LINK_VALID_MS // 60_000
    hours = SESSION_VALID_MS // 3_600_000
    note(f"Open this link within {minutes} minutes. It works once, and signs that browser in as you for {hours} hours.")
