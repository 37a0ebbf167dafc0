"""Commands for work that has begun: wait, kill, teardown."""

from __future__ import annotations

import time
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from ...protocol.ids import FrameworkId, TaskId
from ...protocol.messages.clients import KillByOperator
from ...protocol.messages.scheduler import Teardown
from ...runtime.connection import Connection, new_id
from ...runtime.progress import activity
from ...runtime.standard_streams import say
from .events import framework_id_of
from .exit_status import Exit
from .options import CLUSTER, seconds, seconds_option
from .output import fail, note
from .submission.jobs import OUTPUT_LABEL, instruct
from .views.tables import REPORT_AWAY_S, away_s, away_text, progress_of

FETCH_S = 10.0
"""How often `wait` fetches the output files of a batch that still runs."""


def wait(
    ids: Annotated[list[str], typer.Argument(metavar="ID…", help="What submit printed; from any host.")],
    for_s: Annotated[
        float, typer.Option("--for", metavar="DURATION", help="At most so long; 0: for ever.", parser=seconds(0))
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
    grace: Annotated[float | None, seconds_option("From TERM to KILL; by default the task's own.", 0)] = None,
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
    framework = framework_id_of(cluster, framework)
    message = Teardown(framework_id=FrameworkId(framework), operation_id=new_id(), outcome="cancelled")
    cluster.order(message)
    print(f"{framework} is torn down")
