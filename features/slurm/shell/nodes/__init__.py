"""The processes that run on the nodes of a Slurm job.

    srun ──▶ agent ──▶ bridge ──▶ keeper ──▶ step ──▶ tasks
             └─ may end any time ─┘ └─ below `node`, as long as the job ─┘

`node` is the first process of each of the job's tasks, unless the job is `plain`. `step` runs the tasks of one `srun`
on one node. If the step has only the node of `srun`, that calls `step` itself. They all meet through `sandbox`.
"""
