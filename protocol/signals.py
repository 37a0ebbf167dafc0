"""The signals that a job can ask for."""

SIGNALS = {"HUP": 1, "INT": 2, "QUIT": 3, "USR1": 10, "USR2": 12, "TERM": 15, "WINCH": 28}
"""Their numbers on Linux, by their names without `SIG`."""
