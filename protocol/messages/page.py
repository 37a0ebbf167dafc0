"""What the server of the web page asks for a viewer."""

from ..ids import FrameworkId, OperationId, Principal
from .base import Message
from .bounds import Id
from .history import QueryHistory
from .jobs import ReadJob
from .questions import Query


class AskOnBehalf(Message, frozen=True):
    """A gateway's client has a question. The leader answers it with the rights of `principal`."""

    operation_id: Id[OperationId]
    """The same as in `question`."""
    principal: Id[Principal]
    question: Query | QueryHistory | ReadJob


class ReadReport(Message, frozen=True):
    """Asks the port `reports` for a job's report and curves. Answer: an OperationResult whose data is JSON."""

    operation_id: Id[OperationId]
    viewer: Id[Principal]
    framework_id: Id[FrameworkId]
