"""The engine launcher `mesos-actor`.

IPython Parallel runs each of its `_sync` methods on a new event loop, and closes that loop afterwards. So the end of
the engines is reported on the loop of `start` only if that still runs, and otherwise from the thread of `Commands`.
"""

import asyncio
import json
import os
import signal
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any, Self

from ipyparallel.cluster.launcher import EngineLauncher, NotRunning
from traitlets import Bool, Dict, Unicode

from mesos_actor import CommandHandle, CommandResult, Commands, CommandState, DetachedCommands, JobOptions, Unavailable
from mesos_actor.features.commands.adapters import adapter_options, refuse_loose_keys
from mesos_actor.protocol.variables import escaped

CONNECTION_FILE = "engine.json"
CONNECTION_VARIABLE = "IPP_CONNECTION_INFO"
OUTPUT_BYTES = 16 * 1024
"""How much of the end of each engine's output is kept."""
DETACHED_TIMEOUT_S = 365 * 86_400
"""The failover timeout of engines that outlive this program."""
POLL_S = 0.5

# The controller decides on encryption, and starts before any engine launcher exists. `Cluster` imports this module
# earlier, and passes our environment on.
os.environ.setdefault("IPP_ENABLE_CURVE", "1")


class MesosActorEngineSetLauncher(EngineLauncher):
    """Runs each engine of a set as a task. The controller runs where its own launcher puts it."""

    entrypoint_name = "mesos-actor"

    masters = Unicode(help="HOST:PORT[,...]; by default as for the mesos-actor command.").tag(config=True, to_dict=True)
    key_dir = Unicode(help="The directory of the client's key.").tag(config=True, to_dict=True)
    job_options = Dict(help="The keys of a job file (JobOptions), such as cpus, mem or time_limit.").tag(config=True)

    framework_id = Unicode(help="The framework that owns the engines' tasks.").tag(to_dict=True)
    is_detached = Bool(help="Whether the engines outlive the program that started them.").tag(to_dict=True)

    def __init__(self, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        #: None if the engines are detached, or were started by another program.
        self._commands: Commands | None = None
        self._jobs: list[CommandHandle] = []
        self._outputs: dict[int, bytes] = {}
        self._is_stopping = False

    def find_args(self) -> list[str]:
        """The command of one engine."""
        return [*self.engine_cmd, *self.engine_args]

    async def start(self, n: int) -> None:  # type: ignore[override]  # Cluster passes n to all engine launchers
        """Queue `n` engines. If the cluster has `shutdown_atexit=False`, wait until all run, and detach from them.

        Raises the errors of `Commands`, and TimeoutError after the cluster's `engine_timeout`. No task is left then.
        """
        self.n = n
        detaches = self.is_detached = not getattr(self.parent, "shutdown_atexit", True)
        options = self._options()
        commands = await asyncio.to_thread(  # it blocks while it pins an image or sends a workdir
            Commands,
            self.masters or None,
            name=f"ipyparallel-{self.cluster_id or 'default'}",
            listening="program",
            key_dir=self.key_dir or None,
            **options,
        )
        try:
            self._jobs = [self._start_engine(commands, index) for index in range(n)]
            async with asyncio.timeout(getattr(self.parent, "engine_timeout", None)):
                self.framework_id = await asyncio.wrap_future(commands.framework_id)
                if detaches:
                    await asyncio.gather(*(asyncio.wrap_future(job.started) for job in self._jobs))
        except BaseException as error:
            error.add_note(f"while starting {n} engines with {options['cpus']} cpus each; see `mesos-actor status`")
            self.state = "after"
            await commands.__aexit__(None)
            raise
        self.notify_start([job.id for job in self._jobs])
        if detaches:
            await asyncio.to_thread(commands.detach)
            return
        self._commands = commands
        running = set(self._jobs)
        for job in self._jobs:
            job.done.add_done_callback(partial(self._engine_ended, asyncio.get_running_loop(), running, job))

    def _options(self) -> JobOptions:
        refuse_loose_keys(self.config.MesosActorEngineSetLauncher)
        defaults = JobOptions(cpus=1, mem=512)
        if "image" not in self.job_options.get("container", {}):
            defaults["env"] = {"PATH": escaped(os.getenv("PATH", os.defpath))}
        if self.is_detached:
            defaults["failover_timeout"] = DETACHED_TIMEOUT_S
        return adapter_options(defaults, self.job_options, {})

    def _start_engine(self, commands: Commands, index: int) -> CommandHandle:
        environment = dict(self.get_env())
        # The connection has the controller's key, so it travels as a file.
        connection = environment.pop(CONNECTION_VARIABLE, "") or Path(self.connection_files["engine"]).read_text()
        # The profile may not exist on the agent, and `cwd` may not be the sandbox.
        script = f"""
            [ -d "$IPP_PROFILE_DIR" ] || {{ unset IPP_PROFILE_DIR; export IPYTHONDIR="$MESOS_SANDBOX"; }}
            chmod 600 "$MESOS_SANDBOX/{CONNECTION_FILE}" && exec "$@" --file "$MESOS_SANDBOX/{CONNECTION_FILE}" 2>&1"""
        if index == 0 and json.loads(connection)["interface"].startswith("tcp://127."):
            self.log.warning("Only engines on this host reach the controller; for others, set Cluster.controller_ip")
        if index == 0 and not json.loads(connection).get("curve_serverkey"):
            self.log.warning("This controller does not encrypt its links; start it with IPP_ENABLE_CURVE=1")
        return commands.start(
            ["/bin/sh", "-c", script, "ipengine", *map(escaped, self.args)],
            name="ipengine",
            env={name: escaped(value) for name, value in environment.items()},
            files={CONNECTION_FILE: connection},
            on_output=partial(self._keep_output, index),
        )

    def _keep_output(self, index: int, _stream: str, data: bytes) -> None:
        self._outputs[index] = (self._outputs.get(index, b"") + data)[-OUTPUT_BYTES:]

    def _engine_ended(
        self,
        loop: asyncio.AbstractEventLoop,
        running: set[CommandHandle],
        job: CommandHandle,
        done: Future[CommandResult],
    ) -> None:
        if not self._is_stopping and not done.result().ok:
            self.log.warning("Engine %s is %s: %s", job.id, done.result().state, done.result().message)
        running.discard(job)
        if not running and self._commands is not None:
            self._commands.close(wait=False)
            if loop.is_running():
                loop.call_soon_threadsafe(self._all_ended)
            else:
                self._all_ended()

    def _all_ended(self) -> None:
        codes = [] if self._is_stopping else [job.done.result().returncode for job in self._jobs]
        self.notify_stop({"exit_code": next(filter(None, codes), 0), "identifier": self.identifier})

    def get_output(self, remove: bool = False) -> str:
        """The end of each engine's output. Empty for detached engines: use `mesos-actor logs`."""
        outputs = sorted(self._outputs.copy().items())
        return "\n".join(f"Output of {self._jobs[at].id}:\n{data.decode(errors='replace')}" for at, data in outputs)

    async def signal(self, sig: int | str) -> None:
        """Signal all running engines. `sig` is a number, or a name such as INT."""
        number = signal.Signals[f"SIG{sig.removeprefix('SIG')}"] if isinstance(sig, str) else sig
        if self._commands is None:
            detached = self._detached()
            for task_id, state in (await asyncio.wrap_future(detached.states())).items():
                if state is CommandState.RUNNING:
                    await asyncio.wrap_future(detached.signal(task_id, number))
            return
        for job, sent in [(job, job.signal(number)) for job in self._commands.unfinished]:
            if not await asyncio.wrap_future(sent):
                self.log.warning("Signal %d did not reach engine %s, which is %s", number, job.id, job.state)

    async def stop(self) -> None:
        """End all engines, and wait for that. Raises TimeoutError after `stop_timeout`, or Unavailable."""
        self._is_stopping = True
        if self._commands is not None:
            await self._commands.__aexit__(None)
            self._all_ended()
        elif self.running:
            await asyncio.wrap_future(self._detached().close())
            await self.join(self.stop_timeout)

    async def join(self, timeout: float | None = None) -> None:
        """Wait until all engines have ended. Raises TimeoutError after `timeout` seconds."""
        async with asyncio.timeout(timeout):
            if self._commands is not None:
                await asyncio.gather(*self._jobs)
            else:
                while _any_runs(await asyncio.wrap_future(self._detached().states())):
                    await asyncio.sleep(POLL_S)
        self._all_ended()

    @classmethod
    def from_dict(cls, d: dict[str, Any], **kwargs: Any) -> Self:
        """The launcher of engines that another program has started. Raises NotRunning if they have all ended."""
        launcher: Self = super().from_dict(d, **kwargs)
        try:
            states = launcher._detached().states().result()
        except Unavailable as error:  # NotRunning would remove the engines from the cluster's file for good
            launcher.log.warning("The state of the engines is unknown: %s", error)
        else:
            if states and not _any_runs(states):  # without any task, they may be pending
                if launcher.is_detached:
                    launcher._detached().close().result()
                raise NotRunning(f"framework {launcher.framework_id} has no engines")
        return launcher

    def _detached(self) -> DetachedCommands:
        return DetachedCommands(self.framework_id, self.masters or None, key_dir=self.key_dir or None)


def _any_runs(states: dict[str, CommandState]) -> bool:
    return not all(state.is_terminal for state in states.values())
