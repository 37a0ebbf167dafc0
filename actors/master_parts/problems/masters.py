"""Detects problems with the masters: their conditions, and the leader's backlog and clock."""

from collections.abc import Iterator

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, sentence
from mesos_actor.actors.master_parts.state.lag import BEHIND_US, CALM_US
from mesos_actor.actors.wall_clock import MIN_STEP_US
from mesos_actor.protocol.ids import node_of
from mesos_actor.protocol.messages.raft import DISK_CONDITION, SILENT_CONDITION, SLOW_DISK_CONDITION
from mesos_actor.protocol.messages.values import Condition

HEAVY_USER = "heavy-user"
"""The kind of the problem that names a user as a cause of the backlog, and so is not shown to everybody."""
HEAVY_MESSAGES = 10
"""The fewest waiting messages for which a user is named as a cause of the leader's backlog."""


def of_masters(view: View) -> Iterator[Problem]:
    """Yield a problem for each condition that the leader's registry reports, for its backlog, and for its clock."""
    yield from _of_backlogs(view)
    if abs(view.wall_clock.ahead_us) >= MIN_STEP_US:
        yield _of_clock_jump(view)
    for condition in view.conditions:
        what, _, name = condition.kind.partition(" of ")
        if what == DISK_CONDITION:
            yield _of_disk(name, condition, leads=node_of(view.leader) == f"tcp://{name}")
            continue
        if what == SLOW_DISK_CONDITION:
            yield _of_slow_disk(name, condition)
            continue
        is_silent = what == SILENT_CONDITION
        yield Problem(
            kind="master-silent" if is_silent else f"master-{what}",
            severity="warning",
            title=f"Master {name} does not answer" if is_silent else f"The {what} of master {name} needs attention",
            text=sentence(condition.text.partition(" is silent: ")[2] or condition.text),
            remedy="Start the master again on its work directory, or repair the network."
            if is_silent
            else "Check that host.",
            command=command("masters"),
            since_us=condition.since_us,
        )


def _of_backlogs(view: View) -> Iterator[Problem]:
    users = view.user_backlog()
    do_users_wait = users.lasting_us >= CALM_US and users.longest_wait_us >= BEHIND_US
    if view.behind_since_us:
        text = "Messages come faster than the master handles them. Running tasks go on, but submissions and starts are "
        yield _of_backlog(text + "slower.", view.behind_since_us)
    elif do_users_wait:
        wait_s = round(users.longest_wait_us / 1_000_000)
        text = f"Commands come faster than the master answers them, and wait for up to {wait_s} s. "
        yield _of_backlog(text + "Hosts and running jobs do not wait behind them.", view.now_us - users.lasting_us)

    may_be_named = view.viewer.sees_all or view.viewer.person == users.heaviest
    if do_users_wait and users.heaviest_messages >= HEAVY_MESSAGES and may_be_named:
        yield Problem(
            kind=HEAVY_USER,
            severity="warning",
            title=f"{users.heaviest} asks the leading master most",
            text=f"{users.heaviest_messages:,} of the {users.messages:,} waiting messages of users are from "
            f"{users.heaviest}. Users are served in turn, so that delays mainly this user.",
            remedy="Look for scripts of this user that ask in a loop, and give them a pause.",
            since_us=view.now_us - users.lasting_us,
        )


def _of_backlog(text: str, since_us: int) -> Problem:
    return Problem(
        kind="master-behind",
        severity="warning",
        title="The leading master is behind",
        text=text,
        remedy="If this lasts, give the master a core of its own, or combine short jobs into arrays.",
        command=command("masters"),
        since_us=since_us,
    )


def _of_clock_jump(view: View) -> Problem:
    ahead_s = round(view.wall_clock.ahead_us / 1_000_000)
    direction = "forward" if ahead_s > 0 else "back"
    return Problem(
        kind="master-clock",
        severity="warning",
        title=f"The clock of the leading master has jumped {abs(ahead_s)} s {direction}",
        text="No timeout is affected. The web page and maintenance windows still go by the former clock.",
        remedy="If the new time is right, restart that master. Its tasks keep running.",
        command=command("masters"),
    )


def _of_disk(name: str, condition: Condition, leads: bool) -> Problem:
    consequence = " The cluster refuses new hosts and jobs." if leads else ""
    return Problem(
        kind="master-disk",
        severity="critical" if leads else "warning",
        title=f"Master {name} has a full or read-only disk",
        text=sentence(condition.text.removeprefix(f"master {name}: ")) + consequence,
        remedy="Free space on the file system of the master's work directory, or mount it for writing.",
        command=command("masters"),
        since_us=condition.since_us,
    )


def _of_slow_disk(name: str, condition: Condition) -> Problem:
    return Problem(
        kind="master-slow-disk",
        severity="warning",
        title=f"Master {name} has a slow disk",
        text=sentence(condition.text.removeprefix(f"master {name}: "))
        + " Every write waits that long while this master leads, or is needed for a majority.",
        remedy="Check the disk of the master's work directory, and what else writes to that disk.",
        command=command("masters"),
        since_us=condition.since_us,
    )
