"""Asks whether the cluster takes the keys that admission adds to a job by itself."""

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.releases import RELEASE_QUERY, Release, parse_release
from mesos_actor.runtime.connection import Connection


def has_release(cluster: Connection, release: Release) -> bool:
    """Whether the cluster's upgrade to `release` is finished. Raises Unavailable."""
    try:
        (row,) = cluster.query(RELEASE_QUERY)
    except InvalidInput:  # a leader of 0.7 does not know the query
        return False
    return parse_release(row["release"]) >= release
