# Required, as absolute paths on the control host:
#   mesos_actor_package   the file that scripts/release/deb has built
#   mesos_actor_key_dir   the directory that `mesos-actor init` has made

# True for the run that creates the cluster. A master that has a registry ignores it.
mesos_actor_initialize: false
# The address at which the other hosts reach this host. Set it for each master whose inventory name is not its address.
mesos_actor_address: "{{ inventory_hostname }}"
mesos_actor_master_port: 5050
mesos_actor_agent_port: 5052
mesos_actor_isolation: cgroups
# TOML that is appended to master.toml and agent.toml.
mesos_actor_master_settings: ""
mesos_actor_agent_settings: ""
# The name under which upgrade.yml looks for this host in `mesos-actor hosts`. Set it if the settings give a `hostname`.
mesos_actor_hostname: ""
# How often to look for a restarted master or agent, two seconds apart.
mesos_actor_retries: 30
