"""The command `page`."""

from __future__ import annotations

import asyncio
from typing import Annotated

from ...features.page.shell.process import serve
from ...runtime.connection import Connection
from ...runtime.credentials import credentials
from ..terminal.parameters import Option
from .options import CLUSTER, number_option
from .output import note


def page(
    port: Annotated[int, number_option("The port on 127.0.0.1; 0: any free one.", 0, 65_535)] = 8050,
    read_only: Annotated[bool, Option("--read-only", help="Allow no actions, as for a shared screen.")] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Serve the cluster's web page on this host, and print its address. It has the rights of your key.

    The masters need no HTTP port. From another host, forward the port: ssh -L 8050:127.0.0.1:8050 HOST
    """

    def show(address: str) -> None:
        print(address, flush=True)
        note("Open this address in a browser. Ctrl-C stops the page.")

    cluster.call(lambda client: client.leader())  # for its advice if none answers
    asyncio.run(
        serve(
            *credentials(cluster.masters, cluster.key_dir, cluster.insecure), port, cluster.timeout_s, show, read_only
        )
    )
