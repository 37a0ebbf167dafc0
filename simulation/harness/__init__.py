"""Test harnesses that run one actor without a cluster, modelled on Akka's BehaviorTestKit.

    base.py                any actor: its clock, its timers, and what it has sent and stored
    authors.py             a framework or an executor, with the messages that these get most
    daemons.py             a master or an agent
    one_disk_registry.py   stands in for Raft beside that master

May import: nothing else of `simulation`.
"""
