"""The state of one service: the desired state, and the rolling update that reaches it. Pure.

A new version takes over slot by slot. An outdated slot gets a successor, a second task for the same instance; once that
is healthy, the old task is killed. (With `update.order = "stop-first"`, the old task ends before the successor is
launched.) Until then, a slot that loses its task is refilled with its old version. A canary is a successor that waits
for promotion.

Every task of the new version is judged until the rollout ends. While one of them is unwell, no ready instance is
stopped. If they fail too often, or the deadline passes without progress, the service returns to its last good version.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, NamedTuple

from msgspec.structs import replace

from mesos_actor.features.jobs.ends import AttemptEnd, is_over, is_own_end, read_end
from mesos_actor.features.jobs.service.desired import GOOD, DesiredService
from mesos_actor.features.jobs.service.instances import (
    Kills,
    ServiceInstance,
    Spot,
    Successor,
    Trial,
    holder_of,
    is_ready,
)
from mesos_actor.features.jobs.service.refusals import PAUSE_US
from mesos_actor.features.jobs.service.version import MAIN, Version
from mesos_actor.features.jobs.specs.services import ServiceSpec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, TaskId, is_sidecar
from mesos_actor.protocol.message_sizes import MAX_TASKS_BYTES
from mesos_actor.protocol.messages.scheduler import VoluntaryStop, shortage_text
from mesos_actor.protocol.messages.values import Offer, Status, Task
from mesos_actor.protocol.suggestions import command, service_word
from mesos_actor.protocol.task_state import Source, TaskState, is_terminal

FETCH_STEP_US = 10_000_000
"""The step by which a fetch moves a rollout's deadline. Each step is a write to the masters' log."""
RELAPSE_US = 20_000_000
"""How long an instance that was healthy on the new version may stay unready before the update fails."""
RECOVERY_US = 60_000_000
"""How long the stop of a store's member still needs a permit after it has turned unready. The member may only await an
election.
"""
NOTHING_STOPPED = "no copy could be stopped"
"""The reason of an update that could stop no instance. It is stored and compared later, so the text must not change."""
"""Begins the cause of a rollout that was held back until its deadline."""
CUT_OFF = "its host is cut off, and with at_most_one no replacement starts. If that host is surely off"
"""The explanation of why an instance with `at_most_one` is not replaced while its host is cut off."""


class Missing(NamedTuple):
    """A set of a service's instances for which a task of one version may be launched now."""

    version: Version
    instances: list[ServiceInstance]
    launch: Callable[[ServiceInstance, Version, Spot], Task]
    are_successors: bool = False


class ServiceState(DesiredService):
    """The whole state of one service, with the rolling update of its instances."""

    def __init__(self, spec: ServiceSpec, kept: Mapping[str, bytes] | None = None) -> None:
        super().__init__(spec, kept)
        #: Tasks without news since the leader was lost. Until it comes, no ready instance is replaced and no rollout
        #: ends.
        self.unconfirmed: set[TaskId] = set()
        #: With `at_most_one`, the tasks that keep their slots although their hosts are unreachable.
        self.cut_off: set[TaskId] = set()
        #: A task of the new version that was healthy and is unready -> since when.
        self.relapsed: dict[TaskId, int] = {}
        #: Returns why `stop-first` could not replace this ready instance yet; empty if it could.
        self.prepare_stop: Callable[[ServiceInstance], str] = lambda _instance: ""
        #: Whether the leader lets a ready task stop now.
        self.may_stop: Callable[[VoluntaryStop], bool] = lambda _stop: True
        #: The instances that the latest step wants to give new templates.
        self.editing: list[ServiceInstance] = []
        #: Why the latest step has put off a stop.
        self.held_back = ""
        #: Whether a task of this slot and version would lack a volume, so that it needs no offer.
        self.lacks_volume: Callable[[ServiceInstance, Version], bool] = lambda _instance, _version: False

    def doubt_all(self) -> dict[TaskId, AgentId]:
        """Stop trusting what is known of the tasks. Returns those to reconcile."""
        tasks = dict(self.launched())
        if self.is_updating:
            # The new version is judged by its sidecars too.
            sidecars = [part for part in self.wanted.parts if part != MAIN]
            for holder in self._holders_of_new_tasks():
                for name in sidecars:
                    tasks[TaskId(f"{holder.task_id}:{name}")] = holder.agent_id

        self.unconfirmed = set(tasks)
        return tasks

    def _holders_of_new_tasks(self) -> Iterator[ServiceInstance | Successor]:
        for instance in self.slots():
            if instance.task_id and instance.version == self.version:
                yield instance
            if instance.successor is not None and instance.successor.task_id:
                yield instance.successor

    def promote(self) -> None:
        """Let the update go on past its canaries. Raises InvalidInput unless they are all healthy now."""
        name = self.spec.name
        healthy = self._healthy_updated(self.now_us)
        if not (self.trial.needs_promotion and self.is_updating):
            raise InvalidInput(f"no update of {name} waits for promotion; see: mesos-actor service list")
        if healthy < self._canaries:
            raise InvalidInput(
                f"{healthy} of {self._canaries} canaries of {name} are healthy; wait for them, or go back with: "
                f"{command('service', 'rollback', service_word(name, self.spec.role))}"
            )
        self.trial.needs_promotion = self.trial.is_paused = False
        self._persist_trial()

    # -- the health of the new version ------------------------------------------------------------------------------

    @property
    def _canaries(self) -> int:
        return min(self.spec.update.canary, len(self.members))

    @property
    def _is_held(self) -> bool:
        return bool(self.behind) and (self.trial.is_paused or self.trial.needs_promotion)

    def _updated(self) -> Iterator[ServiceInstance | Successor]:
        """The watched slots and the successors that have, or wait for, a task of the desired version."""
        for instance in self.watched():
            if instance.index not in self.behind:
                yield instance
            elif instance.successor is not None:
                yield instance.successor

    def _unhealthy(self, now_us: int) -> list[ServiceInstance | Successor]:
        return [holder for holder in self._updated() if not self.is_healthy(holder.running_since_us, now_us)]

    def _count_begun(self) -> int:
        """How many slots have the desired version, or a successor."""
        successors = sum(isinstance(holder, Successor) for holder in self._updated())
        return len(self.members) - len(self.behind) + successors

    def _healthy_updated(self, now_us: int) -> int:
        return self._count_begun() - len(self._unhealthy(now_us))

    def _is_suspect(self, now_us: int) -> bool:
        """Whether a slot of the desired version has a task that is not healthy, or has lately lost one by its fault."""
        return any(
            self.failures(instance, now_us) or (instance.task_id and not self._works(instance, now_us))
            for instance in self._updated()
            if isinstance(instance, ServiceInstance) and instance.index not in self.trial.excused
        )

    # -- what to do now ---------------------------------------------------------------------------------------------

    def advance(self, now_us: int) -> Kills:
        """Advance the replacement of instances by one step. Returns the replaced and surplus tasks to kill, each
        once."""
        self.now_us = now_us
        self._step(now_us)
        kills = self._kills
        self._kills = []
        return kills

    def _step(self, now_us: int) -> None:
        self._unwatch_settled(now_us)
        was_updating = self.is_updating
        trial = self.trial
        self._recovering = {task_id: until_us for task_id, until_us in self._recovering.items() if until_us > now_us}
        held_back = self.held_back
        self.held_back = ""
        self.editing = []
        for instance in self.watched():
            if instance.successor is not None:
                self._advance_successor(instance, instance.successor, now_us)

        if was_updating and not self.unconfirmed:
            self._judge_rollout(now_us, held_back)
        elif not was_updating and self.is_proven and (trial.since_us or trial.is_paused or trial.is_rollback):
            self._complete_rollout()  # the last outdated instances have ended by themselves
        elif not was_updating and trial.since_us:  # scaled to 0
            self.trial.since_us = 0
            self._persist_trial()

        if self.trial.stopped and self.is_updating:
            self._give_up()
        if self.trial.stopped or self.trial.is_rollback or not self.is_updating:
            self.relapsed.clear()
        if self.behind and not self.trial.stopped and not self.trial.is_paused:
            self._start_replacements(now_us)
        self._kill_surplus(now_us)

    def _may_stop_ready(self, now_us: int) -> bool:
        return not (self.unconfirmed or self._is_suspect(now_us))

    def _advance_successor(self, instance: ServiceInstance, successor: Successor, now_us: int) -> None:
        """Let a successor take over its slot once it may, or drop one that is no longer needed."""
        if instance.index not in self.behind:
            self._drop_successor(instance)
        elif not self.is_healthy(successor.running_since_us, now_us):
            if successor.is_alone and not self.unconfirmed and self._may_replace(instance):
                self._kill_task(instance)  # again, after a restart of the scheduler
        elif not instance.task_id or (
            not self._is_held and not self.trial.stopped and self._may_swap(instance, now_us)
        ):
            self._take_over(instance, successor)
            self.trial.failures = self.trial.not_before_us = 0
            self._persist_trial()

    def _may_swap(self, instance: ServiceInstance, now_us: int) -> bool:
        """Whether a successor may replace the slot's task now. A swap keeps the number of ready instances, so only a
        minimum that was declared and is not met forbids it.
        """
        is_short = self.spec.min_instances is not None and self.ready < self.spec.minimum
        return not is_ready(instance) or (not is_short and self._may_stop_ready(now_us) and self._may_replace(instance))

    def _may_replace(self, instance: ServiceInstance) -> bool:
        """Whether the leader lets an update stop the slot's task. One that serves nobody needs no permit."""
        restarts_in_place = self.spec.uses_volumes and not self.replaces_first()
        return self._is_down(instance) or self.may_stop(
            VoluntaryStop(instance.task_id, self.spec.minimum, restarts_in_place)
        )

    def _is_down(self, instance: ServiceInstance) -> bool:
        is_in_doubt = bool(self.spec.volumes) and instance.task_id in self.unconfirmed
        return instance.ending or not (self._may_serve(instance) or is_in_doubt)

    def _has_spare(self, task_id: TaskId, healthy: int, minimum: int) -> bool:
        """Whether one of so many `healthy` instances may stop. If not, `held_back` says so."""
        if healthy <= minimum:
            self.held_back = self.held_back or shortage_text(task_id, max(0, healthy - 1), minimum)
        return healthy > minimum

    def _start_replacements(self, now_us: int) -> None:
        """Choose the instances to replace next: empty slots first, then those that are not ready."""
        watched = self.watched()
        stop_first = not self.replaces_first()
        down = [instance for instance in watched if instance.index in self.behind and not is_ready(instance)]
        down = [instance for instance in down if self._may_replace(instance)]
        down.sort(key=lambda instance: bool(instance.task_id))
        if self.trial.is_rollback:
            self._kill_unready(down)
            down = []

        # Three budgets apply: of replacements at a time, of replacements in all, and of ready instances that may stop.
        parallel_left, total_left = self._replacement_budgets(watched)
        healthy = self._count_healthy(now_us) if stop_first else 0
        # What is down anyway may be replaced all at once, as soon as the new version is known to run.
        # The members of a store that has never worked may need each other for that.
        is_new_store = bool(self.spec.volumes) and self.former is None
        may_replace_all_down = stop_first and (self.is_proven or is_new_store or self._healthy_updated(now_us) > 0)

        candidates: Iterable[ServiceInstance] = down
        if parallel_left > 0 and self._may_stop_ready(now_us):
            candidates = chain(down, filter(is_ready, self.outdated()))

        for instance in filter(self._can_get_successor, candidates):
            counts_as_parallel = stop_first or bool(instance.task_id)
            is_exempt = may_replace_all_down and not is_ready(instance)
            if total_left <= 0 or (parallel_left <= 0 and counts_as_parallel and not is_exempt):
                break
            is_edited = self.can_edit(instance, self.wanted)
            if stop_first and is_ready(instance) and not is_edited:
                if not self._has_spare(instance.task_id, healthy, self.spec.minimum):
                    break
                healthy -= 1

            total_left -= 1
            if counts_as_parallel:
                parallel_left -= 1

            if is_edited:
                self._begin_edit(instance)
            else:
                self._begin_replacement(instance, now_us)

    def _begin_replacement(self, instance: ServiceInstance, now_us: int) -> None:
        stop_first = not self.replaces_first()
        obstacle = self.prepare_stop(instance) if stop_first and not self._is_down(instance) else ""
        if obstacle:
            self.held_back = obstacle
            return
        if stop_first and not self._may_replace(instance):
            return

        if stop_first and not instance.task_id and instance.room is not None and self._has_firm_slots_occupied():
            # The update has not stopped this extra instance, so nothing is kept for it. Its successor still goes before
            # the queue, because the update waits for that successor.
            instance.room.agent_id = AgentId("")
        instance.successor = Successor(since_us=now_us, is_alone=stop_first)
        self._persist(instance)
        if stop_first:
            self._kill_task(instance)

    def _has_firm_slots_occupied(self) -> bool:
        """Whether an autoscaled service has its minimum, in tasks and in slots that an update has emptied."""
        if self.spec.scale is None:
            return False
        empty = [instance for instance in self.watched() if not instance.task_id]
        emptied = sum(
            bool(instance.successor and instance.room and not instance.room.is_given_up) for instance in empty
        )
        return len(self.members) - len(empty) + emptied >= self.firm_slots

    def _begin_edit(self, instance: ServiceInstance) -> None:
        self.editing.append(instance)
        if instance.edited_task != instance.task_id:
            instance.edited_task = instance.task_id
            self._persist(instance)

    def finish_edit(self, instance: ServiceInstance, now_us: int) -> None:
        """Record that the slot's task has the new version's files. Like a successor, it must now stay ready for
        `healthy_after`.
        """
        instance.version = self.version
        instance.edited_task = TaskId("")
        if instance.running_since_us:
            instance.failures = self.failures(instance, now_us)
            instance.running_since_us = now_us
        self._persist(instance)

    def _kill_unready(self, instances: Sequence[ServiceInstance]) -> None:
        """Kill unready tasks of a version that is rolled back: they serve nobody, and their capacity may be needed."""
        if not self.unconfirmed:
            for instance in instances:
                self._kill_task(instance)

    def _replacement_budgets(self, watched: Sequence[ServiceInstance]) -> tuple[int, int]:
        """Return how many more replacements may run at a time, and how many more may begin before promotion."""
        stop_first = not self.replaces_first()
        in_progress = sum(1 for instance in watched if instance.successor and (stop_first or instance.task_id))
        parallel_left = self.spec.update.parallel_of(self.spec.instances) - in_progress
        if not self.trial.needs_promotion:
            return parallel_left, len(self.behind)

        canaries_left = self._canaries - self._count_begun()
        if stop_first:
            return parallel_left, canaries_left
        # These canaries stay successors until they are promoted, so `parallel` would keep some from ever starting.
        return canaries_left, canaries_left

    def _count_healthy(self, now_us: int) -> int:
        """How many instances count towards the minimum, as far as the service knows. The leader may count fewer."""
        # A task of the new version counts towards the minimum only once it is healthy.
        untried = sum(1 for holder in self._unhealthy(now_us) if holder.running_since_us)
        leaving = sum(is_ready(self.instances[index]) for index in self.surplus)
        return self.ready - untried - leaving

    def _can_get_successor(self, instance: ServiceInstance) -> bool:
        # With its volume on a draining agent, it could not start again.
        is_stuck = self.spec.uses_volumes and instance.agent_id in self.draining
        return instance.successor is None and not is_stuck

    def _kill_surplus(self, now_us: int) -> None:
        """Kill the instances beyond the desired number. During an update they stay until it is done. One healthy
        surplus instance also stays for each slot without a healthy task, so that scaling down does not lose the working
        instances."""
        retained = 0
        if self.replaces_first() and self.is_updating:
            retained = max(0, self.kept_instances - len(self.members))
        if len(self.surplus) <= retained:
            return

        # With stop-first none stands in, because a replacement may need the resources of the surplus instances.
        stand_ins = 0
        if self.replaces_first() or not self.behind:
            stand_ins = sum(not self._works(instance, now_us) for instance in self.watched())

        for instance in [self.instances[index] for index in sorted(self.surplus)]:
            if retained > 0:
                retained -= 1
            elif stand_ins and self._works(instance, now_us):
                stand_ins -= 1
            else:
                self._kill_task(instance)

    # -- the end of a rollout ---------------------------------------------------------------------------------------

    def _judge_rollout(self, now_us: int, held_back: str) -> None:
        """End the rollout if it has succeeded or failed, and keep the time of its deadline."""
        trial = self.trial
        unhealthy = self._unhealthy(now_us)
        healthy = self._count_begun() - len(unhealthy)
        before = (trial.since_us, trial.most_healthy)
        if not self.behind and not unhealthy:
            self._complete_rollout()
            return
        if trial.stopped or trial.is_rollback:
            return

        # The deadline does not run while a healthy update waits, and starts anew with each step of progress.
        is_waiting = (
            trial.is_paused or (trial.needs_promotion and healthy >= self._canaries) or self._is_suspect(now_us)
        )
        may_await_driver = bool(self.spec.parent) and not self.by_task and self.former is None
        if may_await_driver or (is_waiting and not unhealthy):
            trial.since_us = 0
        elif healthy > trial.most_healthy or not trial.since_us:
            trial.since_us = now_us

        trial.most_healthy = max(trial.most_healthy, healthy)
        if before != (trial.since_us, trial.most_healthy):
            self._persist_trial()
        self.relapsed = {
            holder.task_id: self.relapsed[holder.task_id] for holder in unhealthy if holder.task_id in self.relapsed
        }
        late = [task_id for task_id, since_us in self.relapsed.items() if now_us - since_us >= RELAPSE_US]
        if late:
            self.fail_rollout(f"{late[0]} is no longer ready: {self.unready.get(late[0], 'Its checks do not pass')}")
        elif trial.since_us and now_us >= self._deadline_us(unhealthy):
            self._miss_deadline(healthy, unhealthy, held_back)

    def is_of_new_version(self, task_id: TaskId) -> bool:
        """Whether the task, or the main task of this sidecar, runs the wanted version."""
        main_id, _ = part_of(task_id)
        instance = self.by_task.get(main_id)
        return instance is not None and (
            holder_of(instance, main_id) is instance.successor or not self.is_behind(instance)
        )

    def await_fetch(self, now_us: int) -> None:
        """Begin the rollout's deadline again, because an image or a file of the new version is arriving."""
        if 0 < self.trial.since_us < now_us:
            self.trial.since_us = now_us + FETCH_STEP_US
            self._persist_trial()

    def _deadline_us(self, unhealthy: Sequence[ServiceInstance | Successor]) -> int:
        """Return the rollout's deadline. It is later while a task that was ready in time may still become healthy."""
        deadline_us = self.trial.since_us + self.start_within_us
        if any(holder.running_since_us for holder in unhealthy):
            deadline_us += self.healthy_us
        return deadline_us

    def _miss_deadline(self, healthy: int, unhealthy: Sequence[ServiceInstance | Successor], held_back: str) -> None:
        limit = f"within {self.spec.update.start_within} (update.start_within)"
        task_id = next((holder.task_id for holder in unhealthy if holder.task_id), None)
        has_outdated_tasks = any(self.instances[index].task_id for index in self.behind)

        if task_id and task_id in self.unready:
            self.fail_rollout(f"{task_id} was not ready {limit}: {self.unready[task_id]}")
        elif task_id:
            self.fail_rollout(f"{task_id} did not run {limit}")
        elif healthy >= max(1, self.trial.ready_before) and not has_outdated_tasks:
            self._complete_rollout()  # the instances that find no free capacity had none before either
        elif edited := next(
            (instance for instance in self.outdated() if instance.task_id == instance.edited_task != ""), None
        ):
            self.fail_rollout(f"{edited.task_id} did not get its new files {limit}")
        elif held_back:
            self.fail_rollout(f"{NOTHING_STOPPED} {limit}: {held_back}")
        elif unhealthy:
            self.fail_rollout(f"an instance of version {self.version} did not run {limit}: no host took it")
        else:
            self.fail_rollout(f"{NOTHING_STOPPED} {limit}: too few are ready, or its volume's host is draining")

    def _complete_rollout(self) -> None:
        for instance in [self.instances[index] for index in sorted(self.behind)]:
            instance.version = self.version
            self._persist(instance)
        if not self.is_proven:
            self._record_revision(self.wanted, GOOD)

        self.is_proven = True
        self.kept_instances = 0
        self.trial = Trial(failed_version=self.trial.failed_version, failure=self.trial.failure)
        self._persist_desired()
        self._persist_trial()

    def fail_rollout(self, why: str) -> None:
        """Let the update fail at the next `advance`. A rollback never fails."""
        if not self.trial.stopped and not self.trial.is_rollback:
            self.trial.stopped = why
            self._persist_trial()

    def _give_up(self) -> None:
        """Return to the last good version or, if that is not wanted or there is none, replace nothing more."""
        if self.former is not None and not self.is_proven and self.spec.update.auto_rollback:
            self._fall_back_to(self.former, self.trial.stopped)
            return

        # The new version may have migrated the data of each slot whose old task has ended.
        is_one_way = bool(self.spec.volumes) and not self.spec.update.auto_rollback
        for instance in self.watched():
            if is_one_way and instance.successor is not None and not instance.task_id:
                self._take_over(instance, instance.successor)
            elif self.spec.volumes:
                self._keep_serving_successor(instance)
            self._drop_successor(instance)
            has_failed = instance.failures and not instance.task_id and instance.version == self.version
            if has_failed and self.former is not None and not (self.is_proven or is_one_way):
                instance.version = self.former.number
                instance.failures = 0
                instance.not_before_us = 0
                self._persist(instance)

    def successors_queue_until_us(self) -> int:
        """Until when successors wait their turn like added instances; 0 if they go before the queue.

        A rollback never gives up, and its failing successors must not take others' capacity at every attempt. But the
        cause may pass, and then the rollback must not wait for ever beside preemptible work.
        """
        if self.trial.failures < self.spec.update.max_failures:
            return 0
        return self.trial.not_before_us + PAUSE_US

    def next_wake_us(self, now_us: int) -> int:
        """The next deadline: a back-off ends, an instance becomes healthy, or the update times out. 0 if there is
        none."""
        times = [self.trial.not_before_us, self.successors_queue_until_us(), *self._recovering.values()]
        if self.is_updating and self.trial.since_us and not self.trial.stopped:
            times.append(self._deadline_us(self._unhealthy(now_us)))
            times.extend(since_us + RELAPSE_US for since_us in self.relapsed.values())

        healthy_at = []
        for instance in self.watched():
            if not instance.task_id:
                times.append(instance.not_before_us)
            elif is_ready(instance) and (self.is_updating or self.surplus):
                healthy_at.append(instance.running_since_us + self.healthy_us)
                if instance.failures:
                    times.append(instance.running_since_us + self.backoff_max_us + 1)
            if instance.successor is not None and instance.successor.running_since_us:
                times.append(instance.successor.running_since_us + self.healthy_us)

        if self.behind or self.surplus:
            times += healthy_at
        else:  # with nothing left to replace, only the last instance to become healthy changes anything
            times.append(max(healthy_at, default=0))
        return min((time for time in times if time > now_us), default=0)

    def progress(self, now_us: int) -> dict[str, Any]:
        """The progress of the desired version: how many instances are `behind`, `healthy` (in any version), `missing`
        (need an offer) or `waiting` (their replacement needs an offer); the consecutive failures to start; why the
        update has `stopped`, or a first version is `overdue`; and the `failure` for which one was rolled back."""
        watched = self.watched()
        trial = self.trial
        return {
            "done": not self.is_updating,
            "behind": len(self.behind),
            "healthy": len(self.members)
            - sum(not self.is_healthy(instance.running_since_us, now_us) for instance in watched),
            "waiting": len(self._due_successors(now_us)),
            "missing": len(self.empty_slots(now_us)),
            "failures": trial.failures,
            "stopped": trial.stopped if self.behind else "",
            "overdue": trial.stopped if self.is_updating and not self.behind else "",
            "held_back": self.held_back,
            "can_go_back": self.rollback_target() is not None,
            "paused": trial.is_paused and self._is_held,
            "canaries": self._canaries if trial.needs_promotion and self._is_held else 0,
            "healthy_updated": self._healthy_updated(now_us),
            "failed_version": trial.failed_version if trial.failure else None,
            "failure": trial.failure,
        }

    # -- launching --------------------------------------------------------------------------------------------------

    def missing(self, now_us: int) -> list[Missing]:
        """The tasks that may be launched now: first for empty slots, then successors.

        Successors go before the spare instances of a service that scales by itself. A successor may get its capacity
        from others' preemptible work, which would take that capacity back from a spare instance, again and again.
        """
        empty: dict[int, Missing] = {}
        for instance in self.empty_slots(now_us):
            version = self.version_for(instance)
            if not self.lacks_volume(instance, version):
                empty.setdefault(version.number, Missing(version, [], self._launch)).instances.append(instance)
        groups = list(empty.values())

        waiting = [
            instance for instance in self._due_successors(now_us) if not self.lacks_volume(instance, self.wanted)
        ]
        if not waiting:
            return groups

        successors = Missing(self.wanted, waiting, self._launch_successor, are_successors=True)
        return [successors, *groups] if self.are_further_instances_spare else [*groups, successors]

    @property
    def are_further_instances_spare(self) -> bool:
        """Whether the service scales by itself, and has its minimum."""
        return self.spec.scale is not None and self.running >= self.spec.firm_instances

    def _due_successors(self, now_us: int) -> list[ServiceInstance]:
        """The slots whose successors may be launched now."""
        if now_us < self.trial.not_before_us:
            return []
        return [instance for instance in self.watched() if _waits_for_successor(instance)]

    def place(self, offer: Offer, now_us: int, share: Sequence[Missing] | None = None) -> list[Task]:
        """The tasks to launch on this offer: those of `share`, by default all that are missing and fit."""
        tasks: list[Task] = []
        available = offer.resources
        free_bytes = MAX_TASKS_BYTES
        if share is None:
            share = self.missing(now_us)

        for version, instances, launch, _ in share:
            if version.refusal(offer) is None:
                bundles, available, free_bytes = version.fit(available, len(instances), free_bytes)
                for instance, bundle in zip(instances, bundles, strict=False):
                    task = launch(instance, version, Spot(offer.agent_id, bundle, version.spec.held_ports(bundle)))
                    holder_of(instance, task.task_id).is_host_ephemeral = offer.is_ephemeral
                    self._persist(instance)
                    tasks.append(task)
        return tasks

    def _launch_successor(self, instance: ServiceInstance, version: Version, spot: Spot) -> Task:
        successor = instance.successor
        assert successor is not None
        task = self._next_task(instance, version, spot)
        successor.task_id = task.task_id
        successor.agent_id = spot.agent_id
        successor.ports = spot.ports
        successor.unready_parts = version.parts
        successor.away = None
        self._persist(instance)
        return task

    # -- status updates ---------------------------------------------------------------------------------------------

    def apply_status(self, status: Status, now_us: int) -> bool:
        """Process an update of a task or a sidecar. Returns False if the task has no slot and should not run."""
        self.unconfirmed.discard(status.task_id)
        task_id, part = part_of(status.task_id)
        # The instance keeps its slot, and serves nobody. That of an `every_host` service moves to no other host anyway.
        self.cut_off.discard(status.task_id)
        if self.spec.at_most_one and not self.spec.every_host and status.state is TaskState.UNREACHABLE:
            self.cut_off.add(status.task_id)
            text = f"{CUT_OFF}: {command('gone', status.agent_id)}"
            status = replace(status, state=TaskState.RUNNING, healthy=False, source=Source.AGENT, message=text)

        has_ended = part == MAIN and is_over(status)
        if has_ended:
            self.unready.pop(task_id, None)
            self.unconfirmed.difference_update(f"{task_id}:{name}" for name in self.wanted.parts)
        if task_id in self.leaving:
            if has_ended:
                left = self.leaving.pop(task_id)
                del left.leaving[task_id]
                self._persist(left)
            return True

        instance = self.by_task.get(task_id)
        if instance is None:
            self._on_returned(status)
            return part != MAIN  # a sidecar ends with its main task

        # Both are about the time before this update.
        holder = holder_of(instance, task_id)
        is_judged = self.is_updating and (holder is instance.successor or not self.is_behind(instance))
        was_healthy = self.is_healthy(holder.running_since_us, now_us) and not (holder is instance and instance.ending)

        if has_ended:
            self._apply_end(instance, holder, status, now_us, is_judged)
            is_unwell = is_own_end(status)
        else:
            self._update_readiness(instance, holder, status, now_us)
            is_unwell = not holder.running_since_us and _is_to_blame(status)

        if is_judged and was_healthy and is_unwell:
            self._count_setback(task_id, status, now_us)
        return True

    def _apply_end(
        self,
        instance: ServiceInstance,
        holder: ServiceInstance | Successor,
        status: Status,
        now_us: int,
        is_judged: bool,
    ) -> None:
        """Process the end of a main task. `is_judged` says whether it counts against the rollout."""
        del self.by_task[status.task_id]
        if isinstance(holder, Successor):
            self._successor_ended(instance, holder, status, now_us)
            return

        self._task_ended(instance, status, now_us)
        if is_judged and self.former is not None and instance.failures >= self.spec.update.max_failures:
            self.fail_rollout(_describe(status))
        if instance.successor is not None and not self.is_behind(instance):
            self._fill_with(instance, instance.successor)

    def _update_readiness(
        self, instance: ServiceInstance, holder: ServiceInstance | Successor, status: Status, now_us: int
    ) -> None:
        """Update an instance's readiness from the status of one of its parts. An instance is ready while all its parts
        are. Its running time restarts when it recovers.
        """
        _, part = part_of(status.task_id)
        if status.state not in (TaskState.RUNNING, TaskState.KILLING) and not is_terminal(status.state):
            return

        fails_check = status.state is TaskState.RUNNING and status.healthy is False
        is_up = status.state in (TaskState.RUNNING, TaskState.FINISHED) and not fails_check
        others = set(holder.unready_parts) - {part}
        if is_up:
            unready_parts = tuple(sorted(others))
        else:
            unready_parts = tuple(sorted({*others, part}))

        # The master's answer to a reconciliation does not say why a check fails, so it replaces no known reason.
        is_from_master = status.source is Source.MASTER
        if fails_check and not (is_from_master and holder.task_id in self.unready):
            why = "Its checks do not pass"
            if status.message and not is_from_master:
                why = status.message
            if part != MAIN:
                why = f"its sidecar {part}: {why}"
            self.unready[holder.task_id] = why
        elif not unready_parts:
            self.unready.pop(holder.task_id, None)
            self.relapsed.pop(holder.task_id, None)

        was_ready = bool(holder.running_since_us)
        is_now_ready = not unready_parts
        # A reconciliation does not tell since when the check has failed.
        if (was_ready or is_from_master) and fails_check and self.spec.volumes:
            self._recovering[holder.task_id] = now_us + RECOVERY_US
        if unready_parts != holder.unready_parts or is_now_ready != was_ready:
            instance.failures = self.failures(instance, now_us)
            holder.unready_parts = unready_parts
            holder.running_since_us = now_us if is_now_ready else 0
            self._persist(self.instances[instance.index])

    def _count_setback(self, task_id: TaskId, status: Status, now_us: int) -> None:
        """Count that a healthy task of the new version has ended or turned unready."""
        self.relapsed[task_id] = now_us
        self.trial.setbacks += 1
        self._persist_trial()
        if self.trial.setbacks >= self.spec.update.max_failures + len(self.members) // 10:
            if task_id in self.unready:
                self.fail_rollout(f"{task_id} is no longer ready: {self.unready[task_id]}")
            else:
                self.fail_rollout(_describe(status))

    def _fill_with(self, instance: ServiceInstance, successor: Successor) -> None:
        """Fill an empty slot with the successor without waiting for its health: the slot needs that version anyway."""
        if successor.task_id:
            self._take_over(instance, successor)
        else:
            instance.successor = None
            self._persist(instance)

    def _successor_ended(self, instance: ServiceInstance, successor: Successor, status: Status, now_us: int) -> None:
        """Relaunch an ended successor. If it exited or lost its agent, it failed to start, so back off first."""
        if successor.is_alone:
            self._keep_capacity(instance, successor, status, now_us)
        instance.successor = Successor(since_us=successor.since_us, is_alone=successor.is_alone)
        instance.successor.was_preempted = successor.was_preempted or status.is_preempted
        if status.state is TaskState.UNREACHABLE:
            instance.successor.away = successor
        self._persist(instance)
        if status.is_refused and not status.is_refused_by_host:
            self.trial.not_before_us = max(self.trial.not_before_us, now_us + self.backoff_us)
            self._persist_trial()
        if not is_own_end(status) and read_end(status) is not AttemptEnd.HOST_LOST:
            return

        self.trial.not_before_us = now_us + self.backoff(self.trial.failures)
        self.trial.failures += 1
        self._persist_trial()
        if self.trial.failures >= self.spec.update.max_failures:
            self.fail_rollout(_describe(status))


def part_of(task_id: TaskId) -> tuple[TaskId, str]:
    """The main task of a task's group, and the task's name in it."""
    if not is_sidecar(task_id):
        return task_id, MAIN
    main, _, name = task_id.rpartition(":")
    return TaskId(main), name


def _is_to_blame(status: Status) -> bool:
    return status.healthy is False or is_own_end(status)


def _describe(status: Status) -> str:
    # Every text that quotes this one speaks of a failure already.
    state = "" if status.state is TaskState.FAILED else f" {status.state.lower()}"
    return f"{status.task_id}{state}: {status.message or status.reason}"


def _waits_for_successor(instance: ServiceInstance) -> bool:
    successor = instance.successor
    return successor is not None and not successor.task_id and not (successor.is_alone and instance.task_id)
