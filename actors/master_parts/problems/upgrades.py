"""Reports the next step of an unfinished upgrade as a problem: the masters that lag, the hosts that lag, and the
command that finishes the upgrade.
"""

from collections.abc import Iterator

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named
from mesos_actor.protocol import releases
from mesos_actor.protocol.ids import node_of


def of_upgrade(view: View) -> Iterator[Problem]:
    """Yield the problems of an unfinished upgrade; nothing if all daemons run one release, to which the upgrade is
    finished.
    """
    cluster = view.cluster
    masters = {name: releases.parse_release(text) for name, text in cluster.follower_releases.items()}
    masters[node_of(view.leader).removeprefix("tcp://")] = releases.THIS
    hosts = [agent.info for agent in cluster.agents.values()]
    # A host that is away may have gone back since, or be known only from a backup.
    present = [agent.info.agent_release for agent in cluster.agents.values() if agent.connected]
    newest = max([*masters.values(), *present])

    lagging_masters = sorted(name for name, release in masters.items() if release < newest)
    lagging_hosts = [host.hostname for host in hosts if host.agent_release < newest]
    for noun, names in (("master", lagging_masters), ("host", lagging_hosts)):
        if names:
            yield Problem(
                kind="release-lags",
                severity="warning",
                title=f"{counted(len(names), f'{noun} lacks', f'{noun}s lack')} release {newest}",
                text=f"An earlier release runs on {named(names)}.",
                remedy=f"Install mesos-actor {newest} on one host at a time, first on the masters.",
                command=command(f"{noun}s"),
                count=len(names),
            )

    if not (lagging_masters or cluster.is_upgrade_finished):
        yield Problem(
            kind="upgrade-unfinished",
            severity="warning",
            title=f"The upgrade to {newest} is not finished",
            text=f"Until it is, the cluster refuses what is new in {newest}.",
            remedy="Once an operator trusts the new release, this command allows that, and ends any way back.",
            command=command("finish-upgrade"),
        )
