mesos_actor_masters: >-
  {% for name in groups.mesos_actor_masters -%}
  {{ hostvars[name].mesos_actor_address | default(name) }}:{{ mesos_actor_master_port }}{{ "" if loop.last else "," }}
  {%- endfor %}
mesos_actor_client: "--masters {{ mesos_actor_masters }} --key-dir /etc/mesos-actor/keys"
mesos_actor_agent_keys: /var/lib/mesos-actor/agent-keys
# An agent on a master's host uses that master's key.
mesos_actor_has_own_key: "{{ 'mesos_actor_masters' not in group_names }}"
