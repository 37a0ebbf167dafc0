"""mesos-actor: a cluster manager made of actors.

The public names, loaded when first used, so that `import mesos_actor` and `mesos-actor --version` stay quick.
"""

from __future__ import annotations

import importlib

from mesos_actor._version import __version__

TYPE_CHECKING = False
"""Replaces `typing.TYPE_CHECKING`: importing `typing` would cost each of our small processes 1 MiB."""

if TYPE_CHECKING:
    from typing import Any

    from mesos_actor.actors.constraints import site_of
    from mesos_actor.actors.executor import Executor, ExecutorActor
    from mesos_actor.actors.framework import Framework, KnownTask, command_task, executor_task
    from mesos_actor.actors.framework_parts.driver import FrameworkActor
    from mesos_actor.features.calls.shell.executor import ClusterExecutor, WorkerLost
    from mesos_actor.features.commands.results import JobFailed, JobLocation, JobResult, JobState
    from mesos_actor.features.commands.shell.client import Commands
    from mesos_actor.features.commands.shell.detached import DetachedJobs
    from mesos_actor.features.commands.shell.job import Job
    from mesos_actor.features.jobs.scoring import Placement
    from mesos_actor.features.user_actors.api import (
        Actor,
        ActorCrashed,
        ActorError,
        Answer,
        DeadLetter,
        Group,
        NotDelivered,
        OutcomeUnknown,
        Ref,
        Rejected,
    )
    from mesos_actor.features.user_actors.cluster import BaseCluster
    from mesos_actor.features.user_actors.frames import ActorInfo
    from mesos_actor.features.user_actors.shell.cluster import Cluster
    from mesos_actor.features.user_actors.shell.in_process import InProcessCluster
    from mesos_actor.protocol.errors import (
        ConfigError,
        InvalidInput,
        LocalError,
        MesosActorError,
        PeerError,
        Unavailable,
    )
    from mesos_actor.protocol.ids import AgentId, ExecutorId, FrameworkId, OfferId, Role, TaskId
    from mesos_actor.protocol.messages.scheduler import Instruction, OperationResult
    from mesos_actor.protocol.messages.values import (
        UNLIMITED,
        Check,
        CheckStatus,
        Command,
        ContainerSpec,
        Demand,
        Discovery,
        ExecutorInfo,
        GroupVolume,
        HugePages,
        Launch,
        NamedPort,
        Offer,
        OutputLimit,
        PortMapping,
        RLimit,
        Statistics,
        Status,
        Task,
        TaskLimits,
        Uri,
        Volume,
        VolumeMount,
    )
    from mesos_actor.protocol.resources.bundle import Attributes, Resource, Resources
    from mesos_actor.protocol.resources.operations import (
        ResourceOperation,
        create_volume,
        destroy_volume,
        reserve,
        resize_volume,
        unreserve,
    )
    from mesos_actor.protocol.task_state import Reason, Source, TaskState, is_terminal
    from mesos_actor.protocol.validation.mounts import mount_of
    from mesos_actor.runtime.session import Session, run, run_executor, running

_HOMES = {
    "KnownTask": "mesos_actor.actors.framework",
    "Role": "mesos_actor.protocol.ids",
    "TaskId": "mesos_actor.protocol.ids",
    "OfferId": "mesos_actor.protocol.ids",
    "FrameworkId": "mesos_actor.protocol.ids",
    "ExecutorId": "mesos_actor.protocol.ids",
    "AgentId": "mesos_actor.protocol.ids",
    "WorkerLost": "mesos_actor.features.calls.shell.executor",
    "ClusterExecutor": "mesos_actor.features.calls.shell.executor",
    "DetachedJobs": "mesos_actor.features.commands.shell.detached",
    "Commands": "mesos_actor.features.commands.shell.client",
    "Job": "mesos_actor.features.commands.shell.job",
    "JobFailed": "mesos_actor.features.commands.results",
    "JobLocation": "mesos_actor.features.commands.results",
    "JobResult": "mesos_actor.features.commands.results",
    "JobState": "mesos_actor.features.commands.results",
    "Actor": "mesos_actor.features.user_actors.api",
    "Answer": "mesos_actor.features.user_actors.api",
    "DeadLetter": "mesos_actor.features.user_actors.api",
    "Group": "mesos_actor.features.user_actors.api",
    "Ref": "mesos_actor.features.user_actors.api",
    "ActorCrashed": "mesos_actor.features.user_actors.api",
    "ActorError": "mesos_actor.features.user_actors.api",
    "NotDelivered": "mesos_actor.features.user_actors.api",
    "OutcomeUnknown": "mesos_actor.features.user_actors.api",
    "Rejected": "mesos_actor.features.user_actors.api",
    "BaseCluster": "mesos_actor.features.user_actors.cluster",
    "ActorInfo": "mesos_actor.features.user_actors.frames",
    "Cluster": "mesos_actor.features.user_actors.shell.cluster",
    "InProcessCluster": "mesos_actor.features.user_actors.shell.in_process",
    "Session": "mesos_actor.runtime.session",
    "run_executor": "mesos_actor.runtime.session",
    "running": "mesos_actor.runtime.session",
    "run": "mesos_actor.runtime.session",
    "Executor": "mesos_actor.actors.executor",
    "ExecutorActor": "mesos_actor.actors.executor",
    "Framework": "mesos_actor.actors.framework",
    "command_task": "mesos_actor.actors.framework",
    "executor_task": "mesos_actor.actors.framework",
    "FrameworkActor": "mesos_actor.actors.framework_parts.driver",
    "Check": "mesos_actor.protocol.messages.values",
    "CheckStatus": "mesos_actor.protocol.messages.values",
    "Command": "mesos_actor.protocol.messages.values",
    "ContainerSpec": "mesos_actor.protocol.messages.values",
    "Demand": "mesos_actor.protocol.messages.values",
    "ExecutorInfo": "mesos_actor.protocol.messages.values",
    "GroupVolume": "mesos_actor.protocol.messages.values",
    "HugePages": "mesos_actor.protocol.messages.values",
    "Offer": "mesos_actor.protocol.messages.values",
    "OutputLimit": "mesos_actor.protocol.messages.values",
    "RLimit": "mesos_actor.protocol.messages.values",
    "Placement": "mesos_actor.features.jobs.scoring",
    "site_of": "mesos_actor.actors.constraints",
    "Discovery": "mesos_actor.protocol.messages.values",
    "NamedPort": "mesos_actor.protocol.messages.values",
    "PortMapping": "mesos_actor.protocol.messages.values",
    "Status": "mesos_actor.protocol.messages.values",
    "Statistics": "mesos_actor.protocol.messages.values",
    "Task": "mesos_actor.protocol.messages.values",
    "TaskLimits": "mesos_actor.protocol.messages.values",
    "UNLIMITED": "mesos_actor.protocol.messages.values",
    "Uri": "mesos_actor.protocol.messages.values",
    "Volume": "mesos_actor.protocol.messages.values",
    "Instruction": "mesos_actor.protocol.messages.scheduler",
    "OperationResult": "mesos_actor.protocol.messages.scheduler",
    "Reason": "mesos_actor.protocol.task_state",
    "Source": "mesos_actor.protocol.task_state",
    "TaskState": "mesos_actor.protocol.task_state",
    "is_terminal": "mesos_actor.protocol.task_state",
    "ConfigError": "mesos_actor.protocol.errors",
    "InvalidInput": "mesos_actor.protocol.errors",
    "LocalError": "mesos_actor.protocol.errors",
    "MesosActorError": "mesos_actor.protocol.errors",
    "PeerError": "mesos_actor.protocol.errors",
    "Unavailable": "mesos_actor.protocol.errors",
    "Attributes": "mesos_actor.protocol.resources.bundle",
    "Resource": "mesos_actor.protocol.resources.bundle",
    "Resources": "mesos_actor.protocol.resources.bundle",
    "ResourceOperation": "mesos_actor.protocol.resources.operations",
    "create_volume": "mesos_actor.protocol.resources.operations",
    "destroy_volume": "mesos_actor.protocol.resources.operations",
    "reserve": "mesos_actor.protocol.resources.operations",
    "resize_volume": "mesos_actor.protocol.resources.operations",
    "unreserve": "mesos_actor.protocol.resources.operations",
    "mount_of": "mesos_actor.protocol.validation.mounts",
    "Launch": "mesos_actor.protocol.messages.values",
    "VolumeMount": "mesos_actor.protocol.messages.values",
}
"""The module that defines each public name."""

__all__ = [
    "UNLIMITED",
    "Actor",
    "ActorCrashed",
    "ActorError",
    "ActorInfo",
    "AgentId",
    "Answer",
    "Attributes",
    "BaseCluster",
    "Check",
    "CheckStatus",
    "Cluster",
    "ClusterExecutor",
    "Command",
    "Commands",
    "ConfigError",
    "ContainerSpec",
    "DeadLetter",
    "Demand",
    "DetachedJobs",
    "Discovery",
    "Executor",
    "ExecutorActor",
    "ExecutorId",
    "ExecutorInfo",
    "Framework",
    "FrameworkActor",
    "FrameworkId",
    "Group",
    "GroupVolume",
    "HugePages",
    "InProcessCluster",
    "Instruction",
    "InvalidInput",
    "Job",
    "JobFailed",
    "JobLocation",
    "JobResult",
    "JobState",
    "KnownTask",
    "Launch",
    "LocalError",
    "MesosActorError",
    "NamedPort",
    "NotDelivered",
    "Offer",
    "OfferId",
    "OperationResult",
    "OutcomeUnknown",
    "OutputLimit",
    "PeerError",
    "Placement",
    "PortMapping",
    "RLimit",
    "Reason",
    "Ref",
    "Rejected",
    "Resource",
    "ResourceOperation",
    "Resources",
    "Role",
    "Session",
    "Source",
    "Statistics",
    "Status",
    "Task",
    "TaskId",
    "TaskLimits",
    "TaskState",
    "Unavailable",
    "Uri",
    "Volume",
    "VolumeMount",
    "WorkerLost",
    "__version__",
    "command_task",
    "create_volume",
    "destroy_volume",
    "executor_task",
    "is_terminal",
    "mount_of",
    "reserve",
    "resize_volume",
    "run",
    "run_executor",
    "running",
    "site_of",
    "unreserve",
]


def __getattr__(name: str) -> Any:
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module 'mesos_actor' has no attribute {name!r}")
    return getattr(importlib.import_module(home), name)


def __dir__() -> list[str]:
    return sorted(__all__)
