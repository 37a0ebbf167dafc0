"""Parts that share the cluster among teams, beyond the allocator's fair order.

`quotas` takes operators' orders and passes them to the allocator; `consumption` adds up what roles consume, for orders
and queries. `preemption` makes room for waiting tasks: `sites` describes the agents, `victims` plans, and
`efforts` ends the victims. `gang_launches` launches all or nothing, and `principal_limits`
bounds what one key has in the leader. `oversubscription` is the agent's part that lends unused resources.
The allocator's side is in allocator/policy.py. See docs/quotas.md.
"""
