"""Value types used inside messages, in one module for each subject. Other folders import them from this package.

Names and meanings follow Mesos' include/mesos/v1/mesos.proto unless noted. A name ends with its unit.
"""

from .checks import COMMAND, GENERAL, HEALTH, HTTP, HTTPS, KINDS, READINESS, TCP, Check, CheckStatus
from .commands import Command, OutputFile, SecretUse, Template, Uri
from .containers import ContainerSpec, GroupVolume, PortMapping, Volume, VolumeMount
from .discovery import VISIBILITIES, Discovery, NamedPort
from .limits import NO_LIMITS, UNLIMITED, HugePages, OutputLimit, RLimit, TaskLimits
from .members import AgentInfo, Condition, FrameworkInfo
from .offers import DEFAULT_REFUSE_MS, MAX_REFUSE_MS, Demand, Filters, Launch, Offer, Unavailability
from .statuses import EndCause, InstanceEnd, Statistics, Status, TaskReport
from .tasks import DEFAULT_KILL_GRACE_MS, ArrayName, ExecutorInfo, LimitWarning, Task

__all__ = [
    "COMMAND",
    "DEFAULT_KILL_GRACE_MS",
    "DEFAULT_REFUSE_MS",
    "GENERAL",
    "HEALTH",
    "HTTP",
    "HTTPS",
    "KINDS",
    "MAX_REFUSE_MS",
    "NO_LIMITS",
    "READINESS",
    "TCP",
    "UNLIMITED",
    "VISIBILITIES",
    "AgentInfo",
    "ArrayName",
    "Check",
    "CheckStatus",
    "Command",
    "Condition",
    "ContainerSpec",
    "Demand",
    "Discovery",
    "EndCause",
    "ExecutorInfo",
    "Filters",
    "FrameworkInfo",
    "GroupVolume",
    "HugePages",
    "InstanceEnd",
    "Launch",
    "LimitWarning",
    "NamedPort",
    "Offer",
    "OutputFile",
    "OutputLimit",
    "PortMapping",
    "RLimit",
    "SecretUse",
    "Statistics",
    "Status",
    "Task",
    "TaskLimits",
    "TaskReport",
    "Template",
    "Unavailability",
    "Uri",
    "Volume",
    "VolumeMount",
]
