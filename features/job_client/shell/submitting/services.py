"""The step of `apply` for a service: creates or changes it, and replaces its instances with outdated secrets."""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from mesos_actor.actors.master_parts.problems.problem import counted, named
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.admitting.admission import admit
from mesos_actor.features.job_client.shell.admitting.image_pins import ImagePins
from mesos_actor.features.job_client.shell.submitting.claims import Claim
from mesos_actor.features.job_client.shell.submitting.rollouts import (
    WantedVersion,
    instruct_service,
    live_services,
    tell_if_scaled_to_zero,
    wait_until_updated,
)
from mesos_actor.features.job_client.shell.submitting.service_file import Definition, located, read_services
from mesos_actor.features.job_client.shell.submitting.steps import Step, Survey, refuse_other_role, services_named_in
from mesos_actor.features.jobs.specs.differences import difference_lines, differences
from mesos_actor.features.jobs.specs.front_ends import SERVICE
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.passed_variables import is_passed
from mesos_actor.protocol.validation.mounts import missing_volume_error
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.jobs import Applied, JobRow


def service_steps(cluster: Connection, source: JobFile, role: str) -> list[ServiceStep]:
    """Return a step for each service of a file, each behind those that it comes `after`. Raises InvalidInput."""
    return [ServiceStep(cluster, source, definition, role) for definition in read_services(source)]


class ServiceStep(Step):
    """Creates or changes one service. It is complete when all instances are healthy and the old ones have ended."""

    kind = "service"

    def __init__(self, cluster: Connection, source: JobFile, definition: Definition, role: str) -> None:
        super().__init__(cluster, definition.spec.name)
        self.after = definition.spec.after
        self._file = source
        self._definition = definition
        self._role = role
        self._spec = definition.spec
        self._pins: ImagePins | None = None
        #: The keys with the role; after `compare`, as they were admitted.
        self._data = definition.data
        self._unadmitted = definition.data
        #: The state of the service before the change; empty if it is new.
        self._before: JsonObject = {}
        #: The scheduler's answer to `Plan`; empty if the service is new, or if the file would have no effect.
        self._plan: JsonObject = {}
        #: Each task that started before one of its secrets got its value -> those secrets.
        self._stale: dict[str, list[str]] = {}
        self._wanted: WantedVersion | None = None

    def needed_services(self) -> Sequence[str]:
        return services_named_in(self._definition.data)

    def find(self, survey: Survey) -> None:
        written, spec, number = self._definition
        self._data = survey.with_role(written, self._role, spec.name if spec.volume else "")
        self._unadmitted = self._data
        role = self._data["role"]
        self._spec = service_spec(self._data)

        is_role_chosen = "role" in written or self._role != "*" or role != spec.role
        self.job = survey.find(self.kind, self.name, role, is_role_chosen=is_role_chosen)
        if self.job is None:
            with located(self._file, number):
                self._spec.check_names()

    def compare(self, survey: Survey, *, dry_run: bool) -> None:
        self._before = self._read_state(survey)
        self.claim = self.job and Claim.of(self.job, self._before, self.source)
        self._plan = {}
        self._stale = {}
        if self.job is not None:
            refuse_other_role(self.job, self._spec.role, self._before["spec"].get("role", "*"))
        pins = self._admit(dry_run=dry_run)

        if self.job is not None:
            self._stale = self._find_stale_tasks(self.job, survey)
            if self._stale or not (self._is_as_written() and survey.is_own(self.job)):
                try:
                    self._plan = instruct_service(self.cluster, self.job, instructions.Plan(self._data))
                except Unavailable:
                    if self._is_live(self.job):
                        raise
                    self.job = None
                    self.compare(survey, dry_run=dry_run)
                    return
        if self._spec.has_image():
            self._check_volumes(pins)
        if self.job is None or self._plan:
            shapes = [self._spec] if self._spec.instances or self._spec.scale else []
            advice.warn(self.cluster, self.name, self._spec.role, shapes)

    @property
    def is_applied(self) -> bool:
        return self.job is not None and not (self._plan.get("changes") or self._before["removing"])

    def _read_state(self, survey: Survey) -> JsonObject:
        if self.job is None:
            return {}
        try:
            return survey.take_state(self.job) or instruct_service(self.cluster, self.job, instructions.Show())
        except Unavailable:
            if self._is_live(self.job):
                raise
            self.job = None
            return {}

    def _is_live(self, job: JobRow) -> bool:
        """Whether a service that does not answer still exists. One that is being removed can end at any moment."""
        return any(live["framework_id"] == job["framework_id"] for live in live_services(self.cluster, self.name))

    def _admit(self, *, dry_run: bool) -> ImagePins:
        stored = [self._before.get("spec")]
        self._pins = self._pins or ImagePins(self.cluster, self._spec.role, lambda: stored)
        self._data = admit(
            self.cluster,
            SERVICE,
            self._unadmitted,
            self._spec,
            pins=self._pins,
            find_owners_job=lambda: jobs.owners_job(self.job),
            find_stored=lambda: stored,
            dry_run=dry_run,
        ).data
        return self._pins

    def _check_volumes(self, pins: ImagePins) -> None:
        """Refuse a new version whose image lacks a volume. The hosts would do so too, but only after a pull."""
        missing = pins.find_missing_volumes(self._spec)
        if not missing:
            return

        is_same_version = bool(self._before) and (self._plan or self._before)["version"] == self._before["version"]
        if not is_same_version or self._before["spec"].get("requires_volumes"):
            raise InvalidInput(f"{self.name}: {missing_volume_error(missing)}")
        tell(f"{self.name} loses data at each restart: {missing_volume_error(missing)}")

    def _is_as_written(self) -> bool:
        """Whether the service has this definition, and nothing to retry or to wait for."""
        state = self._before
        wanted = service_spec({"instances": state["instances"], **self._data})
        if differences(state["spec"], msgspec.to_builtins(wanted)):
            return False

        update = state["update"]
        is_complete = update["done"] and update["healthy"] == state["instances"] and not state["stopping"]
        return bool(is_complete and not (state["removing"] or state["slow_stop"] or update["failure"]))

    def _find_stale_tasks(self, job: JobRow, survey: Survey) -> dict[str, list[str]]:
        # A changed `env_file` is a new version anyway, and a running task has no use for its image's login.
        commands = [shape.to_command() for shape in (self._spec, *self._spec.members())]
        names = sorted({name for command in commands for name in command.secrets if not is_passed(name)})
        if not names:
            return {}

        set_us = {name: survey.secret_set_us(job["roles"][0], name) for name in names}
        in_slots = {instance["task_id"] for instance in self._before["copies"]}
        stale: dict[str, list[str]] = {}
        for task in self.cluster.query("tasks", {"framework_id": job["framework_id"]}):
            newer = [name for name in names if set_us[name] > task["launched_us"]]
            if newer and task["task_id"] in in_slots:
                stale[task["task_id"]] = newer
        return stale

    def _stale_text(self, tasks: Sequence[str]) -> str:
        secrets = sorted({name for task in tasks for name in self._stale[task]})
        return f"{counted(len(tasks), 'instance', 'instances')} with an old value of {', '.join(secrets)}"

    def _restarted_tasks(self) -> list[str]:
        """Return the stale tasks that the change of the definition would leave running."""
        ending = {*self._plan.get("replaces", ()), *self._plan.get("stops", ())}
        return [task for task in self._stale if task not in ending]

    def plan(self) -> Iterator[Applied]:
        yield self.planned(list(self._plan_lines()))

    def _plan_lines(self) -> Iterator[str]:
        if self.job is None:
            instances = counted(self._spec.instances, "instance", "instances")
            if self._spec.every_host:
                instances = "an instance on every host"
            yield f"{self.name}: would be created, with {instances}"
            return

        plan = self._plan or {"version": self._before["version"], "changes": [], "replaces": [], "stops": []}
        yield f"{self.name}: would run version {plan['version']}{'' if plan['changes'] else '; the file is unchanged'}"
        yield from difference_lines(plan["changes"])
        for verb, tasks in (("replace", plan["replaces"]), ("stop", plan["stops"])):
            if tasks:
                yield f"  would {verb} {counted(len(tasks), 'instance', 'instances')}: {named(tasks)}"
        if restarted := self._restarted_tasks():
            yield f"  would replace {self._stale_text(restarted)}: {named(restarted)}"
        if plan.get("starts"):
            yield f"  would start {counted(plan['starts'], 'instance', 'instances')}"
        if not (plan["replaces"] or restarted):
            yield "  no instance would restart"

    def change(self) -> Iterator[Applied]:
        if self.needs_new_admission and (self._plan or self.job is None):
            self._admit(dry_run=False)
        applied = self.job and self._update(self.job)
        if applied is None:
            framework_id = self.create(self._data)
            self._wanted = WantedVersion(framework_id, 0)
            applied = jobs.created("service", self.name, framework_id)

        # Batches get more by default, so a user may expect that of a service too.
        if applied["change"] != "unchanged" and "mem" not in self._data:
            hint = f"each instance gets {self._spec.mem} MiB of memory, the default of services"
            applied["lines"].append(f"{hint}; to change that, set mem")
        yield applied

    def _update(self, job: JobRow) -> Applied | None:
        """Return None if the service was being removed, and has ended."""
        assert self.claim is not None
        before = self._before
        shown = before
        if self._plan:
            state = self.claim.apply(self.cluster, self._data)
            if state is None:
                return None
            shown = state
            jobs.take_over(self.cluster, job)
            self._wanted = WantedVersion(job["framework_id"], int(shown["version"]))
        self.claim.adopt(self.cluster)
        tell_if_scaled_to_zero(self.name, shown)

        applied = jobs.changed("service", job, before["spec"], shown["spec"])
        applied["lines"][0] += _describe_effect(before, shown)
        if restarted := self._restarted_tasks():
            instruct_service(self.cluster, job, instructions.Restart(tuple(restarted)))
            applied["change"] = "changed"
            applied["lines"][0] += f"; replacing {self._stale_text(restarted)}"
        return applied

    def wait(self) -> bool:
        return self._wanted is None or wait_until_updated(self.cluster, self.name, self._wanted)


def _describe_effect(before: dict[str, Any], after: dict[str, Any]) -> str:
    """Return what to add to the sentence about an applied file. Even an unchanged file retries what has failed."""
    if after["version"] != before["version"]:
        return f"; its instances move to version {after['version']}"
    if before["removing"]:
        return "; it is no longer being removed"

    has_failed_instances = any(
        not instance["task_id"] and (instance["failures"] or instance["given_up"]) for instance in before["copies"]
    )
    if has_failed_instances or before["update"]["stopped"]:
        return "; its failed instances are tried again now"
    return ""
