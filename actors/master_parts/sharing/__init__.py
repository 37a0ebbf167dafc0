"""The leader's parts around the scheduler core (../scheduling/), which decides but does nothing itself.

`host_facts` answers the core's questions from the master's tables. `preemption` kills the victims that the core has
chosen. `ended_instances` and `startup_gate` keep capacity for services. `quotas`, `time_limits` and `teams` take
operators' requests, and `past_use` keeps the decayed shares in the registry. `gang_launches` launches all or nothing.
`oversubscription` is the agent's part that lends unused resources. See docs/operate/quotas.md.
"""
