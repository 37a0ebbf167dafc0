"""The Python classes `Jobs` and `Job`, which submit work that outlives the program, and find it again later. See
docs/work/sweeps.md.
"""

import json
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, datetime
from functools import partial, wraps
from pathlib import Path
from typing import Any, Literal, Unpack, cast

from mesos_actor.features.job_client.shell.backfills import await_backfill, cancel_backfill, give_up, start_backfill
from mesos_actor.features.job_client.shell.cancelling import await_cancelled, cancel_job, live_attempts
from mesos_actor.features.job_client.shell.finding.names import find_job, find_numbered_job, resolve
from mesos_actor.features.job_client.shell.finding.periods import in_all_runs
from mesos_actor.features.job_client.shell.finding.report import read_report
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget
from mesos_actor.features.job_client.shell.outputs.logs import LogReader
from mesos_actor.features.job_client.shell.outputs.results import copy_from_job
from mesos_actor.features.job_client.shell.sending.local_files import checked_batch, with_local_files
from mesos_actor.features.job_client.shell.submitting.applying import Deployment, Options, deploy, read_deployment
from mesos_actor.features.job_client.shell.submitting.batches import (
    Conditions,
    Draft,
    draft_of_source,
    start_batch,
    with_conditions,
)
from mesos_actor.features.job_client.shell.submitting.file_variables import FileVariables
from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.job_client.shell.submitting.reruns import draft_of_rerun
from mesos_actor.features.job_client.shell.waiting import first_look, wait_for_jobs
from mesos_actor.features.jobs.report.record import JobReport
from mesos_actor.features.jobs.specs.fields import CHANGEABLE_KEYS, group_name, program_name
from mesos_actor.features.jobs.specs.front_ends import BATCH
from mesos_actor.features.jobs.specs.options import JobOptions, as_parsed, batch_of, check_options, errors_by_option
from mesos_actor.features.jobs.summary import kind_of
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.input_limits import take_all
from mesos_actor.protocol.rows.backfills import Backfill
from mesos_actor.protocol.rows.jobs import Applied, JobRow
from mesos_actor.runtime.chosen_cluster import chosen_by
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.moments import period_us


def _on_own_cluster[Method: Callable[..., Any]](method: Method) -> Method:
    """Make the commands that a method's notices and errors suggest reach the cluster of its object."""

    @wraps(method)
    def call(self: Jobs | Job, *arguments: Any, **keys: Any) -> Any:
        with chosen_by(self._cluster.options()):
            return method(self, *arguments, **keys)

    return cast("Method", call)


class Jobs:
    """A client that submits and finds the jobs of a cluster. Jobs go on when this program ends, and any later program
    can find them.

    Each call blocks, and makes its own connection, so there is nothing to close. What the commands print as notices
    becomes warnings of the logger `mesos_actor`. Any call raises `Unavailable` if no master answers.

    Example:
        job = Jobs().submit(["echo"], each=["one", "two"])
        print(job.wait().state)
        print(job.logs())

    Args:
        masters: The masters' addresses, as `HOST:PORT`. None: the cluster that the command line uses.
        key_dir: The directory with this program's key. None: the command line's.
        insecure: Connect without keys or encryption, to a cluster that runs that way.
        timeout_s: For how many seconds a request waits for a leading master.
    """

    def __init__(
        self,
        masters: str | Sequence[str] | None = None,
        *,
        key_dir: str | Path | None = None,
        insecure: bool = False,
        timeout_s: float = 30.0,
    ) -> None:
        self._cluster = Connection(masters, key_dir, insecure, timeout_s)

    @_on_own_cluster
    def submit(
        self,
        command: str | Sequence[str | Path],
        *,
        name: str = "",
        pass_env: Iterable[str] = (),
        again: Job | int | str | None = None,
        **options: Unpack[JobOptions],
    ) -> Job:
        """Start a batch with one group of tasks, as `mesos-actor submit` does, and return at once.

        Args:
            command: The program and its arguments, or one line for `/bin/sh`.
            name: The job's name. By default it is the program's.
            pass_env: The names of this program's variables that the tasks get, as a secret.
            again: A job that this call repeats with corrections. Only its unfinished instances run, or `indexes`.
            options: The keys of a batch file and of its `[[task]]`, such as `mem="4GiB"` or `time_limit="2h"`. `each`
                and `table` take any values, as their texts. `after` takes `Job` objects, names and numbers.

        Raises:
            InvalidInput: A key or a value is invalid, or the cluster refuses the batch.
        """
        keys: dict[str, Any] = dict(options)
        if "task" in keys or "shell" in keys:
            raise InvalidInput("submit takes one command, as a list or a line; for several groups, use apply")
        check_options(BATCH, keys)

        program = program_name(command if isinstance(command, str) else " ".join(_texts(command, "command")))
        keys |= {"name": group_name(name, program), "shell" if isinstance(command, str) else "command": command}
        if keys.get("each") is not None:
            keys["each"] = _texts(keys["each"], "each")
            if not keys["each"]:
                raise InvalidInput("each: there is no item, so there is nothing to run")
        if isinstance(keys.get("table"), Iterable) and not isinstance(keys["table"], str):
            keys["table"] = [_cells(row) for row in take_all(keys["table"], "table")]

        after = _texts(keys.pop("after", None) or (), "after")
        indexes = None if again is None else keys.pop("indexes", None)
        written = batch_of(name or program, keys)
        conditions = Conditions(after, parent=written.pop("parent", ""))
        draft = Draft(with_local_files(written), written)
        if again is not None:
            with errors_by_option():
                draft = draft._replace(spec=checked_batch(draft.data, written))
            draft = self._as_rerun(draft, again, indexes)
        draft = with_conditions(self._cluster, draft, conditions)
        with errors_by_option():
            return _job_of(self._cluster, start_batch(self._cluster, draft, _variable_names(pass_env)))

    @_on_own_cluster
    def apply(
        self,
        definition: str | Path | Mapping[str, object],
        *,
        role: str = "*",
        wait: bool = False,
        force: bool = False,
        prune: bool = False,
        variables: Mapping[str, object] | None = None,
        again: Job | int | str | None = None,
    ) -> list[Job]:
        """Start or change what a file or a folder describes, as `mesos-actor apply` does.

        Args:
            definition: The path of a TOML or JSON file, or its keys: a batch, services, a cron job, a pool or teams. Or
                the path of a folder of such files, which is always waited for.
            role: The role to use if the definition names none. `*`: your default role.
            wait: Return when every instance of a service runs, or when a batch has finished.
            force: Go on although teams lose members, or jobs or quotas do not fit; or `prune` removes all of the
                folder's jobs.
            prune: Remove the services and cron jobs that the folder has made in `role`, and now lacks. Volumes stay.
            variables: The value for each `{{ var.NAME }}`.
            again: A batch or a cron job's run that the definition corrects. Only its unfinished instances run.

        Returns:
            The jobs of the definition. A pool and teams have none.

        Raises:
            InvalidInput: The definition is invalid, or the cluster refuses it.
            MesosActorError: A service has not come up, a batch has failed, the rest waits for a canary, the change of
                teams needs `force`, or somebody else has changed one of the jobs meanwhile.
        """
        deployment = _deployment_of(definition, variables)
        if again is not None:
            if wait or force or prune or deployment.is_folder:
                raise InvalidInput(
                    "wait and force are not for a rerun, nor are prune and a folder; leave them out, and call the "
                    "job's wait()"
                )
            draft = draft_of_source(self._cluster, deployment.files[0], role, is_rerun=True)
            return [_job_of(self._cluster, start_batch(self._cluster, self._as_rerun(draft, again, None)))]

        done = deploy(self._cluster, deployment, Options(role, wait=wait, force=force, prune=prune))
        return [_job_of(self._cluster, applied) for applied in done if "framework_id" in applied]

    @_on_own_cluster
    def plan(
        self,
        definition: str | Path | Mapping[str, object],
        *,
        role: str = "*",
        force: bool = False,
        prune: bool = False,
        variables: Mapping[str, object] | None = None,
    ) -> list[dict[str, Any]]:
        """Return what `apply` would do, as `mesos-actor apply --dry-run --json` does. Nothing changes.

        Args:
            definition: A file, its keys or a folder, as for `apply`.
            role: The role to use if the definition names none. `*`: your default role.
            force: Plan although `prune` would remove all of the folder's jobs.
            prune: Plan the removal of the services and cron jobs that the folder has made in `role`, and now lacks.
            variables: The value for each `{{ var.NAME }}`.

        Returns:
            A dictionary for each definition and each removal, with its `kind`, its `name` and the `lines` of its plan.

        Raises:
            InvalidInput: The definition is invalid, or the cluster would refuse it.
        """
        options = Options(role, dry_run=True, force=force, prune=prune)
        return [dict(step) for step in deploy(self._cluster, _deployment_of(definition, variables), options)]

    def find(self, job: int | str) -> Job:
        """Return a job, live or ended. Among the jobs of one name, your own and the newest come first.

        Args:
            job: The job's number, its id, or its whole name. An `int` is always a number.

        Raises:
            InvalidInput: There is no such job, or the text can mean several jobs.
        """
        row = self._find_row(job)
        return Job(self._cluster, row["framework_id"], row["name"])

    def _find_row(self, job: int | str) -> JobRow:
        if isinstance(job, int):
            return self._cluster.ask(partial(find_numbered_job, number=job))
        return self._cluster.ask(partial(find_job, word=str(job)))

    def _as_rerun(self, draft: Draft, job: Job | int | str, indexes: str | Iterable[int | str] | None) -> Draft:
        (word,) = _texts([job], "again")
        row = self._find_row(job if isinstance(job, int) else word)
        return draft_of_rerun(self._cluster, row, _indexes_text(indexes), draft, ())


class Job:
    """A handle to a job with all its reruns, as `Jobs` returns it. A notebook shows its report.

    For a cron job, every method but `cancel` and those of past times is about its latest run.

    Example:
        job = Jobs().submit("test {} != b", each=["a", "b"])
        for failure in job.wait().failures:
            print(failure.indexes, failure.cause)
    """

    def __init__(self, cluster: Connection, framework_id: str, name: str) -> None:
        self._cluster = cluster
        self.id: str = framework_id
        """The job's id."""
        self.number: int = id_number(framework_id)
        """The job's number, which the commands take."""
        self.name: str = name
        """The job's name."""

    def __repr__(self) -> str:
        return f"<Job {self.number} {self.name!r}>"

    def _repr_html_(self) -> str:
        return self.report()._repr_html_()

    def report(self) -> JobReport:
        """Return how the job stands now: its state, its failures by cause, and what its tasks have used."""
        return self._cluster.call(partial(read_report, job=self._read_row()))

    @_on_own_cluster
    def wait(self, timeout_s: float | None = None, *, output_dir: str | Path | None = None) -> JobReport:
        """Wait until the job and its reruns have ended, and fetch the files of `stdout`, `stderr` and `output_files`.

        Args:
            timeout_s: Wait at most this many seconds. None: no limit.
            output_dir: Fetch the files into this directory, for example on another host than the submitting one.

        Returns:
            The job's report. A job that has failed raises nothing, so look at the report's `state`.

        Raises:
            TimeoutError: The time is over. The job goes on.
            MesosActorError: The job has finished, but output files are not in their place.
        """
        run = self._cluster.ask(partial(first_look, job=self._read_row()))
        limit_s = math.inf if timeout_s is None else timeout_s
        directory = None if output_dir is None else Path(output_dir)
        end = next(wait_for_jobs(self._cluster, [run], limit_s=limit_s, output_dir=directory), None)
        if end is None:
            raise TimeoutError(f"{self.name} ({self.number}) has not ended after {limit_s:g} s")

        report = self._cluster.call(partial(read_report, job=end.job))
        if report.state == "finished" and not end.has_all_output:
            raise MesosActorError(f"{self.name} ({self.number}) has finished, but lacks output files; see the warnings")
        return report

    @_on_own_cluster
    def cancel(self) -> None:
        """End the job and its reruns for good, and wait up to 30 seconds for their tasks to stop.

        Raises:
            InvalidInput: You may not cancel this job.
        """
        attempts = live_attempts(self._cluster, self._read_row())
        for attempt in attempts:
            cancel_job(self._cluster, attempt)
        await_cancelled(self._cluster, attempts)

    @_on_own_cluster
    def rerun(
        self, indexes: str | Iterable[int | str] | None = None, *, pass_env: Iterable[str] = (), **changes: Any
    ) -> Job:
        """Run the instances of a batch again that have not finished, as `mesos-actor submit --again` does.

        The rerun uses the code that was sent earlier, unless `changes` has a new `workdir`. To correct anything else,
        repeat `Jobs.submit` or `Jobs.apply` with `again=job`.

        Args:
            indexes: Only these instances: `[7, 11]`, `"7,15-19"`, or `"map.3-5"` in a batch with several groups.
            pass_env: The names of the variables to pass on. The cluster does not keep those of earlier attempts.
            changes: New values for keys such as `mem`, `cpus`, `time_limit`, `retries` and `workdir`.

        Returns:
            The same job, under the number of its new attempt.

        Raises:
            InvalidInput: Nothing is left to run, a key cannot be changed, or something must be sent again.
        """
        check_options(BATCH, changes)
        if fixed := changes.keys() - set(CHANGEABLE_KEYS):
            raise InvalidInput(f"to change {min(fixed)} in a rerun, repeat the job's submit or apply with again=job")

        passed = _variable_names(pass_env)
        draft = draft_of_rerun(self._cluster, self._read_row(), _indexes_text(indexes), as_parsed(changes), passed)
        return _job_of(self._cluster, start_batch(self._cluster, draft, passed))

    @_on_own_cluster
    def backfill(
        self,
        at: str | date | None = None,
        *,
        since: str | date | None = None,
        until: str | date | None = None,
        max_running: int = 1,
        again: bool = False,
        wait: bool = False,
        dry_run: bool = False,
    ) -> Backfill:
        """Run past times of a cron job's schedule, oldest first, as `mesos-actor cron backfill` does.

        Times that have finished or are under way are left out. A time is a `date`, a `datetime`, or a text such as
        `"2026-12-24"` or `"30d"`. Without an offset, it is in the cron job's zone.

        Args:
            at: One scheduled time, or a day.
            since: The start of a period, in place of `at`.
            until: The period's last day or time. None: now.
            max_running: The most runs at once.
            again: Also run the times that have finished.
            wait: Return when the runs have ended. A failed run raises nothing, so look at `unfinished`.
            dry_run: Only return the times.

        Returns:
            The times in ISO 8601, under the keys `added`, `active`, `finished`, and with `wait` also `unfinished`.

        Raises:
            InvalidInput: This is no cron job, or the period has no past time, or more than 1,000.
        """
        if wait and dry_run:
            raise InvalidInput("a dry run starts nothing to wait for; leave out wait or dry_run")

        self._check_is_cron_job()
        times = start_backfill(
            self._cluster,
            self.id,
            at=at,
            since=since,
            until=until,
            max_running=max_running,
            again=again,
            dry_run=dry_run,
        )
        return await_backfill(self._cluster, self.id, times) if wait else times

    @_on_own_cluster
    def cancel_backfill(self) -> None:
        """End the queued and the active runs of a cron job's backfills. The schedule goes on.

        Raises:
            InvalidInput: This is no cron job, or you may not stop its runs.
        """
        self._check_is_cron_job()
        cancel_backfill(self._cluster, self.id)

    def give_up(
        self, at: str | date | None = None, *, since: str | date | None = None, until: str | date | None = None
    ) -> list[str]:
        """Do without a cron job's queued, failed and missed times, as `mesos-actor cron give-up` does.

        Args:
            at: One scheduled time, or a day, as for `backfill`.
            since: The start of a period, in place of `at`.
            until: The period's last day or time. None: now.

        Returns:
            The times that were given up, in ISO 8601. Of very many, the first 1,001.

        Raises:
            InvalidInput: This is no cron job, or it has no such time then.
        """
        self._check_is_cron_job()
        return give_up(self._cluster, self.id, at=at, since=since, until=until)

    def _check_is_cron_job(self) -> None:
        if kind_of(self._read_row()) != "cron":
            raise InvalidInput(f"{self.name} ({self.number}) is no cron job, so it has no scheduled times")

    def logs(
        self,
        instance: int | str | None = None,
        *,
        stream: Literal["stdout", "stderr"] = "stdout",
        failed: bool = False,
        tail: int | None = None,
        since: str | datetime = "",
        until: str | datetime = "",
    ) -> str:
        """Return what the newest attempt of each instance has written, as `mesos-actor logs` prints it.

        With several tasks, each line begins with its task's id, and a warning names any log that cannot be read.

        Args:
            instance: Only this one: an index, or a name such as `"map.3"`.
            stream: Which of the two streams to read.
            failed: Read the attempts that have failed instead, including those that were retried.
            tail: Only so many lines from the end of each log.
            since: Read all tasks that have run since this time instead, each one whole: also replaced instances,
                retries, and all runs of a cron job. A text is as for `--since`, such as `"2h"` or `"03:05"`.
            until: Likewise, all tasks that have run up to this time.

        Raises:
            InvalidInput: `since` or `until` is not a time.
            MesosActorError: No task has started, or the only log cannot be read.
        """
        pieces: list[bytes] = []
        times = [moment.isoformat() if isinstance(moment, datetime) else moment for moment in (since, until)]
        period = period_us(times[0], times[1], datetime.now()) if since or until else None

        async def read(client: Client) -> None:
            target = await self._find_target(client, instance)
            if period is not None:
                target = await in_all_runs(client, target, self.id)
            reader = LogReader(client, target, [stream], lambda _path, data: pieces.append(data), failed, period)
            await reader.read_once(tail)

        self._cluster.call(read)
        return b"".join(pieces).decode(errors="replace")

    def fetch(self, path: str, directory: str | Path, *, instance: int | str | None = None) -> dict[str, Path]:
        """Copy a file or a folder from the newest attempt of each instance, as `mesos-actor files cp` does.

        Args:
            path: What to copy, relative to the sandbox.
            directory: Each instance gets a folder of its name in here. What is in the way moves to `.replaced.NAME`.
            instance: Only this one: an index, or a name such as `"map.3"`.

        Returns:
            The path of each copy, by the instance's name.

        Raises:
            MesosActorError: Some instances lack the file, or have not finished. All that exists has been copied.
        """

        async def copy(client: Client) -> dict[str, Path]:
            target = await self._find_target(client, instance)
            client.failover_timeout_s = FAILOVER_TIMEOUT_S
            return await copy_from_job(client, target, path, str(directory))

        return self._cluster.call(copy)

    def _read_row(self) -> JobRow:
        return self._cluster.ask(partial(find_job, word=self.id))

    async def _find_target(self, client: Client, instance: int | str | None) -> JobTarget:
        if str(instance).isdecimal():
            return await resolve(client, f"{self.id}.{instance}")
        return await resolve(client, "" if instance is None else str(instance), self.id)


def _deployment_of(definition: str | Path | Mapping[str, object], variables: Mapping[str, object] | None) -> Deployment:
    values = {name: str(value) for name, value in (variables or {}).items()}
    if not isinstance(definition, Mapping):
        return read_deployment(Path(definition), values)

    filled = FileVariables(values)
    source = JobFile(Path("<definition>"), json.dumps(as_parsed(definition)), filled)
    filled.refuse_unused("the definition")
    return Deployment([source])


def _job_of(cluster: Connection, applied: Applied) -> Job:
    assert "framework_id" in applied
    return Job(cluster, applied["framework_id"], applied["name"])


def _texts(values: Iterable[object], parameter: str) -> list[str]:
    if isinstance(values, str | bytes):  # each character would be taken for a value
        raise InvalidInput(f"{parameter}: give a list, such as [{values!r}]")
    return [value.id if isinstance(value, Job) else str(value) for value in take_all(values, parameter)]


def _cells(row: object) -> dict[str, str]:
    if not isinstance(row, Mapping):
        raise InvalidInput('table: give the path of a file, or a dictionary for each row: [{"rate": 0.1, "seed": 7}]')
    return {str(name): str(cell) for name, cell in row.items()}


def _indexes_text(indexes: str | Iterable[int | str] | None) -> str | None:
    return indexes if indexes is None or isinstance(indexes, str) else ",".join(_texts(indexes, "indexes"))


def _variable_names(names: Iterable[str]) -> list[str]:
    texts = _texts(names, "pass_env")
    if "" in texts:  # it would stand for all variables
        raise InvalidInput("pass_env: a name is empty; leave it out")
    return texts
