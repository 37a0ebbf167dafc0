"""Metrics that actors cannot measure: those of processes, their message loops and the registry's replica."""

from pathlib import Path

import psutil

from mesos_actor.actors.metrics.series import Metrics, series
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.raft import DescribeMember
from mesos_actor.runtime.turns import MessageLoop
from mesos_actor.transport.zmq import ZmqTransport
lazy from mesos_actor.features.history.shell.port import HistoryPort
lazy from mesos_actor.raft.node import RegistryPort


def of_process(name: str, pid: int) -> Metrics:
    """Return the CPU time, memory and descriptors of a process; nothing if it has exited or may not be inspected."""
    try:
        process = psutil.Process(pid)
        with process.oneshot():
            found = {
                "cpu_seconds": sum(process.cpu_times()[:2]),
                "resident_memory_bytes": process.memory_info().rss,
                "start_time_seconds": process.create_time(),
                "open_fds": process.num_fds(),
                "max_fds": process.rlimit(psutil.RLIMIT_NOFILE)[0],
            }
    except psutil.Error:
        return {}
    return {series(f"process_{family}", name): float(value) for family, value in found.items()}


def of_loop(name: str, loop: MessageLoop) -> Metrics:
    """Return the queue length, the losses and the logged warnings of this process's message loop."""
    return {
        series("queued_messages", name): float(sum(_queued(loop))),
        series("dropped_messages", name): _dropped(loop),
        series("slow_handlers", name): float(loop.counts["slow_handlers"]),
        **{series("log_events", name, *kind): float(count) for kind, count in loop.log.problems.items()},
    }


def _queued(loop: MessageLoop) -> tuple[int, int]:
    remote, local = loop.queued()
    return remote + (loop.transport.waiting_messages if isinstance(loop.transport, ZmqTransport) else 0), local


def _dropped(loop: MessageLoop) -> float:
    return float(loop.counts["dropped"] + loop.counts["dead_letters"])


def of_leader(loop: MessageLoop, registry: RegistryPort, history: HistoryPort | None) -> Metrics:
    """Return the metrics of the leading master's message loop, replica and history."""
    remote, local = _queued(loop)
    replica = registry.describe(DescribeMember(OperationId("metrics")))
    found = {
        "master/event_queue_messages": float(remote),
        "master/event_queue_dispatches": float(local),
        "master/dropped_messages": _dropped(loop),
        "registrar/log/ensemble_size": float(len(replica.peers) + 1),
        series("registry_commit_index"): float(replica.commit_index),
        series("registry_log_bytes"): float(replica.log_bytes),
    }
    for peer in replica.peers:
        found[series("registry_follower_lag_entries", peer.name)] = float(replica.last_index - peer.match_index)
        found[series("registry_follower_silence_seconds", peer.name)] = peer.silent_ms / 1_000
    for name, timings in registry.slow_disks.timings().items():
        found[series("registry_sync_seconds", name)] = timings.least_us / 1e6
    if history is not None and history.store is not None:
        found[series("history_size_bytes")] = float(history.store.size_bytes)
        found[series("history_unreplicated_writes")] = float(len(history.unreplicated))
    return found | of_loop("master", loop)


def of_agent(loop: MessageLoop, launcher_lock: Path) -> Metrics:
    """Return the metrics of this process, which is an agent, and of its launcher."""
    pid = _launcher_pid(launcher_lock)
    problems = loop.log.problems
    return {
        "containerizer/mesos/container_destroy_errors": float(problems["warning", "not_cleaned_up"]),
        "containerizer/mesos/provisioner/remove_container_errors": float(problems["warning", "root_not_removed"]),
        series("launcher_running"): float(bool(pid)),
        **(of_process("launcher", pid) if pid else {}),
        **of_process("agent", psutil.Process().pid),
        **of_loop("agent", loop),
    }


def _launcher_pid(lock: Path) -> int:
    """Return the pid in the lock file if that process is the launcher, else 0. Taking the lock instead could stop a
    launcher that is starting."""
    try:
        pid = int(lock.read_bytes())
        return pid if str(lock.parent) in psutil.Process(pid).cmdline() else 0
    except OSError, ValueError, psutil.Error:
        return 0
