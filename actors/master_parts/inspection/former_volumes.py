"""The query that keeps a member's service from starting on an empty volume while its data lies in another role.

A service with a volume gets the role of its own name, if its owner may use that. An owner who no longer may gets the
team's role, where the volume is missing, and cannot see the former one.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from mesos_actor.actors.master_parts.inspection.queries import Candidate, View
from mesos_actor.protocol.ids import Role


def list_former_volume(view: View, match: Mapping[str, str], after: int) -> list[Candidate]:
    """Return a row with the id of a volume that begins with `prefix`, is missing in `role`, and exists in the role
    `service`. A role that has a rule or a job is somebody else's, so its volumes stay hidden."""
    cluster = view.cluster
    role = match.get("role", "")
    former = Role(match.get("service", ""))
    prefix = match.get("prefix", "")
    if after >= 1 or former in cluster.access.top_roles or cluster.role_members[former]:
        return []
    may_use = partial(cluster.access.may_use_role, view.viewer.principal)
    if may_use(former) or not may_use(role) or not prefix.startswith(f"{former}."):
        return []

    volumes = {(entry.role, entry.volume_id) for agent in cluster.agents.values() for entry in agent.total.volumes()}
    for record in cluster.inactive_agents.values():
        if record.state != "gone":
            volumes.update(record.volumes or ())

    ids = (volume_id for of_role, volume_id in volumes if of_role == former and volume_id.startswith(prefix))
    missing = min((volume_id for volume_id in ids if (role, volume_id) not in volumes), default="")
    return [("1", {**match, "volume_id": missing}.copy, 1)] if missing else []
