"""Commands that run and manage work: run, submit, wait, kill, teardown, logs."""

from __future__ import annotations

import sys
import time
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from ...protocol.errors import InvalidInput
from ...protocol.ids import FrameworkId, TaskId
from ...runtime.connection import Connection, new_id
from ...runtime.progress import activity
from ...runtime.standard_streams import say
from .events import framework_id_of
from .exec_command import Raw
from .exit_status import Exit
from .options import CLUSTER, SLOWEST_CLUSTER, seconds, whole
from .output import fail, note
from .submission.one_command import (
    AFTER_DASHES,
    FROM_INPUT,
    ITEMS,
    DashAwareCommand,
    Given,
    changed_fields,
    command_lines,
    is_spec,
    refuse_task_options,
    with_task_options,
    without_spec_location,
)
from .views.tables import REPORT_AWAY_S, away_s, away_text, progress_of

FETCH_S = 10.0
"""How often `wait` fetches the output files of a batch that still runs."""


def register(app: typer.Typer) -> None:
    """Add this module's commands."""
    app.command(context_settings={"ignore_unknown_options": False, "allow_interspersed_args": False})(run)
    app.command(cls=DashAwareCommand)(submit)
    for command in (wait, kill, teardown, logs):
        app.command()(command)


@with_task_options
def run(
    command: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="CMD…",
            help="What to run, after --, with its arguments. An --image may know it itself. In place of it - reads "
            "commands from standard input, one a line.",
        ),
    ] = None,
    *,
    given: Given,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Run a command on the cluster, with its input and output here, and end with its exit status.

    Ctrl-C ends the task, twice leaves at once. With several instances the status is that of the first that failed;
    a line names it. Past its --time-limit it is 124.

    \b
    Examples:
      mesos-actor run -- python3 -c 'print(6 * 7)'
      echo x | mesos-actor run -- cat
      mesos-actor run --cpus 0.5 --instances 10 --shell -- 'echo I am $MESOS_ACTOR_INDEX'
      mesos-actor run --uri part.sh --instances 100 --max-running 10 --max-failures 5 -- ./part.sh
      mesos-actor run --cwd "$PWD" --each -- gzip ::: "${files[@]}"
      mesos-actor run --image python:3.12 --volume /srv/data:/data:ro --network none -- python3 /data/count.py
      mesos-actor run --image nginx --network bridge --ports 1 --publish PORT0:80
    """
    from ...features.jobs.specs.jobs import batch_spec
    from .submission.attended import run_attended
    from .submission.local_files import with_local_files

    batch = given(command or [])
    try:
        spec = batch_spec(with_local_files({**batch, "failover_timeout": 0}))
    except InvalidInput as error:
        raise without_spec_location(error, batch, "run") from None
    raise SystemExit(run_attended(spec, cluster))


@with_task_options
def submit(
    ctx: typer.Context,
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="FILE | -- CMD…",
            help="The batch, as TOML or JSON; - reads that from standard input, or commands, one a line. Or a command "
            "after --, as for run.",
        ),
    ] = None,
    *,
    after: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ID[:failed|:ended]",
            help="Begin when this other batch has finished, has failed, or has ended in any way; may be repeated.",
        ),
    ] = None,
    again: Annotated[
        str,
        typer.Option(
            metavar="ID",
            help="Submit a batch anew that has ended, and run only what has not finished. With --mem 4GiB it has more "
            "memory, with --uri part.sh a mended file.",
        ),
    ] = "",
    given: Given,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Start a batch and return; prints its id. The cluster runs the batch's scheduler.

    Tasks write the files of --stdout and --stderr where their host shares the directory; `wait` fetches the others.

    \b
    Examples:
      mesos-actor submit --uri part.sh --instances 100 --max-running 10 -- ./part.sh
      mesos-actor submit --cwd "$PWD" --each --max-failures 5 -- gzip ::: "${files[@]}"
      mesos-actor submit - < commands.txt        one a line
      mesos-actor submit --after ID --uri report.sh -- ./report.sh
      mesos-actor submit --again ID
      mesos-actor submit jobs.toml        with jobs.toml:
        name = "count"
        [[task]]
        name = "map"
        command = ["python3", "map.py"]
        instances = 20
        retries = 2
        [[task]]
        name = "reduce"
        command = ["python3", "reduce.py"]
        after = ["map"]
    """
    from ...features.jobs.hosting.submission import Submission
    from ...features.jobs.specs.jobs import batch_spec
    from .submission import spec_files
    from .submission.again import AGAIN_LABEL, rest_of
    from .submission.local_files import with_local_files
    from .submission.output_files import submit_batch

    by_options = ctx.meta[AFTER_DASHES] or given.keywords["each"] or bool(given.keywords["image"])
    if bool(again) + (by_options or len(words or []) == 1) != 1:
        raise typer.BadParameter("give one FILE, or a command after --, or --again ID")
    raw = b""
    if words == [FROM_INPUT] and not by_options:
        raw = spec_files.read_file(Path(FROM_INPUT))
        if not is_spec(raw):
            words, given, by_options = [ITEMS, *command_lines(raw)], partial(given, each=True), True
    predecessor = ""
    if again:
        data, predecessor = rest_of(cluster, again, with_local_files(changed_fields(ctx, given)))
    elif by_options:
        data = with_local_files(given(words or []))
    else:
        refuse_task_options(ctx, given)
        file = Path((words or [""])[0])
        data = spec_files.parse_spec(file, raw or spec_files.read_file(file))
    if after and isinstance(data, dict):
        data = {**data, "after": after if again else [*data.get("after", []), *after]}
    try:
        spec = batch_spec(data)
        spec.check_names()
    except InvalidInput as error:
        raise (without_spec_location(error, data, "submit") if by_options else error) from None
    for other, _ in spec.others():
        if not cluster.query("frameworks", {"framework_id": other}):
            raise InvalidInput(f"after: the cluster knows no batch {other!r}; write what submit has printed")
    submission = Submission("batch", data, {AGAIN_LABEL: predecessor} if again else {})
    # The cluster creates only one job for an operation id, so a batch gets only one successor.
    print(submit_batch(cluster, spec, submission, again and f"again-{predecessor}"))


def wait(
    ids: Annotated[list[str], typer.Argument(metavar="ID…", help="What submit printed; from any host.")],
    for_s: Annotated[
        float, typer.Option("--for", metavar="SECONDS", help="At most so long; 0: for ever.", parser=seconds(0))
    ] = 0.0,
    output_dir: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="Fetch output files into this directory, as on a host that did not submit."),
    ] = None,
    cluster: Connection = CLUSTER,
) -> None:
    """Wait until these batches have ended; the exit status is 0 when all of them finished well, 1 when one has not, 75
    when --for is over before.

    It fetches the files of --stdout and --stderr that tasks could not write themselves, and exits with 74 if some are
    lost. If the scheduler of a batch is not running, a line says why and what to do; the waiting goes on.
    """
    from .submission.jobs import OUTPUT_LABEL

    deadline = time.monotonic() + for_s if for_s else None
    waiting, failed = list(ids), False
    is_whole, fetched_s = True, dict.fromkeys(ids, time.monotonic())
    missed: set[str] = set()
    pause_s = 0.05
    with activity("waiting") as shown:
        while waiting:
            for framework_id in list(waiting):
                rows = cluster.query("frameworks", {"framework_id": framework_id})
                if not rows:
                    fail(f"there is no framework {framework_id!r}, or it ended too long ago to be remembered")
                if framework_id == waiting[0]:
                    more = f" (and {len(waiting) - 1} more)" if len(waiting) > 1 else ""
                    progress = progress_of(rows[0])
                    shown.text = f"{rows[0]['name']}{more}: {progress or 'waiting'}"
                    shown.fraction = getattr(progress, "fraction", None)
                has_ended = rows[0]["state"] == "removed"
                if OUTPUT_LABEL in rows[0]["labels"] and (
                    has_ended or time.monotonic() - fetched_s[framework_id] > FETCH_S
                ):
                    from .submission.output_files import fetch

                    is_whole &= cluster.call(partial(fetch, batch=rows[0], output_dir=output_dir))
                    fetched_s[framework_id] = time.monotonic()
                if has_ended:
                    waiting.remove(framework_id)
                    outcome = rows[0].get("outcome") or "ended without saying how"
                    failed = failed or outcome != "finished"
                    say(f"{framework_id} {outcome}")
                elif away_s(rows[0]) < REPORT_AWAY_S:
                    missed.discard(framework_id)
                elif framework_id not in missed:
                    missed.add(framework_id)
                    note(f"mesos-actor: {away_text(rows[0])}")
            if waiting and deadline is not None and time.monotonic() > deadline:
                fail(f"still running after {for_s:g} s: {', '.join(waiting)}", Exit.NOT_YET)
            if waiting:
                time.sleep(pause_s)
                pause_s = min(1.0, pause_s * 1.5)
    raise SystemExit(Exit.FAILED if failed else Exit.DONE if is_whole else Exit.OUTPUT_LOST)


def kill(
    task: Annotated[str, typer.Argument(help="The task's id.")],
    framework: Annotated[str, typer.Option(help="Its framework, when two have a task of this id.")] = "",
    for_good: Annotated[
        bool,
        typer.Option(
            "--for-good",
            help="Its batch does not run it again, and takes it for done. Of one that waits: give its --framework.",
        ),
    ] = False,
    grace: Annotated[
        float | None,
        typer.Option(metavar="SECONDS", help="From TERM to KILL; by default the task's own.", parser=seconds(0)),
    ] = None,
    cluster: Connection = CLUSTER,
) -> None:
    """End one task, whatever its framework wants. The framework is told and may start another.

    A batch runs it again. With --for-good it does not: the instance counts as done and fails nothing; what waits for it
    by index is not run either.
    """
    if for_good:
        if grace is not None:
            raise typer.BadParameter("--for-good ends a task with its own kill_grace; leave --grace out")
        _cancel(task, framework, cluster)
        return
    from ...protocol.messages.clients import KillByOperator

    message = KillByOperator(
        operation_id=new_id(),
        task_id=TaskId(task),
        framework_id=FrameworkId(framework),
        grace_ms=-1 if grace is None else round(grace * 1000),
    )
    cluster.order(message)
    print(f"killing {task}")


def _cancel(task: str, framework: str, cluster: Connection) -> None:
    """Ask the task's batch to cancel the instance permanently."""
    from .submission.jobs import instruct

    if not framework:
        rows = cluster.query("tasks", {"task_id": task})
        frameworks = sorted({row["framework_id"] for row in rows})
        if len(frameworks) != 1:
            found = f"frameworks {', '.join(frameworks)} have" if frameworks else "no framework has started"
            fail(f"{found} a task {task!r}; name the one that is meant with --framework")
        (framework,) = frameworks
    shown = instruct(cluster, framework, {"do": "cancel", "task": task})
    told = {"cancelling": "is ended for good", "cancelled": "is not run any more"}
    print(f"{shown['instance']} {told.get(shown['state'], 'has ended already')}")


def teardown(
    framework: Annotated[str, typer.Argument(help="The framework's id, or its name if no other has it.")],
    cluster: Connection = CLUSTER,
) -> None:
    """End a framework: its tasks are killed and it may not come back."""
    from ...protocol.messages.scheduler import Teardown

    framework = framework_id_of(cluster, framework)
    message = Teardown(framework_id=FrameworkId(framework), operation_id=new_id(), outcome="failed: torn down")
    cluster.order(message)
    print(f"{framework} is torn down")


def logs(
    task: Annotated[str, typer.Argument(help="The task's id. For its newest task: a job's name, or a copy (web.0).")],
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Go on until the task has ended.")] = False,
    stderr: Annotated[bool, typer.Option("--stderr", help="Standard error instead of standard output.")] = False,
    file: Annotated[str, typer.Option(help="Another file in the sandbox, as a relative path.")] = "",
    tail: Annotated[
        int, typer.Option(metavar="BYTES", help="Begin so many bytes before the end.", parser=whole(0))
    ] = 0,
    raw: Raw = False,
    framework: Annotated[str, typer.Option(help="The task's framework, when two have a task of this id.")] = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Print what a task wrote, straight from its agent; also after it ended, as long as the master remembers it."""
    from ...runtime.agent_client import SandboxClient, check_path
    from .file_transfer import in_sandbox, print_file

    path = file or ("stderr" if stderr else "stdout")
    check_path(path, "--file")

    async def show(box: SandboxClient) -> None:
        if not await print_file(box, path, -tail, follow, raw) and not file and sys.stderr.isatty():
            other = "error; for standard output, leave out" if stderr else "output; for standard error, add"
            note(f"mesos-actor: {box.task_id} has written nothing to standard {other} --stderr")

    in_sandbox(cluster, task, framework, show, or_newest=True)
