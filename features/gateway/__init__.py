"""The gateway: the HTTP server, routing and state that all HTTP interfaces share. It answers reads from its own copy of
the leader's state.

    request ─▶ shell/ ─▶ routes ─┬─▶ mirroring/ ◀─ changes ─ the leading master
                                 └─▶ change_requests ──────▶ the leading master

`answers` builds responses. The routes themselves come from `mesos_api` and `page`.
"""
