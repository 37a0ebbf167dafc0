- name: Ask a master for an invitation
  ansible.builtin.command: mesos-actor invite agent --expires 10m --timeout 1m {{ mesos_actor_client }}
  delegate_to: "{{ groups.mesos_actor_masters[0] }}"
  register: mesos_actor_invitation
  changed_when: true
  failed_when: false
  no_log: true

- name: Make and register the agent's key
  ansible.builtin.command: "{{ mesos_actor_invitation.stdout }} --no-start --key-dir {{ mesos_actor_agent_keys }}"
  when: mesos_actor_invitation.rc == 0
  register: mesos_actor_joined
  changed_when: true
  failed_when: false
  no_log: true

# no_log hides the token, and would hide the errors with it.
- name: Say why the agent has not joined
  ansible.builtin.fail:
    msg: "{{ mesos_actor_joined.stderr | default(mesos_actor_invitation.stderr) }}"
  when: mesos_actor_invitation.rc != 0 or mesos_actor_joined.rc != 0
