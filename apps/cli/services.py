"""Commands for services: everything under `service`."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

from typer import Argument, Option

from ...actors.problems.problem import counted, named
from ...features.jobs.shell.lookup import label
from ...features.jobs.shell.names import find_live_job, job_id, the_only
from ...features.jobs.summary import instance_of, state_of
from ...protocol.durations import duration_ms
from ...protocol.errors import InvalidInput, Unavailable
from ...protocol.ids import id_number
from ...runtime.connection import Connection
from ...runtime.progress import activity
from ..terminal.cells import Quantity
from ..terminal.listing import listing
from .options import CLUSTER, SLOWEST_CLUSTER, AsJson, FileRole, Group, OfJob, whole
from .output import Column, Row, fail, note, print_rows, print_submitted, printable
from .submission import jobs

if TYPE_CHECKING:
    from ...features.jobs.specs.services import ServiceSpec
    from ...protocol.rows.jobs import JobRow
    from .submission.job_file import JobFile
    from .submission.service_file import Definition

SERVICES = (
    Column("SERVICE", "name"),
    Column("JOB", lambda row: id_number(row["framework_id"]), right=True, optional=3),
    Column("STATE", "state"),
    Column("RUNNING", lambda row: f"{row.get('running', '?')}/{row.get('instances', '?')}", right=True),
    Column("READY", lambda row: _ready(row), right=True),
    Column("FAILURES", lambda row: sum(copy["failures"] for copy in row["copies"]), right=True),
    Column("VERSION", "version", right=True),
    Column("UPDATE", lambda row: _update(row), optional=1),
    Column("COPIES", lambda row: [c["task_id"] for c in row.get("copies", []) if c["task_id"]], optional=2),
)
VERSIONS = (
    Column("VERSION", lambda row: f"{'* ' if row['current'] else ''}{row['version']}", right=True),
    Column("OUTCOME", "outcome"),
    Column("CHANGED", "changed"),
    Column("WHY", "why", optional=1),
)

LOOK_AGAIN_S = 0.5
"""Polling interval while waiting for an update."""
PATIENCE_S = 3.0
"""Shorter delays of an update are not reported, because every copy has to wait for an offer."""
Name = Annotated[str, Argument(help="The service's name or number.")]
Wait = Annotated[
    bool,
    Option("--wait", help="Wait until every copy runs the new version; exit with 1 if that version does not come up."),
]


class _Wanted(NamedTuple):
    """A service, and the version that it is to run."""

    framework_id: str
    version: int


def apply(
    file: Annotated[Path, Argument(help="The service, as TOML or JSON; - reads standard input.")],
    wait: Wait = False,
    dry_run: Annotated[
        bool, Option("--dry-run", help="Only show what would change, and which copies would be replaced.")
    ] = False,
    role: FileRole = "*",
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Start a service, or update the service of this name copy by copy.

    No copy is ended before its replacement is healthy, and a failed update returns to the last good version. Changing a
    key that does not affect tasks (instances, update, labels, …) replaces no copy. Without `instances`, the number of
    copies stays. A file can have several [[service]] tables, which `after` puts in order. `mesos-actor apply` does the
    same, and also takes the other kinds of file.

    \b
    Example: mesos-actor service apply web.toml        with web.toml:
      name = "web"
      instances = 3
      command = ["python3", "/srv/web.py"]
      cpus = 0.5
      ports = 1
    """
    from .submission.job_file import JobFile

    apply_services(cluster, JobFile(file), role, wait=wait, dry_run=dry_run)


def apply_services(cluster: Connection, source: JobFile, role: str, *, wait: bool, dry_run: bool) -> None:
    """Create or change each service of a file, and say which."""
    from .submission import advice
    from .submission.service_file import located, read_services
    from .submission.workdirs import with_sent_workdirs

    if wait and dry_run:
        raise InvalidInput("--wait: a dry run starts nothing to wait for; leave out one of them")
    services = [_with_role(cluster, _with_parent_id(cluster, service), role) for service in read_services(source)]
    for service in services:
        if not _running(cluster, service.spec):
            with located(source, service.number):
                service.spec.check_names()
        advice.check_can_notify(cluster, service.spec.notify)

    # All folders are read now, so that one that is too large stops the file before any service has changed.
    services = [
        service._replace(data=with_sent_workdirs(cluster, service.spec.role, service.data, dry_run=dry_run))
        for service in services
    ]
    # The same holds for a tag that its registry denies.
    services = [service._replace(data=_with_pinned_images(cluster, service.spec, service.data)) for service in services]

    awaited: dict[str, _Wanted] = {}
    for data, spec, _ in services:
        advice.warn(cluster, spec.name, spec.role, [spec] if spec.instances or spec.scale else [])
        if dry_run:
            _print_plan(cluster, spec, data, _running(cluster, spec))
            continue
        for name in filter(awaited.__contains__, spec.after):
            note(f"{spec.name} is applied once {name} is ready")
            _wait_until_updated(cluster, name, awaited.pop(name))
        awaited[spec.name] = _apply(cluster, spec, data)
    for name, wanted in awaited.items() if wait else ():
        _wait_until_updated(cluster, name, wanted)


def _with_pinned_images(cluster: Connection, spec: ServiceSpec, data: dict[str, Any]) -> dict[str, Any]:
    from .submission.image_pins import ImagePins

    def read_current() -> object:
        return [shown.get("spec") for shown in jobs.describe(cluster, _running(cluster, spec))]

    pins = ImagePins(cluster, spec.role, read_current)
    pinned = pins.pin(data, spec)
    pins.warn_of_missing_volumes(spec)
    return pinned


def _with_role(cluster: Connection, service: Definition, role: str) -> Definition:
    from ...features.jobs.specs.services import service_spec

    volume_owner = service.spec.name if service.spec.volume else ""
    data = jobs.with_role(cluster, service.data, role, volume_owner)
    is_role_chosen = "role" in service.data or role != "*" or data["role"] != service.spec.role
    jobs.check_namesakes(cluster, "service", service.spec.name, data["role"], is_role_chosen=is_role_chosen)
    return service._replace(data=data, spec=service_spec(data))


def _with_parent_id(cluster: Connection, service: Definition) -> Definition:
    if not service.spec.parent.isdecimal():
        return service
    return service._replace(data=service.data | {"parent": job_id(cluster, service.spec.parent)})


def _running(cluster: Connection, spec: ServiceSpec) -> list[JobRow]:
    """Any framework can take a service's name and labels. One of another role must not be sent the spec."""
    found = [row for row in _services(cluster, spec.name) if jobs.is_in_team(row, spec.role)]
    return [row for row in found if (row["job"]["complete"] if "job" in row else spec.role in row["roles"])]


def _apply(cluster: Connection, spec: ServiceSpec, data: Any) -> _Wanted:
    """Create or change a service, and say which."""
    from ...features.jobs.hosting.submission import Submission

    if running := _running(cluster, spec):
        try:
            job = the_only(spec.name, running)
            before = _instruct(cluster, job, {"do": "show", "brief": True})
            shown = _instruct(cluster, job, {"do": "apply", "spec": data})
            jobs.take_over(cluster, job)
            _note_if_scaled_to_zero(spec.name, shown)
            print_submitted(job["framework_id"], _describe_change(job, before, shown))
            return _Wanted(job["framework_id"], int(shown["version"]))
        except Unavailable:
            if _running(cluster, spec):
                raise
            # It was being removed, and has ended just now.
    framework_id = jobs.submit(cluster, Submission("service", data))
    print_submitted(framework_id, f"created the service {spec.name} ({id_number(framework_id)})")
    return _Wanted(framework_id, 0)


def _describe_change(job: JobRow, before: Row, after: Row) -> str:
    """Say what `apply` has done, given the service's states. Even an unchanged file retries what has failed."""
    text = jobs.describe_change(f"the service {label(job)}", before["spec"], after["spec"])
    if after["version"] != before["version"]:
        return f"{text}; its copies move to version {after['version']}"
    if before["removing"]:
        return f"{text}; it is no longer being removed"

    has_failed_copies = any(not copy["task_id"] and (copy["failures"] or copy["given_up"]) for copy in before["copies"])
    if has_failed_copies or before["update"]["stopped"]:
        return f"{text}; its failed copies are tried again now"
    return text


def _print_plan(cluster: Connection, spec: ServiceSpec, data: Any, running: list[JobRow]) -> None:
    if not running:
        copies = "a copy on every host" if spec.every_host else counted(spec.instances, "copy", "copies")
        print(f"{spec.name}: would be created, with {copies}")
        return
    plan = _instruct(cluster, the_only(spec.name, running), {"do": "plan", "spec": data})
    print(f"{spec.name}: would run version {plan['version']}" + ("" if plan["changes"] else "; the file is unchanged"))
    for key, *values in plan["changes"]:
        print(
            printable(
                f"  {key}: " + " -> ".join("(not set)" if value is None else json.dumps(value) for value in values)
            )
        )
    for verb, tasks in (("replace", plan["replaces"]), ("stop", plan["stops"])):
        if tasks:
            print(printable(f"would {verb} {counted(len(tasks), 'copy', 'copies')}: {named(tasks)}"))
    if plan["starts"]:
        print(f"would start {counted(plan['starts'], 'copy', 'copies')}")
    if not plan["replaces"]:
        print("no copy would restart")


@listing
def list_services(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the services and their copies. FAILURES counts how often in a row copies have ended by their own fault: look
    at mesos-actor tasks, and at their logs."""
    rows: list[Row] = []
    found = _services(cluster, "")
    for framework, shown in zip(found, jobs.describe(cluster, found), strict=True):
        state = "removing" if shown.get("removing") else state_of(framework)
        row: Row = {**shown, "copies": []} if "away" in shown else {**shown, "state": state}
        if not _is_readable(row):
            known = {field: framework[field] for field in ("name", "framework_id", "state")}
            row = known | {"copies": [], "away": f"{framework['name']}: its scheduler does not describe a service"}
        rows.append(row)
    print_rows(rows, SERVICES, as_json, "no services; start one with: mesos-actor apply FILE")
    for row in rows:
        for text in _notes(row):
            note(text)


def _notes(row: Row) -> list[str]:
    reasons = filter(None, (copy.get("given_up") for copy in row["copies"]))
    stranded = row.get("stranded", ())
    return [
        *(
            f"{row['name']}: {copy} has nowhere to go, and runs until the drain's deadline at least"
            for copy in stranded
        ),
        *filter(None, [_rolled_back(row)]),
        *(f"{row['name']}: {text}" for text in row.get("oversized", ())),
        *(f"{row['name']}: {reason}, and apply the service anew" for reason in reasons),
        *filter(None, [why_blocked(row)]),
    ]


def _is_readable(row: Row) -> bool:
    """Any framework can call itself a service, and its answer must not keep the others from being listed."""
    try:
        _notes(row)
        for column in SERVICES:
            column.cell(row)
    except (ArithmeticError, AttributeError, LookupError, TypeError):
        return False
    return "name" in row


def _ready(row: Row) -> str:
    if "ready" not in row:
        return "?"
    return Quantity(str(row["ready"]), row["ready"], row["ready"] / max(1, row["instances"]))


def _update(row: Row) -> str:
    """How many copies run the wanted version, while not all do."""
    update = row.get("update")
    if not update or not update["behind"]:
        return ""
    states = {"stopped": "stopped ", "paused": "paused ", "canaries": "canary ", "failure": "rollback "}
    state = next((word for field, word in states.items() if update.get(field)), "")
    return f"{state}{row['instances'] - update['behind']}/{row['instances']}"


def _rolled_back(row: Row) -> str:
    update = row.get("update") or {}
    if not update.get("failure"):
        return ""
    return (
        f"{row['name']}: version {update['failed_version']} failed: {update['failure']}. The service "
        f"{'is rolling' if update['behind'] else 'has rolled'} back to version {row['version']}; correct its file and "
        "apply it"
    )


def _awaited_order(row: Row) -> str:
    """What an operator must do for the update to go on; empty if nothing."""
    update = row.get("update") or {}
    name = row["name"]
    if 0 < update.get("canaries", 0) <= update.get("healthy_updated", 0):
        return f"{name}: its canaries are healthy; go on with: mesos-actor service promote {name}"
    return (
        f"{name}: the update is paused; go on with: mesos-actor service resume {name}" if update.get("paused") else ""
    )


def why_blocked(row: Row) -> str:
    """Explain why a service has not reached its desired state and what to do, or return an empty string."""
    if away := row.get("away"):
        return str(away)
    update = row.get("update") or {}
    version = f"{row['name']}: version {row.get('version')}"
    if update.get("stopped"):
        back = f", or go back with: mesos-actor service rollback {row['name']}" if update["can_go_back"] else ""
        return (
            f"{version} did not come up, and the update has stopped: {update['stopped']}. {row['running']} copies run; "
            f"correct the service's file and apply it{back}"
        )
    if order := _awaited_order(row):
        return order
    if row.get("volume_problem"):
        return f"{row['name']}: {row['volume_problem']}"
    if update.get("held_back"):
        return f"{version} stops no copy yet: {update['held_back']}"
    if update.get("waiting"):
        return (
            f"{version} waits for a host that can take one more copy; "
            f"see: mesos-actor why {id_number(row['framework_id'])}. "
            "Where there is no room beside the running copies, set update.order to 'stop-first'"
        )
    if bound := next((copy for copy in row["copies"] if copy.get("waits_for")), None):
        return f"{row['name']}: copy {bound['index']} waits: {bound['waits_for']}; see: mesos-actor volume list"
    if missing := update.get("missing"):
        why = f"mesos-actor why {id_number(row['framework_id'])}"
        return f"{row['name']}: {missing} of {row['instances']} copies wait for a host that can take them; see: {why}"
    if unready := next((copy for copy in row["copies"] if copy.get("unready")), None):
        return f"{row['name']}: {unready['task_id']} is not ready: {unready['unready']}"
    waiting = [copy for copy in row["copies"] if copy["failures"] and not copy["task_id"]]
    return _failing(row, max(waiting, key=lambda copy: copy["failures"])) if waiting else ""


def _failing(row: Row, copy: Row) -> str:
    name = row["name"]
    if refusal := row.get("refusal"):
        return f"{name}: copy {copy['index']} cannot start: {refusal}. Then: mesos-actor service retry {name}"
    see = f"mesos-actor logs {copy['last_task_id']}" if copy.get("last_task_id") else "mesos-actor tasks"
    return (
        f"{name}: copy {copy['index']} has ended {copy['failures']} times in a row; see: {see}. The next attempt comes "
        f"after a while, or at once with: mesos-actor service retry {name}"
    )


def scale(
    name: Name,
    instances: Annotated[int, Argument(help="How many copies.", parser=whole(0))],
    cluster: Connection = CLUSTER,
) -> None:
    """Change the number of a service's copies. Running copies are not replaced."""
    job = _the_service(cluster, name)
    _instruct(cluster, job, {"do": "scale", "instances": instances})
    print(printable(f"{job['name']}: {instances} wanted"))


def retire(
    task: Annotated[str, Argument(metavar="COPY", help="A copy, such as web.2, or its task's id.")],
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Stop one chosen copy gracefully, and lower the service's number of copies by one."""
    service_name = instance_of(task).rpartition(".")[0]
    if not service_name:
        raise InvalidInput(f"{task!r} is not a copy; give one like {task}.0, from: mesos-actor show {task}")

    found = _the_service(cluster, job or service_name)
    if service_name == str(found["number"]):
        task = found["name"] + task.removeprefix(service_name)
    shown = _instruct(cluster, found, {"do": "retire", "copy": task})
    print(printable(f"{shown['name']}: {task} retires; {shown['instances']} wanted"))


def restart(name: Name, wait: Wait = False, cluster: Connection = CLUSTER) -> None:
    """Replace every copy by a new copy of the same version, as an update does."""
    _change(cluster, name, "restart", wait)


def retry(
    name: Name,
    wait: Wait = False,
    empty: Annotated[bool, Option("--empty", help="Start with an empty volume in place of a lost volume.")] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Retry now: start the copies that wait after failures or were given up, and resume a stopped update.

    A service whose only volume was lost waits for this command too. Restore the volume first, or give --empty.
    """
    _change(cluster, name, "retry", wait, empty=empty)


def promote(name: Name, wait: Wait = False, cluster: Connection = CLUSTER) -> None:
    """Let an update go on past its canaries, which must be healthy."""
    _change(cluster, name, "promote", wait)


def pause(name: Name, cluster: Connection = CLUSTER) -> None:
    """Hold an update until `resume`. If the new copies fail meanwhile, the update still rolls back."""
    _instruct(cluster, _the_service(cluster, name), {"do": "pause"})
    print(f"{name}: the update is paused")


def resume(name: Name, wait: Wait = False, cluster: Connection = CLUSTER) -> None:
    """Let a paused update go on."""
    _change(cluster, name, "resume", wait)


@listing
def history(name: Name, cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List a service's last ten versions, with the outcome and the changed keys of each version."""
    versions = _instruct(cluster, _the_service(cluster, name), {"do": "history"})["versions"]
    print_rows(versions, VERSIONS, as_json, "no versions")


def rollback(
    name: Name,
    to: Annotated[
        int | None, Option(metavar="VERSION", help="A version from `service history`.", parser=whole(0))
    ] = None,
    wait: Wait = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Go back to the last good version, copy by copy and without canaries. The number of copies stays as it is."""
    _change(cluster, name, "rollback", wait, to=to)


def _change(cluster: Connection, name: str, what: str, wait: bool, **more: object) -> None:
    shown = _instruct(cluster, _the_service(cluster, name), {"do": what, **more})
    print(f"{name}: {what}, to run version {shown['version']}", flush=True)
    _note_if_scaled_to_zero(name, shown)
    if wait:
        _wait_until_updated(cluster, name, _Wanted(shown["framework_id"], shown["version"]))


def _note_if_scaled_to_zero(name: str, shown: Row) -> None:
    spec = shown.get("spec", {})
    if shown.get("instances") == 0 and not spec.get("every_host") and "scale" not in spec:
        note(f"mesos-actor: {name} is scaled to 0, so no copy starts; use: mesos-actor service scale {name} N")


def _fail_if_given_up(name: str, row: Row, problem: str) -> None:
    update = row["update"]
    if update["stopped"] or row.get("lost_volumes"):
        fail(problem)
    if update["overdue"]:
        fail(f"{problem or name}; gave up: {update['overdue']}")
    most = row["spec"]["update"]["max_failures"]
    for copy in row["copies"]:
        if copy["failures"] >= most and not update["behind"]:
            fail(_failing(row, copy))


def _is_up_to_date(row: Row) -> bool:
    """A service that scales by itself may always want more copies than find room."""
    update = row["update"]
    healthy = update["healthy"]
    table = row["spec"].get("scale")
    if table and update["missing"] and not update["behind"] and healthy >= max(1, table["min"]):
        return bool(healthy + update["missing"] == row["instances"])
    return bool(healthy == row["instances"] and update["done"])


def _wait_until_updated(cluster: Connection, name: str, wanted: _Wanted) -> None:
    """Return when every copy runs the version and is healthy, or its canaries wait for promotion. Ends with status 1
    when the update has failed, or a new service does not come up."""
    framework_id, version = wanted
    told = ""
    last = ""
    since_s = time.monotonic()
    with activity(f"waiting for {name}") as shown:
        while True:
            row = _instruct(cluster, _the_service(cluster, framework_id), {"do": "show", "brief": True})
            update = row["update"]
            if row["version"] != version:
                other = f"{name}: version {row['version']} was asked for meanwhile, in place of {version}"
                fail(_rolled_back(row) if update["failed_version"] == version else other)
            if _is_up_to_date(row):
                return
            if update["canaries"] and not update["paused"] and (order := _awaited_order(row)):
                note(order)
                return
            current = max(0, min(update["healthy"], row["instances"] - update["behind"]))
            shown.text = f"{name}: {current} of {row['instances']} copies are healthy on version {row['version']}"
            shown.fraction = current / max(1, row["instances"])
            problem = why_blocked(row)
            _fail_if_given_up(name, row, problem)

            if problem != last:
                last = problem
                since_s = time.monotonic()
            limit = row["spec"]["update"]["start_within"]
            is_unready = not update["behind"] and any(copy.get("unready") for copy in row["copies"])
            if is_unready and time.monotonic() - since_s > duration_ms(limit, "start_within") / 1_000:
                fail(f"{problem}; gave up after {limit} (update.start_within)")
            if problem and problem != told and time.monotonic() - since_s > PATIENCE_S:
                note(problem)
                told = problem
            time.sleep(LOOK_AGAIN_S)


def remove(
    names: Annotated[list[str], Argument(metavar="NAME...", help="The services' names.")],
    cluster: Connection = CLUSTER,
) -> None:
    """End services and all their copies. Their volumes stay until `volume destroy`."""
    for name, found in {name: _the_service(cluster, name) for name in names}.items():
        _instruct(cluster, found, {"do": "remove"})
        print(f"{name}: being removed")


def _services(cluster: Connection, name: str) -> list[JobRow]:
    """Return the services that have not ended, optionally filtered by name."""
    rows = jobs.named(cluster, name)
    return [row for row in rows if row["labels"].get("mesos-actor/kind") == "service"]


def _the_service(cluster: Connection, name: str) -> JobRow:
    return cluster.ask(lambda client: find_live_job(client, name, "service"))


def _instruct(cluster: Connection, framework: JobRow, wanted: dict[str, Any]) -> dict[str, Any]:
    """Send an instruction to a service and return its resulting state."""
    if framework["state"] != "active" and "job" not in framework:
        fail(
            f"the scheduler of service {framework['name']} is {framework['state']}, and the cluster has no definition "
            f"of it. If the service is newer than a restored backup, run `mesos-actor cancel {framework['number']}` "
            "and apply it again; its volumes stay. If a program of yours runs the service, start that program"
        )
    return jobs.instruct(cluster, framework["framework_id"], wanted)


def import_file(
    file: Annotated[Path, Argument(help="A Marathon app, pod or group, as JSON; - reads standard input.")],
) -> None:
    """Print the service file for a definition of Marathon. Standard error lists what could not be carried over.

    \b
    Example: mesos-actor service import app.json > app.toml
    """
    import tomli_w

    from ...features.jobs.marathon import import_marathon
    from .submission.local_files import read_file

    try:
        content, notes = import_marathon(json.loads(read_file(file)))
    except (ValueError, RecursionError, OverflowError, InvalidInput) as error:
        raise InvalidInput(f"{file}: {error}") from None
    print(tomli_w.dumps(content), end="", flush=True)
    for line in notes:
        note(f"{file}: {line}")


service = Group(
    "Keep N copies of a task running: apply, list, scale, rollback.",
    apply,
    list_services,
    scale,
    retire,
    restart,
    retry,
    promote,
    pause,
    resume,
    history,
    rollback,
    remove,
    import_file,
)
