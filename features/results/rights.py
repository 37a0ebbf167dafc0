"""Decides who may give up a job's results, for agents and the leader alike."""

from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import OperationId, Principal
from mesos_actor.protocol.messages.checkpoints import Writer
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import may_act_for


def may_delete(access: Access, principal: Principal, owner: FrameworkInfo) -> bool:
    """Whether `principal` is an operator, or the job's owner and still has the job's role."""
    if access.has(principal, "all"):
        return True
    return may_act_for(owner.principal, principal) and access.may_read_sandboxes(principal, owner)


def may_delete_checkpoint(access: Access, principal: Principal, writer: Writer) -> bool:
    """Whether `principal` is an operator, or the owner of the job that has written a checkpoint."""
    return access.has(principal, "all") or may_act_for(writer.principal, principal)


def delete_refusal(principal: Principal, operation_id: OperationId) -> Refused:
    """Return the answer to a user whom `may_delete` has refused."""
    text = f"user '{principal}' may not delete this job's files; only the job's owner and an operator may"
    return Refused("unauthorized", text, operation_id=operation_id)
