"""The allocator: assigns resources to frameworks by incremental dominant-resource fairness over a tree of roles.

    state ─▶ run ─▶ role_tree (next framework) ─▶ agent_pool (free resources) ─▶ offers

`interface` is the API that the master uses; `drf_allocator` is the built-in implementation. `filters`, `demand` and
`offer_backoff` decide when a framework is skipped. Quotas are counted in `quota_book` and applied by `quota_rules`.
A "job" here is a framework in one of its roles (`QueueEntry`). See docs/internals/allocator.md.
"""
