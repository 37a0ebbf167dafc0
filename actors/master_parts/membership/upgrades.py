"""The leader's handling of the last step of an upgrade: stores the cluster's new release, and notifies the agents."""

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit
from mesos_actor.actors.master_parts.membership.agent_failures import AgentFailures
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol import releases
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.clients import FinishUpgrade
from mesos_actor.protocol.messages.registry import Committed, RaiseRelease
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.senders import Sender


class Upgrades(TermPart):
    """The leader's part that handles FinishUpgrade, the request to raise the cluster's release. The registry refuses
    the command while another master lags or is silent.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient, failures: AgentFailures) -> None:
        super().__init__(tables)
        self.registry = registry
        self.failures = failures

    @handles(FinishUpgrade, sender=Sender.OPERATOR)
    def on_finish(self, ctx: Context, sender: Address, message: FinishUpgrade) -> None:
        command = RaiseRelease(str(releases.THIS))
        newest = max(map(releases.parse_release, self.cluster.follower_releases.values()), default=releases.THIS)
        if message.release != command.release:
            text = (
                f"The leading master runs mesos-actor {command.release}, and this command "
                f"{releases.parse_release(message.release)}; install the new release on all masters, and finish there"
            )
            self.replies.refuse(ctx, sender, message, "invalid", text)
        elif self.cluster.is_upgrade_finished and newest > releases.THIS:
            text = (
                f"The upgrade to {newest} has not reached the leading master; "
                f"install mesos-actor {newest} on all masters, and finish there"
            )
            self.replies.refuse(ctx, sender, message, "invalid", text)
        elif self.cluster.is_upgrade_finished:
            ctx.send(sender, OperationResult(message.operation_id, ok=True))
        else:
            self.registry.propose(ctx, command, command, request_of(ctx, sender, message))

    @after_commit(RaiseRelease)
    def release_raised(self, ctx: Context, operation: Operation, _committed: Committed) -> None:
        self.cluster.finished_release = str(releases.THIS)
        self.cluster.changes.note(("master",))
        for agent in self.cluster.agents.values():
            if agent.connected:
                self.failures.ping_now(ctx, agent)

        self.composition.emit("upgrade_finished", ctx)
        ctx.log("upgrade_finished", release=self.cluster.finished_release, principal=operation.principal)
        self.registry.answer_done(ctx, operation)
