"""The actions behind the web page's buttons. Each becomes one change request, which the leader authorizes and audits as
the reader's own.

    POST /page/action?key=RANDOM    {"do": "scale", "id": FRAMEWORK_ID, "instances": 3}

The response is the text that the same command prints; see `action_answers`.
The key makes a repeat harmless: a browser sends a request again by itself if a kept connection breaks.
`rights` only tells the browser which buttons to show.
"""

from typing import Annotated, Literal, get_args

import msgspec

from mesos_actor.actors.actor import Context
from mesos_actor.features.gateway.answers import JSON, CallError, check_method
from mesos_actor.features.gateway.change_requests import ChangeRequests
from mesos_actor.features.gateway.mirroring.mirror import Mirror
from mesos_actor.features.gateway.routes import query_of
from mesos_actor.features.page.action_answers import Responder
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol import instructions
from mesos_actor.protocol.ids import AgentId, FrameworkId, OperationId, TaskId
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.clients import ChangeRequest, Instruct, KillByOperator
from mesos_actor.protocol.messages.hosts import Cordon, CordonAgent, Drain, UncordonAgent
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.scheduler import Teardown

MAX_BODY_BYTES = 16 << 10
"""Limit on the body of an action's HTTP request."""
MAX_DEADLINE_S = 365 * 24 * 3600
"""The longest deadline that an action may give."""
MAX_INSTANCES = 1 << 31
"""The most instances that an action may ask for, only so that the number can be encoded. The service's scheduler
applies the real limit.
"""
_UNSET = OperationId("")
"""A placeholder id, which `ChangeRequests` replaces in each change request."""

_Text = Annotated[str, msgspec.Meta(max_length=MAX_ID_CHARS)]


class Action(msgspec.Struct, forbid_unknown_fields=True):
    """An action that a button of the web page asks for, as the body of its HTTP request."""

    do: Literal[
        "kill", "cancel", "teardown", "scale", "restart", "retry", "rollback", "remove",
        "trigger", "suspend", "resume", "cordon", "drain", "uncordon",
    ]  # fmt: skip
    id: Annotated[str, msgspec.Meta(min_length=1, max_length=MAX_ID_CHARS)]
    """The id of the agent or the framework."""
    task: _Text | None = None
    instances: Annotated[int, msgspec.Meta(ge=0, le=MAX_INSTANCES)] | None = None
    version: int | None = None
    """For a rollback: the version that the reader saw. A second rollback would return to the bad version."""
    cordon: Cordon | msgspec.UnsetType | None = msgspec.UNSET
    """For a host: the cordon that the reader saw, so that the action undoes no colleague's unseen."""
    reason: _Text = ""
    deadline_s: Annotated[int, msgspec.Meta(ge=0, le=MAX_DEADLINE_S)] = 0


_REQUIRED = {"kill": "task", "cancel": "task", "scale": "instances", "rollback": "version"}
_INSTRUCTIONS = {kind.verb(): kind for kind in get_args(instructions.Control)}


class Actions:
    """The handler of the web page's buttons, which passes their actions to `change_requests`. With None, the page is
    read-only.
    """

    def __init__(self, mirror: Mirror, change_requests: ChangeRequests | None) -> None:
        self._mirror = mirror
        self._change_requests = change_requests

    def rights(self, principal: str) -> dict[str, object]:
        """Return the reader's `name` in the audit log, and whether it may act on its `own` work, on all work that it
        sees (`kill`), and on `hosts`. A reader without the right `hosts` `is_member`."""
        access = self._mirror.access
        name = self._mirror.principal if self._mirror.question.as_client else principal
        reader: dict[str, object] = {"name": name, "is_member": not access.has(name, "hosts")}
        if self._change_requests is None or self._mirror.state.master is None:
            return reader | {"own": False, "kill": False, "hosts": False}
        return reader | {"own": True, "kill": access.has(name, "kill"), "hosts": access.has(name, "hosts")}

    def on_request(self, ctx: Context, request: HttpRequest) -> None:
        """Send the change request; `ChangeRequests` responds with the leader's answer. Raises CallError for an invalid
        HTTP request."""
        check_method(request, "POST")
        # Another site can send this type only after a CORS preflight, which no route allows. That also covers
        # browsers whose Origin and Sec-Fetch-Site headers a proxy has removed.
        if request.headers.get("content-type") != JSON:
            raise CallError(415, f"Content-Type: an action must be sent as {JSON}")
        if self._change_requests is None:
            raise CallError(403, "This page was started with --read-only")
        action = _parsed(request.body)
        if action.do == "rollback":
            self._check_version(action)
        if action.cordon is not msgspec.UNSET:
            self._check_cordon(action)
        key = query_of(request).get("key", "")
        change = request_of(action)
        responder = Responder(Visibility(self._mirror.state, request.principal), change)
        self._change_requests.submit(ctx, request, [change], key=key, respond=responder.respond)

    def _check_cordon(self, action: Action) -> None:
        agent = self._mirror.state.agents.get(AgentId(action.id))
        if agent is None or agent.row.cordon == action.cordon:
            return

        cordon = agent.row.cordon
        state = "uncordoned"
        if cordon is not None:
            state = "cordoned" if cordon.drain is None else "draining"
            state += cordon.reason and f" ({cordon.reason})"
        raise CallError(409, f"{agent.row.info.hostname} has been changed meanwhile, and stays {state}")

    def _is_unknown(self, action: Action) -> bool:
        known = self._mirror.state.frameworks.get(FrameworkId(action.id))
        return self._mirror.whole and (known is None or bool(known.row.unregistered_us))

    def _check_version(self, action: Action) -> None:
        if self._is_unknown(action):
            raise CallError(404, f"There is no service {action.id}")
        known = self._mirror.state.frameworks.get(FrameworkId(action.id))
        progress = None if known is None else known.row.progress
        if progress is None:
            raise CallError(409, f"The version of {action.id} is not known now, so nothing was done; try again")
        if progress.version != action.version:
            # This may be the repeat of a rollback that has worked, and whose answer was lost.
            text = (
                f"The service has gone from version {action.version} to {progress.version} meanwhile, and stays there"
            )
            raise CallError(409, text)


def _parsed(body: bytes) -> Action:
    if len(body) > MAX_BODY_BYTES:
        raise CallError(413, f"The action has {len(body)} bytes; at most {MAX_BODY_BYTES} are read")
    try:
        action = msgspec.json.decode(body, type=Action)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CallError(400, f"The action is invalid: {error}") from None
    if (field := _REQUIRED.get(action.do)) and getattr(action, field) is None:
        raise CallError(400, f"{field}: is missing, and {action.do} needs it")
    return action


def request_of(action: Action) -> ChangeRequest:
    """Return the change request that the command line sends for the same purpose."""
    agent_id = AgentId(action.id)
    framework_id = FrameworkId(action.id)
    match action.do:
        case "cordon":
            return CordonAgent(_UNSET, agent_id, action.reason)
        case "drain":
            return CordonAgent(_UNSET, agent_id, action.reason, Drain(action.deadline_s * 1_000))
        case "uncordon":
            return UncordonAgent(_UNSET, agent_id)
        case "kill":
            return KillByOperator(_UNSET, TaskId(action.task or ""), framework_id)
        case "teardown":
            return Teardown(framework_id, _UNSET, "cancelled")
        case "cancel":
            return Instruct(_UNSET, framework_id, instructions.encode(instructions.Cancel(action.task or "")))
        case "scale":
            return Instruct(_UNSET, framework_id, instructions.encode(instructions.Scale(action.instances or 0)))
        case _:
            return Instruct(_UNSET, framework_id, instructions.encode(_INSTRUCTIONS[action.do]()))
