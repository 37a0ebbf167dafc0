"""Passes a service's edited templates on to the agent of an instance, and the agent's answer back. Nothing is
stored."""

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry
from mesos_actor.features.jobs.service.state import part_of
from mesos_actor.features.jobs.service.template_edits import EDIT
from mesos_actor.protocol.messages.scheduler import EditTaskTemplates, EditTemplates, OperationResult, TemplatesEdited
from mesos_actor.protocol.senders import Sender


class EditRelay:
    """The part of the leader that relays edited templates from a service's scheduler to an agent
    (features/jobs/service/template_edits.py).
    """

    def __init__(self, term: LeaderTerm) -> None:
        self._tables = term.tables
        self._cluster = term.cluster

    @handles(EditTemplates, sender=Sender.FRAMEWORK)
    def on_edit(self, ctx: Context, service: FrameworkEntry, request: EditTemplates) -> None:
        if service.framework_id not in self._cluster.services:
            text = "Only a submitted service can edit its templates"
            self._tables.replies.refuse(ctx, service.address, request, "invalid", text)
            return

        main_id, _ = part_of(request.task_id)  # a sidecar may have finished
        task = service.tasks.get(main_id)
        if task is not None and self._cluster.agents[task.agent_id].connected:
            ctx.send(self._cluster.agents[task.agent_id].address, EditTaskTemplates(self._tables.term.number, request))
        else:
            ctx.send(service.address, OperationResult(request.operation_id, ok=False, reason="pending"))

    @handles(TemplatesEdited, sender=Sender.KNOWN_AGENT)
    def on_edited(self, ctx: Context, agent: AgentEntry, answer: TemplatesEdited) -> None:
        service = self._cluster.frameworks.get(answer.framework_id)
        if service is None or not service.connected or not answer.operation_id.startswith(EDIT):
            return

        main_id, _ = part_of(answer.task_id)
        task = service.tasks.get(main_id)
        if task is not None and task.agent_id == agent.agent_id:
            result = OperationResult(answer.operation_id, ok=not answer.reason, reason=answer.reason, text=answer.text)
            ctx.send(service.address, result)
