- name: Copy the package
  ansible.builtin.copy:
    src: "{{ mesos_actor_package }}"
    dest: /var/cache/mesos-actor.deb
    mode: "0644"

- name: Create the directory of the settings
  ansible.builtin.file:
    path: /etc/mesos-actor
    state: directory
    mode: "0755"

- name: Look for the agent's own key
  ansible.builtin.stat:
    path: "{{ mesos_actor_agent_keys }}/agent.key"
    get_checksum: false
  register: mesos_actor_agent_key

- name: Find the roles of this host
  ansible.builtin.set_fact:
    mesos_actor_roles: >-
      {{ ["master"] * ("mesos_actor_masters" in group_names) + ["agent"] * ("mesos_actor_agents" in group_names) }}

# Before the package, whose installation restarts the services: a new release then starts with its own settings.
- name: Write the settings
  ansible.builtin.template:
    src: "{{ item }}.toml.j2"
    dest: /etc/mesos-actor/{{ item }}.toml
    mode: "0644"
  loop: "{{ mesos_actor_roles }}"
  register: mesos_actor_files

- name: Install the package
  ansible.builtin.apt:
    deb: /var/cache/mesos-actor.deb
    allow_downgrade: true

- name: Prepare the master
  ansible.builtin.include_tasks: master.yml
  when: "'master' in mesos_actor_roles"

- name: Let the agent join
  ansible.builtin.include_tasks: join.yml
  when: mesos_actor_has_own_key | bool and not mesos_actor_agent_key.stat.exists

- name: Run the services with these settings
  ansible.builtin.systemd_service:
    name: mesos-actor-{{ item.item }}
    enabled: true
    state: "{{ 'restarted' if item.changed or mesos_actor_joined is defined else 'started' }}"
  loop: "{{ mesos_actor_files.results }}"
  loop_control:
    label: "{{ item.item }}"

# The play goes on to the next master only after this. A new cluster has no leader until its last master runs.
- name: Wait until all masters vote
  ansible.builtin.command: mesos-actor masters --json {{ mesos_actor_client }}
  register: mesos_actor_state
  changed_when: false
  until: >-
    mesos_actor_state.rc == 0 and
    mesos_actor_state.stdout | from_json | rejectattr("state", "in", ["leader", "follower"]) | list == []
  retries: "{{ mesos_actor_retries }}"
  delay: 2
  when:
    - "'master' in mesos_actor_roles"
    - not mesos_actor_initialize | bool or inventory_hostname == ansible_play_hosts_all[-1]
