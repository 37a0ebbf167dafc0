"""`mesos-actor submit`, which makes a batch of a file, of its options, or of what an earlier batch has left."""

from functools import partial
from pathlib import Path
from typing import Annotated

from typer import Argument, BadParameter, Context, Option

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.options import HAS_DASHES, SLOWEST_CLUSTER, AsJson, FileVars, is_typed, parse_variables
from mesos_actor.apps.cli.output import print_applied, print_object
from mesos_actor.apps.cli.submission.task_options import (
    FROM_INPUT,
    ITEMS,
    GivenOptions,
    changed_fields,
    command_lines,
    is_spec,
    passed_names,
    refuse_task_options,
    shell_of,
    with_task_options,
    without_spec_location,
)
from mesos_actor.apps.cli.submission.unread_input import refuse_unread_input
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.sending.local_files import checked_batch, with_local_files
from mesos_actor.features.job_client.shell.submitting.batches import (
    Conditions,
    Draft,
    draft_of_source,
    start_batch,
    with_conditions,
)
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.features.job_client.shell.finding.names import find_job
lazy from mesos_actor.features.job_client.shell.submitting.file_variables import FileVariables
lazy from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
lazy from mesos_actor.features.job_client.shell.submitting.reruns import draft_of_rerun
lazy from mesos_actor.runtime.user_text import name_of, read_argument


def _draft_of_options(given: GivenOptions, words: list[str]) -> Draft:
    written = given(words)
    return Draft(with_local_files(written), written, by_options=True, shell=shell_of(given, written))


def _draft_of_rerun(cluster: Connection, line: Context, given: GivenOptions, word: str, whole: Draft | None) -> Draft:
    changes = whole or changed_fields(line, given)
    indexes = given.keywords["indexes"] if is_typed(line, "indexes") else None
    job = cluster.ask(partial(find_job, word=word))
    return draft_of_rerun(cluster, job, indexes, changes, passed_names(given))


def _draft_of_file(
    cluster: Connection, line: Context, given: GivenOptions, name: str, var: list[str] | None, *, is_rerun: bool
) -> Draft:
    """Read a job file. Standard input may hold a list of commands instead."""
    if name != FROM_INPUT:
        refuse_task_options(line, given, is_rerun=is_rerun)
    text = read_argument(name)
    advice.refuse_directives(name_of(name), text.encode())
    if name == FROM_INPUT:
        if not is_spec(text):
            return _draft_of_options(partial(given, each=True), [ITEMS, *command_lines(text)])
        refuse_task_options(line, given, is_rerun=is_rerun)

    variables = FileVariables(parse_variables(var))
    source = JobFile(Path(name), text, variables)
    variables.refuse_unused(source.name)
    return draft_of_source(cluster, source, given.keywords["role"], is_rerun=is_rerun)


@with_task_options
def submit(
    line: Context,
    words: Annotated[
        list[str] | None,
        Argument(
            metavar="FILE | -- CMD…",
            help="A batch file in TOML or JSON, or a command after --, as for run. Give - to read a batch file or a "
            "list of commands, one per line, from standard input.",
        ),
    ] = None,
    *,
    after: Annotated[
        list[str] | None,
        Option(
            metavar="JOB[:failed|:ended]",
            help="Begin when this other batch has finished, has failed, or has ended in any way; may be repeated.",
        ),
    ] = None,
    again: Annotated[
        str,
        Option(
            metavar="JOB",
            help="Run those instances of a batch again that have not finished or have lost their files. To correct "
            "anything, repeat the whole command or file with this option. Without a command or file, the earlier "
            "definition runs, and you can add --indexes, --workdir, and resources such as --mem 4GiB.",
        ),
    ] = "",
    from_scratch: Annotated[
        bool, Option("--from-scratch", help="With --again: start without the checkpoints of earlier attempts.")
    ] = False,
    dry_run: Annotated[
        bool,
        Option(
            "--dry-run",
            help="Submit nothing: check the batch, show its commands, and exit with 1 if a task fits on no host.",
        ),
    ] = False,
    hold: Annotated[bool, Option("--hold", help="Start nothing until `mesos-actor release`.")] = False,
    start_at: Annotated[
        str, Option(metavar="TIME", help="The earliest start: 22:00, 2030-01-31T22:00, or in 2h.")
    ] = "",
    nice: Annotated[int | None, Option(metavar="N", help="Among your jobs, the lower value starts first.")] = None,
    var: FileVars = None,
    as_json: AsJson = False,
    given: GivenOptions,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Start a batch and return; in a pipe, print only the job's number.

    Tasks write the files of --stdout and --stderr where their host shares the directory; `wait` fetches the remaining
    files.

    \b
    Examples:
      mesos-actor submit --uri part.sh --instances 100 --max-running 10 -- ./part.sh
      mesos-actor submit --cwd "$PWD" --each --max-failures 5 -- gzip ::: "${files[@]}"
      mesos-actor submit - < commands.txt        one a line
      mesos-actor submit --after JOB --uri report.sh -- ./report.sh
      mesos-actor submit --again JOB --indexes 7,11,15-19 --mem 4GiB
      mesos-actor submit --again JOB jobs.toml        after correcting the file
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
    words = words or []
    by_options = bool(line.meta[HAS_DASHES] or any(map(given.keywords.get, ("each", "lines", "table", "image"))))
    draft = None
    if by_options:
        draft = _draft_of_options(given, words)
    elif len(words) == 1:
        draft = _draft_of_file(cluster, line, given, words[0], var, is_rerun=bool(again))
    if var and (draft is None or draft.by_options):
        raise BadParameter("--var fills the {{ var.NAME }} of a job file; give the file, or leave it out")

    if again and draft and draft.by_options:
        draft = _checked_options(draft)
    if again and (draft or not words):
        draft = _draft_of_rerun(cluster, line, given, again, draft)
    if from_scratch and not again:
        raise BadParameter("--from-scratch applies to a rerun; add --again JOB, or leave it out")
    if draft is None:
        raise BadParameter("give one FILE, or a command after --, or --again JOB")

    if from_scratch:
        draft = draft._replace(checkpoints={})
    conditions = Conditions(after or (), hold, start_at, nice, given.keywords["parent"], given.keywords["notify"])
    draft = with_conditions(cluster, draft, conditions)
    if draft.by_options:
        draft = _checked_options(draft)

    if not _names_standard_input(line, by_options=by_options):
        refuse_unread_input()

    applied = start_batch(cluster, draft, passed_names(given), dry_run=dry_run)
    if as_json:
        print_object(applied, as_json=True)
    else:
        print_applied(applied)
    if not applied.get("can_start", True):
        raise SystemExit(Exit.FAILED)


def _names_standard_input(line: Context, *, by_options: bool) -> bool:
    """Whether a file that `submit` has read is the standard input. Opened by its name, that still seems unread."""
    own_values = str([value for name, value in line.params.items() if not (by_options and name == "words")])
    return "/dev/stdin" in own_values or "/dev/fd/0" in own_values


def _checked_options(draft: Draft) -> Draft:
    try:
        return draft._replace(spec=checked_batch(draft.data, draft.written))
    except InvalidInput as error:
        raise without_spec_location(error, draft.data, "submit") from None
