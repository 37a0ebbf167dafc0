"""Running a `Framework` or an `Executor` in a real process: the shell around their drivers.

`run` blocks the caller's thread until the framework has stopped. `running` is the same inside an asyncio program.
`run_executor` is what an executor's program calls. All three make a runtime with the driver as its only actor, an
outgoing ZeroMQ transport, and a store when there is a state directory.
"""

import asyncio
import contextlib
import os
import signal
import threading
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path

import zmq

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.callback_names import provide
from mesos_actor.actors.callbacks import CallbackActor, Callbacks, StopRequest
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.protocol import environment
from mesos_actor.protocol.durations import rounded_up
from mesos_actor.protocol.errors import ConfigError, InternalError, LocalError, Unavailable
from mesos_actor.protocol.ids import Address, ContainerId, ExecutorId, FrameworkId
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.messages.jobs import STARTED_BY_LABEL
from mesos_actor.protocol.messages.scheduler import Posted
from mesos_actor.runtime.config_values import name_of
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.credentials import Masters, credentials
from mesos_actor.runtime.logs import Log, ProgramLog
from mesos_actor.runtime.loop import Runtime, RuntimeSettings, TransportFactory
from mesos_actor.runtime.loop_signals import loop_signals
from mesos_actor.runtime.store import MemoryStore, SqliteStore
from mesos_actor.transport import master_list
from mesos_actor.transport.security import Keys
from mesos_actor.transport.transport import Deliver, LinkLost, Transport
from mesos_actor.transport.zmq import ZmqTransport
lazy from mesos_actor.actors.executor import Executor, ExecutorActor
lazy from mesos_actor.actors.executor_class import executors_of, send_executors
lazy from mesos_actor.protocol.messages import MESSAGES
lazy from mesos_actor.transport.routing.own_host import RoutesToAgent

SLOW_CALLBACK_S = 0.1
"""The duration from which a callback is logged as slow, because it blocks everything else in the process."""

FIRST_CONTACT_WARNING_S = 10.0
"""The time after which a framework that has never reached a leader logs a warning."""
FIRST_CONTACT_LIMIT_S = 60.0
"""The time after which a framework that has never reached a leader gives up."""

STATE_FILE = "framework.db"
"""The file of a framework's store in its state directory."""


# -- frameworks -------------------------------------------------------------------------------------------------------


def run[F: Framework](
    framework: F,
    masters: Masters = None,
    *,
    state_dir: str | Path | None = None,
    key_dir: str | Path | None = None,
    insecure: bool = False,
    log: Log | None = None,
) -> F:
    """Run a framework in this thread until it stops, and return it.

    SIGINT and SIGTERM, unless they have other handlers, disconnect gracefully and raise KeyboardInterrupt and
    SystemExit. The tasks then keep running for the framework's `failover_timeout_s`.

    Example:
        mesos_actor.run(Hello(), state_dir="~/hello-state")

    Args:
        framework: An instance that has not run before.
        masters: `host:port[,host:port…]` or a list. By default MESOS_ACTOR_MASTERS, or else those of the current
            context.
        state_dir: Where the framework's id and records are stored, so that the next run can resume. None: nothing is
            kept.
        key_dir: The directory of your keys. By default MESOS_ACTOR_KEY_DIR, or else that of the current context.
        insecure: Switches encryption and authentication off. The cluster must do the same.
        log: Where warnings and errors go. By default to the logger `mesos_actor` of Python's `logging`.

    Raises:
        PeerError: The master refuses the framework for good.
        ConfigError: An attribute of the framework or the masters' addresses cannot be used.
        SecurityError: The keys cannot be used.
        InvalidInput: The code or the packages of a `PythonExecutor` cannot be sent.
        Unavailable: No master has answered for 30 s while that code was sent, or within a minute of the start. A
            framework that resumes, or that runs in a task, waits for its `failover_timeout_s` if that is longer.
        StorageError: `state_dir` cannot be read or written.
        LocalError: The instance has run before, or this thread runs an asyncio loop; use `running` there.
        Exception: Whatever a callback has raised.
    """
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:
        raise LocalError("run() blocks this thread's asyncio loop; use `async with running(framework)` there")
    ours = _unhandled_signals()

    async def main() -> F:
        session = await _framework_session(framework, Connection(masters, key_dir, insecure), state_dir, log)
        await session.run_to_the_end(ours)
        return session.result()

    return asyncio.run(main())


@contextlib.asynccontextmanager
async def running[F: Framework](
    framework: F,
    masters: Masters = None,
    *,
    state_dir: str | Path | None = None,
    key_dir: str | Path | None = None,
    insecure: bool = False,
    failover: bool = False,
    log: Log | None = None,
) -> AsyncIterator[Session[F]]:
    """Run a framework on the running asyncio loop during the block. Callbacks run while the block awaits.

    Leaving the block tears the framework down. It raises the same errors as `run`.

    Example:
        async with mesos_actor.running(Hello()) as session:
            await session.wait()

    Args:
        framework: An instance that has not run before.
        masters: `host:port[,host:port…]` or a list. By default MESOS_ACTOR_MASTERS, or else those of the current
            context.
        state_dir: Where the framework's id and records are stored, so that the next run can resume. None: nothing is
            kept.
        key_dir: The directory of your keys. By default MESOS_ACTOR_KEY_DIR, or else that of the current context.
        insecure: Switches encryption and authentication off. The cluster must do the same.
        failover: Whether leaving the block only disconnects, as it does after an exception. The tasks then keep running
            for the framework's `failover_timeout_s`.
        log: Where warnings and errors go. By default to the logger `mesos_actor` of Python's `logging`.
    """
    session = await _framework_session(framework, Connection(masters, key_dir, insecure), state_dir, log)
    async with session.opened():
        try:
            yield session
        except BaseException:
            session.request_stop(failover=True)
            await session.ended()
            raise
        session.request_stop(failover)
        await session.ended()
    session.result()


class Session[A: Callbacks]:
    """One run of a framework or executor. `running` makes it.

    Args:
        author: The framework or executor.
        driver: Makes the actor that calls its callbacks.
        runtime: Runs that actor.
        mailbox: The actor's name in the runtime.
    """

    def __init__(self, author: A, driver: Callable[[LoopHost], CallbackActor], runtime: Runtime, mailbox: str) -> None:
        self.author = author
        self._make = driver
        self._runtime = runtime
        self._mailbox = mailbox
        self._driver: CallbackActor | None = None

    async def wait(self) -> A:
        """Return the framework or executor once it has stopped. Raises the error that ended the run."""
        await self.ended()
        return self.result()

    def request_stop(self, failover: bool = False) -> None:
        """Schedule the equivalent of the framework's or executor's `stop`. Does nothing if it has stopped.

        Args:
            failover: Whether a framework's tasks keep running, for its next run to take over.
        """
        if not self.author.run_has_ended:
            self.author.post(StopRequest(failover))

    def crash(self) -> None:
        """For tests: end the run as a killed process does, without a word to the master. `wait` raises LocalError."""
        self._runtime.abort(LocalError(f"{type(self.author).__name__} was crashed on purpose"))

    async def ended(self) -> None:
        """Wait until the run is over, with any result. Raises fatal runtime errors, such as StorageError."""
        await self._runtime.wait()

    def result(self) -> A:
        """Return the framework or executor. Raises the error from a callback or the master that ended the run."""
        driver = self._driver
        if driver is None or not driver.ended:
            raise InternalError("the driver failed; its error is in the log")
        if driver.failure is not None:
            raise driver.failure
        return self.author

    async def run_to_the_end(self, signals: Sequence[signal.Signals]) -> None:
        """Open, wait and close. `signals` stop gracefully, then raise KeyboardInterrupt for SIGINT, else SystemExit."""
        caught: list[signal.Signals] = []

        def stop(number: signal.Signals) -> None:
            caught.append(number)
            self._runtime.request_stop()

        async with self.opened():
            with loop_signals(signals, stop):
                await self.ended()
        if caught:
            raise KeyboardInterrupt if caught[0] is signal.SIGINT else SystemExit(128 + caught[0])

    @contextlib.asynccontextmanager
    async def opened(self) -> AsyncIterator[None]:
        """The runtime runs during the block."""
        host = LoopHost(self._runtime, self._mailbox, self.author)
        self._driver = driver = self._make(host)
        self._runtime.spawn(self._mailbox, lambda: driver, durable=True, restart="temporary")
        try:
            async with self._runtime:
                yield
        finally:
            provide(self.author, run_has_ended=True)
            self._runtime.log.close()


class LoopHost:
    """The `CallbackHost` of a real process: it times a user's callbacks, checks their thread, and wakes the loop."""

    def __init__(self, runtime: Runtime, mailbox: str, author: Callbacks) -> None:
        self._runtime = runtime
        self._mailbox = mailbox
        self._author = type(author).__name__
        self._callbacks = author
        self._slow_s = author.slow_callback_s or SLOW_CALLBACK_S
        self._loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._woken = False

    def call(self, name: str, callback: Callable[[], None]) -> None:
        started_s = time.monotonic()
        try:
            callback()
        finally:
            took_s = time.monotonic() - started_s
            if took_s > self._slow_s:
                fields = {"callback": f"{self._author}.{name}", "took_s": round(took_s, 3)}
                self._runtime.log.event("warning", "slow_callback", fields, actor=self._mailbox)

    def start_thread(self, work: Callable[[], None]) -> None:
        threading.Thread(target=work, name="task", daemon=True).start()

    def acting_here(self) -> bool:
        return threading.get_ident() == self._thread

    def wake(self) -> None:
        """Wake the loop. Safe in a signal handler, because it takes none of our locks."""
        if not self._woken:
            self._woken = True
            try:
                self._loop.call_soon_threadsafe(self._post)
            except RuntimeError as error:
                raise LocalError(f"post: the run of {self._author} is over") from error

    def _post(self) -> None:
        self._woken = False
        if not self._callbacks.run_has_ended:
            with contextlib.suppress(Unavailable):  # the runtime is stopping, so the posted value is not needed
                self._runtime.post(self._mailbox, Posted())


def client_session[A: Callbacks](
    author: A, driver: Callable[[LoopHost], CallbackActor], masters: Sequence[Address], keys: Keys | None, log: Log
) -> Session[A]:
    """Return a session for a driver that only dials out and persists nothing."""
    return Session(author, driver, _runtime(masters, keys, None, log), "client")


# -- executors --------------------------------------------------------------------------------------------------------


def run_executor(executor: Executor, log: Log | None = None) -> None:
    """Run an executor in this thread until it stops, under the agent that started this process.

    The agent's keys are removed from the environment, so that child processes do not inherit them.

    Example:
        if __name__ == "__main__":
            run_executor(Upper())

    Args:
        executor: An instance that has not run before.
        log: Where warnings and errors go. By default to the logger `mesos_actor` of Python's `logging`.

    Raises:
        ConfigError: No agent has started this process.
        Exception: Whatever a callback has raised.
    """
    _ = MESSAGES  # resolves the import now: later, an upgrade may have replaced the modules of messages

    agent = Address(_variable(environment.AGENT_ADDRESS))
    framework_id = FrameworkId(_variable(environment.FRAMEWORK_ID))
    executor_id = ExecutorId(_variable(environment.EXECUTOR_ID))
    container_id = ContainerId(_variable(environment.CONTAINER_ID))
    os.environ.pop(environment.EXECUTOR_TOKEN, None)  # grants the same rights as the key
    secret = os.environ.pop(environment.EXECUTOR_KEY, "").encode()
    public = os.environ.pop(environment.CLUSTER_PUBLIC_KEY, "").encode()
    published = Path(os.environ.get(environment.SANDBOX, ""), environment.AGENT_KEY_FILE).absolute()
    keys = Keys(public, zmq.curve_public(secret), secret, published=published) if secret else None

    def driver(host: LoopHost) -> CallbackActor:
        return ExecutorActor(executor, agent, framework_id, executor_id, container_id, host)

    async def main(log: Log) -> None:
        session = Session(executor, driver, _runtime(None, keys, None, log), "executor")
        with loop_signals((signal.SIGTERM, signal.SIGINT), lambda _: session.request_stop()):
            async with session.opened():
                await session.ended()
        session.result()

    asyncio.run(main(log or ProgramLog()))


def _variable(name: str) -> str:
    if not os.environ.get(name):
        raise ConfigError(f"{name} is not set: an executor is started by an agent, as ExecutorInfo.command")
    return os.environ[name]


def _unhandled_signals() -> list[signal.Signals]:
    """Those of SIGINT and SIGTERM that still have Python's default handlers; none outside the main thread."""
    if threading.current_thread() is not threading.main_thread():
        return []
    untouched = (signal.SIG_DFL, signal.default_int_handler)
    return [number for number in (signal.SIGINT, signal.SIGTERM) if signal.getsignal(number) in untouched]


# -- parts ------------------------------------------------------------------------------------------------------------


async def _framework_session[F: Framework](
    framework: F, cluster: Connection, state_dir: str | Path | None, log: Log | None
) -> Session[F]:
    if isinstance(framework, type):
        raise ConfigError(f"framework: {framework.__name__} is a class; give one object of it, {framework.__name__}(…)")
    if framework.run_has_ended:
        raise LocalError(f"this {type(framework).__name__} has run already; make a new one for the next run")
    if environment.FRAMEWORK_ID in os.environ:
        framework.labels = {**framework.labels, STARTED_BY_LABEL: os.environ[environment.FRAMEWORK_ID]}

    log = log or ProgramLog()
    addresses, keys = credentials(cluster.masters, cluster.key_dir, cluster.insecure, log)
    # Built-in frameworks hand over no class, and `run` must start quickly.
    if not isinstance(framework, BuiltInFramework) and executors_of(framework):
        await asyncio.to_thread(send_executors, framework, cluster)
    runtime = _runtime(addresses, keys, state_dir, log)

    def make_driver(host: LoopHost) -> FrameworkActor:
        driver = FrameworkActor(framework, addresses, host)
        if not (isinstance(framework, BuiltInFramework) and framework.times_first_contact):
            _limit_first_contact(driver, runtime, addresses)
        return driver

    return Session(framework, make_driver, runtime, "framework")


def _limit_first_contact(driver: FrameworkActor, runtime: Runtime, masters: Sequence[Address]) -> None:
    """Warn, and later end the run with Unavailable, if the driver finds no leader at all."""
    loop = asyncio.get_running_loop()
    problem = f"no leading master answers at {','.join(map(name_of, masters))}"

    def is_waiting() -> bool:
        return not (driver.subscription.has_reached_leader or driver.author.run_has_ended)

    def warn() -> None:
        if not is_waiting():
            return
        limit_s = FIRST_CONTACT_LIMIT_S
        if driver.link.framework_id or environment.CONTAINER_ID in os.environ:  # the cluster exists, and has an outage
            limit_s = max(limit_s, driver.author.failover_timeout_s)
        runtime.log.event("warning", "no_contact", {"text": f"{problem}; trying for {rounded_up(limit_s)}"})
        loop.call_later(limit_s - FIRST_CONTACT_WARNING_S, give_up)

    def give_up() -> None:
        if is_waiting():
            runtime.abort(Unavailable(f"{problem}; see: mesos-actor status"))

    loop.call_later(FIRST_CONTACT_WARNING_S, warn)


def _runtime(masters: Sequence[Address] | None, keys: Keys | None, state_dir: str | Path | None, log: Log) -> Runtime:
    store = SqliteStore(Path(state_dir).expanduser() / STATE_FILE) if state_dir is not None else MemoryStore()
    # The driver's own handlers take microseconds. A slow one is a user callback, which LoopHost logs.
    settings = RuntimeSettings(slow_handler_ms=10_000, commit_thread=True, commit_lingers=False)
    runtime = Runtime(transport=dialling(keys, log, masters), store=store, log=log, settings=settings)
    if isinstance(masters, KnownMasters):
        runtime.add_port(master_list.MAILBOX, master_list.ListFollower(masters))
    return runtime


def dialling(keys: Keys | None, log: Log, masters: Sequence[Address] | None = ()) -> TransportFactory:
    """Return the factory of a transport that does not listen, and that writes its warnings to `log`. `masters` may
    relay for it. None stands for an executor, whose only peer is on its own host."""

    def make(deliver: Deliver, lost: LinkLost) -> Transport:
        def report(event: str, fields: Mapping[str, object]) -> None:
            # The driver reports an outage in the user's words.
            is_outage = event == "link_ended" and fields["reason"] in ("silent", "connect-timeout")
            log.event("info" if is_outage else "warning", event, fields, actor="transport")

        made = ZmqTransport(security=keys, on_deliver=deliver, on_link_lost=lost, masters=masters or (), report=report)
        if masters is None:
            made.routes = RoutesToAgent()
        return made

    return make
