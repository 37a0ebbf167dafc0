# Another master is asked, so that the playbook can also repair a master whose installation is broken.
- name: Check that all other masters vote
  vars:
    others: "{{ groups.mesos_actor_masters | reject('eq', inventory_hostname) | list }}"
  ansible.builtin.command: mesos-actor masters --json {{ mesos_actor_client }}
  delegate_to: "{{ others | first | default(inventory_hostname) }}"
  register: mesos_actor_state
  changed_when: false
  failed_when: >-
    mesos_actor_state.rc != 0 or
    mesos_actor_state.stdout | from_json | rejectattr("state", "in", ["leader", "follower"])
    | rejectattr("master", "eq", mesos_actor_address ~ ":" ~ mesos_actor_master_port) | list != []
  when: others | length > 1
