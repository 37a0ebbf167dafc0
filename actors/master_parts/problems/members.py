"""Detects problems with users' rights: tasks that run as root, and jobs whose owner has left or has no valid key."""

from __future__ import annotations

from collections.abc import Iterator

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.messages.history import DAY_US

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
    remedy = "Create a Unix user for each team on the hosts, and allow the team no other Unix user."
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
        command=command("access", "set", "@TEAM", "--members", names[0], "--roles", "TEAM", "--users", "TEAM"),
        count=len(names),
    )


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
