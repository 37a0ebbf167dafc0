"""The HTTP server of masters and agents.

    socket ─▶ http_connection ─▶ aiohttp ─▶ http_exchange ─▶ http_server (a port) ─▶ the actor `gateway`

aiohttp implements HTTP/1.1. `http_connection` paces and bounds its input, `http_exchange` is its handler, `http_server`
talks to the actor, and `credentials` authenticates clients.

A master's gateway is a separate process (apps/gateway), so that readers never slow the master.
An agent serves HTTP in its own process, with `agent_server`.
"""
