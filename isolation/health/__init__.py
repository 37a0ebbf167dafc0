"""Health checks of an agent's host: the operator's own program, and the checks that are built in.

port.py repeats the checks and reports their conditions. program.py runs the operator's program, and host.py has the
other checks. The agent's side is actors/agent_parts/health.py.
"""
