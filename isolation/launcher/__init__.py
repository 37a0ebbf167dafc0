"""Launcher: one small process per agent that starts containers, outlives the agent, and records their exits.

`client` is the agent's side, `wire` the protocol, `program` the record of a launch, and `launcher` the process.
`supervision` tracks containers, `spawn` creates processes, and `exit_log` persists state. The launcher
imports little, to start fast and stay small.
"""
