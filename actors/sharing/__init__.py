"""Parts that share the cluster among teams, beyond the allocator's fair order.

`quotas` takes operators' orders and passes them to the allocator; `consumption` adds up what roles consume, for orders
and queries. `preemption` makes room for waiting tasks: `sites` describes the agents, `victims` plans,
`efforts` ends the victims, `repeated_victims` protects restarted work, and `turns` orders the teams. `gang_launches`
launches all or nothing, and `principal_limits` bounds tasks and offers. The allocator's side is in allocator/policy.py.
`oversubscription` is the agent's part that lends unused resources, and `revocable` is the master's. `unplaceable` finds
demand that can run nowhere, and `idle_offer_watch` the offers that keep other teams waiting. `team_bounds` limits the
roles, demands and ports of a team, and `relay_budget` the messages of its executors. See docs/quotas.md.
"""
