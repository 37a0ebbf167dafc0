"""Workers: Python processes on the hosts that stand in for a user's program. Calls and actors both run in them.

    environment     the interpreter and packages of a worker, and the command that starts it
    own_code        which code is the user's own, and so has to travel
    values, inbox   large values, which are cut into parts and fetched once for each host

`shell/` has the rest; docs/internals/workers.md explains how a process becomes like the program.
"""
