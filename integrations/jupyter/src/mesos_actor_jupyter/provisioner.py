"""The kernel provisioner `mesos-actor`."""

import asyncio
import os
import signal
import sys
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from jupyter_client.connect import KernelConnectionInfo
from jupyter_client.manager import KernelManager
from jupyter_client.provisioning.local_provisioner import LocalProvisioner
from traitlets import Bool, Dict, Float, Unicode

from mesos_actor import CommandHandle, CommandLocation, CommandResult, Commands, JobOptions
from mesos_actor.features.commands.adapters import adapter_options, refuse_loose_keys
from mesos_actor.protocol.variables import escaped
from mesos_actor_jupyter import run_kernel
from mesos_actor_jupyter.forwarder import Forwarder
from mesos_actor_jupyter.run_kernel import CONNECTION_FILE, CONNECTION_PLACEHOLDER, PORT_NAMES

SCRIPT = "run_kernel.py"
REFUSED = {
    "ports": "the provisioner requests the kernel's ports; leave it out",
    "retries": "Jupyter restarts a kernel; leave it out",
}


class MesosActorProvisioner(LocalProvisioner):
    """Runs one kernel as a task. The base class chooses the local ports and writes the clients' connection file."""

    masters = Unicode(help="HOST:PORT[,...]; by default as for the mesos-actor command.").tag(config=True)
    key_dir = Unicode(help="The directory of the client's key; by default as for the command.").tag(config=True)
    job_options = Dict(help="The keys of a job file (JobOptions), such as cpus, mem or time_limit.").tag(config=True)
    python = Unicode(help="The agents' Python, if its path differs from that of Jupyter's.").tag(config=True)
    encrypt = Bool(True, help="Use CurveZMQ if the kernel's specification declares it.").tag(config=True)
    launch_timeout_s = Float(60, help="How long a start waits for resources.").tag(config=True)

    _commands: Commands | None = None
    _job: CommandHandle | None = None
    _forwarder: Forwarder | None = None

    @property
    def has_process(self) -> bool:
        """Whether a kernel was launched, and `wait` has not yet returned its end."""
        return self._job is not None

    async def pre_launch(self, **kwargs: Any) -> dict[str, Any]:
        """Write the local connection file. Raises ValueError or InvalidInput for a wrong setting or transport."""
        manager = self._manager()
        if manager.transport != "tcp":
            raise ValueError(f"transport: {manager.transport!r} does not reach a kernel on an agent; use 'tcp'")
        settings = self.kernel_spec.metadata.get("kernel_provisioner", {}).get("config", {})
        refuse_loose_keys([*settings, *self.config.MesosActorProvisioner])
        if unknown := sorted(set(settings) - set(known := self.trait_names(config=True))):
            raise ValueError(f"kernel_provisioner.config: {unknown[0]!r} is unknown; use one of {', '.join(known)}")
        if self.encrypt and manager.transport_encryption == "disabled":
            kwargs["transport_encryption"] = "auto"
        return await super().pre_launch(**kwargs)

    async def launch_kernel(self, cmd: list[str], **kwargs: Any) -> KernelConnectionInfo:
        """Start the kernel's task, wait until it runs, and return the local connection.

        Raises TimeoutError after `launch_timeout_s`, CommandFailed, or the errors of `Commands`. No task is left then.
        """
        path = {} if self.python else {"PATH": escaped(os.getenv("PATH", os.defpath))}
        defaults = JobOptions(cpus=1, mem="1GiB", failover_timeout=60, env=path)
        options = adapter_options(defaults, self.job_options, REFUSED)
        directory = Path(kwargs.get("cwd") or ".").absolute()
        if "workdir" in options or "cwd" in options:
            directory = Path()

        try:
            self._commands = await asyncio.to_thread(  # it blocks while it pins an image or sends a workdir
                Commands,
                self.masters or None,
                name=f"jupyter-{self.kernel_id}",
                listening="jobs",
                key_dir=self.key_dir or None,
                **options,
            )
            job = self._start(self._commands, cmd, kwargs.get("env", {}), directory)
            location = await self._started(job, options)
            local: dict[str, Any] = dict(self.connection_info)
            ports = {local[name]: port for name, port in zip(PORT_NAMES, location.ports, strict=True)}
            self._forwarder = Forwarder(local["ip"], location.ip, ports)
        except BaseException:
            await self._release()
            raise
        self._job = job
        self.log.info("Kernel %s runs as task %s on %s", self.kernel_id, location.task_id, location.hostname)
        job.done.add_done_callback(self._log_end)
        return self.connection_info

    def _manager(self) -> KernelManager:
        assert isinstance(self.parent, KernelManager)
        return self.parent

    def _start(self, commands: Commands, cmd: list[str], env: dict[str, str], directory: Path) -> CommandHandle:
        python = self.python or sys.executable
        connection_file = Path(self._manager().connection_file).resolve()
        kernel = [python if one == sys.executable else one for one in cmd]
        kernel = [one.replace(str(connection_file), CONNECTION_PLACEHOLDER) for one in kernel]
        # `env` is the server's whole environment, with its tokens. Only what was set for this kernel is sent.
        own = {name: value for name, value in env.items() if name in self.kernel_spec.env or os.getenv(name) != value}
        script = f'exec "$0" -I "$MESOS_SANDBOX/{SCRIPT}" "$@"'
        return commands.start(
            ["/bin/sh", "-c", script, *map(escaped, [python, str(directory), *kernel])],
            name=f"kernel-{self._manager().kernel_name}",
            ports=len(PORT_NAMES),
            env={name: escaped(value) for name, value in own.items()},
            files={
                SCRIPT: Path(run_kernel.__file__).read_bytes(),
                CONNECTION_FILE: connection_file.read_bytes(),
            },
            on_output=self._log_output,
        )

    async def _started(self, job: CommandHandle, options: JobOptions) -> CommandLocation:
        try:
            return await asyncio.wait_for(asyncio.wrap_future(job.started), self.launch_timeout_s)
        except TimeoutError:
            raise TimeoutError(
                f"launch_timeout_s: no agent started a kernel with {options['cpus']} cpus and mem {options['mem']} "
                f"within {self.launch_timeout_s:g} s; see `mesos-actor status`, ask for less, or allow more time"
            ) from None

    def _log_output(self, _stream: str, data: bytes) -> None:
        self.log.warning("Kernel %s: %s", self.kernel_id, data.decode(errors="replace").rstrip())

    def _log_end(self, done: Future[CommandResult]) -> None:
        if not self._manager().shutting_down:
            self.log.warning("Kernel %s is %s: %s", self.kernel_id, done.result().state, done.result().message)

    async def poll(self) -> int | None:
        """Return None while the kernel runs, and then its return code."""
        if self._job is None:
            return 0
        return self._job.done.result().returncode if self._job.done.done() else None

    async def wait(self) -> int | None:
        """Wait for the kernel's end, and return its return code."""
        if self._job is None:
            return 0
        result = await self._job
        self._job = None
        return result.returncode

    async def send_signal(self, signum: int) -> None:
        """Signal the kernel and its process group. Logs a warning if a running kernel cannot be reached."""
        if signum == signal.SIGKILL:
            await self.kill()
        elif (job := self._job) and not await asyncio.wrap_future(job.signal(signum)) and not job.done.done():
            self.log.warning("Signal %d did not reach kernel %s; see `mesos-actor status`", signum, self.kernel_id)

    async def kill(self, restart: bool = False) -> None:
        """End the kernel's task at once."""
        if self._job is not None:
            self._job.kill(grace_s=0)

    async def terminate(self, restart: bool = False) -> None:
        """Send SIGTERM to the kernel."""
        await self.send_signal(signal.SIGTERM)

    async def cleanup(self, restart: bool = False) -> None:
        """Leave the cluster, and free the local ports unless the kernel restarts."""
        await self._release()
        await super().cleanup(restart)

    async def _release(self) -> None:
        forwarder, commands = self._forwarder, self._commands
        self._job = self._forwarder = self._commands = None
        if forwarder is not None:
            forwarder.close()
        if commands is not None:
            await commands.__aexit__(None, None, None)

    def resolve_path(self, path_str: str) -> str | None:
        """Return None: the kernel's files are on another host."""
        return None
