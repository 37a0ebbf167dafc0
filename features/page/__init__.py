"""The server of the web page: a part of a gateway, or the whole actor of `mesos-actor page`.

    the leader ─▶ feed ─▶ mirror ─▶ tiles ────────┐
    the leader ─▶ polls (totals, events) ─────────┼─▶ views ─▶ streams ─▶ server-sent events ─▶ shell/static
    the leader ─▶ lookups (problems, old jobs) ───┤
    agents (task output) ─────────────────────────┘
    the leader, agents ─▶ reads (quotas, why, files, measured use) ─▶ shell/static, on request
    the history ─▶ listings, shell/reports ─▶ reads
    a button ─▶ actions ─▶ the gateway's requests ─▶ the leader ─▶ action_answers

Read `server` first. A browser gets a tile for every host, but only the rows of the view that it shows. All pages share
one mirror and one poll, and take turns at asking for their problems (`pacing`).
"""
