"""Applications: the command line, the daemon, the gateway's process and the chaos test.

The kernel and the features are assembled here, so this folder may import all others, and none imports it.

    mesos-actor ─▶ cli/ ─ start ─▶ daemon/ (master, agent) ─ --http ─▶ gateway/
                        ─ chaos ─▶ chaos/

Read `cli/app`, then `daemon/process`.
"""
