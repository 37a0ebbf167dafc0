"""Reports the problem of hosts on which every task fails quickly."""

from collections.abc import Iterator
from functools import partial
from itertools import islice

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.conditions import lasting
from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import MAX_NAMED, Problem, command
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.actors.master_parts.state.suspects import Suspect

SUSPICIOUS_FRAMEWORKS = 3
"""The number of frameworks in a host's failure streak at which the streak is reported even without a comparison, which
short batches never give.
"""
SHOWN_US = 600 * SECOND_US
"""How long a streak is reported after its last failure, if no measure is in force."""

MAX_SUSPECTS = 20
"""The most suspect hosts that get a problem each, the longest streaks first."""


def of_suspects(view: View) -> Iterator[Problem]:
    """Yield a problem for each host on which every task fails quickly, unless an operator has cordoned it."""
    cluster = view.cluster
    long = [pair for pair in cluster.suspects.items() if len(pair[1].streak) >= cluster.settings.quarantine_failures]
    long.sort(key=lambda pair: (-pair[1].until_us, -len(pair[1].blames), -len(pair[1].streak)))
    for agent_id, suspect in long[:MAX_SUSPECTS]:
        agent = cluster.agents.get(agent_id)
        is_current = agent_id in cluster.withheld or view.now_us - suspect.last_us < SHOWN_US
        is_alone = 2 * len(long) <= len(cluster.agents)
        if agent and not agent.cordon and is_current:
            found = _of_suspect(view, agent, suspect, is_alone)
            yield from islice(
                (problem for problem in found if not problem.framework_id or view.viewer.sees(problem.framework_id)),
                MAX_NAMED,
            )


def _of_suspect(view: View, agent: AgentEntry, suspect: Suspect, is_alone: bool) -> Iterator[Problem]:
    """Return the problem of one suspect host. Only a problem with a `framework_id` names tasks, so that the others may
    be shown to everybody.
    """
    host = agent.info.hostname
    frameworks = len({failure.task.framework_id for failure in suspect.streak})
    problem = partial(
        Problem,
        title=f"{host} fails every task quickly",
        remedy="Cordon the host, and repair it. An uncordon then returns the host to service at once.",
        command=command("cordon", host),
        since_us=min((suspect.streak[0].task.launched_us, *(blame.since_us for blame in suspect.blames.values()))),
        agent_id=agent.agent_id,
    )
    if suspect.until_us:
        text = (
            f"The same tasks succeed elsewhere. The host is quarantined {lasting(view.now_us, suspect.until_us)} more."
        )
        yield problem(kind="agent-quarantined", severity="critical", text=text)
    elif suspect.blames:
        for framework_id, blame in reversed(suspect.blames.items()):
            task = blame.failure.task
            text = f"Tasks of {blame.framework.info.name} fail there, and succeed on other hosts."
            if blame.until_us > view.now_us:
                text += f" The host is withheld from that job {lasting(view.now_us, blame.until_us)} more."
            text += f" Last, {task.task_id}: {(task.last_change.message or task.last_change.reason)[:300]}."
            yield problem(
                kind="agent-withheld", severity="warning", text=text, framework_id=framework_id, task_id=task.task_id
            )
    elif is_alone and frameworks >= SUSPICIOUS_FRAMEWORKS:
        text = f"Its last {len(suspect.streak)} tasks, of {frameworks} jobs, all failed. The host still gets new tasks."
        yield problem(kind="agent-failing", severity="warning", text=text)
