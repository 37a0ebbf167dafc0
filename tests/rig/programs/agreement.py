"""`agreement.py MASTERS KEY_DIR` prints nothing if one master leads, and all masters have the same registry."""

import asyncio
import sys
from collections import Counter

from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.raft.backup import decode_backup, digest
from mesos_actor.runtime.clients.registry_client import describe, leader_of, read_registry
from mesos_actor.runtime.connection import Connection


async def disagreement(cluster: Connection) -> str:
    """Return how the masters differ, or an empty string."""
    try:
        async with cluster.client() as client:
            standings = await describe(client)
        texts = []
        for master in client.masters:
            async with cluster._replace(masters=(master,)).client() as single:
                texts.append(await read_registry(single, stale=True))
    except MesosActorError as error:
        return str(error)
    states = Counter(s.description.state if s.description is not None else s.problem for s in standings)
    wanted = Counter(leader=1, follower=len(texts) - 1)
    if +states != +wanted or leader_of(standings) is None:
        return f"states {dict(states)}"
    digests = {digest(decode_backup(text.data)) for text in texts}
    if len(digests) != 1 or len({text.source for text in texts}) != len(texts):
        return f"registries {digests} of {[text.source for text in texts]}"
    return ""


if __name__ == "__main__":
    print(asyncio.run(disagreement(Connection(sys.argv[1], sys.argv[2]))), end="")
