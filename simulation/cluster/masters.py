"""Simulated machines with a master: its process, its replica of the registry, its history's database, and the
processes of its jobs' schedulers."""

import errno
import hashlib
import sqlite3
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, cast

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.master import Master
from mesos_actor.features.history.shell.port import HistoryPort, Retention
from mesos_actor.features.job_extensions import load_schedulers
from mesos_actor.features.jobs.hosting.runner import SchedulerRunner
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.results.shell.port import ResultsPort
from mesos_actor.isolation.disk.fullness import Space
from mesos_actor.protocol.ids import Address, Node, Principal, Term, address, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.jobs import SchedulersExited, StartSchedulers, StopSchedulers
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import BasePort, Outlet
from mesos_actor.raft.backup import Backup, digest
from mesos_actor.raft.log import Identity, read_identity
from mesos_actor.raft.memory_files import MemoryFiles
from mesos_actor.raft.node import RegistryPort
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.raft.offline import import_files
from mesos_actor.raft.open_directory import Start, names_of
from mesos_actor.raft.replica import Replica
from mesos_actor.simulation.cluster.agents import DISK_BYTES, look_at_disk
from mesos_actor.simulation.world.agent_ports import FakeDisk
from mesos_actor.simulation.world.host import Host
from mesos_actor.simulation.world.world import World

OTHER_KINDS = load_schedulers()
"""The kind of a job -> the factory of its scheduler, for the kinds that features add."""
WORK_US = 2_000
"""The delay before each use of the history's database, and again before its result. A crash may fall into either."""


def registry_of(master: Address) -> Address:
    """The replica of the registry beside a master."""
    return Address(master.removesuffix("/master") + "/registry")


class SimRestore(NamedTuple):
    """The times at which a simulated master's backup was made and imported."""

    backup_us: int
    imported_us: int


class SimDatabase:
    """A simulated master's history database, which implements the history port's `Database`. Create another one to wipe
    the disk.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self.connection = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        weakref.finalize(self, self.connection.close)

    def used_by(self, outlet: Outlet) -> SimDatabase:
        """Serve the port of a new process."""
        self._outlet = outlet
        return self

    def connect(self, reading: bool) -> sqlite3.Connection:
        return self.connection

    def check_space(self) -> None:
        if self._host.disk_full:
            raise OSError(errno.ENOSPC, "the disk is nearly full")

    def run[T](self, reading: bool, work: Callable[[], T], then: Callable[[T], None]) -> None:
        outlet = self._outlet

        def do() -> None:
            result = work()
            outlet.call_later(WORK_US, lambda: then(result))

        outlet.call_later(WORK_US, do)

    def interrupt(self) -> None:
        """Do nothing: simulated work is one step."""

    def close(self) -> None:
        """Keep the data."""


class SimSchedulerProcesses(BasePort):
    """The simulated child processes in which the master on `master` runs the jobs' schedulers. They share its clock,
    and end with its process.
    """

    def __init__(self, world: World, master: Host) -> None:
        self.running: dict[str, Host] = {}
        """Token -> the host of the process."""
        self.kills = True
        """False: stopped processes keep running, to test that they are fenced."""
        self._world = world
        self._master = master
        self._started = 0
        self.of_other_kinds: list[BuiltInFramework] = []
        """Every scheduler of `OTHER_KINDS` that has run here, for invariants."""

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if principal == LOCAL and isinstance(message, StartSchedulers):
            self._spawn(sender, message)
        elif principal == LOCAL and isinstance(message, StopSchedulers):
            self._kill(message.token)

    def close(self) -> None:
        for token in list(self.running):
            self._kill(token)

    def _make_scheduler(self, kind: str, spec: object) -> BuiltInFramework:
        scheduler = OTHER_KINDS[kind](spec)
        self.of_other_kinds.append(scheduler)
        return scheduler

    def _spawn(self, sender: Address, message: StartSchedulers) -> None:
        def exited(kind: str) -> None:
            if self.running.pop(message.token, None) is not None:
                self._outlet.send(sender, SchedulersExited(message.token, f"ended: {kind}"))

        self._started += 1
        name = f"schedulers{self._started}-of-{self._master.name}"
        master = address(self._outlet.node, "master")
        host = self.running[message.token] = self._world.add_host(name, principal=message.principal)
        host.retired = True
        host.restartable = False
        host.when_down = exited
        host.skew_us = self._master.skew_us
        others = {kind: partial(self._make_scheduler, kind) for kind in OTHER_KINDS}
        host.spawn("runner", lambda: SchedulerRunner(master, message.token, CronSchedule, others)).start()

    def _kill(self, token: str) -> None:
        host = self.running.pop(token, None)
        if host is not None and self.kills:
            host.crash()


class SimMaster:
    """A simulated machine with a master and its replica of the registry. `host` is the process, and `host.files` is the
    replica's disk.
    """

    def __init__(
        self, world: World, name: str, number: int, count: int, make: Callable[[], Master], settings: NodeSettings
    ) -> None:
        """Create master `number`. The first `count` found the cluster, and later ones join it. `settings` configures
        its replica."""
        self.name = name
        self._world = world
        self.member = f"10.0.0.{number + 1}:5050"
        self._members = tuple(f"10.0.0.{n + 1}:5050" for n in range(count))
        self.settings = settings
        self._how: Start = "initialize" if number < count else "join"
        self.applied: list[tuple[int, int, bytes]] = []
        """(index, term, data) of every entry that any of its processes has applied, in order."""
        self.newest_term = 0
        """The highest term in `applied`. A leader applies an entry of its own term before it acts."""
        self.host = world.add_host(name, node=f"tcp://{self.member}")
        self.host.add_port("registry", self._open)
        self.host.add_port("disk", lambda: FakeDisk(self._space, local("registry")))
        self.host.when_disk_changed = lambda: look_at_disk(self.host)
        self.schedulers = SimSchedulerProcesses(world, self.host)
        self.host.add_port("schedulers", lambda: self.schedulers)
        self.host.when_down = lambda _kind: self.schedulers.close()
        self.host.spawn("master", make)
        self.results = SimDatabase(self.host)
        """The results that leaving hosts have saved on this master."""
        self.wipes = 0
        self.restores: list[SimRestore] = []
        """The backups that it has imported."""
        self._history: SimDatabase | None = None

    def keep_results(self, retention: Retention) -> None:
        """Add the port for the results of leaving hosts. Call this before the first start.

        Args:
            retention: How much is kept.
        """

        def port() -> ResultsPort:
            return ResultsPort(lambda: self.registry.own_and_others(), self.results.used_by, retention)

        self.host.add_port("results", port)

    def keep_history(self, retention: Retention) -> None:
        """Add the history port. Call this before the first start.

        Args:
            retention: How much history is kept.
        """
        self._history = SimDatabase(self.host)

        def port() -> HistoryPort:
            assert self._history is not None
            return HistoryPort(lambda: self.registry.own_and_others(), self._history.used_by, retention)

        self.host.add_port("history", port)

    def read_history(self, sql: str, *values: object) -> list[tuple[Any, ...]]:
        """Query this master's copy of the history, also while it is down. An unopened copy has no rows.

        Args:
            sql: A query, with `?` for each value.
            values: The query's values.
        """
        if self._history is None or not self._history.connection.execute("SELECT 1 FROM sqlite_master").fetchall():
            return []
        return self._history.connection.execute(sql, values).fetchall()

    def _space(self) -> Space:
        return Space(DISK_BYTES, 0 if self.host.disk_full else DISK_BYTES)

    def _open(self) -> RegistryPort:
        how = "open" if read_identity(self.host.files) is not None else self._how
        port = RegistryPort(
            self.host.open_files, self.member, self._members, how, settings=self.settings, observe=self._observe
        )
        if self._history is not None:
            port.begin_copy_check = lambda: cast(HistoryPort, self.host.port("history")).begin_copy_check()
        port.connect = self._connect
        self._newest_port = port
        return port

    def _connect(self, member: str) -> Callable[[], bool]:
        """A kernel accepts a connection for its process, also while that is paused."""
        world = self._world
        peer = world.hosts.get(world.nodes.get(Node(f"tcp://{member}"), ""))
        is_accepted = peer is not None and peer.up and not world.network.is_cut(self.name, peer.name)
        return lambda: is_accepted

    def _observe(self, index: int, term: int, data: bytes) -> None:
        if self.host.kernel.settings.keeps_trace:
            self.applied.append((index, term, data))
        self.newest_term = max(self.newest_term, term)

    @property
    def address(self) -> Address:
        """The master's mailbox."""
        return Address(f"tcp://{self.member}/master")

    @property
    def running(self) -> Master | None:
        """The master; None while it does not run."""
        process = self.host.process
        cell = process.cells.get("master") if process is not None else None
        found = cell.actor if cell is not None else None
        assert found is None or isinstance(found, Master)
        return found

    @property
    def up(self) -> bool:
        """Whether the master is running."""
        return self.running is not None

    @property
    def actor(self) -> Master:
        """The running master. Raises LookupError while its host is down."""
        if (found := self.running) is None:
            raise LookupError(f"{self.name}: actor 'master' does not run")
        return found

    @property
    def registry(self) -> RegistryPort:
        """The running registry port. Raises LookupError while its host is down."""
        found = self.host.port("registry")
        assert isinstance(found, RegistryPort)
        return found

    @property
    def replica(self) -> Replica:
        """The running replica. Raises LookupError while its host is down."""
        if self.host.process is None:
            raise LookupError(f"{self.name}: port 'registry' does not run")
        return self._newest_port.replica

    @property
    def leads(self) -> bool:
        """Whether it is running and believes that it leads."""
        return (actor := self.running) is not None and actor.leading

    def crash(self) -> None:
        """Kill the master with SIGKILL."""
        self.host.crash()

    def start(self) -> None:
        """Start a new process with the same registry, if none runs."""
        self.host.start()

    def stop(self) -> None:
        """Stop the master with SIGTERM."""
        self.host.stop()

    def wipe(self) -> None:
        """Crash the master and erase its disk. On restart it rejoins with an empty disk (`--replace`)."""
        self.host.crash()
        self.host.files = MemoryFiles()
        self._how = "replace"
        self.wipes += 1
        self.results = SimDatabase(self.host)
        self._history = self._history and SimDatabase(self.host)

    def export(self) -> Backup:
        """Return a backup of its registry. Raises LookupError while its host is down."""
        state = self.replica.machine.state
        engine = self.replica.engine
        assert state.cluster is not None
        now_us = self._world.now_us
        return Backup(state.cluster.cluster_id, engine.applied_index, Term(engine.term), now_us, state.records())

    def restore(self, backup: Backup) -> None:
        """Crash the master, and import a backup into an empty disk. Do so on all masters before starting any.

        Args:
            backup: What `export` has returned.
        """
        self.wipe()
        self.applied.clear()
        self.restores.append(SimRestore(backup.exported_us, self._world.now_us))

        me, group = names_of(self.member, self._members)
        storage_id = hashlib.blake2b(f"{self.name} {self.wipes}".encode(), digest_size=16).hexdigest()
        identity = Identity(me, group, storage_id, founding=True, base_digest=digest(backup))
        import_files(self.host.files, backup, identity, self._world.now_us)
