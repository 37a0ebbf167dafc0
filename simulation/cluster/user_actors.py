"""Users' actors on a simulated cluster: their workers, the direct links (the lane) between workers, and programs that
call the actors.
"""

import random
import traceback
from collections import deque
from collections.abc import Callable, Generator, Mapping, Sequence
from functools import partial
from typing import Any

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.user_actors.api import Actor, Handler, Ref, error_of
from mesos_actor.features.user_actors.caller import Call
from mesos_actor.features.user_actors.client import Client, ClientActor, ClientCallbacks
from mesos_actor.features.user_actors.cluster import BaseCluster, ClassTable, Packed, Settleable
from mesos_actor.features.user_actors.codec import name_of
from mesos_actor.features.user_actors.frames import TENURE_S, LaneAddress, Outcome
from mesos_actor.features.user_actors.shell.refusals import THIS_PYTHON, refusal_of
from mesos_actor.features.user_actors.shell.threads import make_array
from mesos_actor.features.user_actors.stored_code import Python, decode_code
from mesos_actor.features.user_actors.supervisor import WORKER, NamespaceSpec
from mesos_actor.features.user_actors.turns import Promise
from mesos_actor.features.user_actors.worker import ActorExecutor, Observer, Worker
from mesos_actor.features.workers.shell.outbox import BlockTable
from mesos_actor.features.workers.shell.store import MemoryStore
from mesos_actor.features.workers.shell.variables import put
from mesos_actor.features.workers.values import Handle
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, Node, Principal, address, local, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.lane import LaneFrame
from mesos_actor.protocol.messages.scheduler import Posted
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender
from mesos_actor.simulation.cluster.agents import SimExecutors
from mesos_actor.simulation.world.guards import unguarded
from mesos_actor.simulation.world.host import Host
from mesos_actor.simulation.world.world import NotReached, World

LANE = "lane"
"""The name of the port that sends and receives the frames of direct links."""
ACCEPTS: Mapping[type[Message], Sender] = {LaneFrame: Sender.ANYBODY}
"""The messages that the port of the direct links accepts, and from whom."""
BLOCKING_US = 10_000
"""The virtual duration of every blocking function."""
ANSWER_S = 300.0
"""How long `result` runs the simulation if it is given no timeout."""


class SimLane:
    """The simulated port through which a process on `machine` sends frames directly to the workers of users' actors. A
    partition between two machines also stops these frames.

    `on_frame` gets the sender's node and the message, and posts an event for the actor `mailbox`.
    """

    def __init__(self, actors: SimActors, host: Host, mailbox: str, on_frame: Callable[[str, LaneFrame], None]) -> None:
        self.outlet: Outlet
        self.outbox = BlockTable()
        self._actors = actors
        self._host = host
        self._mailbox = mailbox
        self._on_frame = on_frame

    def start(self, outlet: Outlet) -> None:
        self.outlet = outlet

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, LaneFrame) and not self._actors.is_cut(node_of(sender), self._host.node):
            self._on_frame(node_of(sender), message)
            self.wake()

    def close(self) -> None:
        """Do nothing: the links end with the process."""

    def wake(self) -> None:
        self.outlet.send(local(self._mailbox), Posted())

    def send(self, address: LaneAddress, frame: bytes) -> None:
        self._send(address.endpoint, LaneFrame(frame))

    def reply(self, peer: bytes, frame: bytes) -> None:
        self._send(peer.decode(), LaneFrame(frame, is_reply=True))

    def _send(self, node: str, message: LaneFrame) -> None:
        self.outlet.send(address(Node(node), LANE), message)

    def hang_up(self, address: LaneAddress) -> None:
        """Do nothing: a simulated link opens again by itself."""

    def log(self, text: str) -> None:
        self.outlet.log("actors", "warning", text=text)


class _Platform(SimLane):
    """The platform of a simulated worker."""

    make_array = staticmethod(make_array)

    def __init__(self, actors: SimActors, host: Host) -> None:
        super().__init__(actors, host, "executor", self._post_frame)
        self.executor = ActorExecutor(lambda _executor, _assignment: self, actors.observer)
        self.address = LaneAddress(host.node)
        self._machine = host.name.rpartition("-executor")[0]

    def refusal_of(self, code: bytes) -> str:
        return refusal_of(decode_code(code), self._actors.python_of(self._machine), self._machine)

    def load(self, code: bytes) -> type[Actor]:
        self._actors.on_load(self._machine, decode_code(code).python)
        return self._actors.classes.load(code)

    def pack(self, kind: type[Actor]) -> bytes:
        return self._actors.classes.code_of(kind, self._actors.python_of(self._machine))

    def _post_frame(self, node: str, message: LaneFrame) -> None:
        if message.is_reply:
            self._post(lambda worker: worker.on_reply(message.frame))
        else:
            self._post(lambda worker: worker.on_request(node.encode(), message.frame))

    def _post(self, event: Callable[[Worker], None]) -> None:
        if not self.executor.run_has_ended:
            self.executor.post(event)

    def flush_files(self) -> None:
        """Leave the files alone: this process is the user's program."""

    def new_store(self) -> MemoryStore:
        return MemoryStore()

    def read_output(self) -> tuple[bytes, bytes]:
        return b"", b""  # the output is the program's own

    def describe(self, error: BaseException) -> str:
        """Return the error and the function that raised it. Paths would differ between machines."""
        place = traceback.extract_tb(error.__traceback__)[-1]
        return f"in {place.name}, line {place.lineno}: {type(error).__name__}: {error}"

    def is_own_thread(self) -> bool:
        return True

    def clock_s(self) -> float:
        return self.outlet.now_us() / SECOND_US

    def run_blocking(self, task_id: str, call: Callable[[], Any], done: Callable[[Any, Any], None]) -> None:
        def run() -> None:
            try:
                with unguarded():
                    finish = partial(done, call(), None)
            except Exception as error:  # noqa: BLE001 - raised again where the actor awaits the function
                finish = partial(done, None, error)
            self._post(lambda worker: worker.on_finished(task_id, finish))
            self.wake()

        self.outlet.call_later(BLOCKING_US, run)


class SimActors:
    """The collection of all workers of users' actors in a simulated cluster, and of all programs that call them."""

    def __init__(self, world: World, executors: SimExecutors) -> None:
        self.world = world
        self.classes = ClassTable()
        self.observer: Observer | None = None
        self.on_load: Callable[[str, Python], None] = lambda _machine, _python: None
        """Observes that a worker loads byte code: on which machine, and of which Python."""
        self.python = THIS_PYTHON
        """The Python of all programs and hosts, except for those in `other_pythons`. No class has a source here."""
        self.other_pythons: dict[str, Python] = {}
        self.programs: list[SimProgram] = []
        self.tenure_us = round(TENURE_S * SECOND_US)
        #: Node -> the machine on which its process runs.
        self._machines: dict[str, str] = {}
        #: The workers that may still run.
        self._workers: list[tuple[ActorExecutor, Host]] = []
        executors.programs[WORKER] = self._equip

    def _equip(self, host: Host) -> ActorExecutor:
        platform = _Platform(self, host)
        host.add_port(LANE, lambda: platform)
        self.world.callbacks.watch(host.name, platform.executor, ("on_launch",))
        self._machines[host.node] = host.name.rpartition("-executor")[0]
        self._workers = [*(worker for worker in self._workers if worker[1].up), (platform.executor, host)]
        return platform.executor

    def python_of(self, machine: str) -> Python:
        """Return the Python of an agent's host, or of a program."""
        return self.other_pythons.get(machine, self.python)

    def add_program(self, program: SimProgram) -> None:
        """Record a program whose host has started."""
        self.programs.append(program)
        self._machines[program.host.node] = program.name

    def is_cut(self, source: str, destination: str) -> bool:
        return self.world.network.drops(self._machines.get(source, ""), self._machines.get(destination, ""))

    def worker_of(self, task_id: str) -> Host | None:
        return next((host for executor, host in self._workers if host.up and task_id in executor.tasks), None)


class SimAnswer(Promise):
    """The future (`Answer`) of a call to a simulated actor. Its `result` runs the simulation until the call
    has ended.
    """

    __slots__ = ("_world",)

    def __init__(self, world: World) -> None:
        super().__init__()
        self._world = world

    def result(self, timeout: float | None = None) -> Any:
        try:
            if not self.done():
                self._world.until(self.done, round((ANSWER_S if timeout is None else timeout) * SECOND_US))
        except NotReached:
            if timeout is None:
                raise
            raise TimeoutError from None
        return super().result()

    def __await__(self) -> Generator[Any, None, Any]:
        yield from ()
        return self.result()


class SimProgram(BaseCluster):
    """The `Cluster` through which a simulated program on `host` starts and calls users' actors. Its methods run the
    simulation while they wait.
    """

    def __init__(self, actors: SimActors, masters: Sequence[Address], spec: NamespaceSpec, principal: str) -> None:
        self.host = host = actors.world.add_host(f"program{len(actors.programs)}", principal=principal)
        self.name = host.name
        self._actors = actors
        self._world = actors.world
        self._lane = lane = SimLane(actors, host, "client", self._post_frame)
        super().__init__(random.Random(f"{actors.world.seed}/{host.name}"), ANSWER_S, lane.log, spec.role, make_array)
        self._callbacks = callbacks = ClientCallbacks(self.identity, lane, self._failover_timeout_s)
        self._outbox = lane.outbox
        self._calls: deque[Call] = deque()
        host.restartable = False
        host.retired = True
        host.add_port(LANE, lambda: lane).spawn("client", lambda: ClientActor(callbacks, masters, spec)).start()
        actors.add_program(self)

    @property
    def pending(self) -> int:
        """The number of this program's calls that have not ended."""
        return len(self._calls) + self._callbacks.client.caller.pending

    def worker_of(self, actor: Ref[Any] | str) -> Host:
        """Wait until the actor runs, and return the host of its process, for `sim.faults` or its own `crash`.

        Args:
            actor: The actor's reference or name.
        """
        for _ in range(int(ANSWER_S * 10)):
            info = self.info(actor)
            if info.state == "running" and (host := self._actors.worker_of(info.task_id)) is not None:
                return host
            self._pause(0.1)
        raise NotReached(f"the actor does not run: {self.info(actor)}")

    def agent_of(self, actor: Ref[Any] | str) -> str:
        """Wait until the actor runs, and return the name of its agent, for `sim.faults`.

        Args:
            actor: The actor's reference or name.
        """
        return self.worker_of(actor).name.rpartition("-executor")[0]

    def _post_frame(self, _node: str, message: LaneFrame) -> None:
        if not self._callbacks.run_has_ended:
            self._callbacks.post(lambda client: client.on_reply(message.frame))

    def _answered(self, answer: Settleable, handler: Handler, outcome: Outcome, data: bytes) -> None:
        if outcome is not Outcome.OK:
            self._world.callbacks.add(self.name, "ask", name_of(handler), type(error_of(outcome, data)).__name__)
        super()._answered(answer, handler, outcome, data)

    def _new_answer(self) -> SimAnswer:
        return SimAnswer(self._world)

    def _post(self, event: Callable[[Client], None]) -> None:
        if not self.host.up:
            raise LocalError(f"{self.name} has crashed; start another program with `sim.actors()`")
        self._callbacks.post(event)
        self._lane.wake()

    def _submit(self, call: Call) -> None:
        self._calls.append(call)
        if len(self._calls) == 1:
            self._post(lambda client: client.submit(self._calls))

    def _pack(self, kind: type[Actor], task: object, wanted: object) -> Packed:
        return Packed(self._actors.classes.code_of(kind, self._actors.python_of(self.name)))

    def _put(self, value: Any) -> Handle:
        return put(value, self._outbox)

    def _pause(self, for_s: float) -> None:
        self._world.run(round(for_s * SECOND_US))

    def _drain(self, within_s: float) -> None:
        end_us = self._world.now_us + within_s * SECOND_US
        while self.pending and self._world.now_us < end_us:
            self._pause(0.01)

    def _disconnect(self) -> None:
        if self.host.up:
            self._post(lambda client: client.caller.close(0, "the cluster was closed"))
            self._pause(0.01)
            self.host.stop()
