"""The query for the cluster's release, by which a client knows which keys it may add to a job."""

from collections.abc import Mapping

from mesos_actor.actors.master_parts.inspection.queries import Candidate, View


def list_release(view: View, _match: Mapping[str, str], after: int) -> list[Candidate]:
    """Return one row, with the release of the last finished upgrade."""
    row = {"release": view.cluster.finished_release}
    return [] if after >= 1 else [("1", row.copy, 1)]
