"""The queries that the web page's server sends on behalf of a viewer."""

from mesos_actor.protocol.ids import FrameworkId, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import Id
from mesos_actor.protocol.messages.history import QueryHistory
from mesos_actor.protocol.messages.jobs import ReadJob
from mesos_actor.protocol.messages.questions import Query


class AskOnBehalf(Message, frozen=True):
    """A query that a gateway forwards for its client. The leader answers it with the rights of `principal`."""

    operation_id: Id[OperationId]
    """The operation id of the forwarded query in `question`."""
    principal: Id[Principal]
    question: Query | QueryHistory | ReadJob


class ReadReport(Message, frozen=True):
    """A request to the port `reports` for a job's report and curves. Answer: an OperationResult whose data is JSON."""

    operation_id: Id[OperationId]
    viewer: Id[Principal]
    framework_id: Id[FrameworkId]
