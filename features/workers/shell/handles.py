"""Support for objects that use the cluster from inside a call, such as references to actors."""

from concurrent.futures import Future


class ClusterHandle:
    """The base class of objects that use the cluster from inside a call. A call whose pickle holds such an object runs
    in a worker with the job's credential.
    """


UNFINISHED: set[Future[None]] = set()
"""The operations that handles have begun in this process and not finished. A call's result waits for them, because the
process may end after the call.
"""
