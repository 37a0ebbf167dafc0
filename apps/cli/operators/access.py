"""The `access` commands, which show, change and test the access table, and the `audit` command."""

import json
from collections.abc import Iterable
from datetime import datetime
from typing import Annotated

import msgspec
from typer import Argument, BadParameter, Option

from mesos_actor.apps.cli.events import Since, Until, local_time
from mesos_actor.apps.cli.options import CLUSTER, AsJson, Subcommands
from mesos_actor.apps.cli.output import Column, fail, note, print_rows, printable
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.job_client.shell.finding.names import resolve
from mesos_actor.features.job_client.shell.orphans import find_orphans
from mesos_actor.features.jobs.shell.roles import ask_role
from mesos_actor.features.teams.shell.access_warnings import (
    OFF,
    find_losses,
    require_consent,
    warn_of_agents,
)
from mesos_actor.protocol.access import AGENT_USER, DEFAULT_ROLE, OWN_USER, RIGHTS, Access
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, ChangeAccess
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.validation.access import changed_table
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.moments import period_us

Name = Annotated[str, Argument(metavar="NAME", help="A user, or @GROUP.")]
DryRun = Annotated[bool, Option("--dry-run", help="Show the resulting table and change nothing.")]
Force = Annotated[bool, Option("--force", help="Go on although members are dropped or jobs can start no more tasks.")]

RULES = tuple(Column(field.upper(), field) for field in AccessRule.__struct_fields__)
"""The columns of `access show`."""
LINES = (
    Column("TIME", lambda row: local_time(row["time_us"])),
    Column("USER", "principal"),
    Column("FROM", "source", optional=1),
    Column("ANSWER", lambda row: row["answer"].partition(":")[0] or "unknown"),
    Column("REQUEST", "order", prose=True),
)
"""The columns of `audit`."""
OF_FRAMEWORK = ("see", "read", "kill", "exec")
"""The actions of `access check` whose subject is a job."""
ACTIONS = ("role", "user", *OF_FRAMEWORK, *(right for right in RIGHTS if right not in OF_FRAMEWORK))
"""All actions that `access check` can test."""


def _table(cluster: Connection, needed_for: str = "") -> AccessTable:
    """The rules that this client may see. Exits if they may lack those of the principal `needed_for`."""

    (row,) = cluster.query("access")
    if needed_for and row["only_of"] not in ("", needed_for):
        fail(f"'{row['only_of']}' may check only itself; checking others needs the right 'all'")
    return msgspec.convert(row, AccessTable)


def _print(table: AccessTable) -> None:
    print_rows([msgspec.structs.asdict(rule) for rule in table.rules], RULES, as_json=False, empty="there are no rules")
    if not table.enforced:
        note(OFF)


def _suggest_quotas(cluster: Connection, rules: Iterable[AccessRule]) -> None:
    """Name the top-level roles of these rules that have no quota."""
    roles = {role.partition("/")[0] for rule in rules for role in rule.roles} - {DEFAULT_ROLE}
    for role in sorted(roles - {row["role"] for row in cluster.query("quotas")}):
        note(
            f"the role {role} has no quota, so it may fill the cluster, and nothing is kept free for it; set one: "
            f"{command('quota', 'set', role, '--guarantee', 'cpus:N,mem:SIZE', '--limit', 'cpus:N,mem:SIZE')}"
        )


def set_rule(
    name: Name,
    members: Annotated[str | None, Option(metavar="USER,…", help="The members of a group.")] = None,
    users: Annotated[
        str | None,
        Option(
            metavar="USER,…",
            help=f"Unix users, the default first. {OWN_USER}: each member's own. {AGENT_USER}: the agent's.",
        ),
    ] = None,
    roles: Annotated[
        str | None, Option(metavar="ROLE,…", help="The allowed roles, each including its sub-roles.")
    ] = None,
    rights: Annotated[
        str | None,
        Option(metavar="RIGHT,…", help=" ".join(f"{right}: {text}." for right, text in RIGHTS.items())),
    ] = None,
    network: Annotated[
        str | None,
        Option(metavar="host|bridge", help="bridge: tasks get their team's network in place of the host's."),
    ] = None,
    segment: Annotated[
        str | None,
        Option(metavar="1-15|open", help="Close the tasks' published ports to containers of other segments."),
    ] = None,
    dry_run: DryRun = False,
    force: Force = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Create an access rule or replace the given fields of a rule, and enforce the access table."""
    table = _table(cluster)
    given = {"members": members, "users": users, "roles": roles, "rights": rights}
    fields = {field: tuple(text.replace(",", " ").split()) for field, text in given.items() if text is not None}
    rule = next((rule for rule in table.rules if rule.name == name), AccessRule(name))
    words = {field: text for field, text in (("network", network), ("segment", segment)) if text is not None}
    rule = msgspec.structs.replace(rule, **fields, **words)
    after = changed_table(table, (rule,), (), enforced=True)

    other_way = "" if members is None else "To add one member, use: mesos-actor team add TEAM USER"
    losses = find_losses(table, after) + find_orphans(cluster, Access(table), Access(after))
    require_consent(losses, is_given=force or dry_run, other_way=other_way)
    if not dry_run:
        cluster.request(ChangeAccess(new_id(), (rule,)))

    _print(after)
    if not table.enforced:
        note(f"the table {'would be' if dry_run else 'is now'} enforced: a client without a rule can start nothing")
    _suggest_quotas(cluster, (rule,))
    warn_of_agents(cluster, after)


def off(cluster: Connection = CLUSTER) -> None:
    """Stop enforcing the access table. The rules stay, and the next `access set` enforces them again."""
    cluster.request(ChangeAccess(new_id(), enforced=False))
    note(OFF)


def show(as_json: AsJson = False, cluster: Connection = CLUSTER) -> None:
    """Show the access table, and the hosts that do not enforce the limits between its teams. A client without the right
    `all` sees only its own rules."""
    table = _table(cluster)
    if as_json:
        print(json.dumps({"enforced": table.enforced, "rules": [msgspec.structs.asdict(rule) for rule in table.rules]}))
    else:
        _print(table)
        warn_of_agents(cluster, table)


def check(
    principal: Annotated[str, Argument(metavar="USER")],
    action: Annotated[str, Argument(metavar="ACTION", help=f"One of {', '.join(ACTIONS)}.")],
    subject: Annotated[str, Argument(metavar="[SUBJECT]", help="The role, the Unix user, or a task or a job.")] = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Check whether a user may do something. Changes nothing, and exits with 1 if the user may not."""
    if action not in ACTIONS:
        raise BadParameter(f"{action!r} is not one of {', '.join(ACTIONS)}")
    if bool(subject) != (action in ("role", "user", *OF_FRAMEWORK)):
        raise BadParameter(f"{action} takes {'no' if subject else 'a'} SUBJECT")
    problem = _denial(cluster, Access(_table(cluster, principal)), principal, action, subject)
    print(printable(f"no: {problem}") if problem else "yes")
    if problem:
        raise SystemExit(1)


def _denial(cluster: Connection, access: Access, principal: str, action: str, subject: str) -> str | None:
    """Why the principal may not do it, or None."""
    if action == "role":
        return access.roles_error(principal, [subject])
    if action == "user":
        return access.user_error(principal, subject)
    if action not in OF_FRAMEWORK:
        return None if access.has(principal, action) else f"'{principal}' lacks the right '{action}'"
    info = _framework(cluster, subject)
    if not access.may_see(principal, info):
        return f"'{info.principal}' owns it, and '{principal}' has neither its roles nor the right 'view'"
    right = "exec" if action == "read" else action
    allowed = access.may_read_sandboxes(principal, info) if action == "read" else access.may(principal, right, info)
    if principal == info.principal and (action == "exec" or not allowed):
        return access.lost_role_error(principal, info.roles)
    return (
        None if allowed or action == "see" else f"'{info.principal}' owns it; '{principal}' lacks the right '{right}'"
    )


def _framework(cluster: Connection, subject: str) -> FrameworkInfo:
    """The job that `subject` means, or that of the task."""
    job = cluster.ask(lambda client: resolve(client, subject)).job
    return FrameworkInfo(job["name"], roles=tuple(job["roles"]), principal=job["principal"])


@listing
def audit(
    principal: Annotated[str, Option("--user", help="Only the requests of this user.")] = "",
    since: Since = "",
    until: Until = "",
    as_json: AsJson = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Show the audit log: who sent which request from where, and the answer. Without the right `audit`, you see only
    your own requests."""

    since_us, until_us = period_us(since, until, datetime.now())
    rows = cluster.query("audit", {"principal": principal} if principal else {})
    print_rows([row for row in rows if since_us <= row["time_us"] <= until_us], LINES, as_json, "no requests match")


def role(cluster: Connection = CLUSTER) -> None:
    """Print your default role, which your jobs use unless they name another role."""
    print(cluster.ask(ask_role))


access = Subcommands("Give users and groups their roles, Unix users and rights.", set_rule, show, check, role, off)
