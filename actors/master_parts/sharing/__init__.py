"""The leader's parts that feed the scheduler core (../scheduling/) and carry out its decisions: preemption, quotas,
time limits and gang launches.

`host_facts` answers the core's questions from the master's tables. `preemption` kills the victims that the core has
chosen. `ended_instances` and `startup_gate` keep capacity for services. `quotas`, `time_limits` and `teams` take
operators' requests, and `past_use` keeps the decayed shares in the registry. `gang_launches` launches all or nothing.
The agent's part that lends unused resources is agent_parts/oversubscription.py. See docs/operate/quotas.md.
"""
