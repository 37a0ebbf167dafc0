"""Batches, and the engine that runs their commands and those of `run` and `Commands`.

scheduler     a submitted batch: its restart, holds, and the batches that it waits for
engine        the framework: offers, launches, updates, kills, changes and the declared demand
observer      callbacks that watch the instances, and can veto a retry
state         places instances on offers, and applies the ends of their attempts
order         dependencies among groups, cancellations, and the outcome
group         one group's tasks and their placement
pending       the queues of groups that could be launched
checkpoints   where the attempts have left their checkpoints; checkpoint_waits: the wait for those
handed        the folders that finished instances have handed on; handed_waits: the wait for those, and their loss
attempts      the rules of retries
requeues      which ends ask to run again
records       the instances' records, as ranges
queue_sizer   how many short tasks wait at an agent
output_names  the patterns of output files
"""
