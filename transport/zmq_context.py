"""Ends a ZeroMQ context within a bounded time."""

from __future__ import annotations

import threading

import zmq

CLOSE_LIMIT_S = 5.0
"""How long ZeroMQ may take beyond the linger of its sockets."""


def close_context(context: zmq.Context[zmq.Socket[bytes]], linger_ms: int = 0) -> None:
    """Close the context and its remaining sockets. `linger_ms` is the longest linger of those closed before.

    ZeroMQ's own call has no time limit, and is reported to hang in rare cases whatever the linger (libzmq's issues 1279
    and 2586). A context that does not end is left behind, with a warning of the logger `mesos_actor`.
    """
    closing = threading.Thread(target=context.destroy, args=(0,), name="close-zmq", daemon=True)
    try:
        closing.start()
    except RuntimeError:  # the interpreter is exiting, or the limit on processes is reached
        context.destroy(0)
        return

    closing.join(linger_ms / 1_000 + CLOSE_LIMIT_S)
    if closing.is_alive():
        import logging  # short commands have no time for this import

        logging.getLogger("mesos_actor").warning("ZeroMQ has not closed its connections in time; going on without that")
