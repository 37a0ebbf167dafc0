"""The names of metrics: `families` declares every `mesos_actor_` family, `series` names and formats their samples,
and `mesos_names` has Apache Mesos' names of the message counters. All travel in one dictionary of names and values."""
