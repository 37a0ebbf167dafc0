"""The part of a user's program that communicates with its actors and their supervisor."""

import math
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.callbacks import CallbackActor, CallbackHost, Callbacks
from mesos_actor.actors.leader_search import LeaderSearch
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.user_actors.caller import IDLE_S, TICK_S, Call, Caller, Dialer
from mesos_actor.features.user_actors.directory import HEARTBEAT_S
from mesos_actor.features.user_actors.frames import (
    REPLIES,
    Locate,
    Location,
    Outcome,
    Printed,
    RequestResult,
    Spawn,
    SupervisorRequest,
)
from mesos_actor.features.user_actors.supervisor import ActorSupervisor, NamespaceSpec
from mesos_actor.features.workers.values import Manifest, Parcel
from mesos_actor.protocol import releases
from mesos_actor.protocol.backoff import Repeats
from mesos_actor.protocol.errors import InvalidInput, MesosActorError, Unavailable
from mesos_actor.protocol.ids import Address, FrameworkId, Node, OperationId, node_of
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.scheduler import ASK_ELSEWHERE, OperationResult, Refused
from mesos_actor.protocol.senders import Sender

ANSWER_US = SECOND_US
"""After this time without an answer, the next master is asked."""
FIRST_REPEAT_US = 2 * SECOND_US
"""The time after which a request is first sent again to a silent master."""
MAX_REPEAT_US = 16 * SECOND_US
"""The longest pause of the exponential back-off between repeats of a request. Frequent repeats would make a silent
master slower.
"""
RETRY_US = 50_000
"""The delay after a master has said that it, or the supervisor, is not ready. It grows to 8 times this."""
SUBMIT_AGAIN_US = 2 * SECOND_US
"""A supervisor that is unavailable this long may have ended, so its job is submitted again."""
MAX_FULL = 30
"""The number of answers "full" after which a submission fails."""
LOOKUP_S = 3.0
"""The timeout of one lookup of actors at the supervisor."""
OUTPUT_S = 1.0
"""The interval of the heartbeats of a program that shows the output of its own actors, which their answers bring."""

OnAnswer = Callable[[list[Location] | MesosActorError], None]


class ClientHost(Protocol):
    """The interface through which a program's `Client` of actors uses its process."""

    @property
    def now_s(self) -> float: ...
    def set_timer(self, name: str, delay_s: float) -> None: ...
    def request(self, request: SupervisorRequest, timeout_s: float, on_answer: OnAnswer) -> None: ...


class Client:
    """The client of actors in the program `identity`: it makes the program's calls and requests, and sends heartbeats
    to the supervisor.
    """

    def __init__(self, identity: str, host: ClientHost, dialer: Dialer, failover_timeout_s: float = 0) -> None:
        self.caller = Caller(identity, self, math.ceil(failover_timeout_s))
        self.send = dialer.send
        self.hang_up = dialer.hang_up
        self.log = dialer.log
        self.outbox = dialer.outbox
        #: The large arguments of constructors by actor, unless a call of `supply` has them at present.
        self._supplies: dict[tuple[str, Manifest], Parcel] = {}
        self._identity = identity
        self._host = host
        self._is_ticking = self._is_beating = self._is_away = False
        self._heartbeat_s = HEARTBEAT_S
        #: Gets the origin, stdout and stderr of what actors print.
        self.on_output: Callable[[str, bytes, bytes], None] | None = None

    def submit(self, calls: deque[Call]) -> None:
        """Send the calls in `calls`, to which another thread may append."""
        now_s = self._host.now_s
        for _ in range(len(calls)):
            self.caller.submit(calls.popleft(), now_s)
        self._flush()

    def request(self, request: SupervisorRequest, timeout_s: float, on_answer: OnAnswer) -> None:
        """Send a request to the supervisor."""
        self._host.request(request, timeout_s, on_answer)
        if isinstance(request, Spawn) and request.spec.owner and self.on_output:
            self._heartbeat_s = OUTPUT_S
        if not self._is_beating:
            self._is_beating = True
            self._host.set_timer("heartbeat", self._heartbeat_s)

    def supply(self, name: str, parcel: Parcel) -> None:
        """Keep the large arguments of an actor's constructor until the actor has ended.

        An incarnation can ask for them only over a session, which only a caller can open. So each heartbeat makes a
        call that names no handler.
        """

        def on_end(outcome: Outcome, _data: bytes) -> None:
            if outcome is not Outcome.NOT_DELIVERED:
                self._supplies[name, parcel.manifest] = parcel

        self.caller.submit(Call(name, "", b"", retry=False, limit_s=None, on_end=on_end), self._host.now_s)
        self._flush()

    def on_reply(self, frame: bytes) -> None:
        try:
            reply = REPLIES.decode(frame)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            self.log(f"an actor's frame is malformed: {error}")
        else:
            if self.on_output and any(reply.output):
                self.on_output(reply.task_id, *reply.output)
            self.caller.on_reply(reply, len(frame), self._host.now_s)
            self._flush()

    def on_timer(self, name: str) -> None:
        if name == "heartbeat":
            self._host.set_timer(name, self._heartbeat_s)
            self._host.request(Locate((), self._identity), self._heartbeat_s, lambda _: None)
            supplies, self._supplies = self._supplies, {}
            for (actor, _), parcel in supplies.items():
                self.supply(actor, parcel)
            return
        self._is_ticking = False
        self.caller.on_tick(self._host.now_s)
        self._flush()
        if not self._is_ticking:
            self._host.set_timer("tick", IDLE_S)

    def look_up(self, number: int, names: tuple[str, ...]) -> None:
        self._host.request(Locate(names, self._identity), LOOKUP_S, partial(self._on_found, number))

    def _on_found(self, number: int, answer: list[Location] | MesosActorError) -> None:
        was_away, self._is_away = self._is_away, isinstance(answer, Unavailable)
        if isinstance(answer, list):
            if was_away:
                self.caller.redial(self._host.now_s)
            self.caller.on_found(number, answer, self._host.now_s)
            self._flush()
        elif not isinstance(answer, Unavailable):  # otherwise the caller asks again
            self.caller.close(self._host.now_s, str(answer))

    def _flush(self) -> None:
        self.caller.flush(self._host.now_s)
        if not self._is_ticking and self.caller.is_busy:
            self._is_ticking = True
            self._host.set_timer("tick", TICK_S)


class ClientCallbacks(Callbacks):
    """The callbacks that run a program's `Client` of actors under a `ClientActor`. Other threads `post` functions that
    take the client.
    """

    slow_callback_s = 5.0

    def __init__(self, identity: str, dialer: Dialer, failover_timeout_s: float) -> None:
        self.client = Client(identity, self, dialer, failover_timeout_s)

    def on_posted(self, value: Any) -> None:
        value(self.client)

    def on_timer(self, name: str) -> None:
        self.client.on_timer(name)

    def on_printed(self, printed: Printed) -> None:
        if self.client.on_output:
            self.client.on_output(printed.task_id, printed.stdout, printed.stderr)

    def on_answer(self, on_answer: OnAnswer, answer: list[Location] | MesosActorError) -> None:
        on_answer(answer)

    def request(self, request: SupervisorRequest, timeout_s: float, on_answer: OnAnswer) -> None:
        driver = self._acting()
        assert isinstance(driver, ClientActor)
        driver.request(driver.ctx, request, timeout_s, on_answer)


class _Pending(msgspec.Struct):
    data: bytes
    deadline_us: int
    on_answer: OnAnswer
    addition: str
    repeats: Repeats[Node] = msgspec.field(default_factory=lambda: Repeats(FIRST_REPEAT_US, MAX_REPEAT_US))
    """The masters that have it, and have not answered."""


class ClientActor(CallbackActor):
    """The actor that carries a program's requests to the actors' supervisor through the leading master, and submits the
    supervisor's job.
    """

    def __init__(
        self, author: ClientCallbacks, masters: Sequence[Address], spec: NamespaceSpec, host: CallbackHost | None = None
    ) -> None:
        super().__init__(author, host)
        self._search = LeaderSearch(masters)
        self._spec = spec
        self._job = FrameworkId("")
        self._pending: dict[OperationId, _Pending] = {}
        #: The id of the submission in progress, and since when the supervisor is unavailable.
        self._submission = OperationId("")
        self._unavailable_us = 0
        #: When the requests are sent again; 0: there are none.
        self._repeat_us = self._refusals = self._times_full = 0
        self._has_heard = False
        self._problem = ""

    def request(self, ctx: Context, request: SupervisorRequest, timeout_s: float, on_answer: OnAnswer) -> None:
        """Send a request until it is answered. After `timeout_s`, `on_answer` gets Unavailable."""
        operation_id = _new_id(ctx)
        deadline_us = ctx.now_us + round(timeout_s * SECOND_US)
        self._pending[operation_id] = _Pending(
            msgspec.json.encode(request), deadline_us, on_answer, releases.find_addition(request)
        )
        if self._job:
            self._send(ctx, operation_id)
        elif not self._submission:
            self._submit(ctx)
        if not self._repeat_us:
            self._has_heard = False
            self._repeat_in(ctx, ANSWER_US)

    def _repeat_in(self, ctx: Context, delay_us: int) -> None:
        if not self._repeat_us or ctx.now_us + delay_us < self._repeat_us:
            self._repeat_us = ctx.now_us + delay_us
            ctx.set_timer("repeat", delay_us)

    def _send(self, ctx: Context, operation_id: OperationId) -> None:
        pending = self._pending[operation_id]
        if not pending.repeats.admit(node_of(self._search.current), ctx.now_us):
            return
        ctx.send(
            self._search.current, Instruct(operation_id, self._job, pending.data, pending.addition, str(releases.THIS))
        )

    def _submit(self, ctx: Context) -> None:
        self._submission = self._submission or _new_id(ctx)
        submission = Submission("actors", msgspec.to_builtins(self._spec))
        ctx.send(self._search.current, submission.message(self._submission, ActorSupervisor(self._spec)))

    def _on_driver_timer(self, ctx: Context, name: str) -> None:
        if not self._has_heard and self._pending:
            self._problem = f"no leading master answers at {', '.join(self._search.masters)}; check address and keys"
            self._search.lost()
            self._search.advance()
        for operation_id in [key for key, pending in self._pending.items() if pending.deadline_us <= ctx.now_us]:
            self._end_request(ctx, operation_id, Unavailable(self._problem or "the supervisor has not answered"))
        self._repeat_us = 0
        self._has_heard = False
        if not self._pending:
            self._submission = OperationId("")
            return
        self._repeat_in(ctx, ANSWER_US)
        if not self._job or (self._unavailable_us and ctx.now_us - self._unavailable_us > SUBMIT_AGAIN_US):
            self._submit(ctx)
        for operation_id in self._pending if self._job else ():
            self._send(ctx, operation_id)

    def _link_lost(self, ctx: Context, node: Node) -> None:
        for pending in self._pending.values():
            pending.repeats.settle(node)
        if node == node_of(self._search.current):
            self._search.lost()
            self._search.advance()
            self._retry_soon(ctx)

    @handles(OperationResult, Refused, sender=Sender.ANYBODY)
    def on_result(self, ctx: Context, sender: Address, message: OperationResult | Refused) -> None:
        is_ours = message.operation_id in self._pending or message.operation_id == self._submission
        if not is_ours or not message.operation_id:
            return  # a master that is shutting down refuses without an id
        self._has_heard = True
        if pending := self._pending.get(message.operation_id):
            pending.repeats.settle(node_of(sender))
        if isinstance(message, OperationResult) and message.ok:
            self._search.current = sender
            self._unavailable_us = 0
            self._problem = ""
            self._refusals = self._times_full = 0
            self._search.found()
            self._on_success(ctx, message)
        elif message.reason in (*ASK_ELSEWHERE, "unavailable", "busy") or self._is_overload(message):
            self._problem = message.text
            self._times_full += message.reason == "full"
            if message.reason == "unavailable":
                self._problem = f"the supervisor does not run ({message.text}); see: mesos-actor status"
                self._unavailable_us = self._unavailable_us or ctx.now_us
            elif message.reason in ASK_ELSEWHERE and sender == self._search.current:
                leader = message.leader if isinstance(message, Refused) else Address("")
                if not self._search.follow(leader):
                    self._search.advance()
            self._retry_soon(ctx)
        else:
            refused = list(self._pending) if message.operation_id == self._submission else [message.operation_id]
            self._submission = OperationId("")
            for operation_id in refused:
                self._end_request(ctx, operation_id, InvalidInput(message.text))

    def _is_overload(self, message: OperationResult | Refused) -> bool:
        return message.reason == "full" and (message.operation_id != self._submission or self._times_full < MAX_FULL)

    def _on_success(self, ctx: Context, result: OperationResult) -> None:
        if result.operation_id == self._submission:
            self._job = FrameworkId(result.data.decode())
            self._submission = OperationId("")
            for operation_id in self._pending:
                self._send(ctx, operation_id)
            return
        answer = msgspec.json.decode(result.data, type=RequestResult)
        for printed in answer.output:
            self.call(ctx, "on_printed", printed)
        self._end_request(ctx, result.operation_id, answer.locations)

    def _retry_soon(self, ctx: Context) -> None:
        self._has_heard = True
        self._repeat_in(ctx, RETRY_US << min(self._refusals // 10, 3))
        self._refusals += 1

    def _end_request(self, ctx: Context, operation_id: OperationId, answer: list[Location] | MesosActorError) -> None:
        self.call(ctx, "on_answer", self._pending.pop(operation_id).on_answer, answer)

    def _on_stop_request(self, ctx: Context, failover: bool) -> None:
        self._end(ctx, "closed")


def _new_id(ctx: Context) -> OperationId:
    return OperationId(f"{ctx.rng.getrandbits(96):024x}")
