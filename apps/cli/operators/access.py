"""The `access` commands, which show, change and test the access table, and the `audit` command."""

from __future__ import annotations

import json
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import Annotated, Any

import msgspec
from typer import Argument, BadParameter, Option

from ....features.jobs.shell.names import resolve
from ....features.jobs.shell.roles import ask_role
from ....protocol.access import AGENT_USER, DEFAULT_ROLE, GROUP_PREFIX, OWN_USER, RIGHTS, Access, is_group
from ....protocol.ids import Role
from ....protocol.messages.access import AccessRule, AccessTable, ChangeAccess
from ....protocol.messages.values import FrameworkInfo
from ....protocol.rows.jobs import JobRow
from ....protocol.validation.access import changed_table
from ....runtime.connection import Connection, new_id
from ...terminal.listing import listing
from ..events import Since, Until, local_time, period_us
from ..options import CLUSTER, AsJson, Group
from ..output import Column, fail, note, print_rows, printable
from ..views.job_view import read_definition

Name = Annotated[str, Argument(metavar="NAME", help="A user, or @GROUP.")]
DryRun = Annotated[bool, Option("--dry-run", help="Show the resulting table and change nothing.")]
Force = Annotated[bool, Option("--force", help="Go on although members are dropped or jobs can start no more tasks.")]

RULES = tuple(Column(field.upper(), field) for field in AccessRule.__struct_fields__)
LINES = (
    Column("TIME", lambda row: local_time(row["time_us"])),
    Column("USER", "principal"),
    Column("FROM", "source", optional=1),
    Column("ANSWER", lambda row: row["answer"].partition(":")[0] or "unknown"),
    Column("ORDER", "order", prose=True),
)
OFF = "the access table is not enforced: every client may use any role and Unix user, and see every task"
UNENFORCED = {
    "root": "not run by root, so all teams have one Unix user",
    "cgroups": "no cgroups, so a task can take all memory and processors; see `start --check` there",
    "project-quotas": "no project quotas, so a task can fill the disk; start the agent with --disk-image SIZE",
    "xfs-allocsize": "XFS allocates ahead, so a task within its `disk` can be terminated; mount it with allocsize=64k",
    "source-ports": (
        "the offered ports overlap the source ports, 32768 to 60999, so a team can take another's port or datagrams; "
        "offer other ports"
    ),
    "docker": "tasks in Docker Engine have no limit on disk or ports, and share its images",
}
"""Name in AgentInfo.unenforced -> the consequence, and the fix."""
ON_HOST_NETWORK = "tasks share the host's network, with its loopback and its ports; set --network bridge"
WITHOUT_SEGMENT = "all teams reach the tasks' published ports; set --segment NUMBER, or --segment open if they should"
SHARED_USER = "tasks may run as root, as the agent or as another team's user; give each team its own with --users"
MAX_NAMES = 10
"""Hosts or principals that one warning names; the others are counted."""
OF_FRAMEWORK = ("see", "read", "kill", "exec")
ACTIONS = ("role", "user", *OF_FRAMEWORK, *(right for right in RIGHTS if right not in OF_FRAMEWORK))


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


def warn_of_agents(cluster: Connection, table: AccessTable) -> None:
    """If the table restricts anybody, name the principals and hosts that lack a limit between teams."""

    access = Access(table)
    if not table.enforced or not access.restricted:
        return
    if on_host := sorted(name for name in access.restricted if not access.is_kept_off_host_network(name)):
        note(f"warning: {_some(on_host, 'access show')}: {ON_HOST_NETWORK}")
    decided = {name for rule in table.rules if rule.segment for name in (rule.name, *rule.members)}
    if undecided := sorted(access.restricted - decided - set(on_host)):
        note(f"warning: {_some(undecided, 'access show')}: {WITHOUT_SEGMENT}")
    if sharing := _without_own_user(access):
        note(f"warning: {_some(sharing, 'access show')}: {SHARED_USER}")
    hosts: dict[str, list[str]] = {}
    for row in cluster.query("agents"):
        for name in row.get("unenforced", ()) if row["state"] != "gone" else ():
            hosts.setdefault(UNENFORCED.get(name) or name, []).append(row["hostname"])
    for text, names in hosts.items():
        note(f"warning: {_some(sorted(names), 'agents --json')}: {text}")


def _without_own_user(access: Access) -> list[str]:
    """The principals of teams that may use a Unix user which can reach another team's files or processes."""
    uses = [(name, user) for name in sorted(access.restricted) for user in access.grant(name).users]
    teams = Counter(user for _, user in {(access.team_of(name), user) for name, user in uses})
    return [*dict.fromkeys(name for name, user in uses if user in ("root", "0", AGENT_USER) or teams[user] > 1)]


def _some(names: list[str], command: str) -> str:
    more = f" and {len(names) - MAX_NAMES} more (see `{command}`)" if len(names) > MAX_NAMES else ""
    return ", ".join(names[:MAX_NAMES]) + more


def _suggest_quotas(cluster: Connection, rules: Iterable[AccessRule]) -> None:
    """Name the top-level roles of these rules that have no quota."""
    roles = {role.partition("/")[0] for rule in rules for role in rule.roles} - {DEFAULT_ROLE}
    for role in sorted(roles - {row["role"] for row in cluster.query("quotas")}):
        note(
            f"the role {role} has no quota, so it may fill the cluster, and nothing is kept free for it; set one: "
            f"mesos-actor quota set {role} --guarantee cpus:N,mem:SIZE --limit cpus:N,mem:SIZE"
        )


def find_losses(cluster: Connection, before: AccessTable, after: AccessTable) -> list[str]:
    """Describe each member whom the change drops, and each job that could then start no task."""
    kept = {rule.name: rule for rule in after.rules}
    losses: list[str] = []
    for rule in before.rules:
        staying = kept[rule.name].members if rule.name in kept else ()
        team = rule.name.removeprefix(GROUP_PREFIX)
        losses += (f"{member} leaves the team {team}" for member in rule.members if member not in staying)
        if not is_group(rule) and rule.name not in kept:
            losses.append(f"{rule.name} loses the rule of that name")
    if before.enforced and not after.enforced:
        losses.append(OFF)
    return losses + find_orphans(cluster, Access(before), Access(after))


def find_orphans(cluster: Connection, before: Access, after: Access) -> list[str]:
    """Describe each job whose owner loses the job's role or Unix user."""
    orphans = []
    for row in cluster.query("frameworks"):
        if row["state"] == "removed":
            continue
        info = FrameworkInfo(row["name"], roles=tuple(map(Role, row["roles"])), user=row["user"] or AGENT_USER)
        problem = after.framework_error(row["principal"], info)
        problem = problem or _lost_task_user(cluster, row, before, after)
        if problem and not before.framework_error(row["principal"], info):
            cause = problem.partition(";")[0]
            orphans.append(f"{row['name']} (job {row['number']}) keeps its tasks but can start no more: {cause}")
    return orphans


def _lost_task_user(cluster: Connection, job: JobRow, before: Access, after: Access) -> str | None:
    """Why the owner may no longer use a Unix user that the job's definition names, or None."""
    owner = job["principal"]
    if not after.enforced or after.has(owner, "all"):
        return None
    was_restricted = before.enforced and not before.has(owner, "all")
    if was_restricted and all(after.may_run_as(owner, user) for user in before.grant(owner).users):
        return None

    text = read_definition(cluster, job)
    definition = tomllib.loads(text)
    if text and not definition:
        note(f"warning: the Unix users of job {job['number']} are not checked: {text.removeprefix('# ')}")
    errors = (after.user_error(owner, user) for user in _users_in(definition) if before.may_run_as(owner, user))
    return next(filter(None, errors), None)


def _users_in(table: dict[str, Any]) -> Iterator[str]:
    if table.get("user"):
        yield table["user"]
    for key in ("task", "service", "sidecar", "init"):
        parts = table.get(key, [])
        for part in parts if isinstance(parts, list) else [parts]:
            yield from _users_in(part)


def require_consent(losses: Sequence[str], *, is_given: bool, other_way: str = "") -> None:
    """Print the losses. If there are any, exit unless the operator has accepted them."""
    for loss in losses:
        note(f"warning: {loss}")
    if losses and not is_given:
        fail(f"nothing was changed. If you want the above, add --force. {other_way}")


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
    require_consent(find_losses(cluster, table, after), is_given=force or dry_run, other_way=other_way)
    if not dry_run:
        cluster.order(ChangeAccess(new_id(), (rule,)))

    _print(after)
    if not table.enforced:
        note(f"the table {'would be' if dry_run else 'is now'} enforced: a client without a rule can start nothing")
    _suggest_quotas(cluster, (rule,))
    warn_of_agents(cluster, after)


def off(cluster: Connection = CLUSTER) -> None:
    """Stop enforcing the access table. The rules stay, and the next `access set` enforces them again."""
    cluster.order(ChangeAccess(new_id(), enforced=False))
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
    job = cluster.ask(lambda client: resolve(client, subject, exact=True)).job
    return FrameworkInfo(job["name"], roles=tuple(job["roles"]), principal=job["principal"])


@listing
def audit(
    principal: Annotated[str, Option("--user", help="Only the orders of this user.")] = "",
    since: Since = "",
    until: Until = "",
    as_json: AsJson = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Show the audit log: who gave which order from where, and the answer. Without the right `audit`, you see only your
    own orders."""

    since_us, until_us = period_us(since, until, datetime.now())
    rows = cluster.query("audit", {"principal": principal} if principal else {})
    print_rows([row for row in rows if since_us <= row["time_us"] <= until_us], LINES, as_json, "no orders match")


def role(cluster: Connection = CLUSTER) -> None:
    """Print your default role, which your jobs use unless they name another role."""
    print(cluster.ask(ask_role))


access = Group("Give users and groups their roles, Unix users and rights.", set_rule, show, check, role, off)
