"""Limits and timeouts of the ZeroMQ transport."""

import msgspec

LISTENER_INTERVALS = 4
"""A listening process pings after this many heartbeat intervals of silence. That is longer than the interval of a
master's own pings, so that the link of a healthy agent needs no others."""


class TransportSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Transport settings; times in milliseconds. Each limit describes what happens when it is reached."""

    heartbeat_interval_ms: int = 2_000
    """A connection that is silent this long is probed by TCP, and a peer that listens is also pinged (see
    LISTENER_INTERVALS). 0: never."""
    heartbeat_timeout_ms: int = 6_000
    """A peer that does not answer for this long is lost. This detects failed networks and machines, and frozen masters
    and agents; a killed process is detected at once by its closed connection (Mesos: 75 s of missed pings)."""
    connect_timeout_ms: int = 5_000
    """If a link is not up by then, its queued messages are dropped and its loss is reported. A pause of this process
    does not count."""
    reconnect_ms: int = 100
    """First pause between attempts to connect, then doubled up to a second."""
    linger_ms: int = 1_000
    """How long `close` waits for pending data to be sent."""
    idle_ms: int = 600_000
    """An outbound link that is unwatched and unused for this long is closed; both sides are notified."""
    sweep_ms: int = 1_000
    """How often the timeouts above are checked, while they apply to any link."""
    high_water_frames: int = 256
    """Frames that ZeroMQ buffers per peer and direction. Further frames wait in our queue, or cause TCP backpressure on
    the peer. At least 2: with 1, libzmq 4.3.5 never releases the first frame of an encrypted connection."""
    max_queued_messages: int = 100_000
    """Outgoing messages queued per peer. Above it, the newest is dropped and counted."""
    max_queued_bytes: int = 64 << 20
    """Outgoing bytes queued per peer. Above it, the newest message is dropped and counted."""
    max_waiting_bytes: int = 80 << 20
    """Incoming bytes queued per account (see intake.py). Above it, the account's heaviest sender is disconnected.
    Larger than a peer's full send queue, so a peer that sends its whole queue at once stays connected."""
    max_waiting_total_bytes: int = 160 << 20
    """Incoming bytes queued for all accounts. Above it, the heaviest sender is disconnected."""
    max_waiting_clients_bytes: int = 160 << 20
    """Incoming bytes queued for all clients and executors. Above it, the heaviest of them is disconnected, even if it
    is within `max_waiting_bytes`."""
    max_buffered_bytes: int = 256 << 20
    """Incoming bytes that ZeroMQ buffers for all clients, executors and unknown peers, such as unfinished frames. Above
    it, the account that buffers most loses connections (see buffer_guard.py)."""
    max_unread_bytes: int = 32 << 20
    """Outgoing bytes queued for all blocked connections of one client key; twice as many for all executors together.
    Above it, the connections with the most unread data are closed."""
    max_unsent_bytes: int = 256 << 20
    """Like `max_unread_bytes`, but for the outgoing frames that ZeroMQ has already taken."""
    max_dialled: int = 1_000
    """Outbound links. A further link is not opened: its messages are dropped and counted, and its loss is reported."""
    max_connections: int = 50_000
    """Inbound connections; further ones are refused. Capped at three quarters of the descriptor limit, to leave
    descriptors for connections that have not authenticated yet."""
    max_client_connections: int = 4_096
    """Connections per client key or executor; further ones are refused. Capped at half of all."""
    backlog: int = 4_096
    """Connections that the kernel queues until ZeroMQ accepts them (also capped by net.core.somaxconn). Thousands of
    agents may reconnect at once."""
    turn_messages: int = 256
    """Messages delivered before yielding to the event loop."""
    max_executor_keys: int = 100_000
    """Executors that may hold a key at the same time; a further one is refused."""


MASTER_TRANSPORT = TransportSettings(max_waiting_clients_bytes=40 << 20)
"""The transport settings of a master. A master queues less for clients than an agent, which receives their tasks'
input: two of the longest messages.
"""
