"""The command `mesos-actor slurm install`, which installs our versions of Slurm's commands."""

import shlex
import shutil
from pathlib import Path
from typing import Annotated

from typer import Argument

from mesos_actor.apps.cli.options import Subcommands
from mesos_actor.apps.cli.output import fail, note
lazy from mesos_actor.features.slurm.shell.commands import COMMANDS, is_ours, write_commands


def install(
    directory: Annotated[Path, Argument(metavar="DIR", help="The directory for the commands, such as ~/.local/bin.")],
) -> None:
    """Put sbatch, srun, squeue, sacct, scancel and Slurm's other commands into a directory.

    Programs that find these commands treat this cluster as a Slurm cluster. A real Slurm's commands are never replaced.
    To uninstall, delete the files.
    """
    directory = directory.expanduser().absolute()
    for path in (directory / name for name in COMMANDS):
        if (path.exists() or path.is_symlink()) and not is_ours(str(path)):
            fail(f"{path} belongs to another program, and nothing was installed; choose another directory")
    try:
        write_commands(str(directory))
    except OSError as error:
        fail(f"{error.filename or directory}: {error.strerror}; choose a directory of your own, such as ~/.local/bin")
    print(f"installed in {directory}:")
    print(f"  {' '.join(COMMANDS)}")
    if not (found := shutil.which("sbatch")) or not is_ours(found):
        hidden = f" in place of {found}" if found else ""
        note(f"to use them{hidden}:")
        note(f'  export PATH={shlex.quote(str(directory))}:"$PATH"')


slurm = Subcommands("Install sbatch, srun, squeue and Slurm's other commands.", install)
