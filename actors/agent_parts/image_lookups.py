"""Passes the leader's question for an image's digest to the containerizer, with the rights of a launch of the asker."""

from __future__ import annotations

from ...protocol.ids import Address, ContainerId, FrameworkId
from ...protocol.messages.agents import LookUpImage
from ...protocol.messages.containers import FindDigest, ImageLookedUp, LaunchContainer
from ...protocol.messages.values import Command
from ...protocol.resources.bundle import Resources
from ...protocol.senders import Sender
from ..actor import Context, handles
from .launches import CONTAINERIZER, with_access
from .workload import Workload


class ImageLookups:
    """Keeps no request: the leader asks another agent if an answer is lost."""

    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        self._leader = Address("")

    @handles(LookUpImage, sender=Sender.LEADER)
    def on_look_up(self, ctx: Context, sender: Address, message: LookUpImage) -> None:
        self._leader = sender
        access = self._workload.access
        launch = LaunchContainer(
            ContainerId(message.lookup_id),
            FrameworkId(""),
            Command((), container=message.container),
            Resources(),
            principal=message.principal,
            team_name=access.team_in_role(message.principal, message.role),
        )
        ctx.send(CONTAINERIZER, FindDigest(with_access(launch, access, message.principal, message.secrets)))

    @handles(ImageLookedUp, sender=Sender.PORT)
    def on_looked_up(self, ctx: Context, _sender: Address, message: ImageLookedUp) -> None:
        if self._leader:
            ctx.send(self._leader, message)
