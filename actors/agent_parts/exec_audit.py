"""Reports exec, attach, forward and signal to the leader's audit log, while a table is enforced.

Reports are collected for a second, so that a client cannot flood the leader through the agent. They are sent once.
"""

from collections import deque

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.workload import Workload
from mesos_actor.actors.composition import timer
from mesos_actor.protocol.audit import MAX_CHARS, MAX_ITEMS, served
from mesos_actor.protocol.messages.access import ContainersEntered, OrderServed
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.exec_sessions import AttachContainer, SignalContainer, StartExec, StartForward

TIMER = "exec-audit"
"""The timer that sends the collected audit reports."""
MAX_HELD = 50
"""The most waiting audit reports of one principal, kind and outcome; the oldest is dropped. So cheap requests hide no
exec.
"""


class ExecAudit:
    """The agent's part that reports exec, attach, forward and signal requests to the leader's audit log."""

    def __init__(self, registration: Registration, workload: Workload) -> None:
        self._registration = registration
        self._workload = workload
        self._held: dict[tuple[str, type, bool], deque[OrderServed]] = {}

    def note(
        self,
        ctx: Context,
        principal: str,
        source: str,
        request: StartExec | AttachContainer | StartForward | SignalContainer,
        refusal: str = "",
    ) -> None:
        """Report a request from the address `source`. An executor's requests to its own container are not audited."""
        if not self._workload.access.enforced or principal.startswith("executor:"):
            return
        text = f"{type(request).__name__} container_id={request.container_id[:100]}"
        if isinstance(request, StartExec):
            text += f" command={' '.join(argument[:MAX_CHARS] for argument in request.command.argv[:MAX_ITEMS])}"
        elif isinstance(request, SignalContainer):
            text += f" signal={request.signal}"
        elif isinstance(request, StartForward):
            text += f" port={request.port[:MAX_CHARS]}"
        if not self._held:
            ctx.set_timer(TIMER, SECOND_US)
        held = self._held.setdefault((principal, type(request), not refusal), deque(maxlen=MAX_HELD))
        held.append(served(principal, source, text, refusal))

    @timer(TIMER)
    def send(self, ctx: Context, _rest: str) -> None:
        if not self._registration.connected:
            ctx.set_timer(TIMER, SECOND_US)
            return
        lines = [line for held in self._held.values() for line in held]
        self._held = {}
        for at in range(0, len(lines), MAX_FEW):
            ctx.send(self._registration.master, ContainersEntered(tuple(lines[at : at + MAX_FEW])))
