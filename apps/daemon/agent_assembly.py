"""Assembly of an agent: its store, containerizer, other ports and actor. A master does not import this module."""

import contextlib
import os
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from mesos_actor import with_pmi
from mesos_actor._version import __version__
from mesos_actor.actors.agent import Agent
from mesos_actor.apps.daemon.agent_health import gpus_of, health_port
from mesos_actor.apps.daemon.agent_keys import KeysPort
from mesos_actor.apps.daemon.default_directory import shared_state_dir
from mesos_actor.apps.daemon.executor_keys import ExecutorKeys, KeyTrackingContainerizer
from mesos_actor.apps.daemon.start_config import StartConfig
from mesos_actor.features.agent_extensions import AGENT_EXTENSIONS
from mesos_actor.features.results.shell.download import WorkdirsPort
from mesos_actor.features.slurm.shell.nodes.plain import plan_shortcut, plan_stand_in
from mesos_actor.features.slurm.shell.nodes.session import wrap_session
from mesos_actor.isolation.checks.factory import checks_port
from mesos_actor.isolation.composing import ComposingContainerizer, find, image_types_of
from mesos_actor.isolation.containerizer import Containerizer, ContainerizerConfig
from mesos_actor.isolation.devices.selection import GpuSelection
from mesos_actor.isolation.disk.inputs import FetchedInputs
from mesos_actor.isolation.disk.sync import SyncPort
from mesos_actor.isolation.disk.volumes import VolumesPort, check_disks
from mesos_actor.isolation.exec_sessions.port import ExecPort
from mesos_actor.isolation.host_paths.rights import Hidden
from mesos_actor.isolation.host_resources import detect, measure
from mesos_actor.isolation.launcher.container import running_in
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.isolation.network.host_address import ClusterAddress
from mesos_actor.isolation.output.watch import BoundedOutput, OutputWatch
from mesos_actor.isolation.pipeline.fetch import Downloads, Sources
from mesos_actor.isolation.pipeline.template_port import TemplatesPort
from mesos_actor.isolation.privacy.secret_files import PrivacyCleanup
from mesos_actor.isolation.sandbox import FileSandbox
from mesos_actor.isolation.selection import Choice, choose, unenforced
from mesos_actor.isolation.transfer.port import TransfersPort
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import ConfigError, DiskFull, StorageError
from mesos_actor.protocol.ids import ContainerId, address, host_of
from mesos_actor.protocol.messages.values import OutputLimit
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.runtime.config_values import master_addresses
from mesos_actor.runtime.credentials import contexts_dir, known_masters
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop import Runtime
from mesos_actor.runtime.store import NAMED, SqliteStore, StoreDamaged, lock_directory
from mesos_actor.runtime.work_directory import location_of
from mesos_actor.transport import master_list
from mesos_actor.transport.security import Keys, user_key_dir
from mesos_actor.transport.zmq import ZmqTransport
lazy from mesos_actor.apps.daemon.agent_http import AgentHttp
lazy from mesos_actor.features.workers.shell.eviction import free_environments
lazy from mesos_actor.isolation.cgroups import host as cgroup_host
lazy from mesos_actor.isolation.cgroups.cgroup import CgroupError
lazy from mesos_actor.isolation.images.store import free_images

LOCK_ENDING = ".lock"
"""The suffix of a store's lock file."""
CONTAINERIZERS_FILE = "containerizers"
"""The file that names the agent's additional containerizers, if it has any, for `stop`."""


def open_agents_store(path: Path, launcher: Path, make_space: Callable[[], bool] = lambda: False) -> SqliteStore:
    """Open an agent's store. `launcher` is the directory of its launcher. Raises DiskFull or StorageError. If the store
    is corrupt, the error lists the running containers and explains how to start with a new store."""
    try:
        return SqliteStore(path, make_space)
    except StoreDamaged as error:
        running = running_in(str(launcher))
        shown = ", ".join(running[:NAMED]) + (f" and {len(running) - NAMED} more" if len(running) > NAMED else "")
        what = f"its launcher still runs {shown}" if running else "its launcher runs nothing"
        raise StorageError(f"{error}, as `start --as agent --replace` does; {what}") from None


def replaced_store(path: Path, make_space: Callable[[], bool] = lambda: False) -> SqliteStore:
    """Create a store at `path` to replace a missing or unusable one, which is renamed and kept. Raises ConfigError if
    the existing store is intact, StorageError if it is in use, or DiskFull."""
    try:
        store = SqliteStore(path, make_space)
    except DiskFull:
        raise
    except StorageError:
        _set_aside(path)
        return SqliteStore(path, make_space)
    if store.is_empty():
        return store
    store.close()
    raise ConfigError(
        f"replace: the records of this agent ({path}) are sound; leave out --replace, or move the work directory away "
        "to begin anew without them"
    )


def _set_aside(path: Path) -> None:
    """Rename the store and its auxiliary files. Raises StorageError if the store is in use."""
    lock = lock_directory(path.with_name(path.name + LOCK_ENDING))
    try:
        ending = f".damaged-{time.strftime('%Y%m%d-%H%M%S')}"
        for file in sorted(path.parent.glob(f"{path.name}*")):
            if not file.name.endswith(LOCK_ENDING) and ".damaged-" not in file.name:
                file.rename(file.with_name(file.name + ending))
    finally:
        os.close(lock)


def isolation_of(config: StartConfig, has_master: bool) -> Choice:
    """Choose the task isolation. Raises ConfigError."""
    missing = () if config.isolation == "process" else cgroup_host.find(config.cgroup_root).missing
    # An ordinary user rarely has a cgroup to manage. Root, or whoever names a cgroup, expects limits.
    is_personal = os.geteuid() != 0 and not config.cgroup_root
    choice = choose(config.isolation, may_fall_back=has_master or is_personal, missing=missing)
    if config.confine_all:
        choice.require_confinement()
    return choice


class AgentAssembly:
    """The builder that adds an agent's actor and ports to a runtime. `has_master`: the process is a one-host cluster.
    `transport` may be called once the runtime has started.
    """

    def __init__(self, config: StartConfig, has_master: bool, log: Log, transport: Callable[[], ZmqTransport]) -> None:
        self.config = config
        self._has_master = has_master
        self._log = log
        self.downloads = Downloads(config.agent_settings())
        self._workdirs = WorkdirsPort()
        self._fetched_inputs = FetchedInputs()
        self._transport = transport
        self._output: OutputWatch | None = None
        self.http: AgentHttp | None = None
        self.actor: Agent | None = None

    def reload(self, config: StartConfig) -> None:
        """Pass reloaded settings to the ports, and keep them for a restart of the actor."""
        self.config = config
        self.downloads.settings = settings = config.agent_settings()
        if self._output is not None:
            self._output.limit = OutputLimit(settings.output_file_bytes, settings.output_files)

    def add_to(self, runtime: Runtime, work_dir: Path, keys: Keys | None, listen: str) -> None:
        """Add the ports and the actor. `listen` is the process's ZeroMQ endpoint. Raises ConfigError."""
        config = self.config
        check_disks(config.resources)
        self._executor_keys = ExecutorKeys(work_dir, self._transport, self._log)
        choice = self._isolation()
        measured = measure(work_dir, config.cgroup_root if choice.name == "cgroups" else "")
        detected = detect(config.resources, measured, without=sorted(config.without))
        for warning in detected.warnings:
            self._log.event("warning", "resources", {"text": warning})
        gpus = gpus_of(config, choice.name)
        gpus.selection.remember_in(work_dir)
        containers = self._containerizer(choice.name, work_dir, detected.resources, gpus.selection)
        sessions = ExecPort(
            work_dir,
            has_cgroups=choice.name == "cgroups",
            find_stand_in=plan_stand_in,
            wrap_session=wrap_session,
        )
        if config.http:
            self.http = AgentHttp(runtime, config, work_dir, keys, listen, self._executor_keys.valid)
        runtime.add_port("containerizer", KeyTrackingContainerizer(containers, self._executor_keys))
        caches = (self.downloads.free, partial(_free_images, work_dir), partial(_free_environments, work_dir))
        runtime.add_port("sandbox", FileSandbox(work_dir, containers.is_live, caches))
        runtime.add_port("workdirs", self._workdirs)
        runtime.add_port("exec", sessions)
        has_keys = keys is not None and (config.http or not self._has_master)
        if has_keys:
            runtime.add_port("keys", KeysPort(self._transport, self._has_master))
        runtime.add_port("sync", SyncPort(work_dir, self._fetched_inputs))
        runtime.add_port("volumes", VolumesPort(work_dir))
        transfers = TransfersPort(
            work_dir, lambda: self._transport().routes, lambda: self.config.agent_settings().disk_low_bytes
        )
        runtime.add_port("transfers", transfers)
        checks = checks_port(work_dir, has_cgroups=choice.name == "cgroups")
        runtime.add_port("checks", checks)
        runtime.add_port("templates", TemplatesPort(work_dir))
        health = health_port(config, work_dir, gpus.selection)
        runtime.add_port("health", health)

        lacking = unenforced(work_dir, detected.resources, choice.name, config.containerizers)

        masters = None if self._has_master else known_masters(master_addresses(config.masters), work_dir)
        if masters is not None:
            runtime.add_port(master_list.MAILBOX, master_list.ListFollower(masters))

        def agent() -> Agent:
            sessions.close()  # a restarted actor knows none of them
            checks.close()
            settings = replace(
                self.config.agent_settings(),
                resources=detected.resources,
                version=__version__,
                isolation=choice.name,
                isolation_warning=choice.warning,
                unenforced=lacking,
                location=location_of(work_dir),
                boot_id=boot_id(),
                visible_gpus=gpus.names,
                assigns_gpus=gpus.are_assigned,
                findings=health.findings(),
                image_types=image_types_of(self._containerizer_names(choice.name)),
                has_keys=has_keys,
                has_release_file=True,
            )
            if self._has_master:
                settings = replace(settings, masters=(address(self._transport().node, "master"),))
            http = self.http
            self.actor = (
                http.agent(settings, self._transport().node, masters)
                if http
                else Agent(settings, AGENT_EXTENSIONS, masters)
            )
            if masters is not None:
                self._transport().routes.masters = masters
            return self.actor

        runtime.spawn("agent", agent, durable=True)

    def _isolation(self) -> Choice:
        """Choose the task isolation, and warn if it is weaker than users expect. Raises ConfigError."""
        choice = isolation_of(self.config, self._has_master)
        if choice.warning:
            self._log.event("warning", "isolation", {"text": choice.warning})
        if self.config.allowed_devices and (choice.name == "process" or os.geteuid() != 0):
            text = "--allowed-devices needs root and cgroups: this agent denies no device, and gives none to images"
            self._log.event("warning", "isolation", {"text": text})
        return choice

    def _containerizer_names(self, isolation: str) -> tuple[str, ...]:
        return ("linux" if isolation == "cgroups" else isolation, *self.config.containerizers)

    def _containerizer(self, isolation: str, work_dir: Path, resources: Resources, gpus: GpuSelection) -> Containerizer:
        """Build the default containerizer together with any others that are configured. Raises ConfigError."""
        settings = self.config.agent_settings()
        hidden = self._hidden(resources)
        config = ContainerizerConfig(
            work_dir=work_dir,
            executor_environment=self._executor_environment,
            cgroup_root=self.config.cgroup_root,
            volume_roots=self.config.volume_roots,
            allowed_devices=self.config.allowed_devices,
            find_gpus=gpus.present,
            confine_all=self.config.confine_all,
            container_subnet=self.config.container_subnet,
            registry_auth=self.config.registry_auth,
            registry_ca=self.config.registry_ca,
            registry_mirrors=dict(entry.split("=") for entry in self.config.registry_mirrors),
            insecure_registries=self.config.insecure_registries,
            settings=settings,
            sources=Sources(
                self.downloads,
                self.config.volume_roots if self.config.confine_all else None,
                hidden,
                download_workdir=self._workdirs.download,
                note_inputs=self._fetched_inputs.note,
                low_bytes=lambda: self.config.agent_settings().disk_low_bytes,
            ),
            find_shortcut=partial(plan_shortcut, hostname=settings.hostname),
            find_address=ClusterAddress(self._cluster_hosts).get,
            rank_wrapper=(sys.executable, "-E", "-P", "-S", with_pmi.__file__),
        )
        names = self._containerizer_names(isolation)
        try:
            made = {name: find(name)(config) for name in names}
        except CgroupError as error:
            raise ConfigError(
                f"isolation: cgroups cannot be used on this host: {error}; or start the agent with --isolation "
                "process, which enforces no limits"
            ) from None
        if self.config.containerizers:
            (work_dir / CONTAINERIZERS_FILE).write_text(" ".join(self.config.containerizers))
        else:
            (work_dir / CONTAINERIZERS_FILE).unlink(missing_ok=True)
        inner = made[names[0]] if len(made) == 1 else ComposingContainerizer(made)
        self._output = OutputWatch(work_dir, OutputLimit(settings.output_file_bytes, settings.output_files))
        return PrivacyCleanup(BoundedOutput(inner, self._output), work_dir.absolute(), self.config.trust_clients)

    def _cluster_hosts(self) -> tuple[str, ...]:
        """The name or address that this agent announces now, followed by those of the masters."""
        own = address(self._transport().node, "agent")
        masters = () if self._has_master else master_addresses(self.config.masters)
        return tuple(map(host_of, (own, *masters)))

    def _hidden(self, resources: Resources) -> tuple[Hidden, ...]:
        """The directories that private tasks must not see: keys, state and volumes."""
        volumes = [Path(entry.details.root, "volumes") for entry in resources if entry.details and entry.details.root]
        for directory in volumes:
            with contextlib.suppress(OSError):  # the disk is checked, and its error reported, when its port is made
                directory.mkdir(mode=0o711)
        state = shared_state_dir(self.config.work_dir) or self.config.work_dir
        directories = filter(None, (state, self.config.key_dir, user_key_dir(), contexts_dir(), *volumes))
        return tuple(dict.fromkeys(map(Hidden.of, filter(os.path.isdir, directories))))

    def _executor_environment(self, container_id: ContainerId) -> dict[str, str]:
        """Return the variables that an executor needs to connect and authenticate to its agent."""
        keys = self._executor_keys.authorize(container_id)
        python = {environment.PYTHON: sys.executable}
        if keys is None:
            return python
        token = {} if self.http is None else self.http.executor_environment(keys, container_id)
        return {
            **python,
            **token,
            environment.EXECUTOR_KEY: keys.secret.decode(),
            environment.CLUSTER_PUBLIC_KEY: keys.server_public.decode(),
        }


def _free_images(work_dir: Path, missing_bytes: int) -> bool:
    if not (work_dir / "images").exists():
        return False

    return free_images(work_dir / "images", missing_bytes)


def _free_environments(work_dir: Path, missing_bytes: int) -> bool:
    return free_environments(work_dir, missing_bytes)
