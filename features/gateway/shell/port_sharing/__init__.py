"""Port sharing: a process that accepts connections on a master's port and dispatches them by protocol.

    client ── TCP ─▶ process ─┬─ first byte 0xFF (ZMTP) ─▶ relay ── unix socket ─▶ the master's ZeroMQ
                              └─ anything else ─▶ accepted_sockets, in the gateway's process

`shared_port` runs in the master: it owns the listening sockets and supervises the process. An HTTP connection is passed
on unread, as a file descriptor. A ZeroMQ connection is relayed, because libzmq cannot adopt an accepted socket.
`process` and `relay` import little, so that they start fast and stay small.
"""
