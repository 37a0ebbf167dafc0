"""Apache Mesos' names of the message counters, which the leader keeps and the gateway exposes."""

from mesos_actor.protocol.messages import scheduler
from mesos_actor.protocol.messages.agents import RegisterAgent
from mesos_actor.protocol.messages.base import Message

MESSAGE_METRICS: dict[str, type[Message]] = {
    "deactivate_framework": scheduler.Unsubscribe,
    "decline_offers": scheduler.Decline,
    "executor_to_framework": scheduler.FromExecutor,
    "exited_executor": scheduler.ExecutorLost,
    "framework_to_executor": scheduler.ToExecutor,
    "kill_task": scheduler.Kill,
    "launch_tasks": scheduler.Accept,
    "reconcile_tasks": scheduler.Reconcile,
    "register_framework": scheduler.Subscribe,
    "register_slave": RegisterAgent,
    "resource_request": scheduler.RequestDemand,
    "revive_offers": scheduler.Revive,
    "status_update": scheduler.Update,
    "status_update_acknowledgement": scheduler.Acknowledge,
    "suppress_offers": scheduler.Suppress,
    "unregister_framework": scheduler.Teardown,
}
"""The message type that each `master/messages_` metric counts. Registrations include re-registrations."""
RELAY_METRICS: dict[str, type[Message]] = {
    "executor_to_framework_messages": scheduler.FromExecutor,
    "framework_to_executor_messages": scheduler.ToExecutor,
    "status_update_acknowledgements": scheduler.Acknowledge,
    "status_updates": scheduler.Update,
}
"""The message type that each pair of `master/valid_` and `master/invalid_` metrics counts."""
