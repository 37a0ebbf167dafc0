# Installs a cluster or changes its settings: the masters one at a time, then the agents.
# For a new release, use upgrade.yml. See docs/start/install.md.
- name: Set up the masters
  hosts: mesos_actor_masters
  serial: 1
  become: true
  gather_facts: false
  roles: [mesos_actor]

- name: Set up the agents
  hosts: mesos_actor_agents:!mesos_actor_masters
  serial: [1, 25%]
  any_errors_fatal: true
  become: true
  gather_facts: false
  roles: [mesos_actor]
