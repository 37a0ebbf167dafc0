"""Decides which launches are private, and removes their secrets and exec contexts when the agent forgets them."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from ...protocol.errors import InvalidInput
from ...protocol.ids import Address, ContainerId, Principal
from ...protocol.messages.base import Message
from ...protocol.messages.containers import ForgetContainer, LaunchContainer, RecoverContainers
from ...protocol.ownership import LOCAL
from ...protocol.ports import Outlet
from ..containerizer import Containerizer
from ..pipeline.exec_contexts import ExecContexts
from .probe import hiding_error
from .secret_files import SecretFiles


class PrivacyCleanup:
    """Wraps a containerizer. It is no isolator, because an agent with isolators cleans up every task on a thread.
    `trusts_clients`: a launch that only prefers to be private is not."""

    def __init__(self, containerizer: Containerizer, work_dir: Path, trusts_clients: bool = False) -> None:
        self._work_dir = work_dir
        #: None until a launch needs to know.
        self._hides_from_clients = False if trusts_clients else None
        self._inner = containerizer
        self._secrets = SecretFiles(work_dir)
        self._contexts = ExecContexts(work_dir)
        #: The containers that may have files.
        self._known: set[ContainerId] = set()
        self.is_live = containerizer.is_live
        self.on_flush = containerizer.on_flush
        self.close = containerizer.close

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._inner.start(outlet)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if principal != LOCAL:
            pass  # the containerizer rejects it
        elif isinstance(message, LaunchContainer):
            if message.prefers_private and self._may_hide():
                message = replace(message, private=True)
            if message.private or message.secrets:
                self._known.add(message.container_id)
        elif isinstance(message, ForgetContainer):
            if message.container_id in self._known:
                self._remove(message.container_id)
        elif isinstance(message, RecoverContainers):
            self._known.update(message.container_ids)
            for container_id in set(self._secrets.containers()) - self._known:
                self._remove(container_id)
        self._inner.on_message(sender, cause, principal, message)

    def _may_hide(self) -> bool:
        if self._hides_from_clients is None:
            problem = hiding_error(self._work_dir)
            self._hides_from_clients = not problem
            if problem:
                text = f"clients' tasks that run as the agent's user can read its keys: {problem}"
                self._outlet.log("keys_not_hidden", level="warning", text=text)
        return self._hides_from_clients

    def _remove(self, container_id: ContainerId) -> None:
        self._known.discard(container_id)
        try:
            self._secrets.remove(container_id)
            self._contexts.remove(container_id)
        except (OSError, InvalidInput) as error:
            self._outlet.log("not_cleaned_up", level="warning", container=container_id, text=f"secrets: {error}")
