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
    role: str = field(default="*", metadata={"help": "The role in which the jobs get resources."})
    priority: int = field(default=0, metadata={"help": "The workflow's priority in its team, from -1000 to 1000."})
    user: str | None = field(default=None, metadata={"help": "The Unix user of the jobs. Default: you.", "type": str})
    failover_timeout: int = field(
        default=60, metadata={"help": "Seconds after which the jobs are killed if Snakemake is dead or cut off."}
    )
