"""The built-in service scheduler: an ordinary framework that keeps N instances of one task running.

It answers an instruction with the service's resulting state. Only `Plan` and `History` have replies of their own.
"""

import json
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any

import msgspec

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.constraints import with_constraints
from mesos_actor.actors.framework import DEFAULT_REFUSE_S
from mesos_actor.features.jobs.deployed import Deployed
from mesos_actor.features.jobs.ends import is_over
from mesos_actor.features.jobs.placement import with_unlisted_ports
from mesos_actor.features.jobs.service.assignment import PROBE, Assignment
from mesos_actor.features.jobs.service.autoscaler import Autoscaler, Reading
from mesos_actor.features.jobs.service.demands import ServiceDemands
from mesos_actor.features.jobs.service.growth import GrowingInstances
from mesos_actor.features.jobs.service.hosts import MatchingHosts
from mesos_actor.features.jobs.service.image_pulls import POLL_US, PULL, ImagePulls
from mesos_actor.features.jobs.service.instances import ServiceInstance
from mesos_actor.features.jobs.service.mounts import QUERY, ServiceMounts
from mesos_actor.features.jobs.service.plans import history_of, plan_of
from mesos_actor.features.jobs.service.probe_task import ProbeTask
from mesos_actor.features.jobs.service.refusals import RefusedVersions
from mesos_actor.features.jobs.service.returns import ReturningService
from mesos_actor.features.jobs.service.state import NOTHING_STOPPED, Missing, part_of
from mesos_actor.features.jobs.service.stop_permits import STOPS, StopPermits
from mesos_actor.features.jobs.service.template_edits import EDIT, TemplateEdits
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.features.jobs.service.volumes import ServiceVolumes
from mesos_actor.features.jobs.service.watchers import Watchers
from mesos_actor.features.jobs.specs.notify import notify_labels
from mesos_actor.features.jobs.specs.services import ServiceSpec, service_spec
from mesos_actor.features.jobs.specs.sidecars import launches
from mesos_actor.features.jobs.summary import JOINED_LABEL
from mesos_actor.protocol import instructions, releases
from mesos_actor.protocol.durations import duration_ms, exact_text
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, FrameworkId, OperationId, Role, TaskId, is_sidecar
from mesos_actor.protocol.labels import MINIMUM_LABEL, PREEMPTIBLE_LABEL
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.containers import SampleJob
from mesos_actor.protocol.messages.hosts import EVERY_HOST, InverseOffer
from mesos_actor.protocol.messages.jobs import PARENT_LABEL
from mesos_actor.protocol.messages.scheduler import (
    IDENTITIES_LABEL,
    Identities,
    InstanceCapacity,
    Instruction,
    OperationResult,
)
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo, Launch, Offer, Status
from mesos_actor.protocol.suggestions import command, service_word
from mesos_actor.protocol.task_state import NEVER_RAN, TaskState, must_be_killed
from mesos_actor.protocol.validation.workdirs import workdir_labels

_WAKE = "wake"
_SLOW_STOP = "slow-stop"
_OWNER = "owner"
"""The record that names who owned the service when a definition was last applied."""
_SAMPLE = "sample-"
VOLUME_REFUSE_S = 300
"""How long a service declines an offer that lacks an instance's volume. A refusal does not cover a larger offer, which
has the volume.
"""
MAX_REFUSE_S = 20
"""The longest time for which a service declines any other unusable offer, as when the leader cannot know where a volume
may be.
"""
TOGETHER_US = 10_000
"""The interval within which the ends of instances are handled together."""


class _SlowStop(msgspec.Struct, frozen=True):
    task_id: TaskId
    grace_ms: int


def _can_change_volumes(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether a volume remains by which each instance finds its host, and none would move to another disk."""
    disks = {volume.name: volume.disk for volume in old.volumes}
    remaining = [volume for volume in new.volumes if volume.name in disks]
    if not remaining:
        return not old.volumes and not new.volumes
    return all(volume.disk == disks[volume.name] for volume in remaining)


class Service(BuiltInFramework):
    """The scheduler that keeps a service's instances running until the service is removed. After a restart with the
    same state directory, it uses the latest desired state, not the initial spec.
    """

    handles_drains = True

    def __init__(self, spec: ServiceSpec) -> None:
        self.spec = spec
        #: The principal with whose rights the service runs. A change of the owner restarts the scheduler.
        self.owner = ""
        self.addition = releases.find_addition(spec)
        self.name = spec.name
        self.roles = (spec.role,)
        self.priority = spec.priority
        self.failover_timeout_s = duration_ms(spec.failover_timeout, "failover_timeout") / 1000
        self.labels = {"mesos-actor/kind": "service"}
        if spec.parent:
            self.labels = {**self.labels, PARENT_LABEL: spec.parent}
        #: None: declare them again.
        self._declared_demands: list[Demand] | None = None
        #: When the first offer was declined since the last change of the demand or of a task; 0 if none was.
        self._declining_since_us = 0
        #: Whether an offer was declined for longer than usual since offers were last revived.
        self._has_long_refusals = False
        #: None: declare it again, because the master keeps the capacity of an ended task until it hears the
        #: declaration.
        self._declared_capacities: list[InstanceCapacity] | None = []
        self._declared_identities: Identities | None = None
        #: The `_spec_labels` that the master was told last.
        self._announced_labels: dict[str, str] = {}
        #: The deadline of the wake-up timer; 0 if it is not set.
        self.wake_us = 0
        #: Why the latest task could not be started; empty after any other update.
        self.refusal = ""
        self.refused_versions = RefusedVersions()
        self.hosts = MatchingHosts()
        self._load({})

    def _load(self, kept: Mapping[str, bytes]) -> None:
        self.state = ReturningService(self.spec, kept)
        self.state.prepare_stop = self._prepare_stop
        self.state.lacks_volume = self._lacks_volume
        self.deployed = Deployed(kept, self.persist)
        self.volumes = ServiceVolumes(self.state, kept, self.persist)
        self.mounts = ServiceMounts(self.state)
        self.pulls = ImagePulls(self.state)
        self.edits = TemplateEdits(self.state)
        self.watchers = Watchers(self.state)
        #: The last task that outlasted its `kill_grace` since the service was last changed, and that grace.
        self._slow_stop = msgspec.json.decode(kept.get(_SLOW_STOP, b"null"), type=_SlowStop | None)
        self.growing = GrowingInstances(self.state)
        self.permits = StopPermits(self.state)
        self.state.may_stop = self.permits.may_stop
        self.autoscaler = Autoscaler(self.state, kept, self.persist)
        self.probe_task = ProbeTask(self.state, kept, self.persist)

    # -- the framework ----------------------------------------------------------------------------------------------

    def info(self) -> FrameworkInfo:
        info = super().info()
        self._announced_labels = self._spec_labels()
        return msgspec.structs.replace(info, labels=info.labels | self._announced_labels)

    def _spec_labels(self) -> dict[str, str]:
        """The labels with what the master must know of the spec, also while the scheduler is away."""
        spec = self.state.spec
        specs = [version.spec for version in (self.state.wanted, self.state.former) if version is not None]
        # A rollback needs the workdirs of the earlier versions.
        specs += [self.state.history[number].spec for number in sorted(self.state.history, reverse=True)]
        labels = workdir_labels(workdir for kept in specs for workdir in kept.workdirs())
        labels |= notify_labels(spec.notify) | self.deployed.labels()
        if spec.terminal:
            labels[JOINED_LABEL] = "true"
        if spec.volumes:
            labels[IDENTITIES_LABEL] = "true"
        if spec.volumes or spec.min_instances is not None:
            labels[MINIMUM_LABEL] = str(spec.drain_minimum)
        if spec.every_host:
            labels[EVERY_HOST] = "true"
        elif spec.scale is not None:  # so many instances never yield for fair share
            labels[PREEMPTIBLE_LABEL] = str(self.state.firm_tasks())
        return labels

    def on_start(self) -> None:
        if not self.kept:
            self.spec = self._guarding_volumes(self.spec)
        self._load(self.kept)
        if self.kept.get(_OWNER, self.owner.encode()) != self.owner.encode():
            # The new owner has applied only the newest definition. No other must start with that person's rights.
            self.state.forget_earlier_versions()
            self._persist_changes()
            self.persist(_OWNER, self.owner.encode())
        self.failover_timeout_s = duration_ms(self.state.spec.failover_timeout, "failover_timeout") / 1000

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.autoscaler.awaited = ""
        launched = self.state.doubt_all() | self.probe_task.launched()
        if launched:
            self.reconcile(launched)
        self._declared_demands = None
        self._declared_capacities = None
        self.volumes.ask_at_us = self.mounts.ask_at_us = self.hosts.ask_at_us = 0
        self._proceed()

    def on_disconnected(self) -> None:
        self.state.doubt_all()
        self._declare_demand(self._now_us())  # the next leader gets the last demand at once

    def on_rows(self, result: QueryResult) -> None:
        if result.operation_id.startswith(QUERY):
            if self.mounts.apply_rows(result):
                self._proceed()
        elif self.state.spec.every_host:
            occupied = {agent_id for _, agent_id in self.state.launched()}
            hosts = self.hosts.apply_rows(result, self.state.wanted.constraints, occupied)
            if hosts is not None:
                self._cover(hosts)
                self._proceed()
        elif self.state.spec.volumes:
            if self.volumes.apply_rows(result):
                self._declared_demands = None
            self._proceed()

    def _cover(self, hosts: dict[AgentId, bool]) -> None:
        """Keep an instance on each of these hosts. A host that has returned without a report gets none until its old
        instance is known.
        """
        returned = {holder.task_id: holder.agent_id for holder in self.state.away() if holder.agent_id in hosts}
        if returned:
            self.reconcile(returned)
        for agent_id in returned.values():
            hosts.pop(agent_id, None)
        self.state.cover(hosts)

    def on_operation(self, result: OperationResult) -> None:
        if result.operation_id.startswith(PULL):
            self.pulls.apply_result(result, self._now_us())
            self._wake_by(self._now_us() + TOGETHER_US)
            return
        if result.operation_id.startswith(STOPS):
            self.permits.apply_result(result, self._now_us())
            self._proceed()
            return
        if result.operation_id.startswith(EDIT):
            self.edits.apply_result(result, self._now_us())
            self._proceed()
            return
        if not result.operation_id.startswith(_SAMPLE):
            self.volumes.apply_result(result)
            return

        table = self.autoscaler.current_table()
        if table is None or result.operation_id != self.autoscaler.awaited:
            return

        if result.ok:
            reading = msgspec.msgpack.decode(result.data, type=Reading)
        elif self.probe_task.is_needed and not self.probe_task.launched():
            reading = Reading(
                None, self.probe_task.failure or "no host has capacity for the task that runs the command"
            )
        else:
            reading = Reading(None, result.text)
        self.autoscaler.apply_reading(table, reading, self._now_us())
        self._proceed()

    def on_offers(self, offers: Sequence[Offer]) -> None:
        offers = self._place_probe_task(list(map(with_unlisted_ports, offers)))
        now_us = self._now_us()
        missing = self.state.missing(now_us)
        wishes = self._demands().wishes(missing or self.state.seeking_capacity())
        assignment = Assignment(wishes, self.volumes.homes, self.volumes.may_create)
        for offer in self._decline_draining(offers):
            share = assignment.share_of(offer)
            if share and (self.state.wanted.has_relations or offer.attributes.get("zone") is not None):
                self.state.sites.note(offer)
            if share and not missing:
                # A `stop-first` instance on a draining agent would fit here, so it may be stopped.
                self.state.note_capacity(share[0].instances[0], offer.agent_id)
                share = []

            operations = self._place(offer, share, now_us)
            self._persist_changes()
            if operations:
                self.accept(offer, operations=operations)
                self._declared_demands = None  # the leader takes all that the offer was for as launched
            elif self.growing.apply_offer(offer) or assignment.is_outdated(offer):
                if offer.assigned:  # the last declaration may be lost
                    self._declared_demands = None
                self._declare_demand(now_us)  # first, so that the capacity is kept from the moment it comes back
                self.decline(offer, refuse_s=0)
            elif self.volumes.are_in_use(share):
                self.decline(offer, VOLUME_REFUSE_S, why=self._volume_refusal())
            else:
                why = next(filter(None, (group.version.refusal(offer) for group in share)), "")
                self.decline(offer, self._next_refusal_s(now_us), why=why or self._volume_refusal())
        self.state.sites.save(self.persist, self._occupied)
        self._proceed()

    def _demands(self) -> ServiceDemands:
        return ServiceDemands(self.state, self.volumes.homes, self.mounts.homes, self.volumes.may_create)

    def _next_refusal_s(self, now_us: int) -> float:
        """Return for how long to decline an offer. While nothing changes, a host is offered after 5, 15, 35, 55 s."""
        self._declining_since_us = self._declining_since_us or now_us
        refuse_s = min(2 * (now_us - self._declining_since_us) / 1_000_000, MAX_REFUSE_S)
        self._has_long_refusals |= refuse_s > DEFAULT_REFUSE_S
        return max(refuse_s, DEFAULT_REFUSE_S)

    def _place_probe_task(self, offers: Sequence[Offer]) -> Sequence[Offer]:
        """Launch the probe task if it is missing. Returns the other offers."""
        version = self.probe_task.missing(self._now_us())
        if version is None:
            return offers

        for offer in offers:
            task = self.probe_task.place(version, offer) if PROBE in dict(offer.assigned) else None
            if task is not None:
                self.accept(offer, [task], refuse_s=0)
                self._declared_demands = None
                return [other for other in offers if other is not offer]
        return offers

    def _decline_draining(self, offers: Sequence[Offer]) -> Sequence[Offer]:
        """Decline the offers of hosts that the service is leaving, where it would stop a new instance at once. Such an
        offer comes if the news of a drain's end is late. Returns the other offers."""
        if self.state.spec.uses_volumes:
            return offers  # a draining host is rightly offered to those who borrow a volume there

        draining = self.state.draining
        for offer in offers:
            if offer.agent_id in draining:
                self.decline(offer, why="the service has not yet heard that the host's drain is over")
        return [offer for offer in offers if offer.agent_id not in draining]

    def _place(self, offer: Offer, share: Sequence[Missing], now_us: int) -> list[Launch]:
        if self.state.spec.volumes:
            share = [self._far_enough(group, offer.agent_id) for group in share]
            return list(self.volumes.place(offer, share))
        return launches(self.state.place(offer, now_us, share))

    def _far_enough(self, group: Missing, agent_id: AgentId) -> Missing:
        """Leave out the instances whose new volumes would be too near another's. The leader offers a task's place as
        soon as the task has ended, before this scheduler can say that the instance will come back to its volume."""
        homes = self.volumes.homes
        kept = [
            instance
            for instance in group.instances
            if instance.index in homes or self.state.is_far_enough(instance, agent_id, homes)
        ]
        return group._replace(instances=kept)

    def _volume_refusal(self) -> str:
        """Why the first instance that is held up by its volume waits; empty if none is."""
        if not self.state.spec.volumes:
            return ""
        reasons = (self.volumes.waits_for(instance) for instance in self.state.watched())
        return next(filter(None, reasons), "")

    def _mount_obstacle(self, instance: ServiceInstance, version: Version) -> str:
        return self.mounts.obstacle(version, self.volumes.homes.get(instance.index))

    def _lacks_volume(self, instance: ServiceInstance, version: Version) -> bool:
        return bool(instance.lost_volumes or self._mount_obstacle(instance, version))

    def _prepare_stop(self, instance: ServiceInstance) -> str:
        obstacle = self._mount_obstacle(instance, self.state.wanted)
        return obstacle or self.pulls.require_for(instance) or self.growing.require_for(instance)

    def mount_problem(self) -> str:
        """Why a missing instance or an update waits for a volume in `mounts`; empty if none does."""
        state = self.state
        obstacles = [
            self._mount_obstacle(instance, state.version_for(instance))
            for instance in state.watched()
            if not instance.task_id
        ]
        obstacles += (self._mount_obstacle(instance, state.wanted) for instance in islice(state.outdated(), 1))
        return next(filter(None, obstacles), "")

    def _volume_problem(self) -> str:
        lost = self.volumes.lost()
        if not lost:
            return self.mount_problem()
        retry = command("service", "retry", service_word(self.name, self.spec.role))
        return (
            f"its volume {lost[0]} was lost. Restore the volume, and then run: {retry}. "
            "To start without the data, add --empty"
        )

    def _occupied(self) -> list[tuple[TaskId, AgentId]]:
        """The tasks with their agents, and the agents of the volumes."""
        away = ((holder.task_id, holder.agent_id) for holder in self.state.away())
        return [*self.state.launched(), *away, *((TaskId(""), home) for home in self.volumes.homes.values())]

    def on_update(self, status: Status) -> None:
        self._declining_since_us = 0
        if self._has_long_refusals:
            self._declared_demands = None  # a host that was declined may suit now

        if not self.probe_task.has_launched(status.task_id):
            self._update_instance(status)
        elif status.task_id in self.probe_task.launched():
            self.probe_task.apply_status(status, self._now_us())
            self._wake_by(self._now_us() + TOGETHER_US)
        elif status.agent_id and must_be_killed(status.state):
            self.kill(status.task_id, status.agent_id)

    def on_fetching(self, task_ids: Sequence[TaskId], text: str, is_advancing: bool) -> None:
        if is_advancing and any(map(self.state.is_of_new_version, task_ids)):
            self.state.await_fetch(self._now_us())
            self._persist_changes()

    def _update_instance(self, status: Status) -> None:
        if status.outdated:
            self._replace_outdated(status)
        if status.exceeded_grace_ms and not is_sidecar(status.task_id):
            self._set_slow_stop(_SlowStop(status.task_id, status.exceeded_grace_ms))
        if status.predates_restore:
            self.state.adopt_newer_task(status)

        if is_over(status):
            self._declared_capacities = None

        was_in_doubt = bool(self.state.unconfirmed)
        awaiting = self.state.slot_awaiting(status.task_id)
        if awaiting is not None:
            self._apply_return(awaiting, status)
        if status.state is TaskState.RUNNING and self.state.spec.volumes:
            self.volumes.note_running(status.task_id)
        self._note_refusal(status)
        known = self.state.apply_status(status, self._now_us())
        self._persist_changes()
        if known and not is_sidecar(status.task_id):
            self.refusal = ""
            if status.state is TaskState.ERROR or status.reason in NEVER_RAN:
                self.refusal = status.message
        elif not known and status.agent_id and must_be_killed(status.state):
            self.kill(status.task_id, status.agent_id)

        # Thousands of instances may start together, and they are not all looked at for each update.
        is_urgent = is_over(status) or self.state.relapsed or (was_in_doubt and not self.state.unconfirmed)
        is_urgent = is_urgent or awaiting is not None
        delay_us = TOGETHER_US if is_urgent else self.state.healthy_us
        self._wake_by(self._now_us() + delay_us)

    def _set_slow_stop(self, stop: _SlowStop | None) -> None:
        if stop != self._slow_stop:
            self._slow_stop = stop
            self.persist(_SLOW_STOP, msgspec.json.encode(stop))

    def slow_stop_text(self) -> str:
        """Say that an instance had to be killed; empty if none had since the service was last changed."""
        stop = self._slow_stop
        if stop is None:
            return ""
        advice = "raise kill_grace, or check stop_signal"
        if self.state.wanted.grace_ms > stop.grace_ms:
            advice = "the longer kill_grace holds only for newer instances"
        return f"{stop.task_id} was killed, because it still ran {exact_text(stop.grace_ms)} after its signal; {advice}"

    def _note_refusal(self, status: Status) -> None:
        instance = self.state.by_task.get(status.task_id)
        if instance is not None and instance.task_id == status.task_id:
            self.refused_versions.note(instance.version, status, instance.failures, self._now_us())
            if status.state is TaskState.ERROR:
                self.volumes.identities.note_invalid_launch(instance.index)
        elif instance is not None:
            self.refused_versions.note(self.state.version, status, self.state.trial.failures, self._now_us())

    def _apply_return(self, instance: ServiceInstance, status: Status) -> None:
        """Take back an instance that was away, unless another instance has been put where this one breaks a
        distance."""
        is_welcome = self.state.is_far_enough(instance, status.agent_id, self.volumes.homes)
        self.state.apply_return(instance, status, is_welcome)
        if self.state.spec.every_host and status.state is not TaskState.UNREACHABLE:
            self.hosts = MatchingHosts()  # a list that is under way may lack the host

    def _replace_outdated(self, status: Status) -> None:
        """Restart the task's instance, unless a new version is on trial. The agent repeats its report."""
        state = self.state
        task_id, _ = part_of(status.task_id)
        instance = state.by_task.get(task_id)
        if instance is None or instance.task_id != task_id or instance.index not in state.members:
            return

        is_restarting = state.is_proven and not (state.trial.is_rollback or state.trial.stopped)
        was_held_back = state.is_proven and state.trial.stopped.startswith(NOTHING_STOPPED)
        if (is_restarting and instance.index not in state.behind) or was_held_back or not state.behind:
            state.make_stale([instance])
            self._declared_demands = None
            self._wake_by(self._now_us())

    def on_inverse_offers(self, offers: Sequence[InverseOffer]) -> None:
        leaving = (offer for offer in offers if offer.draining and not offer.is_in_use)
        self.state.draining = {offer.agent_id: offer.overdue for offer in leaving}
        self._wake_by(self._now_us())

    def on_timer(self, name: str) -> None:
        self.wake_us = 0
        self._proceed()

    # -- operators --------------------------------------------------------------------------------------------------

    def on_instruction(self, instruction: Instruction) -> None:
        try:
            request = instructions.decode(instruction.data)
            self.state.now_us = self._now_us()
            reply = self._execute(request, instruction.operation_id)
        except (ValueError, InvalidInput) as error:
            self.answer(instruction, ok=False, reason="invalid", text=str(error))
            return

        if reply is not None:
            self.answer(instruction, ok=True, data=json.dumps(reply).encode())
            return

        self._advance()
        question = request if isinstance(request, instructions.Show) else instructions.Show()
        if not (question.unless and self.watchers.hold(instruction, question.unless, self._now_us())):
            self._answer_with_state(instruction, brief=question.brief)
        self._proceed()

    def _answer_with_state(self, instruction: Instruction, *, brief: bool) -> None:
        self.answer(instruction, ok=True, data=json.dumps(self.show(self._now_us(), brief)).encode())

    def _execute(self, request: instructions.AnyInstruction, operation_id: str) -> dict[str, Any] | None:
        """Carry out an instruction. Returns the reply if it was a question. Raises InvalidInput."""
        match request:
            case instructions.Plan(spec):
                return plan_of(self.state, self._parse_spec(spec))
            case instructions.History():
                return {"versions": list(history_of(self.state))}
            case instructions.Show() | instructions.CheckRights():
                return None
            case instructions.Claim(guard):
                self.deployed.check(guard)
                self.deployed.note_change(guard, operation_id)
                return None
            case _:
                condition = request.guard if isinstance(request, instructions.Apply) else None
                self.deployed.check(condition)
                self._change(request)
                if isinstance(request, instructions.Apply | instructions.Rollback | instructions.Remove):
                    self.deployed.note_change(condition, operation_id)
                self._set_slow_stop(None)
                self._declared_demands = None  # declined offers may be useful now
                self.hosts = MatchingHosts()
                self.refused_versions = RefusedVersions()  # and the operator may have granted a right
                return None

    def _change(self, request: instructions.AnyInstruction) -> None:
        """Carry out an instruction that changes the desired state. Raises InvalidInput."""
        match request:
            case instructions.Apply(spec):
                self.state.apply(self._parse_spec(spec))
                self.persist(_OWNER, self.owner.encode())
            case instructions.Scale(instances):
                self.state.scale(instances)
            case instructions.Retire(name):
                self.state.retire(name)
            case instructions.Restart(tasks):
                self.state.restart(tasks)
            case instructions.Retry(empty):
                self.volumes.retry_lost(accepts_empty=empty)
                self.state.retry()
            case instructions.Rollback(to):
                self.state.roll_back(to)
            case instructions.Promote():
                self.state.promote()
            case instructions.Pause() | instructions.Resume():
                self.state.pause(is_paused=isinstance(request, instructions.Pause))
            case instructions.Remove():
                self.state.remove()
            case _:
                raise InvalidInput(f"a service does not take the instruction {request.verb()}")

    def _parse_spec(self, data: dict[str, Any]) -> ServiceSpec:
        """The spec that applying `data` asks for. Raises InvalidInput if this service cannot become that."""
        parsed = service_spec({"instances": self.state.spec.instances, **data})
        if parsed.name != self.name or parsed.role not in (self.spec.role, *self.roles):
            raise InvalidInput(
                f"name and role of a service stay as they are ({self.name!r}, {self.roles[0]!r}); remove the service "
                "and apply the new file"
            )

        if not _can_change_volumes(self.state.spec, parsed):
            raise InvalidInput(
                "volume: only its size and path can change, and other volumes can be added or left out; remove the "
                "service, which keeps the volumes, and apply the new file"
            )

        exposed = self.state.on_ephemeral_hosts() if parsed.needs_lasting_host else []
        if exposed:
            raise InvalidInput(
                f"at_most_one: {exposed[0]} runs on an ephemeral host, which could be removed while the instance still "
                "runs; remove the service, and apply the new file"
            )

        if parsed.parent != self.spec.parent:
            raise InvalidInput("parent: a service cannot change its parent; remove the service and apply the new file")
        if parsed.priority != self.priority:
            raise InvalidInput(
                f"priority: a service cannot change its priority ({self.priority}); remove the service and apply the "
                "new file"
            )

        as_before = msgspec.structs.replace(parsed, requires_volumes=self.state.spec.requires_volumes)
        is_same_version = self.state.wanted.runs_the_same_as(Version(0, as_before))
        return as_before if is_same_version else self._guarding_volumes(parsed)

    def _guarding_volumes(self, spec: ServiceSpec) -> ServiceSpec:
        """Return the spec of a new version, whose hosts refuse it if a `VOLUME` of its images lacks a volume."""
        if spec.has_image():
            return msgspec.structs.replace(spec, requires_volumes=True)
        return spec

    def show(self, now_us: int, brief: bool = False) -> dict[str, Any]:
        """The service's current state, as rows for display and for programs. `brief` omits the settled instances."""
        target = self.state.rollback_target()
        if brief:
            instances = self.state.watched()
        else:
            instances = [self.state.instances[index] for index in sorted(self.state.members | self.state.surplus)]

        return {
            "name": self.name,
            "framework_id": self.framework_id,
            "version": self.state.version,
            "stamp": self.deployed.stamp,
            "instances": self.state.spec.instances,
            "running": self.state.running,
            "ready": self.state.ready,
            "update": self.state.progress(now_us),
            "moving": list(self.state.moving),
            "stranded": [task.task_id for task in self.state.stranded()],
            "stopping": self.state.stopping,
            "digest": self.watchers.digest(now_us),
            "slow_stop": self.slow_stop_text(),
            "removing": self.state.removing,
            "refusal": self.refusal,
            "spec": msgspec.to_builtins(self.state.spec),
            "rollback_secrets": sorted(target.spec.secret_names()) if target else [],
            "copies": [
                {
                    "index": instance.index,
                    "task_id": instance.task_id,
                    "last_task_id": self.state.last_task_id(instance),
                    "failed_task_id": instance.failed_task,
                    "agent_id": instance.agent_id,
                    "version": instance.version,
                    "running_since_us": instance.running_since_us,
                    "failures": self.state.failures(instance, now_us),
                    "ports": list(instance.ports),
                    "given_up": instance.given_up,
                    "unready": self.state.unready.get(instance.task_id, ""),
                    "volume_agent_id": self.volumes.homes.get(instance.index, ""),
                    "waits_for": "" if not self.state.spec.volumes else self.volumes.waits_for(instance),
                }
                for instance in instances
            ],
            "lost_volumes": self.volumes.lost(),
            "volume_problem": self._volume_problem(),
            "oversized": self.volumes.oversized(),
        }

    # -- what follows from the state --------------------------------------------------------------------------------

    def _proceed(self) -> None:
        """Kill unwanted tasks, request offers for missing instances, and set the timer for the next deadline."""
        self._advance()
        for instruction in self.watchers.take_due(self._now_us()):
            self._answer_with_state(instruction, brief=True)
        if self.state.finished:
            self.stop(outcome="removed")
            return
        if self._spec_labels() != self._announced_labels:
            self.update_info()

        now_us = self._now_us()
        needs_offers = self._declare_demand(now_us)

        self.wake_us = 0
        for wake_us in filter(None, (self.state.next_wake_us(now_us), self.watchers.next_wake_us(now_us))):
            self._wake_by(wake_us)
        for until_us in self.refused_versions.paused(now_us).values():
            self._wake_by(until_us)

        # An instance that waits for its mounts needs no offer, but its own volume may be moved to them.
        if self.state.spec.volumes and (needs_offers or self.mount_problem()):
            self._poll_volumes(now_us)
        if self.state.spec.every_host:
            self._poll_hosts(now_us)
        self._poll_mounts(now_us)
        self._poll_pulls(now_us)
        self._poll_permits(now_us)
        self._poll_edits(now_us)
        self._poll_gauge(now_us)

    def _declare_demand(self, now_us: int) -> bool:
        """Tell the master which offers are needed, if that has changed. Returns whether any are."""
        missing = self.state.missing(now_us)
        groups = missing or self.state.seeking_capacity()
        wanted = self._demands()
        wishes = wanted.wishes(groups, self.refused_versions.paused(now_us))
        pairs = [(wish.demand, wish.constraints) for wish in wishes]
        if (probe := self.probe_task.missing(now_us)) is not None:
            pairs.append((Demand(Role(self.spec.role), probe.resources, 1, key=PROBE), probe.constraints))
        demands = with_constraints([*self.growing.demands(), *pairs])
        capacities = wanted.kept_capacity(missing)
        identities = self.volumes.identities.declaration() if self.state.spec.volumes else None

        # Offers stop before the demand is withdrawn, because a framework without demand is offered everything.
        is_new = demands != self._declared_demands
        if is_new and not demands:
            self.suppress()
        if (is_new and demands) or capacities != self._declared_capacities or identities != self._declared_identities:
            self.request_demand(demands, capacities, identities)
        if is_new and demands:
            self.revive()
        if is_new:
            self._declining_since_us = 0
            self._has_long_refusals = False

        self._declared_demands = demands
        self._declared_capacities = capacities
        self._declared_identities = identities
        return bool(groups)

    def _poll_volumes(self, now_us: int) -> None:
        query_id = self.volumes.next_query_id(now_us)
        if query_id:
            self.query("volumes", {"role": self.spec.role, "prefix": self.volumes.prefix}, query_id)
        self._wake_by(self.volumes.ask_at_us)

    def _poll_mounts(self, now_us: int) -> None:
        for volume_id in self.mounts.due_volumes(now_us):
            self.query("volumes", {"role": self.spec.role, "prefix": volume_id}, f"{QUERY}{volume_id}")
        if self.mounts.homes:
            self._wake_by(self.mounts.ask_at_us)

    def _poll_pulls(self, now_us: int) -> None:
        if self.pulls.is_busy and self.connected:
            for request in self.pulls.due_requests(self.framework_id, now_us):
                self.send_request(request)
            self._wake_by(now_us + POLL_US)

    def _poll_permits(self, now_us: int) -> None:
        if self.permits.wanted and self.connected:
            request = self.permits.due_request(self.framework_id, now_us)
            if request is not None:
                self.send_request(request)
            self._wake_by(self.permits.ask_at_us)

    def _poll_edits(self, now_us: int) -> None:
        self.edits.forget_outdated()
        if self.state.editing and self.connected:
            for request in self.edits.due_requests(self.framework_id, now_us):
                self.send_request(request)
            self._wake_by(self.edits.ask_at_us)

    def _poll_hosts(self, now_us: int) -> None:
        query_id = self.hosts.next_query_id(now_us)
        if query_id:
            self.query("agents", {}, query_id, self.hosts.after)
        self._wake_by(self.hosts.ask_at_us)

    def _poll_gauge(self, now_us: int) -> None:
        scaler = self.autoscaler
        table = scaler.current_table()
        if table is None or scaler.awaited or not self.connected:
            return
        if now_us < scaler.ask_at_us:
            self._wake_by(scaler.ask_at_us)
            return

        operation_id = OperationId(f"{_SAMPLE}{self.rng.getrandbits(64):x}")
        scaler.awaited = operation_id
        scaler.ask_at_us = now_us + table.interval_ms * 1_000
        task_id = self.probe_task.task_id if table.needs_probe_task else TaskId("")
        self.send_request(
            SampleJob(operation_id, self.framework_id, table.to_gauge(), table.combination, table.job, task_id)
        )

    def _wake_by(self, at_us: int) -> None:
        if not self.wake_us or at_us < self.wake_us:
            self.wake_us = at_us
            self.set_timer(_WAKE, max(0, at_us - self._now_us()) / 1_000_000)

    def _advance(self) -> None:
        self.pulls.begin_step()
        self.growing.begin_step()
        self.permits.begin_step()
        for task_id, agent_id in self.state.advance(self._now_us()) + self.probe_task.due_kills():
            self.kill(task_id, agent_id)
        self._persist_changes()

    def _persist_changes(self) -> None:
        for key, data in self.state.take_changes():
            self.persist(key, data)

    def _now_us(self) -> int:
        return round(self.now_s * 1_000_000)
