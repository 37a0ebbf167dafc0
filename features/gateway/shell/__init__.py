"""The HTTP server of masters and agents.

    socket ─▶ http_connection ─▶ http_server (a port) ─▶ the actor `gateway`

`http_connection` implements HTTP/1.1, `http_server` exchanges requests and responses with the actor, and `credentials`
authenticates clients. A master's gateway is a separate process (apps/gateway), so that readers never slow the master.
An agent serves HTTP in its own process, with `agent_server`.
"""
