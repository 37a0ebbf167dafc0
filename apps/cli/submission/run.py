"""`mesos-actor run`: runs a batch in the foreground, shows its output and exits with its status."""

import contextlib
import itertools
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from types import FrameType
from typing import Annotated

from msgspec.structs import replace
from typer import Argument, Option

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.options import SLOWEST_CLUSTER, FailoverTimeout
from mesos_actor.apps.cli.submission.foreground import Foreground, Interactive, tell
from mesos_actor.apps.cli.submission.task_options import (
    GivenOptions,
    passed_names,
    shell_of,
    with_task_options,
    without_spec_location,
)
from mesos_actor.apps.cli.submission.task_streams import (
    TaskInput,
)
from mesos_actor.apps.cli.submission.unread_input import has_unread_input
from mesos_actor.features.commands.instances import INTERRUPT
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.admitting.admission import admit
from mesos_actor.features.job_client.shell.sending.local_files import checked_batch, with_local_files
from mesos_actor.features.jobs.shell.watchdog import Watchdog
from mesos_actor.features.jobs.specs.front_ends import RUN
from mesos_actor.features.jobs.specs.jobs import BatchSpec, batch_spec
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.protocol.errors import InvalidInput, LocalError, Unavailable
from mesos_actor.protocol.passed_variables import left_at_home_note
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.session import run
lazy from mesos_actor.features.job_client.shell.finding.names import job_id
lazy from mesos_actor.features.job_client.shell.outputs.fetching import fetch_declared

LITTLE_MEM_MIB = 32
"""The memory with which `run` tests whether memory is what keeps a task from starting."""


def run_in_foreground(
    spec: BatchSpec,
    cluster: Connection,
    failover_timeout_s: float,
    is_typed: bool,
    labels: dict[str, str],
    default_mem_mib: int,
) -> int:
    """Run the batch, return the exit status: the task's own, or that of the first of several that failed.
    `default_mem_mib` is the memory that a task has got for its cpus, or 0."""
    batch = Interactive(spec, cluster) if is_typed else Foreground(spec, cluster.timeout_s)
    batch.labels = {**batch.labels, **labels}
    batch.failover_timeout_s = failover_timeout_s
    batch.default_mem_mib = default_mem_mib
    batch.output.may_stall = not is_typed
    own_input = TaskInput()

    # Warnings about links and late replies are for operators; this user gets notes instead.
    log = Log(level="error")
    watchdog = Watchdog(cluster, log)
    batch.tell_id = watchdog.guard_framework

    without_secrets = replace(batch.task_spec, secrets=(), secret_env={})  # a launch names a missing one
    obstacle = advice.obstacle(cluster, spec.role, [without_secrets])
    if obstacle:
        batch.wait_because(obstacle)
        if not advice.obstacle(cluster, spec.role, [replace(without_secrets, mem=LITTLE_MEM_MIB)]):
            batch.suggest_less_memory()
    if not is_typed:
        _connect_input(batch, own_input)

    started_s = time.monotonic()
    with _posting_interrupts(batch):
        try:
            run(batch, cluster.masters, key_dir=cluster.key_dir, insecure=cluster.insecure, log=log)
        finally:
            watchdog.close(is_work_left=batch.left_for_s is not None)
            batch.progress_line.close()
            batch.output.finish(may_wait=not batch.interrupted)

    _check_answered(batch)
    _fetch_declared_files(batch, cluster)
    if batch.first_failure and (text := advice.unsent_file(batch.task_spec, by_options=True)):
        tell(text)
    if batch.first_failure and (text := left_at_home_note(labels)):
        tell(text)
    if not batch.follows and not batch.has_expired:
        tell(f"{batch.count} tasks in {time.monotonic() - started_s:.2f} s, {batch.outcome}")

    if batch.output.unread:
        return Exit.SIGNAL + signal.SIGPIPE
    return batch.exit_status()


def _connect_input(batch: Foreground, own_input: TaskInput) -> None:
    if batch.count > 1:
        if has_unread_input():
            tell("the standard input is not read: with several instances each instance gets an empty input")
    elif own_input.here and batch.task_spec.terminal:
        tell("the standard input is not read: give -i, or type with `mesos-actor attach -i TASK`")
    elif own_input.here:
        batch.feed(own_input.read, own_input.repeatable, own_input.typed)
        own_input.begin(batch.post)


@contextlib.contextmanager
def _posting_interrupts(batch: Foreground) -> Iterator[None]:
    # A SIGTERM for all processes arrives twice at a worker of the resident: directly, and through its front. So unlike
    # a second Ctrl-C, a second one is no wish to leave at once. Handlers can nest, and `next` counts in one step.
    sigterms = itertools.count()

    def interrupt(number: int, _frame: FrameType | None) -> None:
        if number == signal.SIGTERM and next(sigterms):
            return

        try:
            batch.post(INTERRUPT)
        except LocalError:  # the run is over
            raise KeyboardInterrupt from None

    previous = {number: signal.signal(number, interrupt) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def _check_answered(batch: Foreground) -> None:
    if not batch.unanswered:
        return
    if batch.refusal:
        raise Unavailable(f"not taken within {batch.timeout_s:g} s: {batch.refusal}")
    raise Unavailable(f"no master answered within {batch.timeout_s:g} s; see: mesos-actor status")


def _fetch_declared_files(batch: Foreground, cluster: Connection) -> None:
    if not batch.declared or batch.left:
        return
    if batch.interrupted:  # the hint on how to run the rest leaves these instances out
        tell("fetching the files of the finished instances; Ctrl-C leaves at once")
    cluster = cluster._replace(failover_timeout_s=batch.failover_timeout_s)
    patterns = [str(Path(pattern).absolute()) for _, pattern in batch.task_spec.output_patterns()]
    if not cluster.call(lambda client: fetch_declared(client, batch.declared, patterns)):
        batch.output_lost = True


@with_task_options
def run_command(
    command: Annotated[
        list[str] | None,
        Argument(
            metavar="CMD…",
            help="The command and its arguments, after --. Optional if the --image has a command. Give - to read "
            "commands from standard input, one per line.",
        ),
    ] = None,
    *,
    given: GivenOptions,
    interactive: Annotated[
        bool,
        Option("--interactive", "-i", help="With -t: type into the task's terminal. Other input is always passed."),
    ] = False,
    failover_timeout_s: FailoverTimeout = FAILOVER_TIMEOUT_S,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Run a command on the cluster, with its input and output here, and end with its exit status.

    Ctrl-C ends the task, and a second Ctrl-C exits without waiting. With several instances the status is that of the
    first instance that failed. A task that exceeds its --time-limit gives the status 124.

    \b
    Examples:
      mesos-actor run -- python3 -c 'print(6 * 7)'
      mesos-actor run -it --cpus 4 --mem 8GiB -- bash
      echo x | mesos-actor run -- cat
      mesos-actor run --cpus 0.5 --instances 10 --shell -- 'echo I am $MESOS_ACTOR_INDEX'
      mesos-actor run --uri part.sh --instances 100 --max-running 10 -- ./part.sh
      mesos-actor run --cwd "$PWD" --each -- gzip ::: "${files[@]}"
      mesos-actor run --image python:3.12 --volume /srv/data:/data:ro --network none -- python3 /data/count.py
      mesos-actor run --image nginx --network bridge --ports 1 --publish PORT0:80
    """
    written = given(command or [])
    if "parent" in written:
        written["parent"] = job_id(cluster, written["parent"])

    is_typed = interactive and given.keywords["terminal"]
    if is_typed:
        (group,) = written["task"]
        group["env"] = {"TERM": os.environ.get("TERM", "xterm"), **group.get("env", {})}

    RUN.check_keys([*written, *written["task"][0]])
    try:
        batch = with_local_files(written)
        spec = checked_batch(batch, written)
    except InvalidInput as error:
        raise without_spec_location(error, written, "run") from None

    data, labels = admit(cluster, RUN, batch, spec, passed=passed_names(given), shell=shell_of(given, written))
    has_own_mem = "mem" in batch["task"][0]
    default_mem_mib = 0 if has_own_mem else data["task"][0].get("mem", 0)
    spec = batch_spec(data)
    raise SystemExit(run_in_foreground(spec, cluster, failover_timeout_s, is_typed, labels, default_mem_mib))
