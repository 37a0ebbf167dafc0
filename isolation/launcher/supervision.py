"""Supervises the launcher's containers: starts them, reaps them, kills their process trees, and records their exits.

The rules:

1. A container is a session leader and all its descendants. The launcher is a child subreaper, so an orphaned descendant
   becomes our child: a *stray*. Every remaining process is therefore one of our children or their descendants, and the
   kernel's list of our children is exact (process_tree.py). Detecting that a container is gone needs no scan of /proc;
   it usually costs one read per turn.
2. A stray is matched to a container by its session, the marker in its environment, or a working directory or stream in
   the sandbox. An unmatched stray is killed once no container is running. If a container has a cgroup, all processes in
   that cgroup belong to it and are killed by cgroup.kill.
3. A container has exited when its main process is reaped and it has no strays or, with a cgroup, the kernel reports the
   cgroup empty. Processes that outlive the main one are killed immediately, or at the end of a grace period that is
   still running for a process that got the stop signal.
4. A status is reported only after it is written to the log. A dead launcher's containers are adopted (adoption.py).
5. In a reused container (reuse/), a runner stands in for us as the parent and subreaper, until it ends.
6. The exit of a container with an output relay (output_relay.py) waits until the relay has emptied its pipes. A
   container whose relay dies is killed, since all its further output would be lost.

`Starts` has the children that have not executed their programs yet. A task can delay its child for any time: by a low
CPU limit, a FIFO in place of its output file, or SIGSTOP from another of its user's processes. So the launcher waits
only briefly, and reads the child's report when it arrives.

A child that waits for a file system may not even die: behind another process's lookup of the same name, it sleeps
uninterruptibly. Once it has been sent KILL it can never execute its command, so its container ends without it.
"""

import errno
import heapq
import os
import select
import signal
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any

from mesos_actor.isolation.launcher import cgroup_members, leftovers
from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.launcher.adoption import Adoption
from mesos_actor.isolation.launcher.container import (
    ENDED_WITH_LAUNCHER,
    NO_INPUT,
    RELAY_KILLED,
    Container,
    InputPipe,
    replay,
    signal_one,
)
from mesos_actor.isolation.launcher.exit_log import COMPACT_ABOVE_BYTES, DAMAGED, ExitLog, LogSync
from mesos_actor.isolation.launcher.output_note import add_warning
from mesos_actor.isolation.launcher.output_relay import OutputRelays, await_adopted
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.launcher.spawn import read_report, spawn
from mesos_actor.isolation.launcher.stop_hooks import StopHooks, hook_of
from mesos_actor.isolation.launcher.stopping import helpers_and_command, receivers
from mesos_actor.isolation.launcher.wire import MAX_CONTAINERS
from mesos_actor.isolation.reuse.cache import ContainerCache
from mesos_actor.isolation.reuse.terms import EXITED, STARTED
from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.runtime.system.memory_use import RUSAGE_BLOCK_BYTES, ChildPeaks

PATIENCE_S = 0.02
"""How long a launch waits for reports. Most children need less, so that few are starting at once."""


class Starts:
    """Tracks the containers whose forked children have not yet reported that they executed their programs. `fileno` is
    readable when a report has arrived.
    """

    def __init__(self) -> None:
        self._poll = select.epoll()
        self._containers: dict[int, Container] = {}
        self.fileno = self._poll.fileno

    def add(self, container: Container, report: int) -> None:
        """Await the report that `spawn` has returned for the container."""
        container.report = report
        self._containers[report] = container
        self._poll.register(report, select.EPOLLIN)

    def read_reports(self, timeout_s: float = 0) -> list[Container]:
        """Read the reports that have arrived, and return their containers. A failed one has a `failure`."""
        found = [self._containers[report] for report, _ in self._poll.poll(timeout_s)]
        for container in found:
            container.failure = read_report(self.drop(container))
        return found

    def drop(self, container: Container) -> int:
        """Stop awaiting the container's report, and return its descriptor."""
        report, container.report = container.report, -1
        self._poll.unregister(report)
        del self._containers[report]
        return report


LOG_RETRY_S = 1.0
"""Retry interval after a failed write to the exit log."""

DYING_S = 2.0
"""How long a killed container whose command has not been executed waits for its processes to die."""

_NEVER_RAN = "killed before its command ran"

_RECORDS_BYTES = 400
"""The approximate size of one container's records."""


class Watcher:
    """Supervises all containers of a launcher. `events` may be sent to the agent after `flush` returns True."""

    def __init__(self, log: ExitLog, say: Callable[[str], None]) -> None:
        self._log = log
        #: Our working directory, which a spawn changes.
        self._directory = os.open(".", os.O_PATH)
        self._say = say
        #: Every container not yet forgotten, by its id. At most MAX_CONTAINERS.
        self.containers: dict[str, Container] = {}
        #: The number of containers that have not exited.
        self.running = 0
        #: The main processes that are our children or those of our runners, by pid.
        self._mains: dict[int, Container] = {}
        #: Strays by pid, with their container; None if it is unknown.
        self._strays: dict[int, Container | None] = {}
        #: Containers to look at in the next `_settle`.
        self._changed: dict[str, Container] = {}
        self._deadlines: list[tuple[float, str]] = []
        #: Containers that were killed while they started, and when to end them at the latest; the earliest first.
        self._dying: deque[tuple[float, Container]] = deque()
        self._children = tree.OwnChildren()
        self.starts = Starts()
        self._stop_hooks = StopHooks()
        self._output_relays = OutputRelays()
        self._child_peaks = ChildPeaks()
        self.reused = ContainerCache(say)
        self.adoption = Adoption(self._end, say)
        #: cgroup.events descriptor -> container waiting for its cgroup to empty. Poll for POLLPRI.
        self.emptying: dict[int, Container] = {}
        #: Running containers, by the last two components of their cgroup path.
        self._cgroups: dict[tuple[str, str], Container] = {}
        self._log_retry_at: float | None = None
        #: Whether the latest `flush` has failed for lack of space.
        self.is_disk_full = False
        self.sync = LogSync(log, self.flush, say)
        self.events: list[dict[str, Any]] = []

    def recover(self) -> None:
        """Restore state from the log. Call once, before any other method."""
        self.containers, boots = replay(self._log.recovered)
        self._log.recovered = []
        self._log.add(["boot", tree.boot_id()])
        still_open = [c for c in self.containers.values() if not c.ended]
        self.running = len(still_open)
        for container in still_open:
            if container.cgroup:
                self._cgroups[cgroup_members.key_of(container.cgroup)] = container
        self.adoption.adopt(still_open, boots)
        for container in still_open:
            if container.pid and not container.ended:
                for record in container.records():
                    self._log.add(record)  # record it under this boot, including a newly found pid
            if container.deadline is not None:
                heapq.heappush(self._deadlines, (container.deadline, container.id))

    # -- launching --------------------------------------------------------------------------------------------------

    def launch(self, container_id: str, program: Program) -> None:
        """Start a container. Its id must be new.

        The intent is logged before the spawn, in one write with the previous launch's outcome. After a crash, the
        outcome of at most one launch is unknown.
        """
        mark = self._log.pending
        container = Container(container_id, program.cwd, program.cgroup_directory)
        container.fed = program.input
        self._log.add(container.intent())
        if self.flush():
            self._launch_one(container, program)
            return
        self._log.drop_after(mark)
        text = "no space left on the agent's disk for the launcher's log"
        self.events.append({"k": "failed", "id": container_id, "reason": "full", "text": text})

    def _launch_one(self, container: Container, program: Program) -> None:
        if len(self.containers) >= MAX_CONTAINERS:
            self._fail(
                container.id, SpawnError("spawn", f"the launcher holds {MAX_CONTAINERS} containers, which is its limit")
            )
            return

        if container.cgroup:
            self._cgroups[cgroup_members.key_of(container.cgroup)] = container
        container.times = (tree.boot_ticks(), 0)
        self.containers[container.id] = container
        self.running += 1
        container.stop_hook = hook_of(program)
        if program.stop_signal:
            container.stop_signal = program.stop_signal
            self._log.add(["stops", container.id, program.stop_signal])
        if program.confine.get("stop_signal"):
            container.relays = True
            self._log.add(["relays", container.id])

        if not self.reused.start(container, program):
            self._start_anew(container, program)

    def _start_anew(self, container: Container, program: Program) -> None:
        try:
            pid, report, container.input = self._spawn(container, program)
        except SpawnError as error:
            container.failure = error
            self._end(container)
            return

        self._record_start(container, pid)
        self._record_copier(container, self._output_relays.pid_of(container))
        self.starts.add(container, report)
        self.on_reports(PATIENCE_S)

    def _record_start(self, container: Container, pid: int) -> None:
        container.pid = pid
        container.started_s = time.monotonic()
        container.times = (container.times[0], tree.boot_ticks() + 1)
        self._mains[pid] = container
        self._strays.pop(pid, None)  # we may have inherited it before we read its runner's answer
        container.strays.discard(pid)
        self._log.add(["started", container.id, pid, *container.times])

    def _record_copier(self, container: Container, pid: int) -> None:
        """Log which process copies the container's output, for a later launcher to watch."""
        if pid != container.copier[0]:
            container.copier = (pid, tree.boot_ticks() + 1)
            self._log.add(["copier", container.id, *container.copier])

    def on_answers(self) -> None:
        """Handle what the reused containers report. `reap` must follow."""
        for (container, program), (kind, *values) in self.reused.answers():
            if kind == STARTED:
                self._record_start(container, values[0])
                if program.output_capacity_bytes and container.runner != container.pid:
                    self._record_copier(container, container.runner)
                self.answer_again(container)
                if container.killed:  # while it was starting, so it gets no grace period
                    self.kill(container, 0)
            elif kind == EXITED:
                self._mains.pop(container.pid, None)
                container.code, cpu_us, peak_bytes, file_io_bytes, *loss = values
                container.output_loss = "".join(loss)
                container.add_usage(cpu_us, self._child_peaks.own_bytes(peak_bytes), file_io_bytes)
                container.main_gone = True
                if container.cgroup or container.strays:  # a stop hook is our child, not the runner's
                    self._changed[container.id] = container
                else:
                    self._end(container)  # its runner has seen that no process is left
            else:
                self._on_refused(container, program, values[0])

    def _on_refused(self, container: Container, program: Program, cause: str) -> None:
        if container.killed:
            container.main_gone = True
            container.note(_NEVER_RAN)
            self._changed[container.id] = container
            return

        self._say(f"{container.id} gets a new container: {cause}")
        self._start_anew(container, program)
        os.fchdir(self._directory)

    def on_reports(self, timeout_s: float = 0) -> None:
        """Report the forked children that have executed their programs. A failed one is reported at its exit."""
        for container in self.starts.read_reports(timeout_s):
            self.answer_again(container)

    def _fail(self, container_id: str, error: SpawnError) -> None:
        self._log.add(["forget", container_id])
        self.events.append({"k": "failed", "id": container_id, "reason": error.reason, "text": error.text})

    def _spawn(self, container: Container, program: Program) -> tuple[int, int, InputPipe | None]:
        """Start the process. Returns what `spawn` does, and its input pipe, if any. Raises SpawnError."""
        if not program.input:
            return *self._spawn_with_output(container, program), None
        try:
            pipe = InputPipe(program.is_of_a_team)
        except OSError as error:
            raise SpawnError("spawn", f"cannot make a pipe for the standard input: {error.strerror}") from None
        try:
            return *self._spawn_with_output(container, program, pipe.reader), pipe
        except SpawnError:
            pipe.close()
            raise
        finally:
            pipe.started()

    def _spawn_with_output(self, container: Container, program: Program, stdin: int = -1) -> tuple[int, int]:
        if not program.output_capacity_bytes:
            return spawn(program, stdin)
        with self._output_relays.start(container, program) as to_relay:
            return spawn(program, stdin, to_relay)

    def answer_again(self, container: Container) -> None:
        """Reply to a repeated launch request with the container's current state."""
        if container.command_pid:
            self.events.append({"k": "started", "id": container.id, "pid": container.pid})
        if container.ended:
            self.events.append(container.exit_event())

    def never_ran(self, container_id: str) -> None:
        """Record and report that the container was killed before its command ran."""
        container = Container(container_id, "")
        container.killed = True
        container.main_gone = True
        container.text = _NEVER_RAN
        self.containers[container_id] = container
        self._log.add(["intent", container_id, ""])
        self.running += 1
        self._end(container)

    def feed(self, message: dict[str, Any]) -> dict[str, Any]:
        """Put the next bytes into a command's standard input; returns the answer."""
        container = self.containers.get(message["id"])
        answer = {"k": "taken", "id": message["id"], "operation": message["operation"]}
        if container is None or (pipe := container.input) is None:
            lost = container is not None and container.adopted
            # An adopted container has lost its pipe. It exits soon and is rerun with its full input.
            return answer | {"size": 0, "closed": not lost, "text": ENDED_WITH_LAUNCHER if lost else NO_INPUT}
        pipe.write(message["offset"], message["data"], message["end"])
        is_closed = pipe.ended  # before the size, which a thread may still raise
        if is_closed and container.fed:
            container.fed = False
            self._log.add(["fed", container.id])
        return answer | {"size": pipe.taken_bytes, "closed": is_closed, "text": ""}

    # -- reaping ----------------------------------------------------------------------------------------------------

    def reap(self) -> None:
        """Reap all exited children."""
        somebody = False
        while True:
            try:
                pid, status, usage = tree.reap_child()
            except ChildProcessError:
                break
            if pid == 0:
                break
            somebody = True
            if pid in self._output_relays.containers:
                self._after_relay(self._output_relays.on_reaped(pid, status))
                continue

            is_shared = pid in self.reused.helpers  # its usage includes that of earlier tasks
            container = self._take_main(pid)
            if container is not None:
                container.main_gone = True
                container.code = os.waitstatus_to_exitcode(status)
            else:
                container = self._strays.pop(pid, None)
                if container is not None:
                    container.strays.discard(pid)
                self._stop_after_hook(pid, status)
            if container is not None:
                if not is_shared:
                    container.add_usage(
                        cpu_us=round((usage.ru_utime + usage.ru_stime) * 1e6),
                        peak_bytes=self._child_peaks.own_bytes(usage.ru_maxrss << 10),
                        file_io_bytes=(usage.ru_inblock + usage.ru_oublock) * RUSAGE_BLOCK_BYTES,
                    )
                self._changed[container.id] = container
        if somebody or self._changed:
            self._settle()

    def _after_relay(self, container: Container) -> None:
        self._changed.setdefault(container.id, container)
        if container.main_gone or container.ended or not container.pid:
            return
        if container.output_loss == RELAY_KILLED:
            self._signal_family(container, signal.SIGKILL)
        elif not container.output_loss:  # the command has closed its streams
            self._record_copier(container, 0)

    def _take_main(self, pid: int) -> Container | None:
        """Return the container that gets the exit status of this reaped child, if any."""
        if self.reused.helpers:
            served = self.reused.on_reaped(pid)
            self.on_answers()  # a runner has sent them before we could inherit its command
            for (container, program), escrow in self.reused.orphaned_pipes():
                try:
                    self._output_relays.take_over(container, program, escrow)
                except SpawnError as error:
                    self._say(f"{container.id}: {error}")
                    container.output_loss = RELAY_KILLED
                    self._after_relay(container)
                else:
                    self._record_copier(container, self._output_relays.pid_of(container))
            self.reused.drop_ended()
            if served is not None and not (served.pid or served.main_gone or served.ended):
                return served  # its command may have run, so it must not be started again
        return self._mains.pop(pid, None)

    def _settle(self) -> None:
        """Mark empty containers as exited, and kill the remaining processes of those that are due."""
        self._find_strays()
        changed, self._changed = self._changed, {}
        for container in changed.values():
            if not container.main_gone or container.ended:
                continue
            has_processes = self._await_emptiness(container) if container.cgroup else bool(container.strays)
            if not has_processes and self._output_relays.finish(container):
                self._end(container)
                continue
            if not container.main_noted:
                container.main_noted = True
                self._log.add(["main", container.id, container.code])
            if has_processes and container.is_due():
                if container.leftovers is None and not container.killed:
                    container.leftovers = leftovers.names_of(self._remaining_pids(container))
                self._signal_family(container, signal.SIGKILL)
        if not self.running:
            for pid, owner in self._strays.items():
                if owner is None:
                    self._kill_child(pid)

    def _remaining_pids(self, container: Container) -> list[int]:
        if container.cgroup:
            return list(cgroup_members.pids_in(container.cgroup))
        return [pid for stray in container.strays for pid in (stray, *tree.descendants_of(stray))]

    def _await_emptiness(self, container: Container) -> bool:
        """Whether the cgroup still has processes. If so, the kernel notifies us when it becomes empty."""
        if container.emptying < 0:
            try:
                container.emptying = os.open(f"{container.cgroup}/cgroup.events", os.O_RDONLY | os.O_CLOEXEC)
            except OSError:
                return False  # a removed cgroup is empty
        if not cgroup_members.parse_populated(container.emptying):
            return False
        self.emptying[container.emptying] = container
        return True

    def on_emptied(self, descriptor: int) -> None:
        """Handle a notification from a cgroup that is expected to become empty."""
        container = self.emptying.get(descriptor)
        if container is not None:
            self._changed[container.id] = container
            self._settle()

    def _end(self, container: Container) -> None:
        if container.report >= 0:
            self.on_reports()
        if container.report >= 0:  # a dying descendant still has the pipe
            os.close(self.starts.drop(container))
        if container.emptying >= 0:
            self.emptying.pop(container.emptying, None)
            os.close(container.emptying)
            container.emptying = -1
        if container.cgroup:
            self._cgroups.pop(cgroup_members.key_of(container.cgroup), None)
        if container.input is not None:
            container.input.close()
        elif container.fed and container.code is not None and not container.killed:
            container.code = None  # the command mistook truncated input for the complete input
            container.note(ENDED_WITH_LAUNCHER)
        if container.adopted:
            await_adopted(container)
            self.adoption.note_copiers_end(container)
        self._output_relays.on_ended(container)
        if container.leftovers:  # only now, when none of the task's processes can hold a lock in its sandbox
            self._warn(container, leftovers.describe(container.leftovers))
        container.ended = True
        container.deadline = None
        container.stop_hook = None
        self.running -= 1
        self.reused.on_ended(container)
        if container.failure is not None:
            del self.containers[container.id]
            self._fail(container.id, container.failure)
            return
        self._log.add(["exited", container.id, container.code, container.killed, container.text, *container.used])
        self.sync.exited(container.id, is_success=container.code == 0 and not container.killed)
        self.events.append(container.exit_event())

    def _warn(self, container: Container, text: str) -> None:
        try:
            add_warning(container.cwd, text)
        except OSError as error:
            self._say(f"{container.id}: {text} (the task's readers cannot be told: {error})")

    def _find_strays(self) -> None:
        """Find children that we did not start. Repeats until no new ones appear, because a process that exits during
        the scan leaves its children to us."""
        others = {*self.reused.helpers, *self._output_relays.containers}
        # The count proves nothing while some main processes may be the children of runners.
        while self.reused.helpers or self._children.count() != len(self._mains) + len(self._strays) + len(others):
            listed = self._children.pids()
            new = [p for p in listed if p not in self._mains and p not in self._strays and p not in others]
            if not new:
                return
            for pid in new:
                stat = tree.stat_of(pid)
                if stat is None or not stat.alive:
                    others.add(pid)  # the next reap collects it
                else:
                    self._track_stray(pid, self._owner(pid, stat))

    def _track_stray(self, pid: int, owner: Container | None) -> None:
        self._strays[pid] = owner
        if owner is None:
            self._say(f"process {pid} belongs to no container by session, mark or place; killed when nothing runs")
        elif owner.ended:
            self._kill_child(pid)
        else:
            owner.strays.add(pid)
            self._changed[owner.id] = owner

    def _owner(self, pid: int, stat: tree.Stat) -> Container | None:
        if self._cgroups:
            for key in cgroup_members.keys_in(cgroup_members.place_of(pid)):
                if key in self._cgroups:
                    return self._cgroups[key]
        leader = self._mains.get(stat.session)
        if leader is not None:
            return leader
        marked = self.containers.get(tree.marker_of(pid) or "")
        if marked is not None:
            return marked
        places = tree.places_of(pid)
        for candidate in self.containers.values():
            if candidate.pid == stat.session and not candidate.ended:
                return candidate
            inside = candidate.cwd + "/"
            if candidate.cwd and any(place == candidate.cwd or place.startswith(inside) for place in places):
                return candidate
        return None

    # -- killing ----------------------------------------------------------------------------------------------------

    def kill_unknown(self, container_id: str) -> None:
        """Kill processes marked with an unknown container id, whose records may be damaged. Scans all of /proc."""
        for pid in tree.marked({container_id}).get(container_id, ()) if self._log.damage else ():
            stat = tree.stat_of(pid)
            if stat is not None:
                self._say(f"{container_id}: killed process {pid}, of which the damaged log has no record")
                tree.signal_if_same(pid, stat, signal.SIGKILL)

    def kill(self, container: Container, grace_s: float) -> None:
        """Send the stop signal now and KILL to all after the grace period. A repeated call can only shorten it.

        A command that has ended by itself does not count as killed, however late the launcher has learnt of that end.
        """
        was_ended = container.ended
        container.is_end_wanted = True
        if not container.adopted:  # `_settle` cannot see an adopted container's processes, and would end it early
            self._changed[container.id] = container  # so that `_settle` gives its output relay a deadline
        if container.runner:
            self.on_answers()  # a command that runs already gets its grace period
        self.reap()
        if was_ended:
            self.events.append(container.exit_event())
        if container.ended or (container.main_gone and container.code is not None and not container.killed):
            return

        deadline = time.monotonic() + grace_s
        if container.deadline is None or deadline < container.deadline:
            container.deadline = deadline
            if len(self._deadlines) > 1_000 + 2 * len(self.containers):
                self._deadlines = [(d, i) for i, c in self.containers.items() if (d := c.deadline) is not None]
                heapq.heapify(self._deadlines)
            heapq.heappush(self._deadlines, (deadline, container.id))
        if not container.killed:
            container.killed = True
            self._log.add(["kill", container.id, int(grace_s * 1000)])
            if grace_s > 0 and not self._start_stop_hook(container, grace_s):
                self._send_stop_signal(container)
            if container.is_starting:
                self._dying.append((time.monotonic() + DYING_S, container))

    def _abandon_start(self, container: Container) -> None:
        """End a killed container if it is still starting. What is left of it is reaped as strays."""
        self.on_reports()
        self.on_answers()
        self._find_strays()
        if not container.is_starting:
            return

        if container.pid or container.runner:
            self._signal_family(container, signal.SIGKILL)
        if self._mains.get(container.pid) is container:
            self._strays[container.pid] = self._mains.pop(container.pid)
        if container.report >= 0:
            os.close(self.starts.drop(container))
        container.note(_NEVER_RAN)
        self._end(container)

    def _start_stop_hook(self, container: Container, grace_s: float) -> bool:
        """Start the container's stop hook, if any. Returns whether the stop signal must wait for it."""
        if container.stop_hook is None or container.main_gone or not container.command_pid:
            return False

        try:
            self._track_stray(self._stop_hooks.start(container, grace_s), container)
        except SpawnError as error:
            self._say(f"{container.id}: its stop hook did not start: {error}")
            return False
        finally:
            os.fchdir(self._directory)
        return True

    def _stop_after_hook(self, pid: int, wait_status: int) -> None:
        container = self._stop_hooks.take_ended(pid)
        if container is None:
            return

        if wait_status:
            self._say(f"{container.id}: its stop hook ended with {os.waitstatus_to_exitcode(wait_status)}")
        self._send_stop_signal(container)

    def _send_stop_signal(self, container: Container) -> None:
        if container.ended:
            return

        self._find_strays()
        self._signal_family(container, signal.SIGCONT)  # a stopped process cannot handle TERM
        if container.stop_signal:
            self._stop_command(container)
        else:
            self._signal_family(container, signal.SIGTERM)

    def _stop_command(self, container: Container) -> None:
        if container.main_gone or not container.command_pid:
            return  # what is left has been killed
        helpers, command = helpers_and_command(container.pid)
        container.stopping = receivers(command, container.stop_signal)
        if len(container.stopping) > 1:  # tells the init of a pid namespace to outlast the shell
            for pid, stat in helpers.items():
                signal_one(container, pid, stat, signal.SIGTERM, self._say)
        for pid, stat in container.stopping.items():
            signal_one(container, pid, stat, container.stop_signal, self._say)

    def on_time(self) -> None:
        """Send the KILL signals that are due, and run other scheduled work."""
        now = time.monotonic()
        looked = False
        while self._deadlines and self._deadlines[0][0] <= now:
            _, container_id = heapq.heappop(self._deadlines)
            container = self.containers.get(container_id)
            # The entry may be that of an earlier container with the same id.
            if container is None or container.ended or container.deadline is None or not container.is_due():
                continue
            if not looked:
                self._find_strays()
                looked = True
            self._signal_family(container, signal.SIGKILL)
        while self._dying and self._dying[0][0] <= now:
            self._abandon_start(self._dying.popleft()[1])
        for container in self._stop_hooks.take_overdue(now):
            self._send_stop_signal(container)
        for container in self._output_relays.take_overdue(now):
            self._changed[container.id] = container
        self.adoption.on_time()
        self.reused.on_time(now)
        is_long = self._log.size_bytes > COMPACT_ABOVE_BYTES + 2 * _RECORDS_BYTES * len(self.containers)
        self.sync.on_time(now, self._live_records() if is_long else None)

    def next_time(self) -> float | None:
        """When `on_time` or `flush` is due, on the monotonic clock."""
        due = (self.adoption.look_again_at, self._log_retry_at, self.sync.next_time())
        of_helpers = (self.reused.next_time(), self._stop_hooks.next_time(), self._output_relays.next_time())
        times = [t for t in (*due, *of_helpers) if t is not None]
        if self._deadlines:
            times.append(self._deadlines[0][0])
        if self._dying:
            times.append(self._dying[0][0])
        return min(times, default=None)

    def _signal_family(self, container: Container, number: int) -> None:
        if container.adopted:
            self.adoption.signal(container, number)
            return
        if container.report >= 0:
            self.on_reports()
        if not (container.pid or container.main_gone):
            assert container.runner
            os.kill(container.runner, signal.SIGKILL)  # we inherit whatever it has started
            return
        if not (container.command_pid or container.main_gone):
            os.kill(container.pid, signal.SIGKILL)  # it may have neither its session nor its cgroup yet
        if container.cgroup:
            self._signal_cgroup(container, number)
            return
        self._signal_strays(container, number)
        if not container.main_gone:
            self._signal_descendants(container, number)

    def _signal_descendants(self, container: Container, number: int) -> None:
        pids = tree.descendants_of(container.pid)
        if container.runner:  # it has the orphans
            pids = list(dict.fromkeys((*pids, *tree.descendants_of(container.runner))))
        family = [(p, stat) for p in pids if (stat := tree.stat_of(p)) is not None]
        try:
            os.killpg(container.pid, number)  # not reaped yet, so the pid cannot have been reused
        except ProcessLookupError:
            pass  # it was killed before it made its session
        except PermissionError:
            self._say(f"{container.id}: process {container.pid} took another user's identity and cannot be killed")
        for pid, stat in family:
            if stat.group != container.pid:
                signal_one(container, pid, stat, number, self._say)

    def _signal_cgroup(self, container: Container, number: int) -> None:
        if number == signal.SIGKILL:
            refused = cgroup_members.kill_all(container.cgroup)
            if refused and container.note(f"its cgroup cannot be killed: {refused}"):
                self._say(f"{container.id}: {container.cgroup}/cgroup.kill: {refused}")
            return
        for pid in cgroup_members.pids_in(container.cgroup):
            stat = tree.stat_of(pid)
            if stat is not None and stat.alive:
                signal_one(container, pid, stat, number, self._say)

    def _signal_strays(self, container: Container, number: int) -> None:
        for stray in list(container.strays):
            for pid in (stray, *tree.descendants_of(stray)):
                stat = tree.stat_of(pid)
                if stat is None or not stat.alive or signal_one(container, pid, stat, number, self._say):
                    continue
                if pid in container.strays:
                    container.strays.discard(pid)
                    self._strays[pid] = None
                    self._changed[container.id] = container

    def _kill_child(self, pid: int) -> None:
        """Send KILL to a child. It is not reaped yet, so its pid cannot have been reused."""
        try:
            os.kill(pid, signal.SIGKILL)
        except PermissionError:
            self._say(f"process {pid} took another user's identity and cannot be killed")

    # -- persistence ------------------------------------------------------------------------------------------------

    def forget(self, container_id: str) -> None:
        """Drop an ended container; a running one stays."""
        container = self.containers.get(container_id)
        if container is not None and container.ended:
            del self.containers[container_id]
            self.sync.acknowledged(container_id)
            self._log.add(["forget", container_id])

    def flush(self) -> bool:
        """Write pending records. Returns False if that failed: report no start or exit, and retry at `next_time`."""
        try:
            self._log.flush()
        except OSError as error:
            if self._log_retry_at is None:
                self._say(f"cannot write the exit log, exits are held back until it can: {error}")
            self._log_retry_at = time.monotonic() + LOG_RETRY_S
            self.is_disk_full = error.errno == errno.ENOSPC
            return False
        self._log_retry_at = None
        self.is_disk_full = False
        return True

    def _live_records(self) -> Iterator[list[Any]]:
        yield ["boot", tree.boot_id()]
        if self._log.damage:
            yield [DAMAGED, self._log.damage]
        for container in self.containers.values():
            yield from container.records()
