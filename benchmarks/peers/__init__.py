"""mesos-actor against other systems."""
