"""The allocator: assigns resources to frameworks by incremental dominant-resource fairness over a tree of roles.

    state ─▶ run ─▶ role_tree (next framework) ─▶ agent_pool (free resources) ─▶ offers

`interface` is the API that the master uses; `drf_allocator` is the built-in implementation. `filters`,
`suitability`, `outstanding_limit` and `offer_backoff` decide when a framework is skipped; `report` says why.
Quotas are set through `policy`, counted in `quota_book` and applied by `quota_rules`. `claims` keeps resources for
one client, and `gangs` offers all or nothing. A "client" here is a framework in one of its roles (`RoleMember`).
See docs/allocator.md.
"""
