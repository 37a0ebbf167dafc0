"""Has the masters copy saved results and workdirs when one is added or removed, and waits for that."""

import asyncio
from collections.abc import Callable

from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import Node, address
from mesos_actor.protocol.messages.results import CopyProgress, CopyResults
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.registry_client import LOOK_AGAIN_S, describe, leader_of, silent_leader_text

COPYING = "copying saved results"
"""The step that is shown meanwhile."""


async def copy_to(client: Client, master: str) -> str:
    """Wait until a master has copied what it lacks. Returns why it may still lack something."""
    request = CopyResults(new_id())
    results = address(Node(f"tcp://{master}"), "results")
    while True:
        answer = await client.ask(results, request, request.operation_id, client.timeout_s)
        if not isinstance(answer, CopyProgress):
            return "it does not answer"
        if answer.has_ended:
            return answer.problem
        await asyncio.sleep(LOOK_AGAIN_S)


async def copy_before_removal(client: Client, leaving: str, show: Callable[[str], None]) -> None:
    """Wait until a majority of the other masters has all results. Raises InvalidInput if it cannot get them, and
    Unavailable."""
    await client.leader()  # waits for the end of an election
    standings = await describe(client)
    leader = leader_of(standings)
    if leader is None:
        raise Unavailable(silent_leader_text(standings) or f"no master leads now; see: {command('masters')}")

    members = {leader.name, *(peer.name for peer in leader.peers)}
    answering = {standing.name for standing in standings if standing.description} & members
    staying = sorted(answering - {leaving})
    majority = (len(members) - 1) // 2 + 1
    if leaving not in answering or len(members) == 1:  # nothing can be copied; the leader refuses to remove the last
        return
    if len(staying) < majority:
        raise InvalidInput(
            f"{leaving} stays, since no majority of the other masters answers; see: {command('masters')}"
        )

    show(COPYING)
    problems = await asyncio.gather(*(copy_to(client, name) for name in staying))
    if problems.count("") < majority:
        name, problem = next(pair for pair in zip(staying, problems, strict=True) if pair[1])
        raise InvalidInput(
            f"{leaving} stays, since saved results would be left on too few masters; {name} has not copied them: "
            f"{problem}. Mend that, or accept the risk by stopping {leaving} before you remove it"
        )
