"""Dynamic reservations and persistent volumes: what master, agent and clients share.

The arithmetic is in protocol/resources/operations.py. master_parts/resource_operations.py applies an operation at once
to the agent's `ledger`, and sends it to the agent. agent_parts/agent_resources.py stores it, keeps the volumes'
directories and enforces their sizes. `plans` builds operations for the CLI and for services.
"""
