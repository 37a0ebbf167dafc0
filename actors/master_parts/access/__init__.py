"""The master's parts for access control: they enforce the access table (protocol/access.py) and keep the audit log.

`authorizer` guards all requests and stores the table, `auditor` writes the audit log, and `visibility` filters queries
and the feed of changes. `secrets` handles the requests about secrets, and `principal_limits` bounds what one key has in
the leader. `first_table` keeps the table on while the cluster has users.
"""
