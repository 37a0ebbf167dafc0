"""Dynamic reservations and persistent volumes: the parts of master and agent that apply resource operations.

The arithmetic is in protocol/resources/operations.py. `master_operations` applies an operation at once to the agent's
`ledger`, and sends it to the agent. `agent_resources` checkpoints it, keeps the volumes' directories and enforces their
sizes. `listings` has the queries, and `plans` builds operations for the CLI and for services.
"""
