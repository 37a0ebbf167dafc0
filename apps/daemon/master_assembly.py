"""Assembly of a master: its ports, its actor and its gateway. An agent does not import this module."""

import asyncio
import contextlib
import ctypes
import random
import shutil
import socket
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib.util import find_spec

from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.scheduling import Allocation, SchedulerCore
from mesos_actor.actors.master_parts.state.failures import LeaderFailures
from mesos_actor.actors.master_parts.state.key_table import KeyFiles
from mesos_actor.actors.master_parts.state.master_process import MasterProcess
from mesos_actor.actors.master_parts.state.registry_client import MAX_SAMPLES
from mesos_actor.actors.metrics.series import Histogram
from mesos_actor.apps.backups.port import BackupPlan, BackupPort
from mesos_actor.apps.daemon.process_metrics import of_leader
from mesos_actor.apps.daemon.start_config import ProcessRole, StartConfig, own_hosts, own_master
from mesos_actor.apps.gateway.supervisor import GatewayConfig, GatewaySupervisor
from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.features.gateway.metrics.metered_master import MeteredMaster
from mesos_actor.features.gateway.shell.port_sharing.relay_port import RelayPort
from mesos_actor.features.history.shell.database import FileDatabase
from mesos_actor.features.history.shell.port import HistoryPort, NoHistoryPort, Retention
from mesos_actor.features.jobs.hosting.mail_problems import MailProblems
from mesos_actor.features.jobs.hosting.notifier import Notifier
from mesos_actor.features.jobs.shell.mail import NoticesPort
from mesos_actor.features.jobs.shell.mail_spool import MailSpool
from mesos_actor.features.jobs.shell.port import SchedulersPort
from mesos_actor.features.pools.shell.port import ProvidersPort
from mesos_actor.features.results.shell.port import ResultsPort
from mesos_actor.features.slurm.mailer import Mailer
from mesos_actor.features.slurm.shell.mail.port import MailPort
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.access import PublishedKeys
from mesos_actor.protocol.messages.history import TaskHistory
from mesos_actor.protocol.messages.records import Location
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.raft.background_sync import Action, BackgroundSyncPort
from mesos_actor.raft.files import DirectoryFiles
from mesos_actor.raft.node import RegistryPort
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop import Runtime
from mesos_actor.runtime.storage.reserve import Reserve
from mesos_actor.runtime.work_directory import (
    HISTORY_FILE,
    OUTBOX_DIRECTORY,
    REGISTRY_DIRECTORY,
    RESULTS_FILE,
    location_of,
)
from mesos_actor.transport import master_list
from mesos_actor.transport.routing.routes import begin_connect
from mesos_actor.transport.security import Keys, published_text
from mesos_actor.transport.zmq import ZmqTransport
lazy from mesos_actor.features.history.shell.otlp import TaskTracer, http_exporter


class TimedCore(SchedulerCore):
    """A scheduler core that times its runs for actors/master_parts/term_metrics.py, because actors may not read a
    clock.
    """

    def __init__(self) -> None:
        super().__init__()
        self.runs = 0
        self.run_times_ms: deque[float] = deque(maxlen=MAX_SAMPLES)
        self.run_durations = Histogram()

    def _allocate(self, now_us: int, rng: random.Random, budget: int) -> list[Allocation]:
        started_s = time.perf_counter()
        allocations = super()._allocate(now_us, rng, budget)
        self.runs += 1
        duration_s = time.perf_counter() - started_s
        self.run_times_ms.append(1_000 * duration_s)
        self.run_durations.add(duration_s)
        return allocations


class SyncThread:
    """The thread on which a master syncs its registry's log when the disk is slow. Its first work creates it."""

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(1, "registry")

    def start(self, work: Action, on_done: Action) -> Action:
        """See background_sync.Background. Call it on the running loop."""
        loop = asyncio.get_running_loop()

        def run() -> None:
            try:
                work()
            finally:
                loop.call_soon_threadsafe(on_done)

        return self._pool.submit(run).result


M_TRIM_THRESHOLD = -1
"""The parameter of mallopt(3) for the free memory that the heap keeps."""
M_MMAP_THRESHOLD = -3
"""The parameter of mallopt(3) for the size from which a block gets its own mapping."""
MAPPED_FROM_BYTES = 512 << 10
"""The size from which a master's blocks of memory get their own mappings."""
KEPT_FREE_BYTES = 4 << 20
"""The free memory at the top of a master's heap that is not returned to the system."""


def return_long_blocks() -> None:
    """Give each long block a mapping of its own, so that the memory of long frames returns to the system.

    By default glibc raises that threshold to the longest block freed so far, up to 32 MiB, and keeps shorter blocks in
    its heaps. Does nothing with musl, which has no `mallopt` and a fixed threshold.
    """
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(M_MMAP_THRESHOLD, MAPPED_FROM_BYTES)
        mallopt(M_TRIM_THRESHOLD, KEPT_FREE_BYTES)


LOW_FACTOR = 2
"""The multiple of `disk_low_bytes` at which the history stops, before the master reports a full disk."""


class MasterAssembly:
    """The builder that adds a master's actor, ports and gateway to a runtime. `transport` may be called once the
    runtime has started.
    """

    def __init__(
        self, config: StartConfig, part: ProcessRole, keys: Keys | None, transport: Callable[[], ZmqTransport]
    ) -> None:
        if find_spec("re2") is None:
            raise ConfigError(
                "a master needs the package google-re2, which this Python lacks; run: pip install google-re2"
            )

        self.config = config
        #: The keys that encrypt secrets. The daemon replaces them in a rotation.
        self.sealing_keys = () if keys is None else keys.sealing_keys
        self._part = part
        self._keys = keys
        self._transport = transport
        self._directory = config.directory(part.role)
        self._name = own_master(config, part, own_hosts(config.masters))
        self._history: HistoryPort | None = None

    def reload(self, config: StartConfig) -> None:
        """Pass reloaded settings to the ports, and keep them for a restart of the actor."""
        self.config = config
        self._registry.use_settings(NodeSettings().with_master(config.master))
        self._results.retention = self._results_retention()
        if self._history is not None:
            self._history.retention = self._retention()

    def add_to(
        self, runtime: Runtime, reserve: Reserve, zygote: socket.socket | None, on_release: Callable[[str], None]
    ) -> None:
        """Add the ports and the actor. `zygote` is for SchedulersPort. Raises ConfigError."""
        return_long_blocks()
        self._registry = self._registry_port(reserve)
        publisher = master_list.ListPublisher()
        self._registry.connect = begin_connect
        self._registry.on_release = on_release
        self._registry.on_list = publisher.publish
        runtime.add_port(master_list.MAILBOX, publisher)
        runtime.add_port("registry", self._registry)
        if self.config.master.history_max_age_ms > 0:
            self._history = self._history_port(runtime)
            self._registry.begin_copy_check = self._history.begin_copy_check
            runtime.add_port("history", self._history)
        else:
            runtime.add_port("history", NoHistoryPort())
        if self.config.backup_dir:
            runtime.add_port("backups", self._backup_port())
        self._results = ResultsPort(
            self._registry.own_and_others, self._results_database, self._results_retention(), self._spare_for_results
        )
        runtime.add_port("results", self._results)
        self.relay = RelayPort(
            self._transport, lambda: self._registry.member_names, self._registry.leader, self._part.role == "both"
        )
        runtime.add_port("relay", self.relay)
        schedulers = SchedulersPort(f"{__package__}.schedulers", zygote, self._transport, self.config.log_style())
        runtime.add_port("schedulers", schedulers)
        runtime.add_port("providers", ProvidersPort(lambda: self._transport().keys, self._master_addresses))
        if self.config.mail_program:
            notices = NoticesPort(str(self.config.mail_program), MailSpool(self._directory / OUTBOX_DIRECTORY))
            runtime.add_port("notices", notices)
            runtime.add_port("mail", MailPort(notices.post))
        runtime.spawn("master", partial(self._master, runtime, LeaderFailures()))

    def _master_addresses(self) -> tuple[str, ...]:
        """Return the masters' addresses, this master's first."""
        _, others = self._registry.own_and_others()
        return (self._transport().node.removeprefix("tcp://"), *others)

    def _master(self, runtime: Runtime, failures: LeaderFailures) -> Master:
        settings = self.config.master
        extensions = MASTER_EXTENSIONS
        if self.config.mail_program:
            extensions = (*extensions, Notifier, Mailer, MailProblems)

        process = MasterProcess(
            keeps_history=self._history is not None,
            cluster_keys=lambda: self.sealing_keys,
            key_files=self._key_files,
            page_url=self._page_url() if self.config.http else "",
            measure=partial(of_leader, runtime, self._registry, self._history),
            failures=failures,
        )
        if self.config.http:
            return MeteredMaster(settings, TimedCore, process, extensions)
        return Master(settings, SchedulerCore, process, extensions)

    def _page_url(self) -> str:
        scheme = "http" if self.config.http_tls == "off" else "https"
        return self.config.page_url or self._transport().node.replace("tcp", scheme, 1)

    def is_of_another_master(self, principal: Principal) -> bool:
        """Whether a client with this key may be another master's web page, or a command on that master's host."""
        return principal in TRUSTED and bool(self._registry.member_names)

    def share_keys(self, transport: ZmqTransport, on_authorized: Callable[[], None]) -> None:
        """Let the new transport admit the registry's keys. `on_authorized` is called when `authorized/` changes."""
        if transport.authenticator is not None:
            transport.master_names = lambda: self._registry.member_names
            transport.authenticator.on_authorized = on_authorized
            self._registry.on_principals = transport.authenticator.use_registered

    def _key_files(self) -> KeyFiles:
        keys = self._transport().keys
        authenticator = self._transport().authenticator
        if keys is None or authenticator is None:
            return KeyFiles()
        published = PublishedKeys(published_text(keys).decode(), (keys.agents_secret or b"").decode())
        return KeyFiles(published, authenticator.authorized)

    def _registry_port(self, reserve: Reserve) -> RegistryPort:
        is_alone = self._part.role == "both"
        return BackgroundSyncPort(
            SyncThread().start,
            lambda: DirectoryFiles(self._directory / REGISTRY_DIRECTORY, reserve.give_up),
            self._name,
            self.config.masters,
            "trial" if is_alone else self.config.registry_start,
            "" if self._keys is None else self._keys.fingerprint,
            NodeSettings().with_master(self.config.master),
            # A single-host cluster moves as a whole, so its location needs no check.
            location=Location() if is_alone else location_of(self._directory),
        )

    def _history_port(self, runtime: Runtime) -> HistoryPort:
        def database(_outlet: object) -> FileDatabase:
            path = self._directory / HISTORY_FILE
            return FileDatabase(path, lambda: LOW_FACTOR * self.config.master.disk_low_bytes)

        tracer = _tracer(runtime, self.config.otlp_endpoint) if self.config.otlp_endpoint else None
        return HistoryPort(self._registry.own_and_others, database, self._retention(), tracer)

    def _backup_port(self) -> BackupPort:
        def plan() -> BackupPlan:
            return BackupPlan(
                master=self._master_addresses()[0],
                key_dir="" if self._keys is None else str(self._keys.directory),
                directory=str(self.config.backup_dir),
                count=self.config.master.max_backups,
                low_bytes=2 * LOW_FACTOR * self.config.master.disk_low_bytes,
            )

        return BackupPort(plan, lambda: self._registry.replica.engine.leads, lambda: time.time_ns() // 1_000)

    def _retention(self) -> Retention:
        return Retention(self.config.master.history_max_age_ms * 1_000, self.config.master.history_max_bytes)

    def _results_database(self, _outlet: object) -> FileDatabase:
        return FileDatabase(self._directory / RESULTS_FILE, lambda: LOW_FACTOR * self.config.master.disk_low_bytes)

    def _spare_for_results(self) -> int:
        """Return what is free above twice the mark at which the history stops."""
        disk = shutil.disk_usage(self._directory)
        return disk.free - min(2 * LOW_FACTOR * self.config.master.disk_low_bytes, disk.total // 5)

    def _results_retention(self) -> Retention:
        return Retention(self.config.master.results_max_age_ms * 1_000, self.config.master.results_max_bytes)

    def gateway(self, log: Log) -> contextlib.AbstractAsyncContextManager[object]:
        """Start the HTTP gateway, if there is one; it runs until the end of the returned context.

        Stop the master within that context. A master that saw its gateway exit would start the failover timeouts of the
        HTTP frameworks, which default to zero.
        """
        config = self.config
        if not config.http:
            return contextlib.nullcontext()
        settings = GatewayConfig(
            masters=self._master_addresses(),
            directory=str(self._directory),
            authorized="" if self._keys is None else str(self._keys.authorized),
            hostname=config.hostname,
            attributes=config.attributes,
            trust=config.http_trust,
            tls=config.http_tls,
            has_page_url=bool(config.page_url),
            log_style=config.log_style(),
            log_level=config.log_level,
        )
        return contextlib.aclosing(GatewaySupervisor(settings, config.announce, log))


def _tracer(runtime: Runtime, endpoint: str) -> Callable[[Sequence[TaskHistory]], None]:
    loop = asyncio.get_running_loop()

    def warn(text: str) -> None:
        with contextlib.suppress(RuntimeError):  # the process is ending, and its loop is closed
            loop.call_soon_threadsafe(runtime.log.event, "warning", "traces_not_exported", {"text": text})

    try:
        return TaskTracer(http_exporter(endpoint, warn)).export
    except ImportError as error:
        raise ConfigError(f"otlp_endpoint: {error}; in a checkout, run: pip install '.[tracing]'") from None
