"""The connection pool of a process: channels stay open between a `Connection`'s requests.

A handshake takes several round trips, and public-key work on the leader. A channel serves one request at a time, so
threads that ask at once get one each. It is used again only for the same masters and keys, and only while its links
stand. All idle channels are closed before a fork, so the child shares no socket and the parent has no thread of ours.
"""

import atexit
import contextlib
import os
import signal
import threading
import time
from collections.abc import Iterator
from typing import NamedTuple

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.runtime.channels.blocking import BlockingChannel, complete, outside_loop
from mesos_actor.transport.security import Keys

IDLE_S = 10.0
"""How long an unused channel stays open. A master takes a limited number of connections for each key, and the network
may change unnoticed under a silent connection."""
MAX_IDLE = 16
"""The most channels that stay open unused."""

type _Destination = tuple[frozenset[Address], Keys | None]


class _Idle(NamedTuple):
    destination: _Destination
    channel: BlockingChannel
    since_s: float
    """By the wall clock, which goes on while a laptop sleeps."""

    def left_s(self) -> float:
        age_s = time.time() - self.since_s
        return IDLE_S - age_s if age_s >= 0 else 0.0


class _Pool:
    def __init__(self) -> None:
        #: Reentrant, because signal handlers and finalizers may make requests.
        self._changed = threading.Condition(threading.RLock())
        #: The oldest first.
        self._idle: list[_Idle] = []
        self._reaper: threading.Thread | None = None

    def take(self, destination: _Destination) -> BlockingChannel | None:
        """Remove and return a working channel to the destination, if there is one."""
        with self._changed:
            found = next((idle for idle in reversed(self._idle) if idle.destination == destination), None)
            if found is None:
                return None
            self._idle.remove(found)

        is_intact = False
        try:
            is_intact = found.left_s() > 0 and found.channel.is_intact()
        finally:
            if not is_intact:
                _close(found.channel)
        return found.channel if is_intact else None

    def put(self, destination: _Destination, channel: BlockingChannel) -> None:
        """Keep a channel, or close it if that is not possible."""
        with self._changed:
            if len(self._idle) < MAX_IDLE and self._start_reaper():
                self._idle.append(_Idle(destination, channel, time.time()))
                return
        _close(channel)

    def close(self) -> None:
        """Close the idle channels, and end the thread."""
        with self._changed:
            closing = self._idle
            self._idle = []
            reaper = self._reaper
            self._reaper = None
            self._changed.notify_all()

        for idle in closing:
            _close(idle.channel)
        if reaper is not None:
            reaper.join()

    def _start_reaper(self) -> bool:
        if self._reaper is not None:
            return True
        reaper = threading.Thread(target=self._reap, name="mesos-actor-idle", daemon=True)
        # The thread inherits the mask. It must not take a signal that the program blocks later in order to wait for it.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        try:
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # it may raise for an earlier Ctrl-C
            reaper.start()
            self._reaper = reaper
        except RuntimeError:  # the interpreter is exiting, or the limit on processes is reached
            return False
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        return True

    def _reap(self) -> None:
        while channel := self._next_expired():
            _close(channel)

    def _next_expired(self) -> BlockingChannel | None:
        """Wait until a channel has been idle for too long. None means that the thread is not needed any more."""
        with self._changed:
            while self._reaper is threading.current_thread():
                if not self._idle:
                    self._reaper = None
                elif (left_s := self._idle[0].left_s()) > 0:
                    self._changed.wait(left_s)
                else:
                    return self._idle.pop(0).channel
        return None


def _close(channel: BlockingChannel) -> None:
    outside_loop(lambda: complete(channel.close()))


_pool = _Pool()


@contextlib.contextmanager
def borrowed(masters: KnownMasters, keys: Keys | None) -> Iterator[BlockingChannel]:
    """Lend a channel to these masters for the block."""
    pool = _pool
    destination = frozenset(masters), keys
    channel = pool.take(destination) or BlockingChannel(masters, keys)
    is_reusable = False
    try:
        yield channel
        is_reusable = True
    except InvalidInput:  # the cluster has answered
        is_reusable = True
        raise
    finally:
        if is_reusable and pool is _pool and channel.park():
            pool.put(destination, channel)
        else:
            _close(channel)


def close_idle() -> None:
    """Close the channels that no request uses now."""
    _pool.close()


def _forget_parents_pool() -> None:
    global _pool
    _pool = _Pool()


atexit.register(close_idle)
os.register_at_fork(before=close_idle, after_in_child=_forget_parents_pool)
