"""The plugin's options, `--mesos-actor-NAME`. Snakemake builds them from the fields and their types at run time."""

from dataclasses import dataclass, field

from snakemake_interface_executor_plugins.settings import ExecutorSettingsBase


@dataclass
class ExecutorSettings(ExecutorSettingsBase):
    masters: str | None = field(
        default=None,
        metadata={"help": "HOST:PORT[,HOST:PORT...]. Default: as for mesos-actor.", "type": str},
    )
    key_dir: str | None = field(
        default=None, metadata={"help": "The directory of the keys. Default: as for mesos-actor.", "type": str}
    )
    role: str | None = field(default=None, metadata={"help": "The role in which the jobs get resources.", "type": str})
    priority: int | None = field(default=None, metadata={"help": "The workflow's priority in its team.", "type": int})
    user: str | None = field(default=None, metadata={"help": "The Unix user of the jobs. Default: you.", "type": str})
    failover_timeout: str | None = field(
        default=None, metadata={"help": "How long jobs outlive a dead or cut-off Snakemake. Default: 60s.", "type": str}
    )
    job_options: str = field(default="{}", metadata={"help": "Keys of a job file for all jobs, as a JSON object."})
