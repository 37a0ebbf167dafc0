"""What calls do for objects that use the cluster from inside them, such as references to actors."""

from __future__ import annotations

from concurrent.futures import Future


class ClusterHandle:
    """A call whose pickle holds one of these runs in a worker with the job's credential."""


UNFINISHED: set[Future[None]] = set()
"""What handles have begun in this process. A call's result waits for it, because the process may end after the call."""
