# Installs a new release on one host at a time, and stops at the first host that does not come back. Running tasks keep
# running. The way back stays open until you run `mesos-actor finish-upgrade`; see docs/operate/upgrading.md.
- name: Upgrade the masters
  hosts: mesos_actor_masters
  serial: 1
  any_errors_fatal: true
  become: true
  gather_facts: false
  pre_tasks:
    - name: Check that the cluster can spare this master
      ansible.builtin.import_role: {name: mesos_actor, tasks_from: check_master}
  roles: [mesos_actor]
  post_tasks:
    - name: Wait for this master's agent
      ansible.builtin.import_role: {name: mesos_actor, tasks_from: await_agent}
      when: "'mesos_actor_agents' in group_names"

- name: Upgrade the agents
  hosts: mesos_actor_agents:!mesos_actor_masters
  serial: "{{ mesos_actor_agents_at_once | default(1) }}"
  any_errors_fatal: true
  become: true
  gather_facts: false
  roles: [mesos_actor]
  post_tasks:
    - name: Wait for the agent
      ansible.builtin.import_role: {name: mesos_actor, tasks_from: await_agent}
