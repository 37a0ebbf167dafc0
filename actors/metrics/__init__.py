"""The names of metrics: `series` declares every `mesos_actor_` family and formats its samples, and `mesos_names` has
Apache Mesos' names of the message counters. All travel in one dictionary of names and values."""
