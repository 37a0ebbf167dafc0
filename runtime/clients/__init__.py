"""What builds on `runtime.client`: clients of agents and of the registry, and their bulk transfers."""
