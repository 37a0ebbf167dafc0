"""`mesos_actor.Commands`: starts commands on the cluster from any thread or event loop.

`client` is the public class, `handle` stands for one command and its output, and `scheduler_thread` runs the pure
scheduler of features/commands/ and passes requests to it. `detached` follows commands whose `Commands` has left.
`exec_session` runs a further command in a task's container.
"""
