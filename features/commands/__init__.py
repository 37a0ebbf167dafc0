"""The pure core of `mesos_actor.Commands`: a framework that runs single commands as they are submitted.

`scheduler` takes the requests and the status updates. `runs` is the state of one job, `queues` places the waiting jobs,
`reads` reads their sandboxes, and `results` has the public values.
`instances` is the scheduler of `mesos-actor run` on top of these, and `input` feeds its standard input.
"""
