"""The responses to the web page's actions: the leader's answer as an HTTP status, in the words of the same command."""

from typing import Any

import msgspec

from mesos_actor.features.gateway.change_requests import status_of
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredFramework
from mesos_actor.features.job_client import answers
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.clients import ChangeRequest, Instruct, KillByOperator
from mesos_actor.protocol.messages.hosts import CordonAgent, UncordonAgent
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused, Teardown
from mesos_actor.protocol.task_state import state_of_outcome

NOT_FOUND = ("unknown-agent", "unknown-task")
"""The leader's reasons that mean 404."""


class Responder:
    """The maker of one action's response. It is made before the request is sent, which changes what it describes."""

    def __init__(self, visibility: Visibility, request: ChangeRequest) -> None:
        self._visibility = visibility
        self._request = request
        self._text = ""
        """The answer, if it does not depend on what a scheduler says."""
        match request:
            case CordonAgent(agent_id=agent_id, drain=drain):
                self._text = answers.cordon_answer(visibility.host_of(agent_id), is_draining=drain is not None)
            case UncordonAgent():
                self._text = _uncordoned(visibility, request)
            case KillByOperator(task_id=task_id):
                self._text = answers.kill_answer(task_id)
            case Teardown(framework_id=job_id):
                job = self._find(job_id)
                self._text = answers.cancel_answer(self._label(job_id), is_stopping=bool(job and job.tasks))

    def respond(self, answer: OperationResult | Refused) -> tuple[int, str]:
        """Return the status and the text of the response."""
        request = self._request
        if isinstance(answer, OperationResult) and answer.ok:
            return self._instructed(request, answer.data) if isinstance(request, Instruct) else (200, self._text)

        # The leader says `removed` also of a job that it never knew, and `unavailable` of every scheduler that it
        # cannot reach, whether or not the job exists.
        if isinstance(request, Instruct | Teardown) and answer.reason in ("removed", "unavailable"):
            job = self._find(request.framework_id)
            label = self._label(request.framework_id)
            if job is not None and job.row.unregistered_us:
                return 404, answers.ended_answer(label, state_of_outcome(job.row.outcome))
            if answer.reason == "removed" or (job is None and self._visibility.state.master is not None):
                return 404, f"{label} has ended already, or does not exist"
        return 404 if answer.reason in NOT_FOUND else status_of(answer.reason), answer.text

    def _instructed(self, request: Instruct, data: bytes) -> tuple[int, str]:
        instruction = instructions.decode(request.data)
        name = self._name(request.framework_id)
        try:
            shown = msgspec.json.decode(data, type=dict[str, Any])
            match instruction:
                case instructions.Trigger() | instructions.Suspend() | instructions.Resume():
                    return 200, answers.cron_answer(name, instruction, shown)
                case instructions.Cancel(task_id):
                    return 200, answers.instance_answer(self._label(request.framework_id), task_id, shown)
                case _:
                    return 200, answers.service_answer(name, instruction, shown)
        except MesosActorError as error:
            return 409, str(error)
        except AttributeError, LookupError, RecursionError, TypeError, ValueError:
            # Any scheduler can answer, and must not end the gateway.
            return 502, f"The scheduler of {name} has taken the request, but its answer cannot be read"

    def _find(self, job_id: FrameworkId) -> MirroredFramework | None:
        return self._visibility.state.frameworks.get(job_id) if self._visibility.sees(job_id) else None

    def _name(self, job_id: FrameworkId) -> str:
        job = self._find(job_id)
        return "The job" if job is None else job.row.info.name

    def _label(self, job_id: FrameworkId) -> str:
        job = self._find(job_id)
        return "The job" if job is None else f"{job.row.info.name} ({id_number(job_id)})"


def _uncordoned(visibility: Visibility, request: UncordonAgent) -> str:
    agent = visibility.state.agents.get(request.agent_id)
    conditions = agent.row.conditions if agent is not None and agent.row.state == "active" else ()
    trouble = answers.accepted_trouble({condition.kind: condition.text for condition in conditions})
    was_cordoned = agent is None or agent.row.cordon is not None
    return answers.uncordon_answer(visibility.host_of(request.agent_id), trouble, was_cordoned=was_cordoned)
