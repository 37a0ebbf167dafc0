- name: Copy the keys for the master's user
  ansible.builtin.copy:
    src: "{{ mesos_actor_key_dir }}/"
    dest: /etc/mesos-actor/keys/
    owner: mesos-actor
    mode: "0600"
    directory_mode: "0700"
  diff: false

# The copy leaves the owner of a directory that exists already.
- name: Give the key directory to the master's user
  ansible.builtin.file:
    path: /etc/mesos-actor/keys
    owner: mesos-actor
    recurse: true
    follow: false

- name: Look for the registry
  ansible.builtin.stat:
    path: /var/lib/mesos-actor/master/registry/identity
  register: mesos_actor_registry

- name: Let the next start create the registry
  ansible.builtin.copy:
    content: "MESOS_ACTOR_INITIALIZE=true\n"
    dest: /run/mesos-actor-master.once
    mode: "0600"
  when: mesos_actor_initialize | bool and not mesos_actor_registry.stat.exists
