"""A Snakemake executor plugin that runs each job on a mesos-actor cluster: `snakemake --executor mesos-actor`.

Snakemake finds the plugin by the package's name, and reads the three names below.
See docs/python/integrations/snakemake.md.
"""

from snakemake_interface_executor_plugins.settings import CommonSettings

from snakemake_executor_plugin_mesos_actor.executor import Executor
from snakemake_executor_plugin_mesos_actor.settings import ExecutorSettings

__all__ = ["Executor", "ExecutorSettings", "common_settings"]

common_settings = CommonSettings(
    non_local_exec=True,
    implies_no_shared_fs=False,
    job_deploy_sources=True,
    # Declared variables may be secrets, so they travel in a file.
    pass_envvar_declarations_to_cmd=False,
    # The agents have Snakemake installed, and so can have its storage plugins.
    auto_deploy_default_storage_provider=False,
)
