"""Creates or changes the services that a job file describes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from mesos_actor.actors.master_parts.problems.problem import counted, named
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.admitting.admission import admit
from mesos_actor.features.job_client.shell.admitting.image_pins import ImagePins
from mesos_actor.features.job_client.shell.finding.names import the_only
from mesos_actor.features.job_client.shell.submitting.rollouts import (
    WantedVersion,
    instruct_service,
    live_services,
    tell_if_scaled_to_zero,
    wait_until_updated,
)
from mesos_actor.features.job_client.shell.submitting.service_file import Definition, located, read_services
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.specs.front_ends import SERVICE
from mesos_actor.features.jobs.specs.services import ServiceSpec, service_spec
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.validation.mounts import missing_volume_error
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell

if TYPE_CHECKING:
    from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
    from mesos_actor.protocol.rows import JsonObject
    from mesos_actor.protocol.rows.jobs import Applied, JobRow


def apply_services(cluster: Connection, source: JobFile, role: str, *, wait: bool, dry_run: bool) -> Iterator[Applied]:
    """Create or change each service of a file, and yield what was done before any wait for that service."""
    if wait and dry_run:
        raise InvalidInput("--wait: a dry run starts nothing to wait for; leave out one of them")
    services = [_with_role(cluster, service, role) for service in read_services(source)]
    for service in services:
        if not _running(cluster, service.spec):
            with located(source, service.number):
                service.spec.check_names()

    # All are admitted first, so that a folder that is too large or a denied tag stops the file before any change.
    services = [_admit(cluster, service, dry_run) for service in services]

    awaited: dict[str, WantedVersion] = {}
    for data, spec, _ in services:
        advice.warn(cluster, spec.name, spec.role, [spec] if spec.instances or spec.scale else [])
        if dry_run:
            lines = list(_plan_lines(cluster, spec, data))
            yield {"kind": "service", "name": spec.name, "change": "planned", "lines": lines}
            continue
        for name in filter(awaited.__contains__, spec.after):
            tell(f"{spec.name} is applied once {name} is ready")
            wait_until_updated(cluster, name, awaited.pop(name))
        applied, awaited[spec.name] = _apply(cluster, spec, data)
        # Batches get more by default, so a user may expect that of a service too.
        if applied["change"] != "unchanged" and "mem" not in data:
            hint = f"each instance gets {spec.mem} MiB of memory, the default of services; to change that, set mem"
            applied["lines"].append(hint)
        yield applied
    for name, wanted in awaited.items() if wait else ():
        wait_until_updated(cluster, name, wanted)


def _admit(cluster: Connection, service: Definition, dry_run: bool) -> Definition:
    spec = service.spec

    def read_current() -> list[object]:
        return [shown.get("spec") for shown in jobs.describe(cluster, _running(cluster, spec))]

    pins = ImagePins(cluster, spec.role, read_current)
    admitted = admit(
        cluster,
        SERVICE,
        service.data,
        spec,
        pins=pins,
        find_owners_job=lambda: jobs.owners_job(_running(cluster, spec)),
        find_stored=read_current,
        dry_run=dry_run,
    )
    if spec.has_image() and (missing := pins.find_missing_volumes(spec)):
        # The hosts would refuse such a version too, but only after a pull.
        if not _keeps_unchecked_version(cluster, spec, admitted.data):
            raise InvalidInput(f"{spec.name}: {missing_volume_error(missing)}")
        tell(f"{spec.name} loses data at each restart: {missing_volume_error(missing)}")
    return service._replace(data=admitted.data)


def _keeps_unchecked_version(cluster: Connection, spec: ServiceSpec, data: dict[str, Any]) -> bool:
    running = _running(cluster, spec)
    if not running:
        return False

    job = the_only(spec.name, running)
    current = instruct_service(cluster, job, instructions.Show(brief=True))
    if current["spec"].get("requires_volumes"):
        return False
    return bool(instruct_service(cluster, job, instructions.Plan(data))["version"] == current["version"])


def _with_role(cluster: Connection, service: Definition, role: str) -> Definition:
    volume_owner = service.spec.name if service.spec.volume else ""
    data = jobs.with_role(cluster, service.data, role, volume_owner)
    is_role_chosen = "role" in service.data or role != "*" or data["role"] != service.spec.role
    jobs.check_name_in_other_roles(cluster, "service", service.spec.name, data["role"], is_role_chosen=is_role_chosen)
    return service._replace(data=data, spec=service_spec(data))


def _running(cluster: Connection, spec: ServiceSpec) -> list[JobRow]:
    """Return the live services that applying the spec would change. Any framework can take a service's name and labels.
    One of another role must not be sent the spec.
    """
    found = [row for row in live_services(cluster, spec.name) if jobs.is_in_team(row, spec.role)]
    return [row for row in found if (row["job"]["complete"] if "job" in row else spec.role in row["roles"])]


def _apply(cluster: Connection, spec: ServiceSpec, data: Any) -> tuple[Applied, WantedVersion]:
    """Create or change a service."""
    if running := _running(cluster, spec):
        try:
            job = the_only(spec.name, running)
            before = instruct_service(cluster, job, instructions.Show(brief=True))
            shown = instruct_service(cluster, job, instructions.Apply(data))
            jobs.take_over(cluster, job)
            tell_if_scaled_to_zero(spec.name, shown)
            applied = jobs.changed("service", job, before["spec"], shown["spec"])
            applied["lines"][0] += _describe_effect(before, shown)
            return applied, WantedVersion(job["framework_id"], int(shown["version"]))
        except Unavailable:
            if _running(cluster, spec):
                raise
            # It was being removed, and has ended just now.
    framework_id = jobs.submit(cluster, Submission("service", data))
    return jobs.created("service", spec.name, framework_id), WantedVersion(framework_id, 0)


def _describe_effect(before: JsonObject, after: JsonObject) -> str:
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


def _plan_lines(cluster: Connection, spec: ServiceSpec, data: Any) -> Iterator[str]:
    running = _running(cluster, spec)
    if not running:
        instances = "an instance on every host" if spec.every_host else counted(spec.instances, "instance", "instances")
        yield f"{spec.name}: would be created, with {instances}"
        return

    plan = instruct_service(cluster, the_only(spec.name, running), instructions.Plan(data))
    yield f"{spec.name}: would run version {plan['version']}" + ("" if plan["changes"] else "; the file is unchanged")
    for key, *values in plan["changes"]:
        yield f"  {key}: " + " -> ".join("(not set)" if value is None else json.dumps(value) for value in values)
    for verb, tasks in (("replace", plan["replaces"]), ("stop", plan["stops"])):
        if tasks:
            yield f"would {verb} {counted(len(tasks), 'instance', 'instances')}: {named(tasks)}"
    if plan["starts"]:
        yield f"would start {counted(plan['starts'], 'instance', 'instances')}"
    if not plan["replaces"]:
        yield "no instance would restart"
