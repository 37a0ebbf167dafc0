mesos_actor_masters: >-
  {% for name in groups.mesos_actor_masters -%}
  {{ hostvars[name].mesos_actor_address | default(name) }}:{{ mesos_actor_master_port }}{{ "" if loop.last else "," }}
  {%- endfor %}
mesos_actor_client: "--masters {{ mesos_actor_masters }} --key-dir /etc/mesos-actor/keys"
mesos_actor_agent_keys: /var/lib/mesos-actor/agent-keys
# An agent on a master's host uses that master's key. Nobody can invite during an upgrade, so an agent of 0.3.0 keeps
# the cluster's key until the upgrade's last play.
mesos_actor_has_own_key: >-
  {{ "mesos_actor_masters" not in group_names
     and (mesos_actor_agent_key.stat.exists or not mesos_actor_masters_are_stopped | default(false)) }}
