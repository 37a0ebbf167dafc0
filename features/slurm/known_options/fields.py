"""The fields of Slurm's listings for things that do not exist here, or are not recorded."""

from typing import NamedTuple

NULL = "(null)"
"""Slurm's text for a field that has no value."""


class Constant(NamedTuple):
    """A column with the same text in every line: its letter for `-o`, its name for `-O`, and its header."""

    letter: str
    name: str
    header: str
    text: str


SQUEUE_CONSTANTS = (
    Constant("", "admin_comment", "ADMIN_COMMENT", NULL),
    Constant("", "AllocSID", "ALLOC_SID", "0"),
    Constant("", "AssocID", "ASSOC_ID", "0"),
    Constant("", "BoardsPerNode", "BOARDS_PER_NODE", "0"),
    Constant("", "BurstBuffer", "BURST_BUFFER", NULL),
    Constant("", "BurstBufferState", "BURST_BUFFER_STATE", NULL),
    Constant("", "ClusterFeature", "CLUSTER_FEATURES", NULL),
    Constant("", "Container", "CONTAINER", NULL),
    Constant("O", "Contiguous", "CONTIGUOUS", "0"),
    Constant("I", "Cores", "CORES_PER_SOCKET", "*"),
    Constant("X", "CoreSpec", "CORE_SPEC", "N/A"),
    Constant("", "Deadline", "DEADLINE", "N/A"),
    Constant("", "DelayBoot", "DELAY_BOOT", "0:00"),
    Constant("", "DerivedEC", "DERIVED_EC", "N/A"),
    Constant("G", "GroupID", "GROUP", "N/A"),
    Constant("g", "GroupName", "GROUP", "N/A"),
    Constant("", "LastSchedEval", "LAST_SCHED_EVAL", "N/A"),
    Constant("W", "Licenses", "LICENSES", NULL),
    Constant("", "MCSLabel", "MCSLABEL", NULL),
    Constant("", "MinTime", "TIME_MIN", "0:00"),
    Constant("", "Network", "NETWORK", NULL),
    Constant("", "NTPerBoard", "NTASKS_PER_BOARD", "0"),
    Constant("", "NTPerCore", "NTASKS_PER_CORE", "N/A"),
    Constant("", "NTPerSocket", "NTASKS_PER_SOCKET", "N/A"),
    Constant("", "Origin", "ORIGIN", "NA"),
    Constant("", "OriginRaw", "ORIGIN_RAW", "NA"),
    Constant("", "PreemptTime", "PREEMPT_TIME", "N/A"),
    Constant("", "Prefer", "PREFER", NULL),
    Constant("", "Profile", "PROFILE", "NotSet"),
    Constant("", "Reboot", "REBOOT", "0"),
    Constant("", "ReqSwitch", "REQ_SWITCH", "0"),
    Constant("v", "Reservation", "RESERVATION", NULL),
    Constant("", "ResizeTime", "RESIZE_TIME", "N/A"),
    Constant("z", "SCT", "S:C:T", "*:*:*"),
    Constant("s", "SelectJobInfo", "", ""),
    Constant("", "SiblingsActive", "ACTIVE_SIBLINGS", "NA"),
    Constant("", "SiblingsActiveRaw", "ACTIVE_SIBLINGS_RAW", "NA"),
    Constant("", "SiblingsViable", "VIABLE_SIBLINGS", "NA"),
    Constant("", "SiblingsViableRaw", "VIALBLE_SIBLINGS_RAW", "NA"),  # as Slurm spells it
    Constant("H", "Sockets", "SOCKETS_PER_NODE", "*"),
    Constant("", "SPerBoard", "SOCKETS_PER_BOARD", "0"),
    Constant("", "system_comment", "SYSTEM_COMMENT", NULL),
    Constant("J", "Threads", "THREADS_PER_CORE", "*"),
    Constant("", "tres-bind", "TRES_BIND", "N/A"),
    Constant("", "tres-freq", "TRES_FREQ", "N/A"),
    Constant("", "tres-per-socket", "TRES_PER_SOCKET", "N/A"),
    Constant("U", "UserID", "UID", "N/A"),
    Constant("", "Wait4Switch", "WAIT4SWITCH", "0:00"),
)
"""The columns of `squeue` that have the same text for every job."""
STEP_CONSTANTS = (
    Constant("", "Container", "CONTAINER", NULL),
    Constant("", "CPUFreq", "CPU_FREQ", "N/A"),
    Constant("", "Network", "NETWORK", NULL),
    Constant("", "cpus-per-tres", "CPUS_PER_TRES", "N/A"),
    Constant("", "mem-per-tres", "MEM_PER_TRES", "N/A"),
    Constant("", "tres-bind", "TRES_BIND", "N/A"),
    Constant("", "tres-freq", "TRES_FREQ", "N/A"),
    Constant("", "tres-per-node", "TRES_PER_NODE", "N/A"),
    Constant("", "tres-per-socket", "TRES_PER_SOCKET", "N/A"),
    Constant("", "tres-per-task", "TRES_PER_TASK", "N/A"),
    Constant("U", "UserID", "UID", "N/A"),
)
"""The columns of `squeue --steps` that have the same text for every step."""
SINFO_CONSTANTS = (
    Constant("S", "AllocNodes", "ALLOCNODES", "all"),
    Constant("V", "Cluster", "CLUSTER", "N/A"),
    Constant("", "Comment", "COMMENT", NULL),
    Constant("Y", "Cores", "CORES", "1"),
    Constant("O", "CPUsLoad", "CPU_LOAD", "N/A"),
    Constant("", "Extra", "EXTRA", NULL),
    Constant("g", "Groups", "GROUPS", "all"),
    Constant("B", "MaxCPUsPerNode", "MAX_CPUS_PER_NODE", "UNLIMITED"),
    Constant("h", "OverSubscribe", "OVERSUBSCRIBE", "NO"),
    Constant("", "Port", "PORT", "0"),
    Constant("M", "PreemptMode", "PREEMPT_MODE", "N/A"),
    Constant("I", "PriorityJobFactor", "PRIO_JOB_FACTOR", "1"),
    Constant("r", "Root", "ROOT", "no"),
    Constant("s", "Size", "JOB_SIZE", "1-infinite"),
    Constant("Z", "Threads", "THREADS", "1"),
    Constant("u", "User", "USER", "Unknown"),  # only the audit log says who has cordoned a host
    Constant("U", "UserLong", "USER", "Unknown"),
    Constant("w", "Weight", "WEIGHT", "1"),
)
"""The columns of `sinfo` that have the same text for every node."""
SACCT_EMPTY = {
    "AdminComment": 15,
    "AssocID": 7,
    "AveCPUFreq": 10,
    "AveDiskRead": 14,
    "AveDiskWrite": 14,
    "AvePages": 10,
    "AveVMSize": 10,
    "BlockID": 16,
    "ConsumedEnergy": 14,
    "ConsumedEnergyRaw": 17,
    "Container": 19,
    "DBIndex": 10,
    "Flags": 19,
    "GID": 6,
    "Group": 9,
    "Layout": 9,
    "MaxDiskRead": 12,
    "MaxDiskReadNode": 15,
    "MaxDiskReadTask": 15,
    "MaxDiskWrite": 12,
    "MaxDiskWriteNode": 16,
    "MaxDiskWriteTask": 16,
    "MaxPages": 8,
    "MaxPagesNode": 12,
    "MaxPagesTask": 14,
    "MaxVMSize": 10,
    "MaxVMSizeNode": 14,
    "MaxVMSizeTask": 14,
    "McsLabel": 12,
    "MinCPU": 10,
    "MinCPUNode": 10,
    "MinCPUTask": 10,
    "Priority": 10,
    "QOSRAW": 6,
    "ReqCPUFreq": 10,
    "ReqCPUFreqGov": 13,
    "ReqCPUFreqMax": 13,
    "ReqCPUFreqMin": 13,
    "Reservation": 20,
    "ReservationId": 8,
    "SubmitLine": 20,
    "SystemComment": 15,
    "TRESUsageInMax": 14,
    "TRESUsageInMaxNode": 18,
    "TRESUsageInMaxTask": 18,
    "TRESUsageInMin": 14,
    "TRESUsageInMinNode": 18,
    "TRESUsageInMinTask": 18,
    "TRESUsageOutAve": 15,
    "TRESUsageOutMax": 15,
    "TRESUsageOutMaxNode": 19,
    "TRESUsageOutMaxTask": 19,
    "TRESUsageOutMin": 15,
    "TRESUsageOutMinNode": 19,
    "TRESUsageOutMinTask": 19,
    "TRESUsageOutTot": 15,
    "UID": 6,
    "WCKeyID": 10,
}
"""The fields of `sacct` that are always empty, each with its width."""
SSHARE_EMPTY = {"GrpTRESMins": 30, "GrpTRESRaw": 30, "ID": 6, "Partition": 12, "TRESRunMins": 30}
"""The fields of `sshare` that are always empty, each with its width."""
