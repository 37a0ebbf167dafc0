"""Makes ZeroMQ contexts whose end takes a bounded time."""

import sys
import threading
import warnings
from collections.abc import Callable
lazy import logging

import zmq

CLOSE_LIMIT_S = 5.0
"""How long ZeroMQ may take beyond the linger of its sockets."""


class _Context(zmq.Context[zmq.Socket[bytes]]):
    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # A Ctrl-C can leave a context unclosed. The collector then hides its sockets from `destroy`, which would wait
        # for them for ever, in whatever thread happens to collect.
        if not (self.closed or is_finalizing()):
            warnings.warn("unclosed ZeroMQ context", ResourceWarning, stacklevel=2, source=self)


def new_context() -> zmq.Context[zmq.Socket[bytes]]:
    """Return a context that only `close_context` ends, and never the garbage collector."""
    return _Context()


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
        logging.getLogger("mesos_actor").warning("ZeroMQ has not closed its connections in time; going on without that")
