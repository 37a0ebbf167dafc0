"""Bugs, planted on purpose: each breaks one thing that must always hold, so that a test sees its invariant fire.

A bug is a function that changes a class for the length of a test.
"""

from collections.abc import Callable, Iterator
from functools import wraps
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from mesos_actor.actors import agent as agent_module
from mesos_actor.actors.actor import Context
from mesos_actor.actors.agent_parts import executors as agent_executors
from mesos_actor.actors.agent_parts import launches
from mesos_actor.actors.agent_parts import tasks as agent_tasks
from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.agent_parts.launches import TaskOutcome
from mesos_actor.actors.agent_parts.recovery import Recovery
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.status_updates import StatusUpdates
from mesos_actor.actors.agent_parts.tasks import Tasks
from mesos_actor.actors.agent_parts.workload import EndedTasks, HostedFramework, TaskRun
from mesos_actor.actors.composition import recovers
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.actors.framework_parts.update_dedup import Deliveries
from mesos_actor.actors.master_parts.chunks import ChunkedWork
from mesos_actor.actors.master_parts.frameworks import Frameworks
from mesos_actor.actors.master_parts.kills import Kills
from mesos_actor.actors.master_parts.membership import agents as master_agents
from mesos_actor.actors.master_parts.membership import agents as reregistration
from mesos_actor.actors.master_parts.membership import history as recall
from mesos_actor.actors.master_parts.membership.agent_failures import AgentFailures
from mesos_actor.actors.master_parts.membership.agents import Agents
from mesos_actor.actors.master_parts.offers import ALLOCATION_LATE_US, Offers
from mesos_actor.actors.master_parts.scheduling import Allocation, MatchingHosts, SchedulerCore
from mesos_actor.actors.master_parts.sessions import Sessions
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry
from mesos_actor.actors.master_parts.state.unreachable_tasks import UnreachableTasks
from mesos_actor.features.jobs.batch import order as batch_order
from mesos_actor.features.jobs.batch.records import Records
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.specs.services import ServiceSpec
from mesos_actor.isolation.pipeline.exit_reports import ExitReporter
from mesos_actor.protocol.errors import DiskFull
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    LaunchContainer,
)
from mesos_actor.protocol.messages.raft import ReadRegistry
from mesos_actor.protocol.messages.registry import FrameworkRecord, key_of
from mesos_actor.protocol.messages.scheduler import Kill
from mesos_actor.protocol.task_state import Reason, TaskState
from mesos_actor.raft import segment
from mesos_actor.raft.log import Journal
from mesos_actor.raft.membership import Membership
from mesos_actor.raft.memory_files import MemoryFiles
from mesos_actor.raft.node import RegistryPort
from mesos_actor.raft.operator_requests import OperatorRequests
from mesos_actor.raft.pysyncobj_core import RaftEngine
from mesos_actor.raft.replica import Replica
from mesos_actor.raft.rules import registry_state as registry
from mesos_actor.raft.rules.registry_records import RegistryState
from mesos_actor.simulation.cluster.agents import SimAgent

Bug = Callable[[pytest.MonkeyPatch], None]


def accepted_resources_are_offered_again(patch: pytest.MonkeyPatch) -> None:
    """The allocator takes what was accepted for given back."""

    def accepted(self: SchedulerCore, framework: Any, agent: Any, role: Any, resources: Any, assigned: Any) -> None:
        self.recover(framework, agent, role, resources, assigned=assigned)

    patch.setattr(SchedulerCore, "accepted", accepted)


def offers_may_stand_unanswered(patch: pytest.MonkeyPatch) -> None:
    """(As it was.) An offer is its framework's until it runs out, whoever else waits."""
    patch.setattr(Offers, "_rescind_wanted", lambda self, ctx: None)
    patch.setattr(Offers, "_schedule_first_offer_check", lambda self, ctx: None)


def a_kill_frees_at_once(patch: pytest.MonkeyPatch) -> None:
    """The master takes a task that it wants killed for ended."""
    kill = Kills.on_kill

    @wraps(kill)
    def on_kill(self: Kills, ctx: Context, framework: FrameworkEntry, message: Kill) -> None:
        kill(self, ctx, framework, message)
        task = self.cluster.frameworks[message.framework_id].tasks.get(message.task_id)
        if task is None:
            return
        self.cluster.change(task, TaskState.KILLED, ctx.now_us, Reason.NONE, "")
        self.timers.arm(ctx, "allocate", ALLOCATION_LATE_US if ctx.sometimes("allocation-late") else 0)

    patch.setattr(Kills, "on_kill", on_kill)


def exit_status_0_is_always_success(patch: pytest.MonkeyPatch) -> None:
    """(As it was.) Whatever ends with exit status 0 has done its work."""
    outcome = launches.exit_outcome

    def exit_outcome(exited: ContainerExited, killed: bool, started: bool, overdue: bool) -> TaskOutcome:
        if exited.exit_status == 0:
            return TaskOutcome(TaskState.FINISHED, Reason.NONE, "", 0)
        return outcome(exited, killed, started, overdue)

    patch.setattr(agent_tasks, "exit_outcome", exit_outcome)


def a_missing_task_is_forgotten(patch: pytest.MonkeyPatch) -> None:
    """A task that a returning agent does not name is dropped from the tables, and nobody is told."""
    find = reregistration.find_missing

    def find_missing(result: Any, cluster: ClusterState, agent: Any, tasks: Any) -> None:
        find(result, cluster, agent, tasks)
        gone, result.missing = result.missing, []
        for framework_id, task_id in gone:
            task = cluster.frameworks[framework_id].tasks[task_id]
            cluster.release(agent.agent_id, task, framework_id)
            task.state = TaskState.GONE
            cluster.forget_task(task)

    patch.setattr(master_agents, "find_missing", find_missing)


def only_the_first_chunk_is_done(patch: pytest.MonkeyPatch) -> None:
    """What a master does in chunks ends after the first one."""

    def in_chunks(self: Any, ctx: Any, subject: Any, work: Any, node: Any = "") -> None:
        next(work, None)

    patch.setattr(ChunkedWork, "do", in_chunks)


def the_driver_forgets_what_it_has_heard(patch: pytest.MonkeyPatch) -> None:
    """A repeat of an update is taken for news."""
    is_new = Deliveries.is_new

    def is_always_new(self: Deliveries, update_id: str) -> bool:
        is_new(self, update_id)
        return True

    patch.setattr(Deliveries, "is_new", is_always_new)


def requests_that_got_lost_are_not_asked_about(patch: pytest.MonkeyPatch) -> None:
    """A driver that comes back to a leader forgets the tasks of which it has heard nothing so far."""
    resume = FrameworkActor._resume

    def forget_and_resume(self: FrameworkActor, ctx: Context, returning: bool) -> None:
        for task_id in [task_id for task_id, known in self.known.tasks.items() if known.state is TaskState.STAGING]:
            del self.known.tasks[task_id]
        resume(self, ctx, returning)

    patch.setattr(FrameworkActor, "_resume", forget_and_resume)


def tasks_are_not_recovered(patch: pytest.MonkeyPatch) -> None:
    """An agent that starts again reads its streams and its frameworks, but not its tasks."""

    def load_task(self: Recovery, ctx: Context, record: Any) -> None:
        key = (record.framework_id, record.task.task_id)
        self._reports.streams.streams.pop(key, None)

    patch.setattr(Recovery, "_load_task", load_task)


def an_ended_task_stays_on_disk(patch: pytest.MonkeyPatch) -> None:
    """The agent forgets a task whose end was acknowledged, but its record stays: after a restart it is a task again."""

    def forget(self: StatusUpdates, ctx: Context, framework: HostedFramework, run: TaskRun) -> None:
        self._forget_stream(ctx, run.stream)
        self._workload.remove_run(framework, run)

    patch.setattr(StatusUpdates, "forget", forget)


def ended_tasks_are_not_read_back(patch: pytest.MonkeyPatch) -> None:
    """An agent that starts again knows nothing of the tasks that had ended."""
    patch.setattr(EndedTasks, "restore", lambda self, records: [])


def ended_tasks_are_dated_anew(patch: pytest.MonkeyPatch) -> None:
    """A new leader takes what ended long ago for something that ended just now."""

    def shifted(history: Any, by_us: int) -> list[Any]:
        return [(at_us + 120_000_000, *rest) for at_us, *rest in history]

    patch.setattr(recall, "shifted", shifted)


def unstarted_tasks_are_launched_anew(patch: pytest.MonkeyPatch) -> None:
    """An agent that starts again launches every task of which it knows no end, under a new container."""
    recover = Recovery.on_recovered

    def on_recovered(self: Recovery, ctx: Context, message: ContainersRecovered) -> bool:
        for run in list(self._workload.runs()):
            if run.task.command is not None and not run.stream.terminal:
                name = ContainerId(f"{run.container_id}-again")
                launch = LaunchContainer(
                    name, run.framework_id, run.task.command, run.task.resources, {"MESOS_TASK_ID": run.task.task_id}
                )
                ctx.send("/containerizer", launch)
        return recover(self, ctx, message)

    patch.setattr(Recovery, "on_recovered", on_recovered)


def agents_that_speak_count_as_silent(patch: pytest.MonkeyPatch) -> None:
    """An agent that has registered stays on the list of those that are still expected to."""
    connect = ClusterState.connect_agent

    def connect_agent(self: ClusterState, entry: Any, where: Any) -> None:
        connect(self, entry, where)
        self.not_reregistered[entry.agent_id] = None

    patch.setattr(ClusterState, "connect_agent", connect_agent)


def every_request_is_ignored(patch: pytest.MonkeyPatch) -> None:
    """The agent launches nothing, and says nothing of it: not against any invariant, but nothing ever ends."""
    patch.setattr(Tasks, "run", lambda self, ctx, message: None)
    patch.setattr(Tasks, "on_missing", lambda self, ctx, missing: None)


def old_leaders_are_obeyed(patch: pytest.MonkeyPatch) -> None:
    """An agent takes requests of an older leader's term like any other."""
    leader = Registration.leader

    def any_leader(self: Registration, ctx: Context, sender: Any, request: Any) -> Any:
        return sender if getattr(request, "term", self.term) < self.term else leader(self, ctx, sender, request)

    patch.setattr(Registration, "is_stale", lambda self, ctx, term: False)
    patch.setattr(Registration, "leader", any_leader)


def late_registrations_are_believed(patch: pytest.MonkeyPatch) -> None:
    """What an agent told for another term counts."""
    patch.setattr(Agents, "_is_first", lambda self, message: True)


def groups_are_opened_twice(patch: pytest.MonkeyPatch) -> None:
    """A batch that comes back makes its open groups ready once more."""
    begin = BatchState.__init__

    def begin_twice(self: BatchState, spec: Any, kept: Any = None) -> None:
        begin(self, spec, kept)
        for group in self.groups.values() if kept else ():
            group.ready.extend(tuple(group.ready))
            self.pending.update(group)

    patch.setattr(BatchState, "__init__", begin_twice)


def ranges_are_stored_as_their_first_instance(patch: pytest.MonkeyPatch) -> None:
    """A batch's log loses how many instances share a record."""
    take_changes = Records.take_changes

    def without_counts(self: Records) -> Iterator[tuple[str, bytes | None]]:
        for key, data in take_changes(self):
            value = data and msgspec.msgpack.decode(data)
            yield key, msgspec.msgpack.encode(*value.values()) if isinstance(value, dict) else data

    patch.setattr(Records, "take_changes", without_counts)


def what_runs_already_is_not_counted(patch: pytest.MonkeyPatch) -> None:
    """A batch that comes back believes that none of its instances runs when it counts how many more may."""
    restore = BatchState._restore

    def forget(self: BatchState, kept: Any) -> None:
        restore(self, kept)
        for group in self.groups.values():
            group.running = 0

    patch.setattr(BatchState, "_restore", forget)


def any_end_is_taken_for_a_success(patch: pytest.MonkeyPatch) -> None:
    """A batch asks whether others have ended, and not how."""
    patch.setattr(batch_order, "verdict", lambda dependencies, results: all(results.values()) and "finished")


def instances_are_ended_before_their_replacements_start(patch: pytest.MonkeyPatch) -> None:
    """(As it was.) A service ends an instance, and then launches the new version, whatever its `update.order`."""
    patch.setattr(ServiceState, "replaces_first", lambda self: False)
    patch.setattr(ServiceSpec, "minimum", 0)


def executors_are_left_running(patch: pytest.MonkeyPatch) -> None:
    """The end of a container does not end the process in it."""
    patch.setattr(SimAgent, "end", lambda self, container_id: None)


def tasks_of_a_dead_executor_go_on(patch: pytest.MonkeyPatch) -> None:
    """The agent forgets an executor that has ended, and not its tasks."""
    remove_terminated = Executors.remove_terminated

    def bury_alone(self: Executors, ctx: Context, executor: Any, outcome: Any, exited: Any = None) -> None:
        runs, executor.runs = executor.runs, {}
        remove_terminated(self, ctx, executor, outcome, exited)
        executor.runs = runs

    patch.setattr(Executors, "remove_terminated", bury_alone)


def the_second_framework_is_passed_over(patch: pytest.MonkeyPatch) -> None:
    """The allocator never offers anything to whoever came second."""
    allocate, allocate_all = SchedulerCore.allocate, SchedulerCore.allocate_all

    def without_second(self: SchedulerCore, found: list[Allocation]) -> list[Allocation]:
        for one in [one for one in found if "-0001-" in one.framework_id]:
            self.recover(one.framework_id, one.agent_id, one.role, one.resources)
        return [one for one in found if "-0001-" not in one.framework_id]

    patch.setattr(SchedulerCore, "allocate", lambda self, now, rng: without_second(self, allocate(self, now, rng)))
    patch.setattr(
        SchedulerCore, "allocate_all", lambda self, now, rng: without_second(self, allocate_all(self, now, rng))
    )


def offers_ignore_constraints(patch: pytest.MonkeyPatch) -> None:
    """The leader takes every host for suitable, and leaves the constraints to the job's scheduler."""
    patch.setattr(MatchingHosts, "select", lambda _self, hosts, *_: list(hosts))
    patch.setattr(MatchingHosts, "holds_at", lambda *_: True)


def removed_quotas_stay_stored(patch: pytest.MonkeyPatch) -> None:
    """The registry tells the leader that a record is deleted, and keeps it."""
    patch.setattr(RegistryState, "drop", lambda _state, record: key_of(record))


def votes_are_given_twice(patch: pytest.MonkeyPatch) -> None:
    """A replica forgets at once whom it has voted for."""
    consider = RaftEngine.on_vote_request

    def consider_anew(self: RaftEngine, *args: Any) -> None:
        self._core._SyncObj__votedForNodeId = None
        consider(self, *args)

    def set_current_term(self: Journal, term: int, voted_for: str | None) -> None:
        self._current_term, self._vote = max(self._current_term, term), voted_for

    patch.setattr(RaftEngine, "on_vote_request", consider_anew)
    patch.setattr(Journal, "setCurrentTerm", set_current_term)


def the_election_timeout_is_ignored(patch: pytest.MonkeyPatch) -> None:
    """Followers wait only for the default timeout, whatever the operator has set."""
    patch.setattr(Replica, "grace_s", 0.0)


def syncs_do_nothing(patch: pytest.MonkeyPatch) -> None:
    """What the registry's disk calls safe is not, but for the first files; the marks that would tell are lost too."""
    sync = MemoryFiles.sync

    def sync_at_first(self: MemoryFiles) -> None:
        if self.syncs < 6:
            sync(self)

    patch.setattr(MemoryFiles, "sync", sync_at_first)
    patch.setattr(MemoryFiles, "marked", lambda self: b"")


def a_replica_ends_when_its_disk_is_full(patch: pytest.MonkeyPatch) -> None:
    """(As it was.) A write that finds no space ends the master, as one does that the disk refuses for good."""

    def end(self: RegistryPort, error: DiskFull) -> None:
        raise error

    patch.setattr(RegistryPort, "_wait_for_space", end)


def checksums_are_not_compared(patch: pytest.MonkeyPatch) -> None:
    """Whatever the registry's disk gives back is taken for what was written."""
    patch.setattr(segment, "zlib", SimpleNamespace(crc32=lambda *_: 0))


def reads_are_answered_at_once(patch: pytest.MonkeyPatch) -> None:
    """Any master gives the registry away as it has it, without asking whether somebody knows better."""
    read = OperatorRequests._read

    def read_at_once(self: OperatorRequests, request: Any, message: ReadRegistry, leader: Any) -> None:
        read(self, request, msgspec.structs.replace(message, stale=True), leader)

    patch.setattr(OperatorRequests, "_read", read_at_once)


def a_batch_does_not_count_what_came_back(patch: pytest.MonkeyPatch) -> None:
    """(As it was until the simulation found it.) An instance that must be run again is not declared anew."""

    patch.setattr(BatchState, "returned", property(lambda _self: 0, lambda _self, _count: None), raising=False)


def the_registry_asks_nobody_who_he_is(patch: pytest.MonkeyPatch) -> None:
    """(As it was.) Whoever proposes may change any framework: only the master looks, in tables that may be behind."""
    patch.setattr(registry, "ownership_error", lambda frameworks, command, principal: None)


def any_connection_speaks_for_a_framework(patch: pytest.MonkeyPatch) -> None:
    """The master believes who says that it is a framework."""

    def subscribed(self: Sessions, ctx: Context, sender: Any, message: Any) -> Any:
        return self.cluster.frameworks.get(message.framework_id)

    patch.setattr(Sessions, "subscribed", subscribed)


def agents_pass_on_what_anybody_says(patch: pytest.MonkeyPatch) -> None:
    """To an executor, which takes it for its framework's word."""
    patch.setattr(agent_executors, "may_act_for", lambda owner, principal: True)


def a_returning_framework_gets_no_time(patch: pytest.MonkeyPatch) -> None:
    """(As it was until the simulation found it.) A framework whose time is over by a new leader's clock is removed at
    once."""
    recovered = Frameworks.framework_recovered

    @recovers(FrameworkRecord)
    def framework_recovered(self: Frameworks, ctx: Context, record: FrameworkRecord) -> None:
        recovered(self, ctx, record)
        if 0 < record.deadline_us <= ctx.now_us:
            self.cluster.frameworks[record.framework_id].deadline_us = ctx.now_us
            ctx.set_timer(f"failover:{record.framework_id}", 0)

    patch.setattr(Frameworks, "framework_recovered", framework_recovered)


def what_the_leader_before_lost_stays_lost(patch: pytest.MonkeyPatch) -> None:
    """(As it was.) A leader settles only those tasks that it has lost itself."""
    patch.setattr(UnreachableTasks, "add", lambda *_: None)


def copies_go_on_as_the_original(patch: pytest.MonkeyPatch) -> None:
    """(As it was.) An agent does not notice that its disk is a copy of another machine's."""
    patch.setattr(agent_module, "copied", lambda before, now: "")


def launches_are_forgotten_with_a_stuck_launcher(patch: pytest.MonkeyPatch) -> None:
    """What a launcher was to launch while it stood still is given back, and the agent does not hear of it."""

    def forget(self: ExitReporter, container_id: ContainerId, reason: str, text: str) -> None:
        self.remember(ContainerFailed(container_id, reason, text))

    patch.setattr(ExitReporter, "report_failure", forget)


def agents_that_are_not_ready_are_offered(patch: pytest.MonkeyPatch) -> None:
    """A master notes what is wrong with an agent, and offers it all the same."""

    def note(self: Agents, ctx: Context, entry: AgentEntry, conditions: Any) -> None:
        entry.conditions = conditions

    patch.setattr(AgentFailures, "note_conditions", note)


def requests_to_kill_are_answered_at_once(patch: pytest.MonkeyPatch) -> None:
    """(As it was.) A master tells an operator that a task is killed when it has sent the request, and may die then."""
    patch.setattr(Kills, "_await_agent", Kills._answer_request)


def masters_change_all_at_once(patch: pytest.MonkeyPatch) -> None:
    """As in pysyncobj, whose guard never holds."""
    patch.setattr(Membership, "is_changing", False)
