"""Parts that enforce the access table (protocol/access.py) and keep the audit log.

In the leader, `authorizer` guards all orders and stores the table, `auditor` writes the lines of `audit_log`, and
`visibility` filters queries and the feed of changes. `secrets` handles the orders about `secret_store`. `agent_access`
is an agent's copy of the table.
"""
