"""The pure core of `mesos_actor.Commands` and `mesos-actor run`. Both observe the engine of features/jobs/batch.

attended   follows the engine's instances as commands, with their states, output and results
scheduler  `Commands`: adds a group for each command, and takes the program's requests
instances  `run`: the instances of one group
runs       one command and its attempts
streams    brings a command's output to its listener, by `reads`
input      feeds a command's standard input
waits      tells why commands do not start
results    the public values
adapters   checks the options of the adapters in integrations/
"""
