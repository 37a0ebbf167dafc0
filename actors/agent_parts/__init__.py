"""Parts of the agent (agent.py), one per responsibility.

`registration` finds the leading master. `tasks` and `executors` manage the life cycle of tasks and of custom executors;
`launches` turns both into containers, and `task_kills` kills them. `status_updates` retries unacknowledged updates.
`recovery` restores the state after a restart. `task_queues` holds tasks that wait
for another's resources. `workload` is the table that they share.
"""
