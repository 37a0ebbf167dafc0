"""The processes that run on the nodes of a Slurm job.

    srun ──▶ step server ──▶ agent ──▶ bridge ──▶ keeper ──▶ step ──▶ tasks
                             └─ may end any time ─┘ └─ forks of `node` ─┘

`node` is the first process of each of the job's tasks, unless the job is `plain`. `step` runs the tasks of one `srun`
on one node. If the step has only the node of `srun`, that calls `step` itself. They all meet through `sandbox`.
"""
