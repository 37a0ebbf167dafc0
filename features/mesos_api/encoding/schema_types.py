"""Schema, in text: what the APIs share, as in Apache's mesos.proto.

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
Address 1?hostname:string 2?ip:string 3!port:int32
AgentID 1!value:string
AgentInfo 1!hostname:string 8?port:int32=5051 3*resources:Resource 5*attributes:Attribute 6?id:AgentID
 10?domain:DomainInfo 7?checkpoint:bool
AgentInfo.Capability 1?type:AgentInfo.Capability.Type
=AgentInfo.Capability.Type UNKNOWN:0 MULTI_ROLE:1 HIERARCHICAL_ROLE:2 RESERVATION_REFINEMENT:3 RESOURCE_PROVIDER:4
 RESIZE_VOLUME:5 AGENT_OPERATION_FEEDBACK:6 AGENT_DRAINING:7 TASK_RESOURCE_LIMITS:8
Attribute 1!name:string 2!type:Value.Type 3?scalar:Value.Scalar 4?ranges:Value.Ranges 6?set:Value.Set 5?text:Value.Text
CSIPluginContainerInfo 1*services:CSIPluginContainerInfo.Service 2?command:CommandInfo 3*resources:Resource
 4?container:ContainerInfo
=CSIPluginContainerInfo.Service UNKNOWN:0 CONTROLLER_SERVICE:1 NODE_SERVICE:2
CSIPluginEndpoint 1!csi_service:CSIPluginContainerInfo.Service 2!endpoint:string
CSIPluginInfo 1!type:string 2?name:string=default 3*containers:CSIPluginContainerInfo 4*endpoints:CSIPluginEndpoint
 5?target_path_root:string 6?target_path_exists:bool
CapabilityInfo 1*capabilities:CapabilityInfo.Capability
=CapabilityInfo.Capability UNKNOWN:0 CHOWN:1000 DAC_OVERRIDE:1001 DAC_READ_SEARCH:1002 FOWNER:1003 FSETID:1004 KILL:1005
 SETGID:1006 SETUID:1007 SETPCAP:1008 LINUX_IMMUTABLE:1009 NET_BIND_SERVICE:1010 NET_BROADCAST:1011 NET_ADMIN:1012
 NET_RAW:1013 IPC_LOCK:1014 IPC_OWNER:1015 SYS_MODULE:1016 SYS_RAWIO:1017 SYS_CHROOT:1018 SYS_PTRACE:1019 SYS_PACCT:1020
 SYS_ADMIN:1021 SYS_BOOT:1022 SYS_NICE:1023 SYS_RESOURCE:1024 SYS_TIME:1025 SYS_TTY_CONFIG:1026 MKNOD:1027 LEASE:1028
 AUDIT_WRITE:1029 AUDIT_CONTROL:1030 SETFCAP:1031 MAC_OVERRIDE:1032 MAC_ADMIN:1033 SYSLOG:1034 WAKE_ALARM:1035
 BLOCK_SUSPEND:1036 AUDIT_READ:1037
CgroupInfo 1?net_cls:CgroupInfo.NetCls
CgroupInfo.Blkio.CFQ.Statistics 1?device:Device.Number 2?sectors:uint64 3?time:uint64
 4*io_serviced:CgroupInfo.Blkio.Value 5*io_service_bytes:CgroupInfo.Blkio.Value 6*io_service_time:CgroupInfo.Blkio.Value
 7*io_wait_time:CgroupInfo.Blkio.Value 8*io_merged:CgroupInfo.Blkio.Value 9*io_queued:CgroupInfo.Blkio.Value
=CgroupInfo.Blkio.Operation UNKNOWN:0 TOTAL:1 READ:2 WRITE:3 SYNC:4 ASYNC:5 DISCARD:6
CgroupInfo.Blkio.Statistics 1*cfq:CgroupInfo.Blkio.CFQ.Statistics 2*cfq_recursive:CgroupInfo.Blkio.CFQ.Statistics
 3*throttling:CgroupInfo.Blkio.Throttling.Statistics
CgroupInfo.Blkio.Throttling.Statistics 1?device:Device.Number 2*io_serviced:CgroupInfo.Blkio.Value
 3*io_service_bytes:CgroupInfo.Blkio.Value
CgroupInfo.Blkio.Value 1?op:CgroupInfo.Blkio.Operation 2?value:uint64
CgroupInfo.NetCls 1?classid:uint32
CheckInfo 1?type:CheckInfo.Type 2?command:CheckInfo.Command 3?http:CheckInfo.Http 7?tcp:CheckInfo.Tcp
 4?delay_seconds:double=15 5?interval_seconds:double=10 6?timeout_seconds:double=20
CheckInfo.Command 1!command:CommandInfo
CheckInfo.Http 1!port:uint32 2?path:string
CheckInfo.Tcp 1!port:uint32
=CheckInfo.Type UNKNOWN:0 COMMAND:1 HTTP:2 TCP:3
CheckStatusInfo 1?type:CheckInfo.Type 2?command:CheckStatusInfo.Command 3?http:CheckStatusInfo.Http
 4?tcp:CheckStatusInfo.Tcp
CheckStatusInfo.Command 1?exit_code:int32
CheckStatusInfo.Http 1?status_code:uint32
CheckStatusInfo.Tcp 1?succeeded:bool
CommandInfo 1*uris:CommandInfo.URI 2?environment:Environment 6?shell:bool=true 3?value:string 7*arguments:string
 5?user:string
CommandInfo.URI 1!value:string 2?executable:bool 3?extract:bool=true 4?cache:bool 5?output_file:string
ContainerID 1!value:string 2?parent:ContainerID
ContainerInfo 1!type:ContainerInfo.Type 2*volumes:Volume 4?hostname:string 3?docker:ContainerInfo.DockerInfo
 5?mesos:ContainerInfo.MesosInfo 7*network_infos:NetworkInfo 8?linux_info:LinuxInfo 9?rlimit_info:RLimitInfo
 10?tty_info:TTYInfo
ContainerInfo.DockerInfo 1!image:string 2?network:ContainerInfo.DockerInfo.Network=HOST
 3*port_mappings:ContainerInfo.DockerInfo.PortMapping 4?privileged:bool=false 5*parameters:Parameter
 6?force_pull_image:bool 7?volume_driver:string
=ContainerInfo.DockerInfo.Network HOST:1 BRIDGE:2 NONE:3 USER:4
ContainerInfo.DockerInfo.PortMapping 1!host_port:uint32 2!container_port:uint32 3?protocol:string
ContainerInfo.MesosInfo 1?image:Image
=ContainerInfo.Type DOCKER:1 MESOS:2
ContainerStatus 4?container_id:ContainerID 1*network_infos:NetworkInfo 2?cgroup_info:CgroupInfo 3?executor_pid:uint32
Credential 1!principal:string 2?secret:string
Device.Number 1!major_number:uint64 2!minor_number:uint64
DiscoveryInfo 1!visibility:DiscoveryInfo.Visibility 2?name:string 3?environment:string 4?location:string
 5?version:string 6?ports:Ports 7?labels:Labels
=DiscoveryInfo.Visibility FRAMEWORK:0 CLUSTER:1 EXTERNAL:2
DiskStatistics 1?source:Resource.DiskInfo.Source 2?persistence:Resource.DiskInfo.Persistence 3?limit_bytes:uint64
 4?used_bytes:uint64
DomainInfo 1?fault_domain:DomainInfo.FaultDomain
DomainInfo.FaultDomain 1!region:DomainInfo.FaultDomain.RegionInfo 2!zone:DomainInfo.FaultDomain.ZoneInfo
DomainInfo.FaultDomain.RegionInfo 1!name:string
DomainInfo.FaultDomain.ZoneInfo 1!name:string
DrainConfig 1?max_grace_period:DurationInfo 2?mark_gone:bool=false
DrainInfo 1!state:DrainState 2!config:DrainConfig
=DrainState UNKNOWN:0 DRAINING:1 DRAINED:2
DurationInfo 1!nanoseconds:int64
Environment 1*variables:Environment.Variable
Environment.Variable 1!name:string 3?type:Environment.Variable.Type=VALUE 2?value:string 4?secret:Secret
=Environment.Variable.Type UNKNOWN:0 VALUE:1 SECRET:2
ExecutorID 1!value:string
ExecutorInfo 15?type:ExecutorInfo.Type 1!executor_id:ExecutorID 8?framework_id:FrameworkID 7?command:CommandInfo
 11?container:ContainerInfo 5*resources:Resource 9?name:string 10?source:string 4?data:bytes 12?discovery:DiscoveryInfo
 13?shutdown_grace_period:DurationInfo 14?labels:Labels
=ExecutorInfo.Type UNKNOWN:0 DEFAULT:1 CUSTOM:2
FileInfo 1!path:string 2?nlink:int32 3?size:uint64 4?mtime:TimeInfo 5?mode:uint32 6?uid:string 7?gid:string
Filters 1?refuse_seconds:double=5
Flag 1!name:string 2?value:string
FrameworkID 1!value:string
FrameworkInfo 1!user:string 2!name:string 3?id:FrameworkID 4?failover_timeout:double=0 5?checkpoint:bool=false
 6?role:string 12*roles:string 7?hostname:string 8?principal:string 9?webui_url:string
 10*capabilities:FrameworkInfo.Capability 11?labels:Labels 13?offer_filters:{string,OfferFilters}
FrameworkInfo.Capability 1?type:FrameworkInfo.Capability.Type
=FrameworkInfo.Capability.Type UNKNOWN:0 REVOCABLE_RESOURCES:1 TASK_KILLING_STATE:2 GPU_RESOURCES:3 SHARED_RESOURCES:4
 PARTITION_AWARE:5 MULTI_ROLE:6 RESERVATION_REFINEMENT:7 REGION_AWARE:8
HealthCheck 2?delay_seconds:double=15 3?interval_seconds:double=10 4?timeout_seconds:double=20
 5?consecutive_failures:uint32=3 6?grace_period_seconds:double=10 8?type:HealthCheck.Type 7?command:CommandInfo
 1?http:HealthCheck.HTTPCheckInfo 9?tcp:HealthCheck.TCPCheckInfo
HealthCheck.HTTPCheckInfo 5?protocol:NetworkInfo.Protocol=IPv4 3?scheme:string 1!port:uint32 2?path:string
 4*statuses:uint32
HealthCheck.TCPCheckInfo 2?protocol:NetworkInfo.Protocol=IPv4 1!port:uint32
=HealthCheck.Type UNKNOWN:0 COMMAND:1 HTTP:2 TCP:3
IcmpStatistics 1?InMsgs:int64 2?InErrors:int64 3?InCsumErrors:int64 4?InDestUnreachs:int64 5?InTimeExcds:int64
 6?InParmProbs:int64 7?InSrcQuenchs:int64 8?InRedirects:int64 9?InEchos:int64 10?InEchoReps:int64 11?InTimestamps:int64
 12?InTimestampReps:int64 13?InAddrMasks:int64 14?InAddrMaskReps:int64 15?OutMsgs:int64 16?OutErrors:int64
 17?OutDestUnreachs:int64 18?OutTimeExcds:int64 19?OutParmProbs:int64 20?OutSrcQuenchs:int64 21?OutRedirects:int64
 22?OutEchos:int64 23?OutEchoReps:int64 24?OutTimestamps:int64 25?OutTimestampReps:int64 26?OutAddrMasks:int64
 27?OutAddrMaskReps:int64
Image 1!type:Image.Type 2?appc:Image.Appc 3?docker:Image.Docker 4?cached:bool=true
Image.Appc 1!name:string 2?id:string 3?labels:Labels
Image.Docker 1!name:string 2?credential:Credential 3?config:Secret
=Image.Type APPC:1 DOCKER:2
InverseOffer 1!id:OfferID 2?url:URL 3!framework_id:FrameworkID 4?agent_id:AgentID 5!unavailability:Unavailability
 6*resources:Resource
IpStatistics 1?Forwarding:int64 2?DefaultTTL:int64 3?InReceives:int64 4?InHdrErrors:int64 5?InAddrErrors:int64
 6?ForwDatagrams:int64 7?InUnknownProtos:int64 8?InDiscards:int64 9?InDelivers:int64 10?OutRequests:int64
 11?OutDiscards:int64 12?OutNoRoutes:int64 13?ReasmTimeout:int64 14?ReasmReqds:int64 15?ReasmOKs:int64
 16?ReasmFails:int64 17?FragOKs:int64 18?FragFails:int64 19?FragCreates:int64
KillPolicy 1?grace_period:DurationInfo
Label 1!key:string 2?value:string
Labels 1*labels:Label
LinuxInfo 1?capability_info:CapabilityInfo 2?bounding_capabilities:CapabilityInfo
 3?effective_capabilities:CapabilityInfo 4?share_pid_namespace:bool 5?seccomp:SeccompInfo 6?ipc_mode:LinuxInfo.IpcMode
 7?shm_size:uint32 8?share_cgroups:bool=true
=LinuxInfo.IpcMode UNKNOWN:0 PRIVATE:1 SHARE_PARENT:2
MachineID 1?hostname:string 2?ip:string
MasterInfo 1!id:string 2!ip:uint32 3!port:uint32=5050 4?pid:string 5?hostname:string 6?version:string 7?address:Address
 8?domain:DomainInfo 9*capabilities:MasterInfo.Capability
MasterInfo.Capability 1?type:MasterInfo.Capability.Type
=MasterInfo.Capability.Type UNKNOWN:0 AGENT_UPDATE:1 AGENT_DRAINING:2
Metric 1!name:string 2?value:double
MountPropagation 1?mode:MountPropagation.Mode
=MountPropagation.Mode UNKNOWN:0 HOST_TO_CONTAINER:1 BIDIRECTIONAL:2
NetworkInfo 5*ip_addresses:NetworkInfo.IPAddress 6?name:string 3*groups:string 4?labels:Labels
 7*port_mappings:NetworkInfo.PortMapping
NetworkInfo.IPAddress 1?protocol:NetworkInfo.Protocol=IPv4 2?ip_address:string
NetworkInfo.PortMapping 1!host_port:uint32 2!container_port:uint32 3?protocol:string
=NetworkInfo.Protocol IPv4:1 IPv6:2
Offer 1!id:OfferID 2!framework_id:FrameworkID 3!agent_id:AgentID 4!hostname:string 8?url:URL 11?domain:DomainInfo
 5*resources:Resource 7*attributes:Attribute 6*executor_ids:ExecutorID 9?unavailability:Unavailability
 10?allocation_info:Resource.AllocationInfo
Offer.Operation 1?type:Offer.Operation.Type 12?id:OperationID 2?launch:Offer.Operation.Launch
 7?launch_group:Offer.Operation.LaunchGroup 3?reserve:Offer.Operation.Reserve 4?unreserve:Offer.Operation.Unreserve
 5?create:Offer.Operation.Create 6?destroy:Offer.Operation.Destroy 13?grow_volume:Offer.Operation.GrowVolume
 14?shrink_volume:Offer.Operation.ShrinkVolume 15?create_disk:Offer.Operation.CreateDisk
 16?destroy_disk:Offer.Operation.DestroyDisk
Offer.Operation.Create 1*volumes:Resource
Offer.Operation.CreateDisk 1!source:Resource 2!target_type:Resource.DiskInfo.Source.Type 3?target_profile:string
Offer.Operation.Destroy 1*volumes:Resource
Offer.Operation.DestroyDisk 1!source:Resource
Offer.Operation.GrowVolume 1!volume:Resource 2!addition:Resource
Offer.Operation.Launch 1*task_infos:TaskInfo
Offer.Operation.LaunchGroup 1!executor:ExecutorInfo 2!task_group:TaskGroupInfo
Offer.Operation.Reserve 2*source:Resource 1*resources:Resource
Offer.Operation.ShrinkVolume 1!volume:Resource 2!subtract:Value.Scalar
=Offer.Operation.Type UNKNOWN:0 LAUNCH:1 LAUNCH_GROUP:6 RESERVE:2 UNRESERVE:3 CREATE:4 DESTROY:5 GROW_VOLUME:11
 SHRINK_VOLUME:12 CREATE_DISK:13 DESTROY_DISK:14
Offer.Operation.Unreserve 1*resources:Resource
OfferFilters 1?min_allocatable_resources:OfferFilters.MinAllocatableResources
OfferFilters.MinAllocatableResources 1*quantities:OfferFilters.ResourceQuantities
OfferFilters.ResourceQuantities 1?quantities:{string,Value.Scalar}
OfferID 1!value:string
Operation 1?framework_id:FrameworkID 2?agent_id:AgentID 3!info:Offer.Operation 4!latest_status:OperationStatus
 5*statuses:OperationStatus 6!uuid:UUID
OperationID 1!value:string
=OperationState OPERATION_UNSUPPORTED:0 OPERATION_PENDING:1 OPERATION_FINISHED:2 OPERATION_FAILED:3 OPERATION_ERROR:4
 OPERATION_DROPPED:5 OPERATION_UNREACHABLE:6 OPERATION_GONE_BY_OPERATOR:7 OPERATION_RECOVERING:8 OPERATION_UNKNOWN:9
OperationStatus 1?operation_id:OperationID 2!state:OperationState 3?message:string 4*converted_resources:Resource
 5?uuid:UUID 6?agent_id:AgentID 7?resource_provider_id:ResourceProviderID
Parameter 1!key:string 2!value:string
Parameters 1*parameter:Parameter
PerfStatistics 1!timestamp:double 2!duration:double 3?cycles:uint64 4?stalled_cycles_frontend:uint64
 5?stalled_cycles_backend:uint64 6?instructions:uint64 7?cache_references:uint64 8?cache_misses:uint64 9?branches:uint64
 10?branch_misses:uint64 11?bus_cycles:uint64 12?ref_cycles:uint64 13?cpu_clock:double 14?task_clock:double
 15?page_faults:uint64 16?minor_faults:uint64 17?major_faults:uint64 18?context_switches:uint64 19?cpu_migrations:uint64
 20?alignment_faults:uint64 21?emulation_faults:uint64 22?l1_dcache_loads:uint64 23?l1_dcache_load_misses:uint64
 24?l1_dcache_stores:uint64 25?l1_dcache_store_misses:uint64 26?l1_dcache_prefetches:uint64
 27?l1_dcache_prefetch_misses:uint64 28?l1_icache_loads:uint64 29?l1_icache_load_misses:uint64
 30?l1_icache_prefetches:uint64 31?l1_icache_prefetch_misses:uint64 32?llc_loads:uint64 33?llc_load_misses:uint64
 34?llc_stores:uint64 35?llc_store_misses:uint64 36?llc_prefetches:uint64 37?llc_prefetch_misses:uint64
 38?dtlb_loads:uint64 39?dtlb_load_misses:uint64 40?dtlb_stores:uint64 41?dtlb_store_misses:uint64
 42?dtlb_prefetches:uint64 43?dtlb_prefetch_misses:uint64 44?itlb_loads:uint64 45?itlb_load_misses:uint64
 46?branch_loads:uint64 47?branch_load_misses:uint64 48?node_loads:uint64 49?node_load_misses:uint64
 50?node_stores:uint64 51?node_store_misses:uint64 52?node_prefetches:uint64 53?node_prefetch_misses:uint64
Port 1!number:uint32 2?name:string 3?protocol:string 4?visibility:DiscoveryInfo.Visibility 5?labels:Labels
Ports 1*ports:Port
RLimitInfo 1*rlimits:RLimitInfo.RLimit
RLimitInfo.RLimit 1?type:RLimitInfo.RLimit.Type 2?hard:uint64 3?soft:uint64
=RLimitInfo.RLimit.Type UNKNOWN:0 RLMT_AS:1 RLMT_CORE:2 RLMT_CPU:3 RLMT_DATA:4 RLMT_FSIZE:5 RLMT_LOCKS:6 RLMT_MEMLOCK:7
 RLMT_MSGQUEUE:8 RLMT_NICE:9 RLMT_NOFILE:10 RLMT_NPROC:11 RLMT_RSS:12 RLMT_RTPRIO:13 RLMT_RTTIME:14 RLMT_SIGPENDING:15
 RLMT_STACK:16
Request 1?agent_id:AgentID 2*resources:Resource
Resource 12?provider_id:ResourceProviderID 1!name:string 2!type:Value.Type 3?scalar:Value.Scalar 4?ranges:Value.Ranges
 5?set:Value.Set 6?role:string 11?allocation_info:Resource.AllocationInfo 8?reservation:Resource.ReservationInfo
 13*reservations:Resource.ReservationInfo 7?disk:Resource.DiskInfo 9?revocable:Resource.RevocableInfo
 10?shared:Resource.SharedInfo
Resource.AllocationInfo 1?role:string
Resource.DiskInfo 1?persistence:Resource.DiskInfo.Persistence 2?volume:Volume 3?source:Resource.DiskInfo.Source
Resource.DiskInfo.Persistence 1!id:string 2?principal:string
Resource.DiskInfo.Source 1!type:Resource.DiskInfo.Source.Type 2?path:Resource.DiskInfo.Source.Path
 3?mount:Resource.DiskInfo.Source.Mount 7?vendor:string 4?id:string 5?metadata:Labels 6?profile:string
Resource.DiskInfo.Source.Mount 1?root:string
Resource.DiskInfo.Source.Path 1?root:string
=Resource.DiskInfo.Source.Type UNKNOWN:0 PATH:1 MOUNT:2 BLOCK:3 RAW:4
Resource.ReservationInfo 4?type:Resource.ReservationInfo.Type 3?role:string 1?principal:string 2?labels:Labels
=Resource.ReservationInfo.Type UNKNOWN:0 STATIC:1 DYNAMIC:2
Resource.RevocableInfo
Resource.SharedInfo
ResourceProviderID 1!value:string
ResourceProviderInfo 1?id:ResourceProviderID 2*attributes:Attribute 3!type:string 4!name:string
 5*default_reservations:Resource.ReservationInfo 6?storage:ResourceProviderInfo.Storage
ResourceProviderInfo.Storage 1!plugin:CSIPluginInfo 2?reconciliation_interval_seconds:double
ResourceStatistics 1!timestamp:double 30?processes:uint32 31?threads:uint32 2?cpus_user_time_secs:double
 3?cpus_system_time_secs:double 4?cpus_limit:double 45?cpus_soft_limit:double 7?cpus_nr_periods:uint32
 8?cpus_nr_throttled:uint32 9?cpus_throttled_time_secs:double 36?mem_total_bytes:uint64 37?mem_total_memsw_bytes:uint64
 6?mem_limit_bytes:uint64 38?mem_soft_limit_bytes:uint64 10?mem_file_bytes:uint64 11?mem_anon_bytes:uint64
 39?mem_cache_bytes:uint64 5?mem_rss_bytes:uint64 12?mem_mapped_file_bytes:uint64 40?mem_swap_bytes:uint64
 41?mem_unevictable_bytes:uint64 32?mem_low_pressure_counter:uint64 33?mem_medium_pressure_counter:uint64
 34?mem_critical_pressure_counter:uint64 26?disk_limit_bytes:uint64 27?disk_used_bytes:uint64
 43*disk_statistics:DiskStatistics 44?blkio_statistics:CgroupInfo.Blkio.Statistics 13?perf:PerfStatistics
 14?net_rx_packets:uint64 15?net_rx_bytes:uint64 16?net_rx_errors:uint64 17?net_rx_dropped:uint64
 18?net_tx_packets:uint64 19?net_tx_bytes:uint64 20?net_tx_errors:uint64 21?net_tx_dropped:uint64
 22?net_tcp_rtt_microsecs_p50:double 23?net_tcp_rtt_microsecs_p90:double 24?net_tcp_rtt_microsecs_p95:double
 25?net_tcp_rtt_microsecs_p99:double 28?net_tcp_active_connections:double 29?net_tcp_time_wait_connections:double
 35*net_traffic_control_statistics:TrafficControlStatistics 42?net_snmp_statistics:SNMPStatistics
Role 1!name:string 2!weight:double 3*frameworks:FrameworkID 4*resources:Resource
SNMPStatistics 1?ip_stats:IpStatistics 2?icmp_stats:IcmpStatistics 3?tcp_stats:TcpStatistics 4?udp_stats:UdpStatistics
SeccompInfo 1?profile_name:string 2?unconfined:bool
Secret 1?type:Secret.Type 2?reference:Secret.Reference 3?value:Secret.Value
Secret.Reference 1!name:string 2?key:string
=Secret.Type UNKNOWN:0 REFERENCE:1 VALUE:2
Secret.Value 1!data:bytes
TTYInfo 1?window_size:TTYInfo.WindowSize
TTYInfo.WindowSize 1!rows:uint32 2!columns:uint32
Task 1!name:string 2!task_id:TaskID 3!framework_id:FrameworkID 4?executor_id:ExecutorID 5!agent_id:AgentID
 6!state:TaskState 7*resources:Resource 8*statuses:TaskStatus 9?status_update_state:TaskState
 10?status_update_uuid:bytes 11?labels:Labels 12?discovery:DiscoveryInfo 13?container:ContainerInfo
 15?health_check:HealthCheck 16?kill_policy:KillPolicy 14?user:string 17?limits:{string,Value.Scalar}
TaskGroupInfo 1*tasks:TaskInfo
TaskID 1!value:string
TaskInfo 1!name:string 2!task_id:TaskID 3!agent_id:AgentID 4*resources:Resource 5?executor:ExecutorInfo
 7?command:CommandInfo 9?container:ContainerInfo 8?health_check:HealthCheck 13?check:CheckInfo 12?kill_policy:KillPolicy
 6?data:bytes 10?labels:Labels 11?discovery:DiscoveryInfo 14?max_completion_time:DurationInfo
 15?limits:{string,Value.Scalar}
TaskResourceLimitation 1*resources:Resource
=TaskState TASK_STAGING:6 TASK_STARTING:0 TASK_RUNNING:1 TASK_KILLING:8 TASK_FINISHED:2 TASK_FAILED:3 TASK_KILLED:4
 TASK_ERROR:7 TASK_LOST:5 TASK_DROPPED:9 TASK_UNREACHABLE:10 TASK_GONE:11 TASK_GONE_BY_OPERATOR:12 TASK_UNKNOWN:13
TaskStatus 1!task_id:TaskID 2!state:TaskState 4?message:string 9?source:TaskStatus.Source 10?reason:TaskStatus.Reason
 3?data:bytes 5?agent_id:AgentID 7?executor_id:ExecutorID 6?timestamp:double 11?uuid:bytes 8?healthy:bool
 15?check_status:CheckStatusInfo 12?labels:Labels 13?container_status:ContainerStatus 14?unreachable_time:TimeInfo
 16?limitation:TaskResourceLimitation
=TaskStatus.Reason REASON_COMMAND_EXECUTOR_FAILED:0 REASON_CONTAINER_LAUNCH_FAILED:21 REASON_CONTAINER_LIMITATION:19
 REASON_CONTAINER_LIMITATION_DISK:20 REASON_CONTAINER_LIMITATION_MEMORY:8 REASON_CONTAINER_PREEMPTED:17
 REASON_CONTAINER_UPDATE_FAILED:22 REASON_MAX_COMPLETION_TIME_REACHED:33 REASON_EXECUTOR_REGISTRATION_TIMEOUT:23
 REASON_EXECUTOR_REREGISTRATION_TIMEOUT:24 REASON_EXECUTOR_TERMINATED:1 REASON_EXECUTOR_UNREGISTERED:2
 REASON_FRAMEWORK_REMOVED:3 REASON_GC_ERROR:4 REASON_INVALID_FRAMEWORKID:5 REASON_INVALID_OFFERS:6
 REASON_IO_SWITCHBOARD_EXITED:27 REASON_MASTER_DISCONNECTED:7 REASON_RECONCILIATION:9 REASON_RESOURCES_UNKNOWN:18
 REASON_AGENT_DISCONNECTED:10 REASON_AGENT_DRAINING:34 REASON_AGENT_REMOVED:11 REASON_AGENT_REMOVED_BY_OPERATOR:31
 REASON_AGENT_REREGISTERED:32 REASON_AGENT_RESTARTED:12 REASON_AGENT_UNKNOWN:13 REASON_TASK_KILLED_DURING_LAUNCH:30
 REASON_TASK_CHECK_STATUS_UPDATED:28 REASON_TASK_HEALTH_CHECK_STATUS_UPDATED:29 REASON_TASK_GROUP_INVALID:25
 REASON_TASK_GROUP_UNAUTHORIZED:26 REASON_TASK_INVALID:14 REASON_TASK_UNAUTHORIZED:15 REASON_TASK_UNKNOWN:16
=TaskStatus.Source SOURCE_MASTER:0 SOURCE_AGENT:1 SOURCE_EXECUTOR:2
TcpStatistics 1?RtoAlgorithm:int64 2?RtoMin:int64 3?RtoMax:int64 4?MaxConn:int64 5?ActiveOpens:int64
 6?PassiveOpens:int64 7?AttemptFails:int64 8?EstabResets:int64 9?CurrEstab:int64 10?InSegs:int64 11?OutSegs:int64
 12?RetransSegs:int64 13?InErrs:int64 14?OutRsts:int64 15?InCsumErrors:int64
TimeInfo 1!nanoseconds:int64
TrafficControlStatistics 1!id:string 2?backlog:uint64 3?bytes:uint64 4?drops:uint64 5?overlimits:uint64 6?packets:uint64
 7?qlen:uint64 8?ratebps:uint64 9?ratepps:uint64 10?requeues:uint64
URL 1!scheme:string 2!address:Address 3?path:string 4*query:Parameter 5?fragment:string
UUID 1!value:bytes
UdpStatistics 1?InDatagrams:int64 2?NoPorts:int64 3?InErrors:int64 4?OutDatagrams:int64 5?RcvbufErrors:int64
 6?SndbufErrors:int64 7?InCsumErrors:int64 8?IgnoredMulti:int64
Unavailability 1!start:TimeInfo 2?duration:DurationInfo
Value.Range 1!begin:uint64 2!end:uint64
Value.Ranges 1*range:Value.Range
Value.Scalar 1!value:double
Value.Set 1*item:string
Value.Text 1!value:string
=Value.Type SCALAR:0 RANGES:1 SET:2 TEXT:3
VersionInfo 1!version:string 2?build_date:string 3?build_time:double 4?build_user:string 5?git_sha:string
 6?git_branch:string 7?git_tag:string
Volume 3!mode:Volume.Mode 1!container_path:string 2?host_path:string 4?image:Image 5?source:Volume.Source
=Volume.Mode RW:1 RO:2
Volume.Source 1?type:Volume.Source.Type 2?docker_volume:Volume.Source.DockerVolume 5?host_path:Volume.Source.HostPath
 3?sandbox_path:Volume.Source.SandboxPath 4?secret:Secret 6?csi_volume:Volume.Source.CSIVolume
Volume.Source.CSIVolume 1!plugin_name:string 2?static_provisioning:Volume.Source.CSIVolume.StaticProvisioning
Volume.Source.CSIVolume.StaticProvisioning 1!volume_id:string
 2!volume_capability:Volume.Source.CSIVolume.VolumeCapability 3?node_stage_secrets:{string,Secret}
 4?node_publish_secrets:{string,Secret} 5?volume_context:{string,string}
Volume.Source.CSIVolume.VolumeCapability 1?block:Volume.Source.CSIVolume.VolumeCapability.BlockVolume
 2?mount:Volume.Source.CSIVolume.VolumeCapability.MountVolume
 3!access_mode:Volume.Source.CSIVolume.VolumeCapability.AccessMode
Volume.Source.CSIVolume.VolumeCapability.AccessMode 1!mode:Volume.Source.CSIVolume.VolumeCapability.AccessMode.Mode
=Volume.Source.CSIVolume.VolumeCapability.AccessMode.Mode UNKNOWN:0 SINGLE_NODE_WRITER:1 SINGLE_NODE_READER_ONLY:2
 MULTI_NODE_READER_ONLY:3 MULTI_NODE_SINGLE_WRITER:4 MULTI_NODE_MULTI_WRITER:5
Volume.Source.CSIVolume.VolumeCapability.BlockVolume
Volume.Source.CSIVolume.VolumeCapability.MountVolume 1?fs_type:string 2*mount_flags:string
Volume.Source.DockerVolume 1?driver:string 2!name:string 3?driver_options:Parameters
Volume.Source.HostPath 1!path:string 2?mount_propagation:MountPropagation
Volume.Source.SandboxPath 1?type:Volume.Source.SandboxPath.Type 2!path:string
=Volume.Source.SandboxPath.Type UNKNOWN:0 SELF:1 PARENT:2
=Volume.Source.Type UNKNOWN:0 DOCKER_VOLUME:1 HOST_PATH:4 SANDBOX_PATH:2 SECRET:3 CSI_VOLUME:5
WeightInfo 1!weight:double 2?role:string
"""
