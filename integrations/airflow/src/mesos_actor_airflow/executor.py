"""The executor `mesos_actor_airflow.MesosActorExecutor`."""

import os
import sys
from collections.abc import Sequence
from concurrent.futures import Future
from typing import Any

from airflow.configuration import AIRFLOW_HOME
from airflow.executors.base_executor import BaseExecutor, get_execution_api_server_url
from airflow.executors.workloads import ExecuteTask, WorkloadType
from airflow.utils.state import TaskInstanceState
lazy from airflow.executors.workloads import ExecutorWorkload
lazy from airflow.executors.workloads.types import WorkloadKey, WorkloadState
lazy from airflow.models.taskinstance import TaskInstance

from mesos_actor import CommandHandle, Commands, CommandState, DetachedCommands, JobOptions, LocalError, MesosActorError
from mesos_actor.features.commands.adapters import adapter_options, refuse_loose_keys
from mesos_actor.protocol.variables import escaped
from mesos_actor_airflow.adoption import Adopted

SECTION = "mesos_actor"
"""The section of airflow.cfg, and the key in a task's `executor_config`."""
DEFAULT_OPTIONS = JobOptions(cpus=1, mem="1GiB", kill_grace=30, failover_timeout=7 * 86_400)
WORKLOAD_FILE = "workload.json"
SCRIPT = f'file="$MESOS_SANDBOX/{WORKLOAD_FILE}"; chmod 600 "$file" && exec "$@" --json-path "$file"'
"""The workload has a token for the execution API, so it travels as a file."""
WORKER_MODULE = "airflow.sdk.execution_time.execute_workload"
REFUSED = {"retries": "Airflow does the retrying; set the retries of the DAG's task"}


class MesosActorExecutor(BaseExecutor):
    """Runs task instances and callbacks as jobs of one `Commands`. They keep running when the scheduler stops.

    A task instance reports its own result to Airflow's API server. The events of an executor matter only when that
    report is missing: the job could not start, or was killed or lost.
    """

    supported_workload_types = frozenset({WorkloadType.EXECUTE_TASK, WorkloadType.EXECUTE_CALLBACK})

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        #: Opened for the first workload: the API server makes executors too, and an idle scheduler leaves nothing.
        self._commands: Commands | None = None
        self._jobs: dict[WorkloadKey, CommandHandle] = {}
        #: The workloads whose start Airflow has not been told of, with the state that it expects then.
        self._starting: dict[WorkloadKey, WorkloadState] = {}
        #: By framework id.
        self._adopted: dict[str, Adopted] = {}
        self._options = JobOptions()

    def start(self) -> None:
        """Read the settings. Raises InvalidInput or AirflowConfigException."""
        refuse_loose_keys(filter(self._setting, ("role", "failover_timeout")))
        env = {name: escaped(value) for name, value in self._environment().items()}
        given = self.conf.getjson(SECTION, "job_options", fallback={})
        self._options = adapter_options(DEFAULT_OPTIONS | {"env": env}, given, REFUSED)

    def _setting(self, key: str, default: str = "") -> str:
        return self.conf.get(SECTION, key, fallback=default) or default

    # -- starting ---------------------------------------------------------------------------------------------------

    def _process_workloads(self, workload_items: Sequence[ExecutorWorkload]) -> None:
        for workload in workload_items:
            key = workload.key
            if key in self.running:
                continue  # a deferred task has resumed before the end of its first job is known; it stays queued
            self.executor_queues[workload.type].pop(key, None)
            try:
                self._jobs[key] = self._start_job(workload)
            except MesosActorError as error:
                self._failed(key, f"The job cannot be started: {error}")
            else:
                self.running.add(key)
                self._starting[key] = workload.running_state or TaskInstanceState.RUNNING

    def _start_job(self, workload: ExecutorWorkload) -> CommandHandle:
        name, own = "callback", {}
        if isinstance(workload, ExecuteTask):
            name = f"{workload.ti.dag_id}.{workload.ti.task_id}"
            own = (workload.ti.executor_config or {}).get(SECTION, {})
        options: dict[str, Any] = dict(adapter_options({}, own, REFUSED))
        options |= {"name": name, "files": {WORKLOAD_FILE: workload.model_dump_json()}}
        command = ["/bin/sh", "-c", SCRIPT, "airflow", self._setting("python", sys.executable), "-m", WORKER_MODULE]
        if self._commands is not None:
            try:
                return self._commands.start(command, **options)
            except LocalError as error:
                self.log.warning("Registering a new framework, because the last one has ended: %s", error)
        self._commands = Commands(
            self._setting("masters") or None,
            name=f"airflow-{self.job_id}",
            listening="program",
            key_dir=self._setting("key_dir") or None,
            **self._options,
        )
        return self._commands.start(command, **options)

    def _environment(self) -> dict[str, str]:
        """What a worker needs of the scheduler's settings. The database and the signing keys are not among them."""
        environment = {
            "AIRFLOW_HOME": AIRFLOW_HOME,
            "AIRFLOW__CORE__EXECUTION_API_SERVER_URL": get_execution_api_server_url(self.conf),
        }
        for section, key in (("core", "dags_folder"), ("core", "load_examples"), ("logging", "base_log_folder")):
            environment[f"AIRFLOW__{section.upper()}__{key.upper()}"] = self.conf.get_mandatory_value(section, key)
        return environment if self._setting("python") else environment | {"PATH": os.getenv("PATH", os.defpath)}

    # -- following --------------------------------------------------------------------------------------------------

    def sync(self) -> None:
        """Turn the jobs' starts and ends into events. Does not block."""
        for key, job in list(self._jobs.items()):
            if job.done.done():
                result = job.done.result()
                self._forget(key)
                self._ended(key, result.state, f"{job.id}: {result.message}")
            elif job.state is CommandState.RUNNING and job.location is not None and key in self._starting:
                # Airflow stores this as the external executor id, and hands it to a scheduler that adopts the task.
                external_id = f"{job.location.framework_id}/{job.location.task_id}"
                self.change_state(key, self._starting.pop(key), external_id, remove_running=False)
        for framework_id, adopted in list(self._adopted.items()):
            self._sync_adopted(framework_id, adopted)

    def _sync_adopted(self, framework_id: str, adopted: Adopted) -> None:
        try:
            ended = adopted.poll()
        except MesosActorError as error:
            self.log.warning("The adopted tasks of framework %s cannot be seen: %s", framework_id, error)
            return
        for key, state in ended.items():
            if state is None:
                self.running.discard(key)  # its heartbeats decide
            else:
                self._ended(key, state, f"see: mesos-actor tasks --job {framework_id}")
        if not adopted.tasks:
            del self._adopted[framework_id]
            if adopted.is_idle:
                adopted.jobs.close().add_done_callback(self._log_failure)

    def _ended(self, key: WorkloadKey, state: CommandState, why: str) -> None:
        if state is CommandState.FINISHED:
            self.success(key)
        else:
            self._failed(key, f"The job is {state.lower()}: {why}")

    def _failed(self, key: WorkloadKey, why: str) -> None:
        self.log.error("%s: %s", key, why)
        self.fail(key, why)  # the scheduler copies `why` to the task instance's audit log

    def _log_failure(self, request: Future[None]) -> None:
        if (error := request.exception()) is not None:
            self.log.warning("A request for adopted tasks has failed: %s", error)

    def try_adopt_task_instances(self, tis: Sequence[TaskInstance]) -> Sequence[TaskInstance]:
        """Adopt the running task instances of a scheduler that has ended. Returns the others, which Airflow resets."""
        others = []
        for ti in tis:
            framework_id, _, task_id = (ti.external_executor_id or "").partition("/")
            if not task_id or ti.state == TaskInstanceState.QUEUED:
                others.append(ti)  # its id may be of the job before a deferral
                continue
            if framework_id not in self._adopted:
                jobs = DetachedCommands(
                    framework_id, self._setting("masters") or None, key_dir=self._setting("key_dir") or None
                )
                self._adopted[framework_id] = Adopted(jobs)
            self._adopted[framework_id].tasks[ti.key] = task_id
            self.running.add(ti.key)
            self.log.info("Adopted %s, which runs as task %s", ti.key, task_id)
        return others

    # -- ending -----------------------------------------------------------------------------------------------------

    def change_state(
        self, key: WorkloadKey, state: WorkloadState, info: Any = None, remove_running: bool = True
    ) -> None:
        """Record an event. The scheduler calls this to give up a task without heartbeats, whose job is then killed."""
        if remove_running:
            self._kill(key)
        super().change_state(key, state, info, remove_running)

    def revoke_task(self, *, ti: TaskInstance) -> None:
        """Kill and forget a task instance that is stuck in the queue, without an event."""
        self.executor_queues[WorkloadType.EXECUTE_TASK].pop(ti.key, None)
        self.running.discard(ti.key)
        self._kill(ti.key)

    def _kill(self, key: WorkloadKey) -> None:
        if (job := self._forget(key)) is not None:
            job.kill()
        for adopted in self._adopted.values():
            if (task_id := adopted.tasks.pop(key, None)) is not None:
                adopted.jobs.kill(task_id).add_done_callback(self._log_failure)

    def _forget(self, key: WorkloadKey) -> CommandHandle | None:
        self._starting.pop(key, None)
        return self._jobs.pop(key, None)

    def end(self) -> None:
        """Leave the cluster. Running jobs go on, for the next scheduler to adopt."""
        if self._commands is not None:
            self._commands.detach()

    def terminate(self) -> None:
        """Kill all jobs, and leave the cluster."""
        for key in list(self.running):
            self._kill(key)
        if self._commands is not None:
            self._commands.close()
