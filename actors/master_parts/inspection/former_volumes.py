"""Keeps a member's service from starting on an empty volume while its data lies in another role.

A service with a volume gets the role of its own name, if its owner may use that. An owner who no longer may gets the
team's role, where the volume is missing, and cannot see the former one.
"""

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.protocol.ids import Role


def former_volumes(view: View, role: str, prefix: str) -> list[str]:
    """Return the volumes, as `SERVICE.NAME`, whose ids begin with `prefix`, which `role` lacks for every instance, and
    which the role `SERVICE` has. A role that has a rule or a job is somebody else's, so its volumes stay hidden."""
    cluster = view.cluster
    names = (Role(prefix[:end]) for end, character in enumerate(prefix) if character == ".")
    unowned = (name for name in names if name not in cluster.access.top_roles and not cluster.role_members[name])
    former = [name for name in unowned if not cluster.access.may_use_role(view.viewer.principal, name)]
    if not former:
        return []

    volumes = {(entry.role, entry.volume_id) for agent in cluster.agents.values() for entry in agent.total.volumes()}
    for record in cluster.inactive_agents.values():
        if record.state != "gone":
            volumes.update(record.volumes or ())

    def names_in(wanted: str) -> set[str]:
        ids = (volume_id for of_role, volume_id in volumes if of_role == wanted and volume_id.startswith(prefix))
        return {volume_id.rpartition(".")[0] for volume_id in ids}

    return sorted(set().union(*map(names_in, former)) - names_in(role))
