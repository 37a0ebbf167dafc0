"""Passes the leader's request for an image's digest to the containerizer, with the rights that the requester's launch
would have.
"""

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER, with_access
from mesos_actor.actors.agent_parts.workload import Workload
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId
from mesos_actor.protocol.messages.agents import LookUpImage
from mesos_actor.protocol.messages.containers import FindDigest, ImageLookedUp, LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.senders import Sender


class ImageLookups:
    """The agent's part that looks up images' digests for the leader. It keeps no answer: if one is lost, the leader
    asks again, or asks another agent.
    """

    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        self._leader = Address("")
        self._running_pulls: set[str] = set()

    @handles(LookUpImage, sender=Sender.LEADER)
    def on_look_up(self, ctx: Context, sender: Address, message: LookUpImage) -> None:
        self._leader = sender
        is_repeat = message.lookup_id in self._running_pulls
        if message.pulls:
            self._running_pulls.add(message.lookup_id)

        access = self._workload.access
        launch = LaunchContainer(
            ContainerId(message.lookup_id),
            FrameworkId(""),
            Command((), container=message.container, user=message.user),
            Resources(),
            principal=message.principal,
            team_name=access.team_in_role(message.principal, message.role),
        )
        launch = with_access(launch, access, message.principal, message.role, message.secrets)
        ctx.send(CONTAINERIZER, FindDigest(launch, message.pulls, is_repeat, message.known_digest))

    @handles(ImageLookedUp, sender=Sender.PORT)
    def on_looked_up(self, ctx: Context, _sender: Address, message: ImageLookedUp) -> None:
        if not message.fetch:
            self._running_pulls.discard(message.lookup_id)
        if self._leader:
            ctx.send(self._leader, message)
