"""Parts that share the cluster among teams, beyond the allocator's fair order. See docs/operate/quotas.md.

`quotas` takes operators' orders and passes them to the allocator. `preemption` makes room for waiting tasks: `victims`
plans whom it ends. `gang_launches` launches all or nothing. `oversubscription` is the agent's part that lends unused
resources. `past_use` keeps the decayed shares in the registry.
"""
