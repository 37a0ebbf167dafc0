# Upgrades all hosts together, because 0.5.0 works with no other release. Running tasks keep running.
# See docs/operate/maintenance.md#from-050.
- name: Stop the masters, so that they give up no agent meanwhile
  hosts: mesos_actor_masters
  become: true
  gather_facts: false
  tasks:
    - name: Stop the master
      ansible.builtin.systemd_service:
        name: mesos-actor-master
        state: stopped

- name: Upgrade the agents
  hosts: mesos_actor_agents:!mesos_actor_masters
  any_errors_fatal: true
  become: true
  gather_facts: false
  roles: [mesos_actor]

# All at once: the first master alone would find no majority.
- name: Upgrade and start the masters
  hosts: mesos_actor_masters
  become: true
  gather_facts: false
  roles: [mesos_actor]
