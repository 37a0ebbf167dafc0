"""docs/reference/front-ends.md: what the admission does, and the keys that each front end refuses."""

from mesos_actor.features.jobs.specs import front_ends

from .source import NOTE, table

INTRODUCTION = """# Ways to start work

You can start work from a job file, from the command line or from Python. Each of these **front ends** takes the
[keys of a job file](job-files.md), with the same names and values. For example, all of these ask for 4 GiB of memory:

| front end | example |
|---|---|
| a batch, a cron job or a service, with `apply` | `mem = "4GiB"` |
| `run` and `submit` | `--mem 4GiB` |
| [`Jobs`](../work/sweeps.md#the-same-in-python) | `Jobs().submit("./train", mem="4GiB")` |
| [`Commands`](../python/commands.md) | `commands.start("./train", mem="4GiB")` |
| [`ClusterExecutor`](../python/calls.md) | `ClusterExecutor(mem="4GiB")` |
| [actors](../python/actors.md) | `cluster.spawn(Trainer, mem="4GiB")` |

On the command line, a task's key without an option of its own is given with `--key`, as in `--key umask=027` or
`--key secret_env.TOKEN=hub`. The keys `service` and `failover_timeout` of a submitted batch need a file. In Python, a
table is a dictionary: `container={"image": "python:3.12"}`. The types `JobOptions` and `TaskOptions` list the keys, so
that your editor completes them.

## What happens before the start

Every front end takes the same steps, which together are called **admission**:

1. The keys are checked, and small local files are read. A script with `#SBATCH` lines is refused, because only `sbatch`
   reads such lines. A cron job or a service with such a script gets a warning.
2. The [default memory](../work/resources.md#default-cpus-and-memory) and the
   [default time limit](../operate/quotas.md#time-limits) are added. A batch stores the defaults. The runs of a cron
   job, commands and calls get them when they start. Services and actors have 128 MiB and no time limit.
3. The tag of each image is [pinned](../work/containers.md#tags-and-digests).
4. The [workdir](../work/code.md) and large files are sent to the masters.

A `Commands` or a `Cluster` is one job with many tasks. Give the job's keys, such as `role`, to the constructor, and
also a `workdir` and files above 256 KiB. Any other key of the constructor is a default for `start` or `spawn`.
A task's own key replaces that default, except that `env`, `secret_env`, `secrets` and `uris` are added together.
So are the keys of `container`, unless the task names an image of its own.

## Keys that a front end refuses

A key either has its effect or is refused. A batch takes all keys of a batch and of a task, whether the batch comes from
`apply`, `submit` or `Jobs`. Only [services](job-files.md#services) have keys such as `update` and `volume`, and only
[cron jobs](job-files.md#cron-jobs) have keys such as `schedule`.

In a file with several services, `[[service]]` lists the services, and `after` orders them. For actors,
`failover_timeout` is how long those that are not detached outlive their program. The other exceptions follow.
"""


def page() -> str:
    lines = [NOTE, INTRODUCTION]
    for front_end in vars(front_ends).values():
        if isinstance(front_end, front_ends.FrontEnd) and front_end.refusals:
            rows = [("`" + "`, `".join(keys.split()) + "`", reason) for keys, reason in front_end.refusals.items()]
            lines += [f"### For {front_end.name}", "", *table(("keys", "why, and what to do"), *rows)]
    return "\n".join(lines)
