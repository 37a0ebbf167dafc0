"""The package of the leading master's parts: one part for each subject that the leader (master.py) handles.

`leader_term.py` creates the tables and the parts anew for each term, because only the leader has state. State that
outlives the leader is stored in the registry (raft/). Each line below may import the lines above it:

    scheduling/    the scheduler core: which waiting job gets which host, and what is preempted for that job
    state/         the tables that all parts share: agents, frameworks, tasks and offers
    access/        authorization, secrets and the audit log
    inspection/    the queries that read the state
    problems/      what needs a person's attention, as `status` shows it
    membership/    agents that register, fail, are drained or are removed
    *.py           the path of a task: frameworks, offers, launches, status updates, kills and reconciliation
    sharing/       the parts that carry out the core's decisions: preemption, quotas and time limits
"""
