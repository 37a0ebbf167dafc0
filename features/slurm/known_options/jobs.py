"""The options of `sbatch`, `srun` and `salloc`."""

from mesos_actor.features.slurm.known_options.rows import Table, done, harmless, hint, refused

_NO_BINDING = "tasks are not bound to sockets, cores or threads"

JOB_ROWS = (
    done(
        """account|A= begin|b= chdir|D= comment= constraint|C= cpus-per-gpu= cpus-per-task|c= dependency|d=
        distribution|m= exclude|x= exclusive? gpu-bind= gpus-per-node= gpus-per-task= gpus|G= gres= help|h hold|H
        job-name|J= mail-type= mail-user= mem-per-cpu= mem-per-gpu= mem= mincpus= nice? nodefile|F= nodelist|w= nodes|N=
        ntasks-per-gpu= ntasks-per-node,tasks-per-node= ntasks|n= overcommit|O partition|p= quiet|Q signal= time|t= tmp=
        usage version|V"""
    ),
    harmless("qos|q= wckey=", "only noted, for listings and filters"),
    harmless("clusters,cluster|M= cluster-constraint=", "there is one cluster"),
    harmless("oversubscribe|s", "jobs share nodes, but never CPUs"),
    harmless("time-min=", "a job gets all of its --time"),
    harmless("use-min-nodes", "a job always gets the fewest nodes that hold it"),
    harmless("delay-boot=", "nodes are never rebooted for a job"),
    harmless("verbose|v", "`mesos-actor why JOB` tells more"),
    hint("cpu-bind,cpu_bind= hint= mem-bind= ntasks-per-core= ntasks-per-socket= threads-per-core=", _NO_BINDING),
    hint("gres-flags=", "GPUs are chosen without regard to sockets"),
    hint("core-spec|S= thread-spec=", "the agent's --resources say what is left to the system"),
    hint("cpu-freq= gpu-freq= power=", "clocks and power are left to the host"),
    hint("network= prefer= spread-job switches=", "only --partition, --constraint and lists of nodes steer placement"),
    hint("acctg-freq= profile=", "`mesos-actor history` has what was measured"),
    hint("no-kill|k?", "a job that loses a node does not go on with the others"),
    refused("cores-per-socket= extra-node-info|B= sockets-per-node=", "ask for --ntasks and --cpus-per-task"),
    refused("gpus-per-socket= ntasks-per-tres=", "use --gpus-per-task or --ntasks-per-gpu"),
    refused("priority=", "use --nice, or `mesos-actor update JOB --priority N` after submitting"),
    refused("deadline=", "use --time, and see `squeue --start`"),
    refused("contiguous reservation=", "use --partition, --nodelist or --constraint"),
    refused("licenses|L=", "declare them as a resource of hosts, and use --gres=NAME:COUNT"),
    refused("container= container-image=", "use `mesos-actor submit --image`"),
    refused("bb= bbf=", "ask for --tmp, and copy the files in the job"),
    refused("gid= uid=", "submit with that user's key"),
    refused("context= mcs-label= reboot", "use --exclusive to have nodes to yourself"),
)
"""The options that `sbatch`, `srun` and `salloc` share."""
_TASKS = done("error|e= export= input|i= open-mode= output|o= propagate? test-only")
_ALL_NODES = harmless("wait-all-nodes=", "a job gets all of its nodes at once")
_USER_ENV = harmless("get-user-env?", "a job has its user's basic variables; `#!/bin/bash -l` adds the profile's")
_X11 = refused("x11?", "use `ssh -X` to the job's node")

_JOB_VARIABLES = """ACCOUNT ACCTG_FREQ BURST_BUFFER:bb CLUSTERS CONSTRAINT CORE_SPEC CPUS_PER_GPU DEBUG:verbose
    DELAY_BOOT EXCLUSIVE GPU_BIND GPU_FREQ GPUS GPUS_PER_NODE GPUS_PER_TASK GRES GRES_FLAGS HINT MEM_BIND MEM_PER_CPU
    MEM_PER_GPU MEM_PER_NODE:mem NETWORK NO_KILL OVERCOMMIT PARTITION POWER PROFILE QOS REQ_SWITCH:switches RESERVATION
    SIGNAL SPREAD_JOB THREAD_SPEC THREADS_PER_CORE TIMELIMIT:time USE_MIN_NODES WAIT4SWITCH:switches WCKEY"""


def _job_variables(prefix: str) -> str:
    return " ".join(f"{prefix}_{word}" for word in _JOB_VARIABLES.split())


SBATCH = Table(
    *JOB_ROWS,
    _TASKS,
    done("array|a= ignore-pbs kill-on-invalid-dep= no-requeue parsable requeue wait|W wrap="),
    _ALL_NODES,
    _USER_ENV,
    refused("batch=", "use --constraint, which holds for all nodes"),
    refused("export-file=", "use --export"),
    variables=f"""SLURM_CLUSTERS SLURM_HINT {_job_variables("SBATCH")} SBATCH_ARRAY_INX:array SBATCH_BATCH
        SBATCH_CONTAINER SBATCH_DISTRIBUTION SBATCH_ERROR SBATCH_EXPORT SBATCH_GET_USER_ENV SBATCH_IGNORE_PBS
        SBATCH_INPUT SBATCH_JOB_NAME SBATCH_NO_REQUEUE SBATCH_OPEN_MODE SBATCH_OUTPUT SBATCH_REQUEUE SBATCH_WAIT
        SBATCH_WAIT_ALL_NODES""",
)
"""The options and variables of `sbatch`."""

SRUN = Table(
    *JOB_ROWS,
    _TASKS,
    done(
        """exact het-group,pack-group= jobid= kill-on-bad-exit|K? label|l mpi= multi-prog overlap,interactive
        preserve-env|E pty relative|r= task-epilog= task-prolog= unbuffered|u wait|W="""
    ),
    harmless("whole", "the tasks of a step may use all of the job's CPUs on their nodes"),
    harmless("disable-status|X quit-on-interrupt", "the first Ctrl-C always reaches the tasks"),
    harmless("msg-timeout= slurmd-debug= threads|T=", "they tune Slurm's own messages"),
    harmless("bcast-exclude= compress? send-libs?", "they only tune --bcast"),
    hint("accel-bind=", _NO_BINDING),
    hint("resv-ports?", "MPI libraries choose their own ports"),
    _X11,
    refused("bcast?", "put the program into a directory that the nodes share"),
    refused("epilog= prolog=", "call it from a script around the command"),
    refused("debugger-test", "`sstat --pidformat` lists the processes of a step"),
    refused("immediate|I?", "use `salloc --immediate`"),
    refused("no-allocate|Z", "use --nodelist"),
    variables=f"""{_job_variables("SLURM")} SLURM_BCAST SLURM_BCAST_EXCLUDE SLURM_COMPRESS SLURM_CPU_BIND
        SLURM_CPU_FREQ_REQ:cpu-freq SLURM_DEPENDENCY SLURM_DISABLE_STATUS SLURM_DISTRIBUTION SLURM_EPILOG SLURM_EXACT
        SLURM_EXPORT_ENV:export SLURM_IMMEDIATE SLURM_JOB_NAME SLURM_NNODES:nodes SLURM_JOB_NUM_NODES:nodes
        SLURM_KILL_BAD_EXIT:kill-on-bad-exit SLURM_LABELIO:label SLURM_MPI_TYPE:mpi SLURM_NPROCS:ntasks SLURM_NTASKS
        SLURM_NTASKS_PER_CORE SLURM_NTASKS_PER_GPU SLURM_NTASKS_PER_NODE SLURM_NTASKS_PER_SOCKET SLURM_OPEN_MODE
        SLURM_OVERLAP SLURM_PROLOG SLURM_REMOTE_CWD:chdir SLURM_RESV_PORTS SLURM_SEND_LIBS SLURM_STDERRMODE:error
        SLURM_STDINMODE:input SLURM_STDOUTMODE:output SLURM_STEP_GRES:gres SLURM_TASK_EPILOG SLURM_TASK_PROLOG
        SLURM_THREADS SLURM_UNBUFFEREDIO:unbuffered SLURM_WAIT SLURM_WORKING_DIR:chdir SLURMD_DEBUG:slurmd-debug
        SRUN_CONTAINER SRUN_CPUS_PER_TASK SRUN_EXPORT_ENV:export""",
)
"""The options and variables of `srun`."""

SALLOC = Table(
    *JOB_ROWS,
    done("immediate|I? kill-command|K? no-shell"),
    _ALL_NODES,
    _USER_ENV,
    harmless("bell no-bell", "the terminal's bell never rings"),
    _X11,
    variables=f"""SLURM_CLUSTERS SLURM_HINT {_job_variables("SALLOC")} SALLOC_BELL SALLOC_CONTAINER SALLOC_IMMEDIATE
        SALLOC_KILL_CMD:kill-command SALLOC_NO_BELL SALLOC_WAIT_ALL_NODES""",
)
"""The options and variables of `salloc`."""
