"""Detects problems with users' rights: tasks that run as root, and jobs whose owner has left or has no valid key."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named, quoted
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.access import AGENT_USER, GROUP_PREFIX, ROOT_USERS, Access
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.history import DAY_US
from mesos_actor.protocol.new_teams import own_team
from mesos_actor.protocol.team_accounts import ACCOUNT_PREFIX

RENEWAL_GRACE_US = 7 * DAY_US
"""The time after a key's expiry before that is a problem. Its holder may just not have needed a new key yet."""


def of_root_users(view: View) -> Iterator[Problem]:
    """Yield a problem if somebody who is no operator can run tasks as root or as the agents' user. Only operators
    are told."""
    cluster = view.cluster
    access = cluster.access
    if not access.has(view.viewer.principal, "all"):
        return

    users = {row["name"] for row in cluster.keys.rows(view.now_us) if row["kind"] == "user" and row["source"] != "job"}
    root_hosts = sum("root" not in agent.info.unenforced for agent in cluster.agents.values())
    names = sorted(name for name in users if access.may_be_root(name) and not access.has(name, "all"))
    if not names or not cluster.agents:
        return

    account = "root"
    text = f"The tasks of {named(names)} can change any file on {counted(root_hosts, 'host')}."
    remedy, line = _remedy_for_root(view, names)
    if not root_hosts:
        account = "the agents' user"
        hosts = counted(len(cluster.agents), "host")
        text = f"The tasks of {named(names)} can read and change the files of whoever runs the agent, on {hosts}."
        remedy = f"Run the agents as root. {remedy}"
    yield Problem(
        kind="users-run-as-root",
        severity="warning",
        title=f"{counted(len(names), 'user')} can run tasks as {account}",
        text=text,
        remedy=remedy,
        command=line,
        count=len(names),
    )


def _remedy_for_root(view: View, names: Sequence[str]) -> tuple[str, str]:
    """Return the remedy and the command for the first rule that lets one of `names` run tasks as root."""
    access = view.cluster.access
    if not access.enforced:
        return "Finish the upgrade, which gives each user a team with its own Unix user.", command("finish-upgrade")

    rule = next(
        rule
        for rule in access.table.rules
        if not ROOT_USERS.isdisjoint(rule.users) and not {rule.name, *rule.members}.isdisjoint(names)
    )
    name = rule.name.removeprefix(GROUP_PREFIX)
    accounts = {user.removeprefix(ACCOUNT_PREFIX) for other in access.table.rules for user in other.users}
    users = tuple(user for user in rule.users if user not in ROOT_USERS) or own_team(name, accounts).users
    words = ("access", "set", rule.name, "--users", ",".join(users))

    rules = tuple(replace(rule, users=users) if other is rule else other for other in access.table.rules)
    after = Access(replace(access.table, rules=rules))
    jobs = []
    for framework in view.cluster.frameworks.values():
        info = replace(framework.info, user=framework.info.user or AGENT_USER)
        if after.framework_error(info.principal, info) and not access.framework_error(info.principal, info):
            jobs.append(f"{quoted(info.name)} (job {id_number(framework.framework_id)})")

    remedy = f"The rule {rule.name} allows that; this command takes it away, and keeps the rule's roles."
    if not jobs:
        return remedy, command(*words)
    remedy += (
        f" {counted(len(jobs), 'job needs', 'jobs need')} that account, and can then start no more tasks: "
        f"{named(jobs)}. Let each end first, or have its owner remove it and submit it again; its volumes stay."
    )
    return remedy, command(*words, "--force")


def of_expired_users(view: View) -> Iterator[Problem]:
    """Yield a problem if people whose keys expired long ago have jobs with credentials. Only operators are told.

    The problem comes a week before the credentials end, which may break the services of whoever is on leave.
    """
    if not view.cluster.access.has(view.viewer.principal, "all"):
        return

    keys = view.cluster.keys.keys.values()
    owners = {key.invited_by for key in keys if key.framework_id}
    if not owners:
        return

    expired = [key for key in keys if key.is_expired and key.user in owners]
    recent = {key.user for key in expired if view.now_us - key.expires_us < RENEWAL_GRACE_US}
    names = sorted({key.user for key in expired} - recent - view.cluster.keys.key_holders())
    if names:
        yield Problem(
            kind="users-expired",
            severity="warning",
            title=f"Jobs of {counted(len(names), 'user')} without a valid key need credentials",
            text=f"The keys of {named(names)} have expired. Their jobs' credentials end two weeks after the expiry.",
            remedy="Remove whoever has left, and let the others join again.",
            command=command("team", "remove", names[0]),
            count=len(names),
        )


def of_lost_role(framework: FrameworkEntry) -> Problem:
    """Return the problem of a framework whose owner may use none of its roles."""
    info = framework.info
    job = framework.job
    remedy = "Give the role back, or cancel the job."
    line = command("cancel", framework.framework_id)
    if job is not None and job.can_change_owner and "*" not in info.roles:
        remedy = "Any member of the team can take the job over by applying its file."
        line = command(job.kind, "apply", "FILE")

    progress = framework.progress
    lacks_instances = bool(
        job and job.properties.has_service_instances and progress and progress.ready < progress.wanted
    )
    return Problem(
        kind="owner-left",
        severity="critical" if lacks_instances else "warning",
        title=f"{info.name} can start no more tasks",
        text=f"Its owner {info.principal} may no longer use the role '{info.roles[0]}'.",
        remedy=remedy,
        command=line,
        framework_id=framework.framework_id,
    )
