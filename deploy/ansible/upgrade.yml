# Installs a new release, as docs/operate/maintenance.md#upgrading says. Running tasks keep running.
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

# All at once: masters of two releases do not talk to each other, so the first one alone would find no majority.
- name: Upgrade and start the masters
  hosts: mesos_actor_masters
  become: true
  gather_facts: false
  roles: [mesos_actor]
