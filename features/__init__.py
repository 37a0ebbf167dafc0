"""Features: what plugs into the kernel, one folder each. The kernel imports none of them.

A feature is pure, like `actors/`, except for its `shell/`. It may import the features above it in this list:

    gateway       the HTTP server, and a copy of the leader's state to answer from
    jobs          batches, services and cron jobs
    history       ended tasks and usage, in SQLite
    curves        samples of a task's memory and CPU over time
    results       copies of results and workdirs on the masters, so that these files outlive their host
    pools         hosts that are rented from a provider when work waits, and returned when they are idle
    teams         the file of teams, and the client that changes them
    job_client    submits jobs, waits for them and fetches their results, for the command line and for Python
    page          the web page
    mesos_api     Apache Mesos' HTTP APIs and native drivers
    workers       Python processes for a program: their environment, the program's code and state, and large values
    calls         `ClusterExecutor`: Python functions
    user_actors   `Actor`: users' own actors
    commands      `Commands`: single commands as futures
    dns           names of services
    pmi           makes an MPI world of a gang or a step
    slurm         `sbatch`, `srun` and Slurm's other commands

`extensions.py`, `agent_extensions.py` and `job_extensions.py` list what features add to a master, an agent and jobs.
A feature's messages are in `protocol/messages/`, its commands in `apps/cli/`, its invariants in `simulation/checks/`.
"""
