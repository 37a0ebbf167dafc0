"""Runs actors in a real process, with their messages, timers, records and restarts.

One turn (turns.py) takes messages, calls handlers, commits their records, then sends their messages. `loop` runs turns
on asyncio, `actor_system` holds the logic shared with the simulator, `store` persists records, and `supervisor`
restarts failed actors. `session` runs a framework's process and `client` makes single requests to a cluster.
`clients/` builds on `client`, and `system/` has general tools over the operating system.
`local_processes` starts and stops a whole cluster on this host, for tests and trials.

    transport, timers ─▶ turns ─▶ handlers ─▶ store (one commit) ─▶ transport, ports

Read `actor_system`, `turns`, then `loop`. May import `protocol`, `actors` and `transport`.
"""
