"""The preset dictionary with which the history deflates an ended job (RFC 1950, FDICT).

Most of a small job's record is keys and defaults, so the dictionary makes the record about a third as large.

NEVER CHANGE IT: stored rows can be inflated only with these very bytes. The words need not follow the code. A stream
names its dictionary by a checksum, so a later release can add a second dictionary beside this one.
"""

_SLURM_REQUEST = (
    b'{"name":"wrap","user":"root","directory":"/home/","submit_dir":"/home/","submit_host":"","submitted_s":18,'
    b'"command":"wrap","partition":"main","layout":[1],"cpus":1,"mem_mib":1000,"gpus":0,"limit_s":0,"variables":{},'
    b'"files":["/dev/null","slurm-%j.out"],"array":[],"max_running":0,"dependencies":[],"needs_any":false,'
    b'"ends_if_never":false,"warning":null,"may_requeue":true,"is_held":false,"begin_s":0,"is_attended":false,'
    b'"account":"","comment":"","noted":{},"tmp_mib":0,"gres":{},"nice":0,"owner":"","task_dependencies":[],'
    b'"mail_types":[],"mail_user":"","components":[],"is_allocation":false}'
)
_SLURM_SPEC = (
    b'","task":[{"cpus":1,"mem":1000,"gpus":0,"disk":0,"custom_resources":{},"constraints":["!exists(partition)"],'
    b'"time_limit":0,"kill_grace":30,"credential":true,"files":[{"name":"slurm_script","data":"","executable":true}],'
    b'"secrets":["passed-variables."],"command":["/bin/sh","-c","exec \\"$MESOS_ACTOR_PYTHON\\" -E -P -m '
    b'mesos_actor.slurm_node","plain"],"env":{"MESOS_ACTOR_SLURM_REQUEST":"%b"},"name":"batch"}],"hold":false,'
    b'"start_at":0,"after":[],"nice":0},"labels":{"slurm/request":"","passed-variables-secret":"passed-variables.",'
    b'"scheduler":"slurm","lacks_files":true}'
) % _SLURM_REQUEST.replace(b'"', b'\\"')
_BATCH_SPEC = (
    b'{"kind":"batch","spec":{"name":"","role":"*","task":[{"name":"","cpus":"1","disk":"0","limits":{},"rlimits":{},'
    b'"output":"","ports":0,"env":{},"uris":[],"cwd":"","stdout":"","stderr":"","instances":1,"max_running":0,'
    b'"max_failures":0,"retries":0,"constraints":[],"time_limit":"0","idle_limit":"0","kill_grace":"3s",'
    b'"warn_before":"0","warn_signal":"USR1","requeues":0,"exclusive":false,"each":["","command":["python3",'
    b'"workdir":"sha256:","shell":"","env":{"MESOS_ACTOR_SCHEDULED_TIME":"20:00+00:00"}}]},'
    b'"labels":{"mesos-actor/cron":"'
)
_MSGPACK_KEYS = (
    b"\x93\x86\xa4name\xa4user\xa5roles\x91\xb3failover_timeout_ms\xce\x006\xee\x80\xa6labels\x82"
    b"\xb0mesos-actor/kind\xa5batch\xb7passed-variables-secret\xd9)passed-variables.\xadslurm/request"
    b"\xb0mesos-actor/cron\xb4mesos-actor/workdirs\xb2mesos-actor/commit\xa9principal\xa8finished\xa5batch\x92"
    b"\xb5user/instance/batch/0\x9d\xa4done\x00\x00\xa0\x00\x00\xc2\x00\x00\xc0\xa0\xc2\x00"
    b"\xacuser/outcome\xc4\x08finished\xacuser/failurefailed: Command exited with status 1"
)

COMMON_WORDS = _SLURM_REQUEST + _SLURM_SPEC + _BATCH_SPEC + _MSGPACK_KEYS
"""The bytes of the preset dictionary with which an ended job's record is deflated."""
