"""Reads the shares of roles and frameworks from a scheduler."""

from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.protocol.ids import FrameworkId, Role


def shares_of(core: SchedulerCore) -> list[tuple[Role, FrameworkId | None, int]]:
    """Return (role, framework or None for the role itself, dominant share in millionths), in path order."""
    tree = core.state.tree
    found = list[tuple[Role, FrameworkId | None, int]]()
    for role, share in core.role_shares().items():
        node = tree.roles[role]
        found.append((role, None, share))
        found += [(role, name, tree.share_of(node.jobs[name].amounts)) for name in sorted(node.jobs)]
    return found
