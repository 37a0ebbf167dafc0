"""The executor: submits Snakemake's job scripts through `mesos_actor.Commands`, and reports their ends."""

import os
import shlex
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from snakemake_interface_common.exceptions import WorkflowError
from snakemake_interface_executor_plugins.executors.base import SubmittedJobInfo
from snakemake_interface_executor_plugins.executors.remote import RemoteExecutor
from snakemake_interface_executor_plugins.jobs import JobExecutorInterface
from snakemake_interface_executor_plugins.settings import SharedFSUsage

# Every job's Snakemake imports this module too, so the names of mesos_actor are loaded only when they are used.
import mesos_actor
from snakemake_executor_plugin_mesos_actor.resources import options_of, request_of

COMMAND = 'script=$MESOS_SANDBOX/jobscript && . "$MESOS_SANDBOX/environment" && chmod u+x "$script" && exec "$script"'
SOFTWARE_VARIABLES = ("PATH", "PYTHONPATH", "LD_LIBRARY_PATH", "HOME", "XDG_CACHE_HOME", "VIRTUAL_ENV")
SOFTWARE_PREFIXES = ("CONDA_", "MAMBA_")
"""With SOFTWARE_VARIABLES, the variables that jobs inherit if the software is on a shared file system."""
LOG_DIRECTORY = Path(".snakemake/mesos_actor_logs")
MAX_LOG_BYTES = 1 << 20
"""How much of the end of a failed job's stdout, and of its stderr, is copied to its log file."""


class Executor(RemoteExecutor):
    """Runs each job or group job as one task. Snakemake does the retries, so that `attempt` can raise the resources."""

    workflow: Any

    def __init__(self, workflow: Any, logger: Any) -> None:
        if workflow.remote_execution_settings.immediate_submit:
            raise WorkflowError("--immediate-submit: the jobs of mesos-actor end with Snakemake; leave the option out")
        self._settings = workflow.executor_settings
        self._directory = workflow.workdir_init if workflow.storage_settings.assume_common_workdir else None
        self._commands = self._connect()
        #: Set when a job has ended. It must exist before the base class starts its thread.
        self._changed = threading.Event()
        super().__init__(workflow, logger)

    def _connect(self) -> mesos_actor.Commands:
        try:
            self._options = options_of(self._settings, self._directory)
            return mesos_actor.Commands(
                self._settings.masters,
                name=f"snakemake-{Path.cwd().name}",
                key_dir=self._settings.key_dir,
                **self._options,
            )
        except mesos_actor.MesosActorError as error:
            raise WorkflowError(f"mesos-actor: {error}") from error

    def run_job(self, job: JobExecutorInterface) -> None:
        """Submit a job. Invalid resources fail that job only."""
        if self._commands.closed:  # the cluster has removed the framework; its jobs have failed, and may be retried
            self._commands = self._connect()
        script = Path(self.get_jobscript(job))
        self.write_jobscript(job, script)
        try:
            started = self._commands.start(
                COMMAND,
                name=script.name.removesuffix(".sh"),
                files={"jobscript": script.read_bytes(), "environment": self._environment()},
                **request_of(job.threads, job.resources, self._options),
            )
        except mesos_actor.MesosActorError as error:
            self._report_error(SubmittedJobInfo(job), f"The job cannot be submitted: {error}.")
            return
        self.logger.info(f"Job {job.jobid} is submitted as mesos-actor task {started.id}.")
        self.report_job_submission(SubmittedJobInfo(job, started.id, {"job": started}))
        started.done.add_done_callback(lambda _: self._changed.set())

    def _environment(self) -> bytes:
        """A shell script that sets the job's variables."""
        variables = {}
        if SharedFSUsage.SOFTWARE_DEPLOYMENT in self.workflow.storage_settings.shared_fs_usage:
            names = [name for name in os.environ if name in SOFTWARE_VARIABLES or name.startswith(SOFTWARE_PREFIXES)]
            variables = {name: os.environ[name] for name in names if name not in self._options.get("env", {})}
        assignments = (f"{name}={value}" for name, value in (variables | self.envvars()).items())
        return os.fsencode("".join(f"export {shlex.quote(assignment)}\n" for assignment in assignments))

    async def check_active_jobs(  # type: ignore[override]  # annotated as a plain generator, used as an async one
        self, active_jobs: list[SubmittedJobInfo]
    ) -> AsyncIterator[SubmittedJobInfo]:
        """Report the jobs that have ended, and yield the others. Asks no master: the states are pushed to us."""
        for info in active_jobs:
            assert info.aux is not None
            job: mesos_actor.CommandHandle = info.aux["job"]
            if not job.done.done() or not self.wait:  # after Ctrl-C the killed jobs are not errors
                yield info
            elif job.done.result().ok:
                self.report_job_success(info)
            else:
                text = _explanation(job)
                self._report_error(info, text, aux_logs=[str(_save_log(job, text))])

    def _report_error(self, info: SubmittedJobInfo, text: str, **details: Any) -> None:
        if info.job.is_group():
            self.logger.error(text)  # Snakemake does not print the message of a group job
        self.report_job_error(info, f"{text} ", **details)

    async def sleep(self) -> None:
        """Wait until a job has ended. The base class would wait ten seconds, after every step of the workflow."""
        self._changed.wait(self.next_seconds_between_status_checks)  # nothing else runs on this thread's loop
        self._changed.clear()

    def cancel_jobs(self, active_jobs: list[SubmittedJobInfo]) -> None:
        """Kill all jobs, and wait for their ends. `active_jobs` lacks those that are being checked at this moment."""
        self._stop_checking()
        self._commands.close()

    def shutdown(self) -> None:
        """Leave the cluster."""
        self._stop_checking()
        self._commands.close()
        super().shutdown()  # type: ignore[no-untyped-call]

    def _stop_checking(self) -> None:
        with self.lock:
            self.wait = False
        self._changed.set()


def _explanation(job: mesos_actor.CommandHandle) -> str:
    """Why the job has failed, and which resource to raise."""
    result = job.done.result()
    where = f" on {job.location.hostname}" if job.location else ""
    text = f"mesos-actor task {job.id}{where} is {result.state.lower()}: {result.message}."
    if result.out_of_memory:
        return f"{text} Raise the rule's mem_mb."
    if result.reason is mesos_actor.Reason.MAX_COMPLETION_TIME_REACHED:
        return f"{text} Raise the rule's runtime."
    return text


def _save_log(job: mesos_actor.CommandHandle, explanation: str) -> Path:
    """Copy the end of a job's output from its agent, and return the file's path."""
    parts = [f"{explanation}\n".encode()]
    for stream in ("stdout", "stderr"):
        try:
            parts.append(job.output(stream).tail(MAX_LOG_BYTES))
        except mesos_actor.Unavailable as error:
            parts.append(f"{error}\n".encode())
    LOG_DIRECTORY.mkdir(parents=True, exist_ok=True)
    path = LOG_DIRECTORY / f"{job.id}.log"
    path.write_text(b"".join(parts).decode(errors="replace"))  # --show-failed-logs refuses invalid text
    return path
