"""The work of `mesos-actor stop`: ends the master or agent of a work directory, its tasks and their launcher.

A running agent stops its tasks itself, and tells the leader (actors/agent_parts/leaving/shutdown.py). `end_tasks`
is for the tasks that are left without an agent.

No pid is believed because a file names it. A daemon is recognised by the lock that it holds. Tasks are ended by their
containerizers, which identify them as they do for a restarted agent.
"""

import asyncio
import contextlib
import signal
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.agent_parts.arrays import with_stand_ins
from mesos_actor.actors.agent_parts.registration import IDENTITY_KEY
from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.apps.daemon.agent_assembly import CONTAINERIZERS_FILE, AgentAssembly, open_agents_store
from mesos_actor.apps.daemon.release_file import check_release
from mesos_actor.isolation.composing import find
from mesos_actor.isolation.containerizer import ContainerizerConfig
from mesos_actor.isolation.disk.space import sync_file_system
from mesos_actor.isolation.launcher.process_tree import Stat, boot_id, signal_if_same, stat_of
from mesos_actor.isolation.launcher.wire import LOCK_NAME
from mesos_actor.protocol.errors import ConfigError, DiskFull, MesosActorError, Unavailable
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, Principal, local
from mesos_actor.protocol.location import copied
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ForgetContainer,
    KillContainer,
    RecoverContainers,
)
from mesos_actor.protocol.messages.hosts import StopHost
from mesos_actor.protocol.messages.records import AgentIdentityRecord, ExecutorRecord, TaskRecord
from mesos_actor.protocol.ports import BasePort, Outlet
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop import Runtime
from mesos_actor.runtime.standard_streams import say
from mesos_actor.runtime.store import SqliteStore
from mesos_actor.runtime.work_directory import (
    LAUNCHER_DIRECTORY,
    STOP_SIGNAL,
    STORE_FILE,
    daemon_in,
    location_of,
    lock_holder,
)

PATIENCE_S = 20.0
"""How long a process may take to exit or to answer, beyond the grace periods of tasks."""
LOOK_AGAIN_S = 0.02
"""The pause between two checks of whether something has ended."""
PROGRESS_FILE = "stopping"
"""The file in the state directory that lists the tasks which the agent is stopping. The daemon writes the file again
and again, so that `stop` can tell a long grace period from a process that hangs.
"""
PROGRESS_S = 2.0
"""The interval at which a stopping daemon rewrites its progress file."""


class Stopped(NamedTuple):
    """The result of stopping a daemon: its process and the tasks that were ended."""

    pid: int
    """The daemon's process id; 0 if no process ran."""
    tasks: list[str]
    """The names of the tasks and executors that its agent has stopped."""


def end_daemon(directory: Path) -> Stopped:
    """End the process of `start` that uses this state directory. Its agent stops its tasks first, which takes as long
    as their grace periods. A process that does not react gets SIGKILL. Raises MesosActorError if it stays."""
    pid = daemon_in(directory)
    stat = stat_of(pid)
    if stat is None or daemon_in(directory) != pid:
        return Stopped(0, [])

    progress = directory / PROGRESS_FILE
    progress.unlink(missing_ok=True)  # an interrupted `stop` has left it
    if signal_if_same(pid, stat, STOP_SIGNAL):
        touched_ns = 0
        while not has_exited(pid):
            before_ns = touched_ns
            touched_ns = _touched_ns(progress)
            if touched_ns == before_ns:
                _kill(pid, stat, directory)
                break

    try:
        tasks = progress.read_text().split()
    except FileNotFoundError:  # it was a master
        return Stopped(pid, [])
    progress.unlink(missing_ok=True)
    return Stopped(pid, tasks)


def _touched_ns(path: Path) -> int:
    try:
        return path.stat().st_mtime_ns
    except FileNotFoundError:
        return 0


def _kill(pid: int, stat: Stat, directory: Path) -> None:
    if signal_if_same(pid, stat, signal.SIGKILL) and not has_exited(pid):
        raise MesosActorError(f"process {pid} does not end even by SIGKILL; check the disk of {directory}")


async def stop_host(runtime: Runtime, assembly: AgentAssembly, directory: Path, log: Log) -> None:
    """The daemon's side of `end_daemon`: have the agent stop its tasks, and then end the process."""
    try:
        containers = assembly.actor.workload.containers.values() if assembly.actor else ()
        names = (entry.task.task_id if isinstance(entry, TaskRun) else entry.info.executor_id for entry in containers)
        text = "\n".join(sorted(names))
        while "agent" in runtime.alive():
            # Repeated, because the inbox may be full, or the agent may have been restarted after a crash.
            with contextlib.suppress(Unavailable):
                runtime.post("agent", StopHost())
            try:
                (directory / PROGRESS_FILE).write_text(text)
            except OSError as error:
                log.event("warning", "stop_not_shown", {"text": str(error)})

            until_s = time.monotonic() + PROGRESS_S
            while "agent" in runtime.alive() and time.monotonic() < until_s:
                await asyncio.sleep(LOOK_AGAIN_S)
    finally:
        runtime.request_stop()


def has_exited(pid: int) -> bool:
    """Wait for the end of a process, for up to PATIENCE_S."""
    deadline_s = time.monotonic() + PATIENCE_S
    first = stat_of(pid)
    while first and (now := stat_of(pid)) and now.alive and now.start_ticks == first.start_ticks:
        if time.monotonic() > deadline_s:
            return False
        time.sleep(LOOK_AGAIN_S)
    return True


def end_tasks(directory: Path) -> list[str]:
    """End the tasks and the launcher of an agent that does not run. Returns the names of the tasks and executors that
    ran. Raises MesosActorError.

    Their exits are dropped, and the records say that the host was stopped in order. So the next agent reports them as
    stopped with their host, which costs their jobs nothing. The exit status of a task that had ended by itself is kept.
    """
    check_release(directory)

    # The store's lock keeps an agent from starting meanwhile.
    with contextlib.closing(open_agents_store(directory / STORE_FILE, directory / LAUNCHER_DIRECTORY)) as store:
        records = store.load("agent")
        identity = records.get(IDENTITY_KEY)
        if isinstance(identity, AgentIdentityRecord) and (why := copied(identity.location, location_of(directory))):
            raise ConfigError(f"{directory} is a copy ({why}), so its tasks may be another agent's; name the original")
        known: dict[ContainerId, tuple[str, int]] = {}
        for record in with_stand_ins(records, AgentId(""))[0].values():
            if isinstance(record, ExecutorRecord):
                known[record.container_id] = record.executor.executor_id, record.executor.shutdown_grace_ms
            elif isinstance(record, TaskRecord) and record.task.executor is None:
                known[record.container_id] = record.task.task_id, record.task.kill_grace_ms
        if known and isinstance(identity, AgentIdentityRecord) and not identity.was_stopped:
            identity = replace(identity, was_stopped=True)
            _save_identity(store, identity)
        listed = directory / CONTAINERIZERS_FILE
        kinds = ("process", *(listed.read_text().split() if listed.exists() else ()))
        ended = [name for kind in kinds for name in asyncio.run(_end_containers(kind, directory, known))]
        if (pid := lock_holder(directory / LAUNCHER_DIRECTORY / LOCK_NAME)) and not has_exited(pid):
            raise MesosActorError(f"the launcher (process {pid}) does not end; see its log in {directory}/launcher")

        if known and isinstance(identity, AgentIdentityRecord):
            roots = {Path(entry.details.root) for entry in identity.resources if entry.details and entry.details.root}
            _secure_successes(store, identity, {directory, *roots})
    return ended


def _secure_successes(store: SqliteStore, identity: AgentIdentityRecord, disks: Iterable[Path]) -> None:
    """Sync the files of the tasks that have ended without an agent, so that their successes count after a reboot."""
    if identity.unsynced_boot_id != boot_id():
        return
    try:
        for disk in disks:
            sync_file_system(disk)
    except OSError as error:
        say(f"mesos-actor: after a reboot, tasks that have just finished will run again, since a sync failed: {error}")
        return
    _save_identity(store, replace(identity, unsynced_boot_id=None))


def _save_identity(store: SqliteStore, identity: AgentIdentityRecord) -> None:
    try:
        store.apply([("agent", IDENTITY_KEY, identity)])
        store.commit()
    except DiskFull as error:  # ending the tasks may be how the operator gets the space back
        say(f"mesos-actor: the tasks will count as lost with this host, because the stop cannot be recorded: {error}")


class _Agent(BasePort):
    """The mailbox that takes the agent's place for a containerizer."""

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._answers = asyncio.Queue[Message]()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self._answers.put_nowait(message)

    def send(self, message: Message) -> None:
        self._outlet.send(local("containerizer"), message)

    async def next[M: Message](self, kind: type[M]) -> M:
        while not isinstance(answer := await self._answers.get(), kind):
            pass
        return answer


async def _end_containers(kind: str, directory: Path, known: Mapping[ContainerId, tuple[str, int]]) -> list[str]:
    """`known` has the name and the grace period in ms of each container. The containerizer kills all others itself."""
    runtime = Runtime(log=Log(level="error"))
    agent = _Agent()
    config = ContainerizerConfig(work_dir=directory, launches=False, executor_environment=lambda _: {})
    runtime.add_port("containerizer", find(kind)(config))
    runtime.add_port("agent", agent)
    limit_s = PATIENCE_S + max((grace_ms for _, grace_ms in known.values()), default=0) / 1_000
    try:
        async with runtime, asyncio.timeout(limit_s):
            agent.send(RecoverContainers(tuple(known)))
            running = {
                container.container_id
                for container in (await agent.next(ContainersRecovered)).containers
                if container.running
            }
            names = sorted(known[container][0] for container in running)
            for container in running:
                agent.send(KillContainer(container, max(0, known[container][1])))
            while running:
                if (exited := (await agent.next(ContainerExited)).container_id) in running:
                    running.remove(exited)
                    agent.send(ForgetContainer(exited))
            agent.send(RecoverContainers(tuple(known)))  # answered after the requests before it
            await agent.next(ContainersRecovered)
    except TimeoutError:
        raise MesosActorError(f"tasks still run after {limit_s:g} s; see the log in {directory}/launcher") from None
    return names
