"""The master's parts that manage agents: registration, failure detection, drains and maintenance. Start at `agents`."""
