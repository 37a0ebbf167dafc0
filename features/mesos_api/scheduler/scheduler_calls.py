"""Calls of Apache Mesos' v1 scheduler API, carried out for one HTTP framework."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from msgspec.structs import replace

from ....actors.actor import Context
from ....protocol.errors import InvalidInput
from ....protocol.ids import AgentId, ExecutorId, FrameworkId, OfferId, OperationId, Role, TaskId
from ....protocol.messages.base import Message
from ....protocol.messages.bounds import MAX_FEW, MAX_NAME_CHARS
from ....protocol.messages.hosts import AnswerInverseOffer
from ....protocol.messages.operations import AcknowledgeOperation, OperationStatus, ReconcileOperations
from ....protocol.messages.scheduler import Accept, Decline, Kill, Reconcile, StopExecutor, ToExecutor
from ....protocol.messages.values import DEFAULT_REFUSE_MS, Filters, Launch, Offer, Status, Task
from ....protocol.resources.bundle import Resources, total
from ....protocol.resources.operations import ResourceOperation
from ....protocol.task_state import Reason, Source, TaskState
from ..conversion.container_translation import ignored_fields
from ..conversion.operations import KINDS, operation_of, status_event
from ..conversion.translation import Json, duration_ms
from .inverse_offers import InverseOfferBook
from .live_tasks import LiveTasks
from .task_groups import group_of, offered_task

MAX_REFUSE_MS = 365 * 24 * 3_600 * 1_000
MAX_GROUPS = MAX_FEW - 1
"""Each group is one operation of an Accept, and the other tasks are one more."""
MAX_ERROR_CHARS = 500
"""An error's text can quote the call, and is sent for each of its tasks or operations."""


class Speaker(Protocol):
    """The interface of the framework's actor that `Calls` uses."""

    framework_id: FrameworkId
    offers: dict[str, Offer]
    tasks: LiveTasks
    inverse_offers: InverseOfferBook

    def tell(self, ctx: Context, message: Message) -> None: ...
    def tell_status(self, ctx: Context, status: Status) -> None: ...
    def events(self, ctx: Context, *events: Json, last: bool = False) -> None: ...
    def acknowledged(self, ctx: Context, task_id: str, uuid: bytes) -> None: ...
    def greet(self, ctx: Context) -> None: ...
    def suppress(self, ctx: Context, roles: tuple[Role, ...], suppressed: bool) -> None: ...
    def tear_down(self, ctx: Context) -> None: ...
    def change_info(self, ctx: Context, info: Json, update: Json) -> None: ...


class Calls:
    """Translates calls into messages to the leader. Call types without a method are only logged."""

    def __init__(self, speaker: Speaker) -> None:
        self.speaker = speaker
        self._do: dict[str, Callable[[Context, Json], None]] = {
            "SUBSCRIBE": self._subscribe,
            "ACCEPT": self._accept,
            "DECLINE": self._decline,
            "ACCEPT_INVERSE_OFFERS": lambda ctx, call: self._answer_inverse_offers(ctx, call, accept=True),
            "DECLINE_INVERSE_OFFERS": lambda ctx, call: self._answer_inverse_offers(ctx, call, accept=False),
            "REVIVE": self._revive,
            "SUPPRESS": self._suppress,
            "KILL": self._kill,
            "ACKNOWLEDGE": self._acknowledge,
            "RECONCILE": self._reconcile,
            "MESSAGE": self._message,
            "SHUTDOWN": self._shutdown,
            "TEARDOWN": self._teardown,
            "UPDATE_FRAMEWORK": self._update_framework,
            "ACKNOWLEDGE_OPERATION_STATUS": self._acknowledge_operation,
            "RECONCILE_OPERATIONS": self._reconcile_operations,
        }

    def carry_out(self, ctx: Context, call: Json) -> None:
        """Carry out a call that has passed `check_call`."""
        do = self._do.get(call["type"])
        if do is not None:
            do(ctx, call.get(call["type"].lower(), {}))
        else:
            ctx.warn("call_not_implemented", framework=self.speaker.framework_id, type=call["type"])

    def _subscribe(self, ctx: Context, _call: Json) -> None:
        """Repeat SUBSCRIBED: a native driver retries until it receives that event."""
        self.speaker.greet(ctx)

    # -- offers -------------------------------------------------------------------------------------------------------

    def _accept(self, ctx: Context, call: Json) -> None:
        """Forward the valid tasks and operations, report the others as errors, and decline the unused resources."""
        ids = tuple(OfferId(one["value"]) for one in call.get("offer_ids", ()))
        filters = _filters(call)
        unknown = [OfferId(one[:MAX_NAME_CHARS]) for one in ids if one not in self.speaker.offers]
        offers = [offer for one in ids if (offer := self.speaker.offers.pop(one, None)) is not None]
        known = offers[0] if offers else None
        if known is not None and len(offers) > 1:
            known = replace(known, resources=total(offer.resources for offer in offers))
        launches: list[Launch] = []
        tasks: list[Task] = []
        groups: list[Launch] = []
        for operation in call.get("operations", ()):
            kind = operation.get("type", "")
            if kind == "LAUNCH":
                for info in operation.get("launch", {}).get("task_infos", ()):
                    task = self._task(ctx, info, known, operation)
                    if task is not None:
                        tasks.append(task)
                        self._track(ctx, info)
            elif kind == "LAUNCH_GROUP" and "launch_group" in operation:
                groups += self._group(ctx, operation["launch_group"], known, len(launches) + len(groups))
            elif change := self._operation(ctx, operation, known, unknown, len(launches) + len(groups)):
                launches += (*_nonempty(tasks, groups), Launch((), preceded_by=change))
                tasks, groups = [], []
                known = known and replace(known, resources=known.resources.without(change.consumed) + change.result)
        if launches := [*launches, *_nonempty(tasks, groups)]:
            self.speaker.tell(ctx, Accept(self.speaker.framework_id, ids, tuple(launches), filters))
        elif ids:
            self.speaker.tell(ctx, Decline(self.speaker.framework_id, ids, filters))

    def _answer_inverse_offers(self, ctx: Context, call: Json, accept: bool) -> None:
        until_us = ctx.now_us + _filters(call).refuse_ms * 1_000
        for offer_id in call.get("inverse_offer_ids", ()):
            if agent_id := self.speaker.inverse_offers.take(offer_id["value"], until_us):
                self.speaker.tell(ctx, AnswerInverseOffer(self.speaker.framework_id, agent_id, accept))

    def _group(self, ctx: Context, operation: Json, offer: Offer | None, earlier: int) -> list[Launch]:
        """Convert a task group. If it is invalid, send TASK_ERROR for all its tasks and return nothing."""
        infos = operation["task_group"].get("tasks", ())
        try:
            if earlier >= MAX_GROUPS:
                raise InvalidInput(f"One ACCEPT launches at most {MAX_GROUPS} task groups")
            launch = group_of(operation, self.speaker.framework_id, offer, ctx.rng.randbytes(8).hex())
        except InvalidInput as error:
            for info in infos:
                self._refuse(ctx, info, str(error), Reason.TASK_GROUP_INVALID)
            return []
        for info in infos:
            self._track(ctx, info)
        return [launch]

    def _track(self, ctx: Context, info: Json) -> None:
        notice = ""
        if fields := ignored_fields(info):
            ctx.warn("task_fields_ignored", framework=self.speaker.framework_id, fields=fields)
            notice = f"Ignored, because this cluster does not support them: {fields}"
        self.speaker.tasks.add(TaskId(info["task_id"]["value"]), AgentId(info["agent_id"]["value"]), notice)

    def _task(self, ctx: Context, info: Json, offer: Offer | None, operation: Json) -> Task | None:
        """Convert a TaskInfo. If it is invalid, send TASK_ERROR and return None."""
        try:
            if "id" in operation:
                raise InvalidInput("The `id` field cannot be set on LAUNCH operations")
            return offered_task(info, offer)
        except InvalidInput as error:
            self._refuse(ctx, info, str(error))
            return None

    def _refuse(self, ctx: Context, info: Json, text: str, reason: Reason = Reason.TASK_INVALID) -> None:
        status = Status(
            TaskId(info["task_id"]["value"]),
            TaskState.ERROR,
            Source.MASTER,
            reason,
            text[:MAX_ERROR_CHARS],
            AgentId(info["agent_id"]["value"]),
            timestamp_us=ctx.now_us,
        )
        self.speaker.tell_status(ctx, status)

    def _operation(
        self, ctx: Context, operation: Json, offer: Offer | None, unknown: list[OfferId], earlier: int
    ) -> ResourceOperation | None:
        """Convert an operation other than a launch. If it is invalid, report that if it has an id, and return None."""
        kind, operation_id = operation.get("type", ""), OperationId(operation.get("id", {}).get("value", ""))
        try:
            if unknown:
                raise InvalidInput(f"Operation attempted with invalid offers: Offer {unknown[0]} is no longer valid")
            if kind not in KINDS:
                raise InvalidInput(f"{kind or 'An operation without a type'} is not supported: there are no providers")
            if earlier >= MAX_GROUPS - 1 or len(operation_id) > MAX_NAME_CHARS:
                raise InvalidInput(f"One ACCEPT has at most {MAX_GROUPS - 1} operations, with ids of 255 characters")
            known = Resources() if offer is None else offer.resources + offer.shared_volumes
            return operation_of(KINDS[kind], operation.get(kind.lower(), {}), known, operation_id)
        except InvalidInput as error:
            text = str(error)[:MAX_ERROR_CHARS]
            ctx.log("operation_refused", framework=self.speaker.framework_id, kind=kind, text=text)
            if operation_id:
                self.speaker.events(ctx, status_event(OperationStatus(operation_id, "ERROR", text)))
            return None

    def _decline(self, ctx: Context, call: Json) -> None:
        ids = tuple(OfferId(one["value"]) for one in call.get("offer_ids", ()))
        for one in ids:
            self.speaker.offers.pop(one, None)
        if ids:
            self.speaker.tell(ctx, Decline(self.speaker.framework_id, ids, _filters(call)))

    def _revive(self, ctx: Context, call: Json) -> None:
        self.speaker.suppress(ctx, _roles(call), suppressed=False)

    def _suppress(self, ctx: Context, call: Json) -> None:
        self.speaker.suppress(ctx, _roles(call), suppressed=True)

    # -- tasks --------------------------------------------------------------------------------------------------------

    def _kill(self, ctx: Context, call: Json) -> None:
        """Kill a task. The call's grace period overrides the task's, as with Mesos' --http_command_executor."""
        grace = call.get("kill_policy", {}).get("grace_period")
        grace_ms = -1 if grace is None else duration_ms(grace)
        agent_id = AgentId(call.get("agent_id", {}).get("value", ""))
        kill = Kill(self.speaker.framework_id, TaskId(call["task_id"]["value"]), agent_id, grace_ms=grace_ms)
        self.speaker.tasks.killed(kill)
        self.speaker.tell(ctx, kill)

    def _acknowledge(self, ctx: Context, call: Json) -> None:
        self.speaker.acknowledged(ctx, call["task_id"]["value"], call["uuid"])

    def _reconcile(self, ctx: Context, call: Json) -> None:
        tasks = tuple(
            (TaskId(one["task_id"]["value"]), AgentId(one.get("agent_id", {}).get("value", "")))
            for one in call.get("tasks", ())
        )
        self.speaker.tasks.reconciled([task_id for task_id, _ in tasks])
        self.speaker.tell(ctx, Reconcile(self.speaker.framework_id, tasks))

    def _acknowledge_operation(self, ctx: Context, call: Json) -> None:
        agent_id, version = AgentId(call.get("agent_id", {}).get("value", "")), call["uuid"].decode(errors="replace")
        self.speaker.tell(ctx, AcknowledgeOperation(self.speaker.framework_id, agent_id, version))

    def _reconcile_operations(self, ctx: Context, call: Json) -> None:
        asked = [
            (OperationId(one["operation_id"]["value"]), AgentId(one.get("agent_id", {}).get("value", "")))
            for one in call.get("operations", ())
        ]
        for at in range(0, len(asked) or 1, MAX_FEW):
            self.speaker.tell(ctx, ReconcileOperations(self.speaker.framework_id, tuple(asked[at : at + MAX_FEW])))

    def _message(self, ctx: Context, call: Json) -> None:
        agent_id, executor_id = AgentId(call["agent_id"]["value"]), ExecutorId(call["executor_id"]["value"])
        self.speaker.tell(ctx, ToExecutor(self.speaker.framework_id, agent_id, executor_id, call["data"]))

    def _shutdown(self, ctx: Context, call: Json) -> None:
        agent_id, executor_id = AgentId(call["agent_id"]["value"]), ExecutorId(call["executor_id"]["value"])
        self.speaker.tell(ctx, StopExecutor(self.speaker.framework_id, agent_id, executor_id))

    # -- the framework ------------------------------------------------------------------------------------------------

    def _teardown(self, ctx: Context, _call: Json) -> None:
        self.speaker.tear_down(ctx)

    def _update_framework(self, ctx: Context, call: Json) -> None:
        self.speaker.change_info(ctx, call["framework_info"], call)


def _nonempty(tasks: list[Task], groups: list[Launch]) -> list[Launch]:
    return [launch for launch in (Launch(tuple(tasks)), *groups) if launch.tasks]


def _filters(call: Json) -> Filters:
    seconds = call.get("filters", {}).get("refuse_seconds")
    if seconds is None:
        return Filters(DEFAULT_REFUSE_MS)
    return Filters(round(min(max(0.0, seconds) * 1_000, MAX_REFUSE_MS)))


def _roles(call: Json) -> tuple[Role, ...]:
    """Return the roles of a REVIVE or SUPPRESS call."""
    return tuple(Role(role) for role in call.get("roles", ()))
