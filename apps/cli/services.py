"""Commands for services: everything under `service`."""

import json
import sys
from pathlib import Path
from typing import Annotated

from typer import Argument, Option
lazy import tomli_w

from mesos_actor.apps.cli.options import CLUSTER, SLOWEST_CLUSTER, AsJson, FileRole, FileVars, OfJob, Subcommands, whole
from mesos_actor.apps.cli.output import Column, Row, note, print_rows, printable
from mesos_actor.apps.terminal.cells import Quantity
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.job_client.answers import service_answer
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.submitting.rollouts import (
    WantedVersion,
    instruct_service,
    live_services,
    rollback_text,
    tell_if_scaled_to_zero,
    the_service,
    wait_until_removed,
    wait_until_updated,
    why_blocked,
)
from mesos_actor.features.jobs.summary import instance_of, state_of
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.apps.cli.submission.apply import apply_as
lazy from mesos_actor.features.job_client.file_kinds import FileKind
lazy from mesos_actor.features.job_client.shell.submitting.applying import Options
lazy from mesos_actor.features.jobs.marathon import import_marathon
lazy from mesos_actor.runtime.user_text import read_argument

SERVICES = (
    Column("SERVICE", "name"),
    Column("JOB", lambda row: id_number(row["framework_id"]), right=True, optional=3),
    Column("STATE", "state"),
    Column("RUNNING", lambda row: f"{row.get('running', '?')}/{row.get('instances', '?')}", right=True),
    Column("READY", lambda row: _ready(row), right=True),
    Column("FAILURES", lambda row: sum(instance["failures"] for instance in row["copies"]), right=True),
    Column("VERSION", "version", right=True),
    Column("ROLE", lambda row: row.get("spec", {}).get("role", ""), optional=3),
    Column("UPDATE", lambda row: _update(row), optional=1),
    Column("INSTANCES", lambda row: [c["task_id"] for c in row.get("copies", []) if c["task_id"]], optional=2),
)
"""The columns of `service list`."""
VERSIONS = (
    Column("VERSION", lambda row: f"{'* ' if row['current'] else ''}{row['version']}", right=True),
    Column("OUTCOME", "outcome"),
    Column("CHANGED", "changed"),
    Column("WHY", "why", optional=1),
)
"""The columns of `service history`."""

Name = Annotated[str, Argument(help="The service's name or number.")]
Wait = Annotated[
    bool,
    Option(
        "--wait", help="Wait until every instance is healthy and the old ones have ended; exit with 1 if that fails."
    ),
]


def apply(
    file: Annotated[Path, Argument(help="The service, as TOML or JSON; - reads standard input.")],
    wait: Wait = False,
    dry_run: Annotated[
        bool, Option("--dry-run", help="Only show what would change, and which instances would be replaced.")
    ] = False,
    role: FileRole = "*",
    var: FileVars = None,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Start a service, or update the service of this name instance by instance.

    No instance is ended before its replacement is healthy, and a failed update returns to the last good version.
    Changing a key that does not affect tasks (instances, update, labels, …) replaces no instance. Without `instances`,
    the number of instances stays. A file can have several [[service]] tables, which `after` puts in order. `mesos-actor
    apply` does the same, and also takes the other kinds of file.

    \b
    Example: mesos-actor service apply web.toml        with web.toml:
      name = "web"
      instances = 3
      command = ["python3", "/srv/web.py"]
      cpus = 0.5
      ports = 1
    """
    apply_as(FileKind.SERVICE, cluster, file, var, Options(role, wait, dry_run))


@listing
def list_services(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the services and their instances. FAILURES counts how often in a row instances have ended by their own
    fault: look at mesos-actor tasks, and at their logs."""
    rows: list[Row] = []
    found = live_services(cluster, "")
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
    name = row["name"]
    stranded = row.get("stranded", ())
    notes = [
        f"{name}: {instance} has nowhere to go, and runs until the drain's deadline at least" for instance in stranded
    ]
    notes.append(rollback_text(row))
    notes += [f"{name}: {text}" for text in row.get("oversized", ())]
    reasons = filter(None, (instance.get("given_up") for instance in row["copies"]))
    notes += [f"{name}: {reason}, and apply the service anew" for reason in reasons]
    notes.append(why_blocked(row))
    return list(filter(None, notes))


def _is_readable(row: Row) -> bool:
    """Whether a service's row has the expected form. Any framework can call itself a service, and its answer must not
    keep the others from being listed.
    """
    try:
        _notes(row)
        for column in SERVICES:
            column.cell(row)
    except ArithmeticError, AttributeError, LookupError, TypeError:
        return False
    return True


def _ready(row: Row) -> str:
    if "ready" not in row:
        return "?"
    return Quantity(str(row["ready"]), row["ready"], row["ready"] / max(1, row["instances"]))


def _update(row: Row) -> str:
    """How many instances run the wanted version, while not all do."""
    update = row.get("update")
    if not update or not update["behind"]:
        return ""
    states = {"stopped": "stopped ", "paused": "paused ", "canaries": "canary ", "failure": "rollback "}
    state = next((word for field, word in states.items() if update.get(field)), "")
    return f"{state}{row['instances'] - update['behind']}/{row['instances']}"


def scale(
    name: Name,
    instances: Annotated[int, Argument(help="How many instances.", parser=whole(0))],
    wait: Wait = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Change the number of a service's instances. Running instances are not replaced."""
    job = the_service(cluster, name)
    instruction = instructions.Scale(instances)
    shown = instruct_service(cluster, job, instruction)
    print(printable(service_answer(job["name"], instruction, shown)), flush=True)
    if wait:
        _await_change(cluster, shown)


def retire(
    task: Annotated[str, Argument(metavar="INSTANCE", help="An instance, such as web.2, or its task's id.")],
    job: OfJob = "",
    wait: Wait = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Stop one chosen instance gracefully, and lower the service's number of instances by one."""
    service_name = instance_of(task).rpartition(".")[0]
    if not service_name:
        raise InvalidInput(f"{task!r} is not an instance; give one like {task}.0, from: {command('show', task)}")

    found = the_service(cluster, job or service_name)
    if service_name == str(found["number"]):
        task = found["name"] + task.removeprefix(service_name)
    shown = instruct_service(cluster, found, instructions.Retire(task))
    print(printable(f"{shown['name']}: {task} retires; {shown['instances']} wanted"), flush=True)
    if wait:
        _await_change(cluster, shown)


def restart(name: Name, wait: Wait = False, cluster: Connection = CLUSTER) -> None:
    """Replace every instance by a new instance of the same version, as an update does."""
    _change(cluster, name, instructions.Restart(), wait)


def retry(
    name: Name,
    wait: Wait = False,
    empty: Annotated[bool, Option("--empty", help="Start with an empty volume in place of a lost volume.")] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Retry now: start the instances that wait after failures or were given up, and resume a stopped update.

    An instance whose volume was lost waits for this command too. Restore the volume first, or give --empty.
    """
    _change(cluster, name, instructions.Retry(empty), wait)


def promote(name: Name, wait: Wait = False, cluster: Connection = CLUSTER) -> None:
    """Let an update go on past its canaries, which must be healthy."""
    _change(cluster, name, instructions.Promote(), wait)


def pause(name: Name, cluster: Connection = CLUSTER) -> None:
    """Hold an update until `resume`. If the new instances fail meanwhile, the update still rolls back."""
    instruct_service(cluster, the_service(cluster, name), instructions.Pause())
    print(f"{name}: the update is paused")


def resume(name: Name, wait: Wait = False, cluster: Connection = CLUSTER) -> None:
    """Let a paused update go on."""
    _change(cluster, name, instructions.Resume(), wait)


@listing
def history(name: Name, cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List a service's last ten versions, with the outcome and the changed keys of each version."""
    versions = instruct_service(cluster, the_service(cluster, name), instructions.History())["versions"]
    print_rows(versions, VERSIONS, as_json, "no versions")


def rollback(
    name: Name,
    to: Annotated[
        int | None, Option(metavar="VERSION", help="A version from `service history`.", parser=whole(0))
    ] = None,
    wait: Wait = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Go back to the last good version, instance by instance and without canaries. The number of instances stays as it
    is."""
    _change(cluster, name, instructions.Rollback(to), wait)


def _change(cluster: Connection, name: str, instruction: instructions.AnyInstruction, wait: bool) -> None:
    shown = instruct_service(cluster, the_service(cluster, name), instruction)
    print(service_answer(name, instruction, shown), flush=True)
    tell_if_scaled_to_zero(name, shown)
    if wait:
        _await_change(cluster, shown)


def _await_change(cluster: Connection, shown: Row) -> None:
    wait_until_updated(cluster, shown["name"], WantedVersion(shown["framework_id"], shown["version"]))


def remove(
    names: Annotated[list[str], Argument(metavar="NAME...", help="The services' names.")],
    wait: Annotated[bool, Option("--wait", help="Wait until all their instances have ended.")] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """End services and all their instances. Their volumes stay until `volume destroy`."""
    services = {name: the_service(cluster, name) for name in names}
    for name, found in services.items():
        shown = instruct_service(cluster, found, instructions.Remove())
        print(service_answer(name, instructions.Remove(), shown), flush=True)
    for found in services.values() if wait else ():
        wait_until_removed(cluster, found)


def import_file(
    file: Annotated[Path, Argument(help="A Marathon app, pod or group, as JSON; - reads standard input.")],
) -> None:
    """Print the service file for a definition of Marathon. Standard error lists what could not be carried over.

    \b
    Example: mesos-actor service import app.json > app.toml
    """
    text = read_argument(file)
    try:
        content, notes = import_marathon(json.loads(text))
    except (ValueError, RecursionError, OverflowError, InvalidInput) as error:
        raise InvalidInput(f"{file}: {error}") from None
    tomli_w.dump(content, sys.stdout.buffer)  # TOML is UTF-8 in every locale
    sys.stdout.flush()
    for line in notes:
        note(f"{file}: {line}")


service = Subcommands(
    "Keep N instances of a task running: apply, list, scale, rollback.",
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
