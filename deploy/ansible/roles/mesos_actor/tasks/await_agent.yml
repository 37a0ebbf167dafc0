- name: Read the new version
  ansible.builtin.command: mesos-actor --version
  register: mesos_actor_version
  changed_when: false

- name: Read the host's name
  ansible.builtin.command: uname --nodename
  register: mesos_actor_nodename
  changed_when: false

# An agent's service also counts as started while the agent reaches no master.
- name: Wait until the leader has this host back, with the new version
  ansible.builtin.command: mesos-actor hosts --json {{ mesos_actor_client }}
  delegate_to: "{{ groups.mesos_actor_masters[0] }}"
  register: mesos_actor_state
  changed_when: false
  until: >-
    mesos_actor_state.rc == 0 and
    mesos_actor_state.stdout | from_json | selectattr("state", "eq", "active")
    | selectattr("hostname", "eq", mesos_actor_hostname or mesos_actor_nodename.stdout)
    | selectattr("version", "eq", mesos_actor_version.stdout.split()[-1]) | list != []
  retries: "{{ mesos_actor_retries }}"
  delay: 2
