"""Port sharing: a process that accepts connections on a master's port and dispatches them by protocol.

    client ── TCP ─▶ process ─┬─ first byte 0xFF (ZMTP) ─▶ relay ── unix socket ─▶ the master's ZeroMQ
                              ├─ 0x05 (SOCKS) ─▶ relay_requests ─▶ another master, or an agent's tunnel
                              └─ anything else ─▶ accepted_sockets, in the gateway's process

`shared_port` runs in the master: it owns the listening sockets and supervises the process. An HTTP connection is passed
on unread, as a file descriptor. A ZeroMQ connection is relayed, because libzmq cannot adopt an accepted socket.
`process`, `relay` and `relay_requests` import little, so that they start fast and stay small.
"""
