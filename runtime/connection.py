"""`Connection`: a program's access to a cluster, with blocking requests for scripts and the command line.

Importing this module is cheap: the client is loaded at the first request. Requests share the process's
connections (channels/kept.py).
"""

import contextlib
import os
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Literal, NamedTuple, overload
lazy from pathlib import Path

from mesos_actor.protocol.ids import OperationId
lazy from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
lazy from mesos_actor.protocol.messages.clients import ChangeRequest
lazy from mesos_actor.protocol.messages.scheduler import OperationResult
lazy from mesos_actor.protocol.rows.cluster import OfferRow, QuotaRow, RoleRow, StatusRow
lazy from mesos_actor.protocol.rows.explanations import Explanation
lazy from mesos_actor.protocol.rows.hosts import HostRow
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow
lazy from mesos_actor.runtime.channels import Channel, Report
lazy from mesos_actor.runtime.channels.blocking import BlockingChannel, complete, outside_loop
lazy from mesos_actor.runtime.channels.kept import borrowed
lazy from mesos_actor.runtime.chosen_cluster import chosen_by
lazy from mesos_actor.runtime.client import Client, Match
lazy from mesos_actor.runtime.credentials import credentials


def new_id() -> OperationId:
    """Return an operation id for `Connection.request`. Unlike `client.new_id`, this does not load the client."""
    return OperationId(os.urandom(12).hex())


class Connection(NamedTuple):
    """A blocking handle on a cluster: the masters' addresses, the keys, and how long to wait for a leader. Empty fields
    mean the defaults of `credentials`. Each method raises ConfigError or SecurityError if the addresses or the keys are
    unusable.
    """

    masters: str | Sequence[str] | None = None
    key_dir: str | Path | None = None
    insecure: bool = False
    timeout_s: float = 5.0
    failover_timeout_s: float = 0.0
    """How long a request to the leader is repeated; see `Client.failover_timeout_s`."""

    def options(self) -> dict[str, str]:
        """Return the options with which a command in the same environment reaches this cluster."""
        options = {}
        masters = self.masters if isinstance(self.masters, str) else ",".join(self.masters or ())
        if masters not in ("", os.environ.get("MESOS_ACTOR_MASTERS")):
            options["--masters"] = masters
        if self.key_dir and str(self.key_dir) != os.environ.get("MESOS_ACTOR_KEY_DIR"):
            options["--key-dir"] = os.path.abspath(os.path.expanduser(self.key_dir))  # noqa: PTH100, PTH111 - pathlib is slow to load
        if self.insecure and not os.environ.get("MESOS_ACTOR_INSECURE"):
            options["--insecure"] = ""
        return options

    def patient(self) -> Connection:
        """Return this connection for a long wait, which is to outlast a restart of the masters."""
        return self._replace(failover_timeout_s=self.failover_timeout_s or FAILOVER_TIMEOUT_S)

    def _suggesting(self) -> contextlib.AbstractContextManager[None]:
        """Within the block, notices and errors suggest commands for this cluster."""
        if not (options := self.options()):
            return contextlib.nullcontext()
        return chosen_by(options)

    def client(self) -> Client:
        """Return a new client with connections of its own, for use in `async with`."""
        masters, keys = credentials(self.masters, self.key_dir, self.insecure)
        client = Client(masters, keys, self.timeout_s)
        client.failover_timeout_s = self.failover_timeout_s
        return client

    def call[T](self, ask: Callable[[Client], Awaitable[T]]) -> T:
        """Return the result of `ask(client)`, which runs in an asyncio loop of its own."""
        return self._with_channel(lambda channel: channel.run(lambda looped: self._answer(ask, channel, looped)))

    def ask[T](self, ask: Callable[[Client], Awaitable[T]]) -> T:
        """Like `call`, but starts much faster, because it has no loop. So `ask` may await only the client's methods."""
        return self._with_channel(lambda channel: complete(self._answer(ask, channel, channel)))

    def _with_channel[T](self, work: Callable[[BlockingChannel], T]) -> T:
        def borrow() -> T:
            # The keys and the context are read each time, so a long-lived program follows their changes.
            with borrowed(*credentials(self.masters, self.key_dir, self.insecure)) as channel:
                return work(channel)

        with self._suggesting():
            return outside_loop(borrow)

    async def _answer[T](self, ask: Callable[[Client], Awaitable[T]], kept: BlockingChannel, channel: Channel) -> T:
        """Run `ask` with a new client, so that only the links and the known leader outlast a request."""

        def attach(_masters: object, _keys: object, report: Report) -> Channel:
            kept.report = report
            return channel

        client = Client(kept.masters, channel.keys, self.timeout_s, attach, kept.leader)
        client.failover_timeout_s = self.failover_timeout_s
        try:
            result = await ask(client)
        finally:
            kept.leader = client.known_leader
        await client.finish()
        return result

    @overload
    def query(self, what: Literal["frameworks"], match: Match = None) -> list[JobRow]: ...
    @overload
    def query(self, what: Literal["tasks"], match: Match = None) -> list[TaskRow]: ...
    @overload
    def query(self, what: Literal["agents"], match: Match = None) -> list[HostRow]: ...
    @overload
    def query(self, what: Literal["why"], match: Match = None) -> list[Explanation]: ...
    @overload
    def query(self, what: Literal["status"], match: Match = None) -> list[StatusRow]: ...
    @overload
    def query(self, what: Literal["offers"], match: Match = None) -> list[OfferRow]: ...
    @overload
    def query(self, what: Literal["roles"], match: Match = None) -> list[RoleRow]: ...
    @overload
    def query(self, what: Literal["quotas"], match: Match = None) -> list[QuotaRow]: ...
    @overload
    def query(self, what: str, match: Match = None) -> list[Any]: ...
    def query(self, what: str, match: Match = None) -> list[Any]:
        """Return all rows of a query; see `Client.query`."""
        return self.ask(lambda client: client.query(what, match))

    def request(self, message: ChangeRequest) -> OperationResult:
        """Run an operation and return its result; see `Client.request`."""
        return self.ask(lambda client: client.request(message))
