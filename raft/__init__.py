"""The registry: the part of the masters' state that survives a leader change, replicated with Raft.

    master ─ Propose ─▶ node ─▶ replica ─▶ log (disk) ─▶ followers ─▶ committed ─▶ state_machine ─▶ rules/

pysyncobj provides elections and the commit rule (only `pysyncobj_core` imports it); log, snapshots, membership and
files are ours. All disk I/O goes through `files`, so a simulator can replace it. See docs/internals/registry.md.

Read `node`, `replica`, then `state_machine`. May import `protocol`, `transport` and `runtime`.
"""
