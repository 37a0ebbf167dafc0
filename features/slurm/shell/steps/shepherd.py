"""Ends the commands of an `srun` that has died, like Slurm's process of this name.

A keeper cannot tell a dead `srun` from one that cannot reach it. So a shell beside `srun` waits on a pipe, and runs
`main` if that closes without a line.
"""

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence

from mesos_actor.features.slurm.shell import cluster, sandbox
from mesos_actor.features.slurm.shell.nodes.step import PLAN
from mesos_actor.features.slurm.shell.steps.attachment import Attachment
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.runtime.client import Client

_SCRIPT = 'read -r line || exec "$0" -E -P -m mesos_actor.slurm shepherd'
_TASK_KEYS = ("task_id", "framework_id", "container_id", "hostname", "agent_address")


@contextlib.contextmanager
def guard(attachments: Sequence[Attachment]) -> Iterator[None]:
    """Have the keepers closed, unless all are released by the end of the block."""
    keepers = {}
    for attachment in attachments:
        keepers[attachment.name] = {key: value for key, value in attachment.task.items() if key in _TASK_KEYS}

    shell = subprocess.Popen(
        ["/bin/sh", "-c", _SCRIPT, sys.executable],
        env=os.environ | {PLAN: sandbox.pack(keepers)},
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    assert shell.stdin is not None
    try:
        yield
    finally:
        if all(attachment.is_released for attachment in attachments):
            shell.communicate(b"\n")
        shell.stdin.close()


async def _close_keepers(client: Client) -> None:
    keepers = sandbox.unpack(os.environ[PLAN])
    attachments = [Attachment(client, task, name, FAILOVER_TIMEOUT_S) for name, task in keepers.items()]
    for attachment in attachments:
        attachment.close()

    # Nobody is left to hear of an error. What cannot be closed ends with its job.
    await asyncio.gather(*(attachment.maintain() for attachment in attachments), return_exceptions=True)


def main() -> int:
    """Close the keepers, which kill their tasks."""
    cluster.connection(is_patient=True).call(_close_keepers)
    return 0
