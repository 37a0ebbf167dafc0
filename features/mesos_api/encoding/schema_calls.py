"""Schema, in text: the APIs themselves: scheduler, executor, master and agent, and the native driver's messages.

One paragraph for each message and enum; `schema` reads them.

A message: its name, then `<number><? optional, ! required, * repeated><name>:<type>[=<default>]` in the order of the
.proto file. A map's type is `{<key>,<value>}`. An enum: `=<name>`, then `<name>:<number>`. Names are those of
`mesos.v1`; what begins with `mesos.` is the native driver's, and stands here only where it differs from v1.

Written by scripts/mesos-schema out of the .proto files of Apache Mesos 1.11.0:

Licensed to the Apache Software Foundation (ASF) under one or more contributor license agreements. The ASF licenses
these files under the Apache License, Version 2.0; you may not use them except in compliance with the License. You may
obtain a copy of it at http://www.apache.org/licenses/LICENSE-2.0. Distributed on an "AS IS" BASIS, WITHOUT WARRANTIES
OR CONDITIONS OF ANY KIND, either express or implied.
"""

TEXT = """\
agent.Call 1?type:agent.Call.Type 2?get_metrics:agent.Call.GetMetrics 3?set_logging_level:agent.Call.SetLoggingLevel
 4?list_files:agent.Call.ListFiles 5?read_file:agent.Call.ReadFile 20?get_containers:agent.Call.GetContainers
 6?launch_nested_container:agent.Call.LaunchNestedContainer 7?wait_nested_container:agent.Call.WaitNestedContainer
 8?kill_nested_container:agent.Call.KillNestedContainer 12?remove_nested_container:agent.Call.RemoveNestedContainer
 9?launch_nested_container_session:agent.Call.LaunchNestedContainerSession
 10?attach_container_input:agent.Call.AttachContainerInput 11?attach_container_output:agent.Call.AttachContainerOutput
 13?launch_container:agent.Call.LaunchContainer 14?wait_container:agent.Call.WaitContainer
 15?kill_container:agent.Call.KillContainer 16?remove_container:agent.Call.RemoveContainer
 17?add_resource_provider_config:agent.Call.AddResourceProviderConfig
 18?update_resource_provider_config:agent.Call.UpdateResourceProviderConfig
 19?remove_resource_provider_config:agent.Call.RemoveResourceProviderConfig
 22?mark_resource_provider_gone:agent.Call.MarkResourceProviderGone 21?prune_images:agent.Call.PruneImages
agent.Call.AddResourceProviderConfig 1!info:ResourceProviderInfo
agent.Call.AttachContainerInput 1?type:agent.Call.AttachContainerInput.Type 2?container_id:ContainerID
 3?process_io:agent.ProcessIO
=agent.Call.AttachContainerInput.Type UNKNOWN:0 CONTAINER_ID:1 PROCESS_IO:2
agent.Call.AttachContainerOutput 1!container_id:ContainerID
agent.Call.GetContainers 1?show_nested:bool 2?show_standalone:bool
agent.Call.GetMetrics 1?timeout:DurationInfo
agent.Call.KillContainer 1!container_id:ContainerID 2?signal:int32
agent.Call.KillNestedContainer 1!container_id:ContainerID 2?signal:int32
agent.Call.LaunchContainer 1!container_id:ContainerID 2?command:CommandInfo 3*resources:Resource
 4?container:ContainerInfo 5?limits:{string,Value.Scalar}
agent.Call.LaunchNestedContainer 1!container_id:ContainerID 2?command:CommandInfo 3?container:ContainerInfo
agent.Call.LaunchNestedContainerSession 1!container_id:ContainerID 2?command:CommandInfo 3?container:ContainerInfo
agent.Call.ListFiles 1!path:string
agent.Call.MarkResourceProviderGone 1!resource_provider_id:ResourceProviderID
agent.Call.PruneImages 1*excluded_images:Image
agent.Call.ReadFile 1!path:string 2!offset:uint64 3?length:uint64
agent.Call.RemoveContainer 1!container_id:ContainerID
agent.Call.RemoveNestedContainer 1!container_id:ContainerID
agent.Call.RemoveResourceProviderConfig 1!type:string 2!name:string
agent.Call.SetLoggingLevel 1!level:uint32 2!duration:DurationInfo
=agent.Call.Type UNKNOWN:0 GET_HEALTH:1 GET_FLAGS:2 GET_VERSION:3 GET_METRICS:4 GET_LOGGING_LEVEL:5 SET_LOGGING_LEVEL:6
 LIST_FILES:7 READ_FILE:8 GET_STATE:9 GET_CONTAINERS:10 GET_FRAMEWORKS:11 GET_EXECUTORS:12 GET_OPERATIONS:31
 GET_TASKS:13 GET_AGENT:20 GET_RESOURCE_PROVIDERS:26 LAUNCH_NESTED_CONTAINER:14 WAIT_NESTED_CONTAINER:15
 KILL_NESTED_CONTAINER:16 REMOVE_NESTED_CONTAINER:21 LAUNCH_NESTED_CONTAINER_SESSION:17 ATTACH_CONTAINER_INPUT:18
 ATTACH_CONTAINER_OUTPUT:19 LAUNCH_CONTAINER:22 WAIT_CONTAINER:23 KILL_CONTAINER:24 REMOVE_CONTAINER:25
 ADD_RESOURCE_PROVIDER_CONFIG:27 UPDATE_RESOURCE_PROVIDER_CONFIG:28 REMOVE_RESOURCE_PROVIDER_CONFIG:29
 MARK_RESOURCE_PROVIDER_GONE:32 PRUNE_IMAGES:30
agent.Call.UpdateResourceProviderConfig 1!info:ResourceProviderInfo
agent.Call.WaitContainer 1!container_id:ContainerID
agent.Call.WaitNestedContainer 1!container_id:ContainerID
agent.ProcessIO 1?type:agent.ProcessIO.Type 2?data:agent.ProcessIO.Data 3?control:agent.ProcessIO.Control
agent.ProcessIO.Control 1?type:agent.ProcessIO.Control.Type 2?tty_info:TTYInfo
 3?heartbeat:agent.ProcessIO.Control.Heartbeat
agent.ProcessIO.Control.Heartbeat 1?interval:DurationInfo
=agent.ProcessIO.Control.Type UNKNOWN:0 TTY_INFO:1 HEARTBEAT:2
agent.ProcessIO.Data 1?type:agent.ProcessIO.Data.Type 2?data:bytes
=agent.ProcessIO.Data.Type UNKNOWN:0 STDIN:1 STDOUT:2 STDERR:3
=agent.ProcessIO.Type UNKNOWN:0 DATA:1 CONTROL:2
agent.Response 1?type:agent.Response.Type 2?get_health:agent.Response.GetHealth 3?get_flags:agent.Response.GetFlags
 4?get_version:agent.Response.GetVersion 5?get_metrics:agent.Response.GetMetrics
 6?get_logging_level:agent.Response.GetLoggingLevel 7?list_files:agent.Response.ListFiles
 8?read_file:agent.Response.ReadFile 9?get_state:agent.Response.GetState 10?get_containers:agent.Response.GetContainers
 11?get_frameworks:agent.Response.GetFrameworks 12?get_executors:agent.Response.GetExecutors
 18?get_operations:agent.Response.GetOperations 13?get_tasks:agent.Response.GetTasks
 15?get_agent:agent.Response.GetAgent 17?get_resource_providers:agent.Response.GetResourceProviders
 14?wait_nested_container:agent.Response.WaitNestedContainer 16?wait_container:agent.Response.WaitContainer
agent.Response.GetAgent 1?agent_info:AgentInfo 2?drain_config:DrainConfig 3?estimated_drain_start_time:TimeInfo
agent.Response.GetContainers 1*containers:agent.Response.GetContainers.Container
agent.Response.GetContainers.Container 1?framework_id:FrameworkID 2?executor_id:ExecutorID 3?executor_name:string
 4!container_id:ContainerID 5?container_status:ContainerStatus 6?resource_statistics:ResourceStatistics
agent.Response.GetExecutors 1*executors:agent.Response.GetExecutors.Executor
 2*completed_executors:agent.Response.GetExecutors.Executor
agent.Response.GetExecutors.Executor 1!executor_info:ExecutorInfo
agent.Response.GetFlags 1*flags:Flag
agent.Response.GetFrameworks 1*frameworks:agent.Response.GetFrameworks.Framework
 2*completed_frameworks:agent.Response.GetFrameworks.Framework
agent.Response.GetFrameworks.Framework 1!framework_info:FrameworkInfo
agent.Response.GetHealth 1!healthy:bool
agent.Response.GetLoggingLevel 1!level:uint32
agent.Response.GetMetrics 1*metrics:Metric
agent.Response.GetOperations 1*operations:Operation
agent.Response.GetResourceProviders 1*resource_providers:agent.Response.GetResourceProviders.ResourceProvider
agent.Response.GetResourceProviders.ResourceProvider 1!resource_provider_info:ResourceProviderInfo
 2*total_resources:Resource
agent.Response.GetState 1?get_tasks:agent.Response.GetTasks 2?get_executors:agent.Response.GetExecutors
 3?get_frameworks:agent.Response.GetFrameworks
agent.Response.GetTasks 1*pending_tasks:Task 2*queued_tasks:Task 3*launched_tasks:Task 4*terminated_tasks:Task
 5*completed_tasks:Task
agent.Response.GetVersion 1!version_info:VersionInfo
agent.Response.ListFiles 1*file_infos:FileInfo
agent.Response.ReadFile 1!size:uint64 2!data:bytes
=agent.Response.Type UNKNOWN:0 GET_HEALTH:1 GET_FLAGS:2 GET_VERSION:3 GET_METRICS:4 GET_LOGGING_LEVEL:5 LIST_FILES:6
 READ_FILE:7 GET_STATE:8 GET_CONTAINERS:9 GET_FRAMEWORKS:10 GET_EXECUTORS:11 GET_OPERATIONS:17 GET_TASKS:12 GET_AGENT:14
 GET_RESOURCE_PROVIDERS:16 WAIT_NESTED_CONTAINER:13 WAIT_CONTAINER:15
agent.Response.WaitContainer 1?exit_status:int32 2?state:TaskState 3?reason:TaskStatus.Reason
 4?limitation:TaskResourceLimitation 5?message:string
agent.Response.WaitNestedContainer 1?exit_status:int32 2?state:TaskState 3?reason:TaskStatus.Reason
 4?limitation:TaskResourceLimitation 5?message:string
allocator.InverseOfferStatus 1!status:allocator.InverseOfferStatus.Status 2!framework_id:FrameworkID
 3!timestamp:TimeInfo
=allocator.InverseOfferStatus.Status UNKNOWN:1 ACCEPT:2 DECLINE:3
executor.Call 1!executor_id:ExecutorID 2!framework_id:FrameworkID 3?type:executor.Call.Type
 4?subscribe:executor.Call.Subscribe 5?update:executor.Call.Update 6?message:executor.Call.Message
executor.Call.Message 2!data:bytes
executor.Call.Subscribe 1*unacknowledged_tasks:TaskInfo 2*unacknowledged_updates:executor.Call.Update
=executor.Call.Type UNKNOWN:0 SUBSCRIBE:1 UPDATE:2 MESSAGE:3 HEARTBEAT:4
executor.Call.Update 1!status:TaskStatus
executor.Event 1?type:executor.Event.Type 2?subscribed:executor.Event.Subscribed
 3?acknowledged:executor.Event.Acknowledged 4?launch:executor.Event.Launch 8?launch_group:executor.Event.LaunchGroup
 5?kill:executor.Event.Kill 6?message:executor.Event.Message 7?error:executor.Event.Error
executor.Event.Acknowledged 1!task_id:TaskID 2!uuid:bytes
executor.Event.Error 1!message:string
executor.Event.Kill 1!task_id:TaskID 2?kill_policy:KillPolicy
executor.Event.Launch 1!task:TaskInfo
executor.Event.LaunchGroup 1!task_group:TaskGroupInfo
executor.Event.Message 1!data:bytes
executor.Event.Subscribed 1!executor_info:ExecutorInfo 2!framework_info:FrameworkInfo 3!agent_info:AgentInfo
 4?container_id:ContainerID
=executor.Event.Type UNKNOWN:0 SUBSCRIBED:1 LAUNCH:2 LAUNCH_GROUP:8 KILL:3 ACKNOWLEDGED:4 MESSAGE:5 ERROR:6 SHUTDOWN:7
 HEARTBEAT:9
google.protobuf.Duration 1?seconds:int64=0 2?nanos:int32=0
maintenance.ClusterStatus 1*draining_machines:maintenance.ClusterStatus.DrainingMachine 2*down_machines:MachineID
maintenance.ClusterStatus.DrainingMachine 1!id:MachineID 2*statuses:allocator.InverseOfferStatus
maintenance.Schedule 1*windows:maintenance.Window
maintenance.Window 1*machine_ids:MachineID 2!unavailability:Unavailability
master.Call 1?type:master.Call.Type 2?get_metrics:master.Call.GetMetrics 3?set_logging_level:master.Call.SetLoggingLevel
 4?list_files:master.Call.ListFiles 5?read_file:master.Call.ReadFile 6?update_weights:master.Call.UpdateWeights
 7?reserve_resources:master.Call.ReserveResources 8?unreserve_resources:master.Call.UnreserveResources
 9?create_volumes:master.Call.CreateVolumes 10?destroy_volumes:master.Call.DestroyVolumes
 18?grow_volume:master.Call.GrowVolume 19?shrink_volume:master.Call.ShrinkVolume
 11?update_maintenance_schedule:master.Call.UpdateMaintenanceSchedule 12?start_maintenance:master.Call.StartMaintenance
 13?stop_maintenance:master.Call.StopMaintenance 21?drain_agent:master.Call.DrainAgent
 22?deactivate_agent:master.Call.DeactivateAgent 23?reactivate_agent:master.Call.ReactivateAgent
 20?update_quota:master.Call.UpdateQuota 16?teardown:master.Call.Teardown 17?mark_agent_gone:master.Call.MarkAgentGone
 14?set_quota:master.Call.SetQuota 15?remove_quota:master.Call.RemoveQuota
master.Call.CreateVolumes 1!agent_id:AgentID 2*volumes:Resource
master.Call.DeactivateAgent 1!agent_id:AgentID
master.Call.DestroyVolumes 1!agent_id:AgentID 2*volumes:Resource
master.Call.DrainAgent 1!agent_id:AgentID 2?max_grace_period:google.protobuf.Duration 3?mark_gone:bool=false
master.Call.GetMetrics 1?timeout:DurationInfo
master.Call.GrowVolume 1?agent_id:AgentID 2!volume:Resource 3!addition:Resource
master.Call.ListFiles 1!path:string
master.Call.MarkAgentGone 1!agent_id:AgentID
master.Call.ReactivateAgent 1!agent_id:AgentID
master.Call.ReadFile 1!path:string 2!offset:uint64 3?length:uint64
master.Call.RemoveQuota 1!role:string
master.Call.ReserveResources 1!agent_id:AgentID 3*source:Resource 2*resources:Resource
master.Call.SetLoggingLevel 1!level:uint32 2!duration:DurationInfo
master.Call.SetQuota 1!quota_request:quota.QuotaRequest
master.Call.ShrinkVolume 1?agent_id:AgentID 2!volume:Resource 3!subtract:Value.Scalar
master.Call.StartMaintenance 1*machines:MachineID
master.Call.StopMaintenance 1*machines:MachineID
master.Call.Teardown 1!framework_id:FrameworkID
=master.Call.Type UNKNOWN:0 GET_HEALTH:1 GET_FLAGS:2 GET_VERSION:3 GET_METRICS:4 GET_LOGGING_LEVEL:5 SET_LOGGING_LEVEL:6
 LIST_FILES:7 READ_FILE:8 GET_STATE:9 GET_AGENTS:10 GET_FRAMEWORKS:11 GET_EXECUTORS:12 GET_OPERATIONS:33 GET_TASKS:13
 GET_ROLES:14 GET_WEIGHTS:15 UPDATE_WEIGHTS:16 GET_MASTER:17 SUBSCRIBE:18 RESERVE_RESOURCES:19 UNRESERVE_RESOURCES:20
 CREATE_VOLUMES:21 DESTROY_VOLUMES:22 GROW_VOLUME:34 SHRINK_VOLUME:35 GET_MAINTENANCE_STATUS:23
 GET_MAINTENANCE_SCHEDULE:24 UPDATE_MAINTENANCE_SCHEDULE:25 START_MAINTENANCE:26 STOP_MAINTENANCE:27 DRAIN_AGENT:37
 DEACTIVATE_AGENT:38 REACTIVATE_AGENT:39 GET_QUOTA:28 UPDATE_QUOTA:36 SET_QUOTA:29 REMOVE_QUOTA:30 TEARDOWN:31
 MARK_AGENT_GONE:32
master.Call.UnreserveResources 1!agent_id:AgentID 2*resources:Resource
master.Call.UpdateMaintenanceSchedule 1!schedule:maintenance.Schedule
master.Call.UpdateQuota 1?force:bool 2*quota_configs:quota.QuotaConfig
master.Call.UpdateWeights 1*weight_infos:WeightInfo
master.Event 1?type:master.Event.Type 2?subscribed:master.Event.Subscribed 3?task_added:master.Event.TaskAdded
 4?task_updated:master.Event.TaskUpdated 5?agent_added:master.Event.AgentAdded 6?agent_removed:master.Event.AgentRemoved
 7?framework_added:master.Event.FrameworkAdded 8?framework_updated:master.Event.FrameworkUpdated
 9?framework_removed:master.Event.FrameworkRemoved
master.Event.AgentAdded 1!agent:master.Response.GetAgents.Agent
master.Event.AgentRemoved 1!agent_id:AgentID
master.Event.FrameworkAdded 1!framework:master.Response.GetFrameworks.Framework
master.Event.FrameworkRemoved 1!framework_info:FrameworkInfo
master.Event.FrameworkUpdated 1!framework:master.Response.GetFrameworks.Framework
master.Event.Subscribed 1?get_state:master.Response.GetState 2?heartbeat_interval_seconds:double
master.Event.TaskAdded 1!task:Task
master.Event.TaskUpdated 1!framework_id:FrameworkID 2!status:TaskStatus 3!state:TaskState
=master.Event.Type UNKNOWN:0 SUBSCRIBED:1 TASK_ADDED:2 TASK_UPDATED:3 AGENT_ADDED:4 AGENT_REMOVED:5 FRAMEWORK_ADDED:6
 FRAMEWORK_UPDATED:7 FRAMEWORK_REMOVED:8 HEARTBEAT:9
master.Response 1?type:master.Response.Type 2?get_health:master.Response.GetHealth 3?get_flags:master.Response.GetFlags
 4?get_version:master.Response.GetVersion 5?get_metrics:master.Response.GetMetrics
 6?get_logging_level:master.Response.GetLoggingLevel 7?list_files:master.Response.ListFiles
 8?read_file:master.Response.ReadFile 9?get_state:master.Response.GetState 10?get_agents:master.Response.GetAgents
 11?get_frameworks:master.Response.GetFrameworks 12?get_executors:master.Response.GetExecutors
 20?get_operations:master.Response.GetOperations 13?get_tasks:master.Response.GetTasks
 14?get_roles:master.Response.GetRoles 15?get_weights:master.Response.GetWeights 16?get_master:master.Response.GetMaster
 17?get_maintenance_status:master.Response.GetMaintenanceStatus
 18?get_maintenance_schedule:master.Response.GetMaintenanceSchedule 19?get_quota:master.Response.GetQuota
master.Response.GetAgents 1*agents:master.Response.GetAgents.Agent 2*recovered_agents:AgentInfo
master.Response.GetAgents.Agent 1!agent_info:AgentInfo 2!active:bool 12?deactivated:bool 3!version:string 4?pid:string
 5?registered_time:TimeInfo 6?reregistered_time:TimeInfo 7*total_resources:Resource 8*allocated_resources:Resource
 9*offered_resources:Resource 10*capabilities:AgentInfo.Capability
 11*resource_providers:master.Response.GetAgents.Agent.ResourceProvider 13?drain_info:DrainInfo
 14?estimated_drain_start_time:TimeInfo
master.Response.GetAgents.Agent.ResourceProvider 1!resource_provider_info:ResourceProviderInfo
 2*total_resources:Resource
master.Response.GetExecutors 1*executors:master.Response.GetExecutors.Executor
 2*orphan_executors:master.Response.GetExecutors.Executor
master.Response.GetExecutors.Executor 1!executor_info:ExecutorInfo 2!agent_id:AgentID
master.Response.GetFlags 1*flags:Flag
master.Response.GetFrameworks 1*frameworks:master.Response.GetFrameworks.Framework
 2*completed_frameworks:master.Response.GetFrameworks.Framework 3*recovered_frameworks:FrameworkInfo
master.Response.GetFrameworks.Framework 1!framework_info:FrameworkInfo 2!active:bool 3!connected:bool 11!recovered:bool
 4?registered_time:TimeInfo 5?reregistered_time:TimeInfo 6?unregistered_time:TimeInfo 7*offers:Offer
 8*inverse_offers:InverseOffer 9*allocated_resources:Resource 10*offered_resources:Resource
 12?offer_constraints:scheduler.OfferConstraints
master.Response.GetHealth 1!healthy:bool
master.Response.GetLoggingLevel 1!level:uint32
master.Response.GetMaintenanceSchedule 1!schedule:maintenance.Schedule
master.Response.GetMaintenanceStatus 1!status:maintenance.ClusterStatus
master.Response.GetMaster 1?master_info:MasterInfo 2?start_time:double 3?elected_time:double
master.Response.GetMetrics 1*metrics:Metric
master.Response.GetOperations 1*operations:Operation
master.Response.GetQuota 1!status:quota.QuotaStatus
master.Response.GetRoles 1*roles:Role
master.Response.GetState 1?get_tasks:master.Response.GetTasks 2?get_executors:master.Response.GetExecutors
 3?get_frameworks:master.Response.GetFrameworks 4?get_agents:master.Response.GetAgents
master.Response.GetTasks 1*pending_tasks:Task 2*tasks:Task 5*unreachable_tasks:Task 3*completed_tasks:Task
 4*orphan_tasks:Task
master.Response.GetVersion 1!version_info:VersionInfo
master.Response.GetWeights 1*weight_infos:WeightInfo
master.Response.ListFiles 1*file_infos:FileInfo
master.Response.ReadFile 1!size:uint64 2!data:bytes
=master.Response.Type UNKNOWN:0 GET_HEALTH:1 GET_FLAGS:2 GET_VERSION:3 GET_METRICS:4 GET_LOGGING_LEVEL:5 LIST_FILES:6
 READ_FILE:7 GET_STATE:8 GET_AGENTS:9 GET_FRAMEWORKS:10 GET_EXECUTORS:11 GET_OPERATIONS:19 GET_TASKS:12 GET_ROLES:13
 GET_WEIGHTS:14 GET_MASTER:15 GET_MAINTENANCE_STATUS:16 GET_MAINTENANCE_SCHEDULE:17 GET_QUOTA:18
mesos.internal.AuthenticationMechanismsMessage 1*mechanisms:string
mesos.internal.AuthenticationStartMessage 1!mechanism:string 2?data:bytes
mesos.internal.AuthenticationStepMessage 1!data:bytes
mesos.internal.DeactivateFrameworkMessage 1!framework_id:FrameworkID
mesos.internal.ExecutorRegisteredMessage 2!executor_info:ExecutorInfo 3!framework_id:FrameworkID
 4!framework_info:FrameworkInfo 5!agent_id:AgentID 6!agent_info:AgentInfo
mesos.internal.ExecutorReregisteredMessage 1!agent_id:AgentID 2!agent_info:AgentInfo
mesos.internal.ExecutorToFrameworkMessage 1!agent_id:AgentID 2!framework_id:FrameworkID 3!executor_id:ExecutorID
 4!data:bytes
mesos.internal.ExitedExecutorMessage 1!agent_id:AgentID 2!framework_id:FrameworkID 3!executor_id:ExecutorID
 4!status:int32
mesos.internal.FrameworkErrorMessage 2!message:string
mesos.internal.FrameworkRegisteredMessage 1!framework_id:FrameworkID 2!master_info:MasterInfo
mesos.internal.FrameworkReregisteredMessage 1!framework_id:FrameworkID 2!master_info:MasterInfo
mesos.internal.FrameworkToExecutorMessage 1!agent_id:AgentID 2!framework_id:FrameworkID 3!executor_id:ExecutorID
 4!data:bytes
mesos.internal.KillTaskMessage 1!framework_id:FrameworkID 2!task_id:TaskID 3?kill_policy:KillPolicy
mesos.internal.LaunchTasksMessage 1!framework_id:FrameworkID 3*tasks:TaskInfo 5!filters:Filters 6*offer_ids:OfferID
mesos.internal.LostSlaveMessage 1!agent_id:AgentID
mesos.internal.ReconcileTasksMessage 1!framework_id:FrameworkID 2*statuses:TaskStatus 3?framework:FrameworkInfo
mesos.internal.ReconnectExecutorMessage 1!agent_id:AgentID
mesos.internal.RegisterExecutorMessage 1!framework_id:FrameworkID 2!executor_id:ExecutorID
mesos.internal.RegisterFrameworkMessage 1!framework:FrameworkInfo
mesos.internal.ReregisterExecutorMessage 1!executor_id:ExecutorID 2!framework_id:FrameworkID 3*tasks:TaskInfo
 4*updates:mesos.internal.StatusUpdate
mesos.internal.ReregisterFrameworkMessage 2!framework:FrameworkInfo 3!failover:bool
mesos.internal.RescindResourceOfferMessage 1!offer_id:OfferID
mesos.internal.ResourceOffersMessage 1*offers:Offer 2*pids:string
mesos.internal.ResourceRequestMessage 1!framework_id:FrameworkID 2*requests:Request
mesos.internal.ResourceVersionUUID 1?resource_provider_id:ResourceProviderID 2!uuid:UUID
mesos.internal.ReviveOffersMessage 1!framework_id:FrameworkID 2*roles:string
mesos.internal.RunTaskMessage 1?framework_id:FrameworkID 2!framework:FrameworkInfo 4!task:TaskInfo
 5*resource_version_uuids:mesos.internal.ResourceVersionUUID 3?pid:string 6?launch_executor:bool
mesos.internal.ShutdownExecutorMessage 1?executor_id:ExecutorID 2?framework_id:FrameworkID
mesos.internal.StatusUpdate 1!framework_id:FrameworkID 2?executor_id:ExecutorID 3?agent_id:AgentID 4!status:TaskStatus
 5!timestamp:double 6?uuid:bytes 7?latest_state:TaskState
mesos.internal.StatusUpdateAcknowledgementMessage 1!agent_id:AgentID 2!framework_id:FrameworkID 3!task_id:TaskID
 4!uuid:bytes
mesos.internal.StatusUpdateMessage 1!update:mesos.internal.StatusUpdate 2?pid:string
mesos.internal.UnregisterFrameworkMessage 1!framework_id:FrameworkID
mesos.scheduler.Call 1?framework_id:FrameworkID 2?type:scheduler.Call.Type 3?subscribe:mesos.scheduler.Call.Subscribe
 4?accept:scheduler.Call.Accept 5?decline:scheduler.Call.Decline
 13?accept_inverse_offers:scheduler.Call.AcceptInverseOffers
 14?decline_inverse_offers:scheduler.Call.DeclineInverseOffers 15?revive:scheduler.Call.Revive
 6?kill:scheduler.Call.Kill 7?shutdown:scheduler.Call.Shutdown 8?acknowledge:scheduler.Call.Acknowledge
 17?acknowledge_operation_status:scheduler.Call.AcknowledgeOperationStatus 9?reconcile:scheduler.Call.Reconcile
 18?reconcile_operations:scheduler.Call.ReconcileOperations 10?message:scheduler.Call.Message
 11?request:scheduler.Call.Request 16?suppress:scheduler.Call.Suppress
 19?update_framework:scheduler.Call.UpdateFramework
mesos.scheduler.Call.Subscribe 1!framework_info:FrameworkInfo 2?force:bool 3*suppressed_roles:string
 4?offer_constraints:scheduler.OfferConstraints
quota.QuotaConfig 1!role:string 2?guarantees:{string,Value.Scalar} 3?limits:{string,Value.Scalar}
quota.QuotaInfo 1?role:string 2?principal:string 3*guarantee:Resource
quota.QuotaRequest 1?force:bool 2?role:string 3*guarantee:Resource
quota.QuotaStatus 1*infos:quota.QuotaInfo 2*configs:quota.QuotaConfig
scheduler.AttributeConstraint 1!selector:scheduler.AttributeConstraint.Selector
 2!predicate:scheduler.AttributeConstraint.Predicate
scheduler.AttributeConstraint.Predicate 1?exists:scheduler.AttributeConstraint.Predicate.Exists
 2?not_exists:scheduler.AttributeConstraint.Predicate.NotExists
 3?text_equals:scheduler.AttributeConstraint.Predicate.TextEquals
 4?text_not_equals:scheduler.AttributeConstraint.Predicate.TextNotEquals
 5?text_matches:scheduler.AttributeConstraint.Predicate.TextMatches
 6?text_not_matches:scheduler.AttributeConstraint.Predicate.TextNotMatches
scheduler.AttributeConstraint.Predicate.Exists
scheduler.AttributeConstraint.Predicate.NotExists
scheduler.AttributeConstraint.Predicate.TextEquals 1!value:string
scheduler.AttributeConstraint.Predicate.TextMatches 1!regex:string
scheduler.AttributeConstraint.Predicate.TextNotEquals 1!value:string
scheduler.AttributeConstraint.Predicate.TextNotMatches 1!regex:string
scheduler.AttributeConstraint.Selector 1?pseudoattribute_type:scheduler.AttributeConstraint.Selector.PseudoattributeType
 2?attribute_name:string
=scheduler.AttributeConstraint.Selector.PseudoattributeType UNKNOWN:0 HOSTNAME:1 REGION:2 ZONE:3
scheduler.Call 1?framework_id:FrameworkID 2?type:scheduler.Call.Type 3?subscribe:scheduler.Call.Subscribe
 4?accept:scheduler.Call.Accept 5?decline:scheduler.Call.Decline
 13?accept_inverse_offers:scheduler.Call.AcceptInverseOffers
 14?decline_inverse_offers:scheduler.Call.DeclineInverseOffers 15?revive:scheduler.Call.Revive
 6?kill:scheduler.Call.Kill 7?shutdown:scheduler.Call.Shutdown 8?acknowledge:scheduler.Call.Acknowledge
 17?acknowledge_operation_status:scheduler.Call.AcknowledgeOperationStatus 9?reconcile:scheduler.Call.Reconcile
 18?reconcile_operations:scheduler.Call.ReconcileOperations 10?message:scheduler.Call.Message
 11?request:scheduler.Call.Request 16?suppress:scheduler.Call.Suppress
 19?update_framework:scheduler.Call.UpdateFramework
scheduler.Call.Accept 1*offer_ids:OfferID 2*operations:Offer.Operation 3?filters:Filters
scheduler.Call.AcceptInverseOffers 1*inverse_offer_ids:OfferID 2?filters:Filters
scheduler.Call.Acknowledge 1!agent_id:AgentID 2!task_id:TaskID 3!uuid:bytes
scheduler.Call.AcknowledgeOperationStatus 1?agent_id:AgentID 2?resource_provider_id:ResourceProviderID 3!uuid:bytes
 4!operation_id:OperationID
scheduler.Call.Decline 1*offer_ids:OfferID 2?filters:Filters
scheduler.Call.DeclineInverseOffers 1*inverse_offer_ids:OfferID 2?filters:Filters
scheduler.Call.Kill 1!task_id:TaskID 2?agent_id:AgentID 3?kill_policy:KillPolicy
scheduler.Call.Message 1!agent_id:AgentID 2!executor_id:ExecutorID 3!data:bytes
scheduler.Call.Reconcile 1*tasks:scheduler.Call.Reconcile.Task
scheduler.Call.Reconcile.Task 1!task_id:TaskID 2?agent_id:AgentID
scheduler.Call.ReconcileOperations 1*operations:scheduler.Call.ReconcileOperations.Operation
scheduler.Call.ReconcileOperations.Operation 1!operation_id:OperationID 2?agent_id:AgentID
 3?resource_provider_id:ResourceProviderID
scheduler.Call.Request 1*requests:Request
scheduler.Call.Revive 1*roles:string
scheduler.Call.Shutdown 1!executor_id:ExecutorID 2!agent_id:AgentID
scheduler.Call.Subscribe 1!framework_info:FrameworkInfo 2*suppressed_roles:string
 3?offer_constraints:scheduler.OfferConstraints
scheduler.Call.Suppress 1*roles:string
=scheduler.Call.Type UNKNOWN:0 SUBSCRIBE:1 TEARDOWN:2 ACCEPT:3 DECLINE:4 ACCEPT_INVERSE_OFFERS:13
 DECLINE_INVERSE_OFFERS:14 REVIVE:5 KILL:6 SHUTDOWN:7 ACKNOWLEDGE:8 ACKNOWLEDGE_OPERATION_STATUS:15 RECONCILE:9
 RECONCILE_OPERATIONS:16 MESSAGE:10 REQUEST:11 SUPPRESS:12 UPDATE_FRAMEWORK:17
scheduler.Call.UpdateFramework 1!framework_info:FrameworkInfo 2*suppressed_roles:string
 3?offer_constraints:scheduler.OfferConstraints
scheduler.Event 1?type:scheduler.Event.Type 2?subscribed:scheduler.Event.Subscribed 3?offers:scheduler.Event.Offers
 9?inverse_offers:scheduler.Event.InverseOffers 4?rescind:scheduler.Event.Rescind
 10?rescind_inverse_offer:scheduler.Event.RescindInverseOffer 5?update:scheduler.Event.Update
 11?update_operation_status:scheduler.Event.UpdateOperationStatus 6?message:scheduler.Event.Message
 7?failure:scheduler.Event.Failure 8?error:scheduler.Event.Error
scheduler.Event.Error 1!message:string
scheduler.Event.Failure 1?agent_id:AgentID 2?executor_id:ExecutorID 3?status:int32
scheduler.Event.InverseOffers 1*inverse_offers:InverseOffer
scheduler.Event.Message 1!agent_id:AgentID 2!executor_id:ExecutorID 3!data:bytes
scheduler.Event.Offers 1*offers:Offer
scheduler.Event.Rescind 1!offer_id:OfferID
scheduler.Event.RescindInverseOffer 1!inverse_offer_id:OfferID
scheduler.Event.Subscribed 1!framework_id:FrameworkID 2?heartbeat_interval_seconds:double 3?master_info:MasterInfo
=scheduler.Event.Type UNKNOWN:0 SUBSCRIBED:1 OFFERS:2 INVERSE_OFFERS:9 RESCIND:3 RESCIND_INVERSE_OFFER:10 UPDATE:4
 UPDATE_OPERATION_STATUS:11 MESSAGE:5 FAILURE:6 ERROR:7 HEARTBEAT:8
scheduler.Event.Update 1!status:TaskStatus
scheduler.Event.UpdateOperationStatus 1!status:OperationStatus
scheduler.OfferConstraints 1?role_constraints:{string,scheduler.OfferConstraints.RoleConstraints}
scheduler.OfferConstraints.RoleConstraints 1*groups:scheduler.OfferConstraints.RoleConstraints.Group
scheduler.OfferConstraints.RoleConstraints.Group 1*attribute_constraints:scheduler.AttributeConstraint
"""
