"""`ClusterExecutor`: Python callables on the cluster, behind the interface of `concurrent.futures`.

The scheduler runs in a thread with a loop of its own; `submit` may be called from any thread. Functions and arguments
are pickled by the caller, results by the worker; in between they are opaque bytes. Like any pickle, a result can run
code when it is unpickled: use it only with a cluster whose agents you trust with your account.
"""

import itertools
import os
import sys
import time
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Executor
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Unpack

import msgspec

from mesos_actor.actors.framework_parts.absence import leaving_text
from mesos_actor.features.calls.begun_lines import BEGUN
from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.lane import MAX_FRAME_BYTES
from mesos_actor.features.calls.shell.framework import CallableFramework
from mesos_actor.features.calls.shell.futures import TERMINATION_GRACE_S, CallFuture, Calls
from mesos_actor.features.calls.shell.pickling import (
    FunctionCache,
    PickleCall,
    apply_to_chunk,
    pickled_initializer,
    pickled_program,
)
from mesos_actor.features.calls.shell.results import RemoteError, RemoteTraceback, WorkerLost
from mesos_actor.features.calls.wire import RESULTS, WorkerSettings
from mesos_actor.features.job_client.shell.admitting.programs import TIMEOUT_S, ProgramJob
from mesos_actor.features.jobs.shell.watchdog import Watchdog
from mesos_actor.features.jobs.specs.front_ends import CALLS
from mesos_actor.features.jobs.specs.options import JobOptions, as_parsed
from mesos_actor.features.workers.environment import surroundings_of
from mesos_actor.features.workers.shell.environments import (
    describe_environment,
    describe_process,
    with_interpreter_variables,
)
from mesos_actor.features.workers.shell.module_store import StoredModules, send_in_thread
from mesos_actor.features.workers.shell.script import running_top
from mesos_actor.features.workers.shell.variables import put
from mesos_actor.features.workers.values import SEED_BYTES, Keeping
from mesos_actor.protocol import environment
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import ExecutorId
from mesos_actor.protocol.messages.values import ExecutorInfo
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.runtime.config_values import name_of
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.credentials import Masters, credentials
from mesos_actor.runtime.logs import Log, ProgramLog
from mesos_actor.runtime.session import run
from mesos_actor.transport.lane import LaneDialer
from mesos_actor.transport.routing.routes import Routes, relay_pass

__all__ = ["CallFuture", "ClusterExecutor", "RemoteError", "RemoteTraceback", "WorkerLost"]

MAX_PENDING = 10_000
"""Limit on unfinished calls, at which `submit` blocks."""
LEAST_DEFAULT_MEM_MB = 256
"""The least memory that a call gets when the user gives no `mem`."""
LEAST_LANE_LIMIT_MS = 60_000
"""The shortest time limit with which calls use the lane. A call on the lane shares its task's time with the calls of
the two seconds before, which would distort a shorter limit.
"""
WORKER_MODULE = "mesos_actor.call_worker"
"""The module that an agent runs as a worker of calls."""
WORKER_MEM_MB = 64
"""A worker's memory overhead: a Python interpreter with our transport and cloudpickle."""


class ClusterExecutor(Executor):
    """Runs Python functions on the cluster's agents, as `ProcessPoolExecutor` does on one host.

    Each call runs in a process of its own, which later calls reuse. See docs/python/calls.md.

    Example:
        with ClusterExecutor(cpus=2, mem="1GiB", time_limit="2h") as executor:
            powers = list(executor.map(pow, range(5), range(5)))

    Args:
        max_workers: The most calls that run at the same time. None: as many as the cluster has capacity for.
        initializer: Called once in each process, before its first call.
        initargs: The arguments of `initializer`.
        max_tasks_per_child: The number of calls after which a process is replaced. None: it is not.
        run_top: Whether each process first runs the script's statements above `if __name__ == "__main__":`.
        slots: How many processes share a worker, which saves memory.
        name: The name that `mesos-actor jobs` shows.
        max_pending: The number of unfinished calls at which `submit` blocks.
        show_output: Whether what the calls print appears in this program.
        lane: Whether calls go directly to the workers. Otherwise every call is a task, which is slower.
        lane_ports: The ports on which workers may listen for calls. None: any free port.
        python: An interpreter, on the agents or in the image, that has mesos-actor, with the minor version of this one.
        masters: `host:port[,host:port…]` or a list. By default MESOS_ACTOR_MASTERS, or else those of the current
            context.
        key_dir: The directory of your keys. By default MESOS_ACTOR_KEY_DIR, or else that of the current context.
        insecure: Switches encryption and authentication off. The cluster must do the same.
        log: Where warnings and errors go. By default to the logger `mesos_actor` of Python's `logging`.
        options: The keys of a batch file and of its `[[task]]`. Resources and `time_limit` are those of each call, but
            a worker holds its `gpus`. `retries` counts lost processes, and not exceptions. `packages` also takes
            `["same"]`. Calls survive for `failover_timeout` (11 minutes) without contact with the cluster.

    Raises:
        InvalidInput: An option is invalid, or the cluster refuses it.
        Unavailable: No master has answered. Only a folder, an image, a parent's number, `time_limit` and `notify` wait
            for one.
        ConfigError: The masters' addresses or another setting cannot be used.
        SecurityError: The keys cannot be used.
        ValueError: As for ProcessPoolExecutor, for example if `max_workers` is 0.
        TypeError: As for ProcessPoolExecutor, for example if `initializer` is not callable.
    """

    #: Whether the workers get the settings of this process and of its own modules. joblib's own workers do not.
    _has_settings = True

    def __init__(
        self,
        max_workers: int | None = None,
        *,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
        max_tasks_per_child: int | None = None,
        run_top: bool = True,
        slots: int = 1,
        name: str = "ClusterExecutor",
        max_pending: int = MAX_PENDING,
        show_output: bool = True,
        lane: bool = True,
        lane_ports: range | None = None,
        python: str | Path | None = None,
        masters: Masters = None,
        key_dir: str | Path | None = None,
        insecure: bool = False,
        log: Log | None = None,
        **options: Unpack[JobOptions],
    ) -> None:
        #: Maximum concurrent calls. Named as in ProcessPoolExecutor, because some libraries read it.
        self._max_workers = max_pending if max_workers is None else max_workers
        bounds = (("slots", slots, 1), ("max_pending", max_pending, 1))
        for field, value, least in bounds:
            if value < least:
                raise _WrongValue(f"{field}: {value} is too small; give at least {least}")
        if self._max_workers <= 0:
            raise _WrongValue("max_workers must be greater than 0")
        if max_tasks_per_child is not None:
            if not isinstance(max_tasks_per_child, int):
                raise TypeError("max_tasks_per_child must be an integer")
            if max_tasks_per_child < 1:
                raise _WrongValue("max_tasks_per_child must be >= 1")
            lane = False  # a worker counts tasks, and a lane task is one task with many calls
        if options.get("gpus") and slots > 1:
            raise InvalidInput("slots: the calls of a worker would share its GPUs; leave it at 1")
        has_top = run_top and running_top() is not None
        first_call = pickled_initializer(initializer, initargs, has_top=has_top)
        ports = _checked_ports(lane, lane_ports)
        addresses, keys = credentials(masters, key_dir, insecure, log)  # raise errors here, not in a thread

        cluster = Connection(masters, key_dir, insecure, TIMEOUT_S)
        log = log or ProgramLog(cluster.options())
        given = as_parsed(options)
        packages = given.pop("packages", None)  # a worker builds its environment itself
        job = ProgramJob(cluster, CALLS, {"mem": LEAST_DEFAULT_MEM_MB} | given, log)
        (task,) = job.spec.task
        if task.workdir and (Path(given["workdir"], BEGUN).exists() or Path(given["workdir"], RESULTS).is_file()):
            raise InvalidInput(f"workdir: a worker needs the file names {BEGUN!r} and {RESULTS!r}; rename your file")
        surroundings = surroundings_of(with_interpreter_variables(task))
        wanted = describe_environment(packages, python, surroundings.image, given.get("workdir", ""))
        command = wanted.command(WORKER_MODULE, surroundings)
        has_own_python = python is not None
        program = pickled_program(
            describe_process(
                task, wanted, has_own_python=has_own_python, runs_top=has_top, has_settings=self._has_settings
            )
        )
        if first_call and first_call.needs_credential:
            command = msgspec.structs.replace(command, credential=True)

        limit_ms = duration_ms(task.time_limit, "time_limit")
        if 0 < limit_ms < LEAST_LANE_LIMIT_MS:
            lane = False
        dialer = LaneDialer(MAX_FRAME_BYTES, routes=Routes(addresses, relay_pass(keys))) if lane else None
        settings = WorkerSettings(
            (sys.version_info[0], sys.version_info[1]),
            slots,
            masters=",".join(map(name_of, addresses)),
            key_dir=str(keys.directory.absolute()) if keys and keys.directory else "",
            show_output=show_output,
            program=program.manifest,
            initializer=first_call.manifest if first_call else None,
            max_tasks_per_child=max_tasks_per_child,
            lane_key=dialer.key if dialer else "",
            lane_ports=(ports.start, ports.stop, ports.step),
            relay_pass=relay_pass(keys),
            pads_results=not task.disk,  # a mapped result keeps its space, which the next call might need
        )
        worker = ExecutorInfo(
            ExecutorId("calls"),
            command,
            Resources.of(mem=WORKER_MEM_MB, gpus=task.gpus),  # a container gets its devices only at its launch
            data=msgspec.msgpack.encode(settings),
        )
        self._functions = FunctionCache(has_top=has_top)
        self._may_recompute = task.retries > 0
        self._calls = calls = Calls(max_pending, log)
        share = msgspec.structs.replace(task, gpus=0).resources("task")
        framework = CallableFramework(
            worker, share, slots, task.retries, calls, self._max_workers, settings.masters, dialer, calls.channel
        )
        framework.waits.constraints = task.parsed_constraints("task")
        framework.waits.limit_ms = limit_ms
        framework.grace_ms = duration_ms(task.kill_grace, "kill_grace")
        framework.first_parcels = (program, first_call) if first_call else (program,)
        framework.waits.is_nested = environment.CONTAINER_ID in os.environ
        framework.extra_post_capacity = 2 * max_pending  # each call may be submitted and cancelled
        job.configure(framework, name)
        if "mem" not in given:
            framework.use_default_memory(LEAST_DEFAULT_MEM_MB)
        connection = Connection(settings.masters, key_dir, insecure)
        framework.modules = StoredModules(partial(send_in_thread, connection, framework))
        watchdog = Watchdog(connection, log)
        schedule = partial(_schedule, dialer, watchdog, masters=addresses, key_dir=key_dir, insecure=insecure, log=log)
        calls.start(framework, schedule, name)
        # Close when the executor is garbage collected. Interpreter exit is handled separately, and earlier.
        weakref.finalize(self, calls.close).atexit = False

    def submit[**P, R](self, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> CallFuture[R]:
        """Schedule `fn(*args, **kwargs)` on the cluster. Blocks while `max_pending` calls are unfinished.

        Example:
            executor.submit(pow, 2, 10).result()

        Args:
            fn: A function that cloudpickle can pickle.
            args: Its positional arguments. The call waits for any future among or inside them, and gets its result in
                the future's place. If such a future fails, the call fails with the same error.
            kwargs: Its keyword arguments.

        Returns:
            The call's future. It also carries a pickling error, InvalidInput for a call that is too large,
                OSError for large values that do not fit on the host, and WorkerLost.

        Raises:
            RuntimeError: The executor was shut down.
            BrokenExecutor: The scheduler or an initializer has failed.
        """
        return self._submit(partial(self._functions.call, fn), args, kwargs)

    def keep(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> CallFuture[Any]:
        """Like `submit`, but the result stays on the cluster, for later calls of this executor.

        The value is freed when its last handle and its future are dropped, or with the executor. If the value is lost
        with its host, it is computed again, up to `retries` times; otherwise the calls that need it raise WorkerLost.

        Example:
            table = executor.keep(load, "day-1.parquet")
            total = executor.submit(count_users, table).result()

        Args:
            fn: A function that cloudpickle can pickle. With `retries`, it must return the same value each time.
            args: Its positional arguments, which may hold handles and futures.
            kwargs: Its keyword arguments.

        Returns:
            A future of the value's handle. If `fn` is a generator, a future of a list with a handle for each item.
                The errors are those of `submit`, and OSError if the value does not fit on the host's disk.

        Raises:
            RuntimeError: The executor was shut down.
            BrokenExecutor: The scheduler or an initializer has failed.
        """

        def pickle_call(args: tuple[Any, ...], kwargs: dict[str, Any]) -> CallContent:
            keeping = Keeping(os.urandom(SEED_BYTES), is_checked=self._may_recompute)
            return self._functions.call(fn, args, kwargs).with_keeping(keeping)

        return self._submit(pickle_call, args, kwargs)

    def put(self, value: Any) -> Any:
        """Take a snapshot of `value`, and return a handle to pass to calls and actors in the value's place.

        The value goes to each host once, when a call there first needs it. Each call receives a value of its own, but
        the memory of arrays is shared until a call changes it. The value is released with its last handle.

        Example:
            shared = executor.put(model)
            futures = [executor.submit(predict, shared, row) for row in rows]

        Args:
            value: Anything that cloudpickle can pickle.

        Raises:
            InvalidInput: The value exceeds 1 GiB.
        """
        return put(value)

    def _submit(self, function: PickleCall, args: tuple[Any, ...], kwargs: dict[str, Any]) -> CallFuture[Any]:
        try:
            content = function(args, kwargs)
        except Exception as error:  # noqa: BLE001 - ProcessPoolExecutor, too, has it in the future
            return self._calls.failed(error)
        return self._calls.submit(content)

    def map[R](
        self,
        fn: Callable[..., R],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[R]:
        """Call `fn` for each item, and yield the results in order, like `Executor.map`.

        Example:
            total = sum(executor.map(len, texts, chunksize=100))

        Args:
            fn: A function that takes one item of each iterable.
            iterables: The items.
            timeout: Seconds from now within which all results must arrive. None: no limit.
            chunksize: The items that one call handles.
            buffersize: The most calls that are submitted ahead of the result being read, so that `iterables` may be
                infinite. None: all are submitted at once.

        Raises:
            TimeoutError: A result that is read has not arrived within `timeout`.
            RuntimeError: The executor was shut down.
        """
        if chunksize < 1:
            raise ValueError("chunksize must be >= 1.")
        if buffersize is not None and not isinstance(buffersize, int):
            raise TypeError("buffersize must be an integer or None")
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be None or > 0")
        end_s = None if timeout is None else time.monotonic() + timeout
        items: Iterator[tuple[Any, ...]] = zip(*iterables, strict=False)
        if chunksize == 1:
            return self._submit_ahead(fn, items, end_s, buffersize)
        chunks = ((chunk,) for chunk in iter(lambda: list(itertools.islice(items, chunksize)), []))
        return _unchunked(self._submit_ahead(partial(apply_to_chunk, fn), chunks, end_s, buffersize))

    def _submit_ahead(
        self, fn: Callable[..., Any], items: Iterator[tuple[Any, ...]], end_s: float | None, buffersize: int | None
    ) -> Iterator[Any]:
        function = self._functions.for_map(fn)
        futures = deque(self._submit(function, args, {}) for args in itertools.islice(items, buffersize))
        return _results(weakref.ref(self), function, items, futures, end_s)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Reject new calls, and stop the scheduler and its workers once all calls have finished. `wait` blocks until
        then. `cancel_futures` cancels queued calls."""
        self._calls.close(cancel_futures)
        if wait and not self._calls.in_own_thread():
            self._calls.thread.join()

    def terminate_workers(self) -> None:
        """Cancel queued calls, send SIGTERM to running calls, and reject new ones. Does not block. A call that survives
        SIGTERM is killed after a few seconds."""
        self._calls.close(cancel=True, grace_s=TERMINATION_GRACE_S)

    def kill_workers(self) -> None:
        """As `terminate_workers`, with SIGKILL."""
        self._calls.close(cancel=True, grace_s=0)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Wait for all calls. Ctrl-C terminates them, as with ProcessPoolExecutor."""
        if kind is not None and issubclass(kind, KeyboardInterrupt):
            self.terminate_workers()
        self.shutdown(wait=True)


class _WrongValue(InvalidInput, ValueError):
    """An argument for which the standard library's executors raise ValueError."""


def _checked_ports(lane: bool, ports: range | None) -> range:
    if ports is None:
        return range(1)
    if not lane:
        raise InvalidInput(f"lane_ports: {ports!r} has no effect with lane=False; remove one of the two")
    if not isinstance(ports, range) or not ports or not 0 < ports[0] <= ports[-1] < 1 << 16:
        raise InvalidInput(f"lane_ports: {ports!r} is not a range of ports; give one such as range(7000, 7100)")
    return ports


def _schedule(dialer: LaneDialer | None, watchdog: Watchdog, framework: CallableFramework, **options: Any) -> None:
    framework.tell_id = watchdog.guard_framework
    try:
        run(framework, **options)
        if framework.left_for_s is not None:
            text = f"no master answers, so this program's work may run on; {leaving_text(framework.left_for_s)}"
            framework.submitter.tell(text)
            raise Unavailable(text)
    finally:
        watchdog.close(is_work_left=framework.left_for_s is not None)
        if dialer is not None:
            dialer.close()


def _unchunked[R](chunks: Iterator[list[R]]) -> Iterator[R]:
    """Yield the results of all chunks, and keep none that was yielded."""
    for chunk in chunks:
        chunk.reverse()
        while chunk:
            yield chunk.pop()


def _results(
    executor: weakref.ref[ClusterExecutor],
    function: PickleCall,
    items: Iterator[tuple[Any, ...]],
    futures: deque[CallFuture[Any]],
    end_s: float | None,
) -> Iterator[Any]:
    """Yield results in order, submitting one more call for each. Closing the iterator cancels the rest."""
    try:
        while futures:
            submitter = executor()
            if submitter is not None and (args := next(items, None)) is not None:
                futures.append(submitter._submit(function, args, {}))
            del submitter
            future = futures.popleft()
            try:
                result = [future.result(None if end_s is None else end_s - time.monotonic())]
            finally:
                future.cancel()
                del future
            yield result.pop()  # a variable would keep it alive
    finally:
        for future in futures:
            future.cancel()
