"""The options of the Slurm commands that list or change existing jobs, nodes and accounts."""

from mesos_actor.features.slurm.known_options.rows import Table, done, harmless, hint, refused

_ONE_CLUSTER = "there is one cluster"
_NONE_HIDDEN = harmless("all|a hide", "no partition is hidden")
_VERBOSE = harmless("verbose|v", "there is no more to tell")
_JSON = refused("json yaml", "use --format, or the --json of mesos-actor's own commands")

SQUEUE = Table(
    done(
        """account,accounts|A= array|r Format|O= format|o= help iterate|i= jobs|j= licenses|L= long|l me name|n=
        noconvert noheader|h nodelist,nodes,node|w= partition,partitions|p= qos|q= reservation|R= sort|S= start
        states|t= json steps|s? usage user,users|u= version|V"""
    ),
    harmless("clusters,cluster|M= federation local sibling,sib", _ONE_CLUSTER),
    harmless("array-unique", "the waiting tasks of an array share a line anyway"),
    harmless("priority|P", "a job has one priority in all of its partitions"),
    _NONE_HIDDEN,
    _VERBOSE,
    refused("yaml", "use --json"),
    variables="""SLURM_CLUSTERS SQUEUE_ACCOUNT SQUEUE_ALL SQUEUE_ARRAY SQUEUE_FEDERATION SQUEUE_FORMAT
        SQUEUE_FORMAT2:Format SQUEUE_LICENSES SQUEUE_LOCAL SQUEUE_NAMES:name SQUEUE_PARTITION SQUEUE_PRIORITY SQUEUE_QOS
        SQUEUE_SIBLING SQUEUE_SORT SQUEUE_STATES SQUEUE_USERS""",
)
"""The options of `squeue`."""

SACCT = Table(
    done(
        """account,accounts|A= allocations|X allusers|a array brief|b constraints|C= delimiter= endtime|E=
        format,fields|o= help|h helpformat,help-fields|e jobs|j= long|l name= ncpus|I= nnodes|i= noconvert nodelist|N=
        noheader|n parsable|p parsable2|P partition|r= qos|q= reason|R= starttime|S= state|s= timelimit-max|K=
        timelimit-min|k= units= usage user,uid|u= version|V wckey,wckeys|W="""
    ),
    harmless("allclusters|L clusters,cluster|M= federation local", _ONE_CLUSTER),
    harmless("completion|c", "there is one record of jobs"),
    harmless("use-local-uid", "users are known by name"),
    harmless("whole-hetjob?", "a heterogeneous job is one job"),
    _VERBOSE,
    hint("duplicates|D", "`mesos-actor history` has the earlier runs of a requeued job"),
    _JSON,
    refused("associations|x= flags|F= gid,group|g=", "filter by --user or --accounts"),
    refused("batch-script|B env-vars", "scripts and variables are not kept, so let the job print them"),
    refused("file|f=", "read that file with Slurm's own sacct"),
    refused("truncate|T", "ask for Start and End, and cut them to the period"),
    variables="SACCT_FEDERATION SACCT_FORMAT SACCT_LOCAL",
)
"""The options of `sacct`."""

SSTAT = Table(
    done(
        """allsteps|a format,fields|o= help|h helpformat|e jobs|j= noconvert noheader|n parsable|p parsable2|P
        pidformat|i usage version|V"""
    ),
    _VERBOSE,
)
"""The options of `sstat`."""

SCANCEL = Table(
    done(
        """account|A= batch|b full|f help me name,jobname|n= nodelist|w= partition|p= qos|q= quiet|Q reservation|R=
        signal|s= state|t= usage user|u= verbose|v version|V wckey="""
    ),
    harmless("clusters,cluster|M=", _ONE_CLUSTER),
    harmless("ctld hurry|H", "there is one way to cancel, and no burst buffer to wait for"),
    refused("interactive|i", "look first, by giving the same filters to squeue"),
    refused("sibling=", "leave it out to cancel the job in this cluster"),
    variables="""SCANCEL_ACCOUNT SCANCEL_BATCH SCANCEL_CTLD SCANCEL_FULL SCANCEL_HURRY SCANCEL_INTERACTIVE SCANCEL_NAME
        SCANCEL_PARTITION SCANCEL_QOS SCANCEL_STATE SCANCEL_USER SCANCEL_VERBOSE SCANCEL_WCKEY SLURM_CLUSTERS""",
)
"""The options of `scancel`."""

SINFO = Table(
    done(
        """dead|d exact|e Format|O= format|o= help iterate|i= list-reasons|R long|l Node|N noconvert noheader|h nodes|n=
        partition|p= reservation|T responding|r sort|S= states|t= summarize|s usage version|V"""
    ),
    harmless("clusters,cluster|M= federation local", _ONE_CLUSTER),
    _NONE_HIDDEN,
    _VERBOSE,
    _JSON,
    variables="SINFO_ALL SINFO_FEDERATION SINFO_FORMAT SINFO_LOCAL SINFO_PARTITION SINFO_SORT SLURM_CLUSTERS",
)
"""The options of `sinfo`."""

SSHARE = Table(
    done(
        """accounts|A= all|a format|o= help helpformat|e long|l noheader|n parsable|p parsable2|P usage users|u= Users|U
        version|V"""
    ),
    harmless("clusters,cluster|M=", _ONE_CLUSTER),
    harmless("partition|m", "shares are the same in all partitions"),
    _VERBOSE,
)
"""The options of `sshare`."""

SPRIO = Table(
    done(
        "format|o= help jobs|j? long|l noheader|h norm|n partition|p= sort|S= usage user,users|u= version|V weights|w"
    ),
    harmless("clusters,cluster|M= federation local sibling,sib", _ONE_CLUSTER),
    _VERBOSE,
    variables="SLURM_CLUSTERS SPRIO_FEDERATION SPRIO_FORMAT SPRIO_LOCAL SPRIO_SIBLING",
)
"""The options of `sprio`."""

SEFF = Table(done("help|h version|v"), harmless("debug|d", "`sacct` has the raw numbers"))
"""The options of `seff`."""

SCONTROL = Table(
    done("help|h oneliner|o quiet|Q usage version|V"),
    harmless("clusters,cluster|M= federation local sibling,sib", _ONE_CLUSTER),
    harmless("details|d future|F", "all that is known is shown anyway"),
    _NONE_HIDDEN,
    _VERBOSE,
    refused("uid|u=", "use that user's key"),
    variables="SCONTROL_ALL SCONTROL_FEDERATION SCONTROL_FUTURE SCONTROL_LOCAL SCONTROL_SIBLING SLURM_CLUSTERS",
)
"""The options of `scontrol`."""

SCONTROL_COMMANDS = Table(
    done("help hold,uhold ping release requeue requeuehold show top update version"),
    refused("completing", "use `squeue --states=CG`"),
    refused("listpids pidinfo", "use `sstat --pidformat`"),
    refused("notify", "use `scancel --signal`"),
    refused("resume suspend", "use `scontrol requeuehold` and `scontrol release`"),
    refused("wait_job", "leave it out, since a job gets all of its nodes at once"),
    refused("write", "scripts are not kept, so let the job copy its `$0`"),
    refused("token", "use `mesos-actor invite`"),
    refused(
        "cancel_reboot create delete reboot",
        "see `mesos-actor maintenance` and `mesos-actor drain`; partitions are attributes of hosts",
    ),
    refused(
        "abort cluster errnumstr fsdampeningfactor reconfigure schedloglevel setdebug setdebugflags shutdown takeover",
        "it is about Slurm's own daemons; see `mesos-actor --help`",
    ),
)
"""The subcommands of `scontrol`."""

SCONTROL_SUBJECTS = Table(
    done(
        """config,configuration hostlist hostlistsorted hostnames job,jobs,jobid node,nodes partition,partitions
        step,steps"""
    ),
    harmless("burstbuffer federation frontend licenses reservation,reservations topology", "there is none"),
    refused("assoc_mgr", "use `sshare` or `mesos-actor quota`"),
    refused("aliases bbstat daemons dwstat slurmd", "it is about Slurm's own daemons; use `sinfo` or `scontrol ping`"),
)
"""The subjects of `scontrol show`."""

SCONTROL_KEYS = Table(
    done("ArrayTaskThrottle Comment Nice StartTime,EligibleTime TimeLimit,Time"),
    hint("JobName,Name", "listings and `singleton` take the new name, but `SLURM_JOB_NAME` and `%x` keep the first"),
    harmless("TimeMin", "a job gets all of its time limit"),
    harmless("DelayBoot", "no host is rebooted for a job"),
    refused("Deadline EndTime", "set `TimeLimit`"),
    refused("Priority ResetAccrueTime SiteFactor", "set `Nice`, or use `scontrol top` or `scontrol hold`"),
    refused("AdminComment", "set `Comment`"),
    refused("Dependency", "submit the job anew; to let it wait for your word, use `scontrol hold` and `release`"),
    refused("UserID", "name the job by `JobId` alone"),
    refused(
        """Account BurstBuffer ClusterFeatures Clusters Contiguous CoreSpec CPUsPerTask ExcNodeList Features Gres
        Licenses MailType MailUser MinCPUsNode MinMemoryCPU MinMemoryNode MinTmpDiskNode NodeList NumCPUs,ReqProcs
        NumNodes,ReqNodes NumTasks OverSubscribe,Shared Partition Prefer QOS Reboot ReqCores ReqNodeList ReqSockets
        ReqThreads Requeue ReservationName StdOut Switches TasksPerNode ThreadSpec wait-for-switch WCKey WorkDir""",
        "it is fixed at submission, so cancel the job and submit it anew",
    ),
)
"""The keys of `scontrol update` for a job."""

SCONTROL_REQUEUE_STATES = Table(
    done("RUNNING"),
    harmless("PENDING", "the job is in the queue already"),
    done(
        "CANCELLED COMPLETED FAILED NODE_FAIL OUT_OF_MEMORY PREEMPTED TIMEOUT",
        "If the whole job has ended: only by its owner, within five minutes, and not if all of it has completed. Other "
        "users see it run under a new id.",
    ),
    refused("COMPLETING", "`scontrol` requeues the other tasks, names these, and fails"),
)
"""The states of a job or of an array's task, by what `scontrol requeue` and `requeuehold` do in each."""

SACCTMGR = Table(
    done("help|h noheader|n parsable|p parsable2|P usage version|V"),
    harmless(
        "associations|s immediate|i oneliner|o quiet|Q readonly|r", "it only lists, with a line for each association"
    ),
    _VERBOSE,
)
"""The options of `sacctmgr`."""
