"""Applications: the command line, the daemon and the gateway's process.

The kernel and the features are assembled here, so this folder may import all others, and none imports it.

    mesos-actor ─▶ cli/ ─ start ─▶ daemon/ (master, agent) ─ --http ─▶ gateway/

Read `cli/app`, then `daemon/process`.
"""
