"""The directory, umask and variables that a Slurm job or step inherits from the command that starts it."""

import os
import re
from collections.abc import Mapping, Sequence

from mesos_actor.features.slurm.allocation import IS_OF_THE_NODE
from mesos_actor.features.slurm.environment import without_enclosing_job
from mesos_actor.features.slurm.options import BadOption, Options
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.features.slurm.shell.nodes.limits import read_limits
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime import own_process
from mesos_actor.runtime.user_text import read_text


def working_directory(options: Options) -> str:
    """Return the directory of `--chdir`, or else ours."""
    return os.path.abspath(options.get("chdir", "."))  # noqa: PTH100 - links stay as they are


def read_node_files(options: Options) -> Options:
    """Return the options with the names of nodes in place of files that list them. Raises InvalidInput."""
    paths = {name: options[name] for name in ("nodelist", "exclude") if "/" in options.get(name, "")}
    options = dict(options)
    if "nodefile" in options:
        paths["nodelist"] = options.pop("nodefile")

    for name, path in paths.items():
        nodes = re.sub("#.*", "", read_text(path)).split()
        if not nodes and name == "nodelist":
            raise BadOption(f"{path} names no node; write one on each line")
        options[name] = ",".join(dict.fromkeys(nodes))
    return options


def umask() -> int:
    """Return SLURM_UMASK, or else this process's umask. Raises InvalidInput."""
    chosen = os.environ.get("SLURM_UMASK")
    if chosen:
        if not re.fullmatch("0[0-7]{0,3}", chosen):
            raise InvalidInput(f"SLURM_UMASK={chosen} is no umask; write it like 0022")
        return int(chosen, 8)

    return own_process.umask()


def exported(options: Options, env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that `--export` chooses among `env` or sets. Raises InvalidInput."""
    # As in Slurm, quotes protect commas, and stay in the value.
    items = re.findall(r"""(?:'[^']*'|"[^"]*"|[^,])+""", options.get("export", "ALL"))
    keywords = {item.upper() for item in items} & {"ALL", "NONE"}
    if "NONE" in keywords and len(items) > 1:
        raise InvalidInput("--export: NONE excludes all else; name only the variables")

    variables: dict[str, str] = {}
    if "ALL" in keywords:
        variables.update(env)

    for item in items:
        if item.upper() in keywords:
            continue
        name, equals, value = item.partition("=")
        if name and equals:
            variables[name] = value
        elif name in env:
            variables[name] = env[name]
    return variables


def passed(options: Options, arguments: Sequence[str] = ()) -> str:
    """Return what the job inherits from this process, packed. The user's own SLURM_* pass any `--export`."""
    own = without_enclosing_job(os.environ)
    chosen = {name: value for name, value in own.items() if name.startswith("SLURM_")} | exported(options, own)
    env = {name: value for name, value in chosen.items() if not IS_OF_THE_NODE(name)}
    fields = {"env": env, "arguments": arguments, "umask": umask(), "directory": working_directory(options)}

    # Unasked, limits only rise: the low ones of a login host or a laptop are not meant for the cluster's work.
    if "propagate" in options:
        fields["exact_limits"] = read_limits(options["propagate"])
    else:
        fields["least_limits"] = read_limits("ALL")
    return sandbox.pack(fields)


def refuse_overwritten_input(options: Options) -> None:
    """Raise BadOption if an output has the name of `--input`, which opening it would empty."""
    name = options.get("input", "none")
    if name.lower() in ("none", "all", os.devnull):
        return

    def path_of(key: str) -> str:
        return os.path.realpath(os.path.join(working_directory(options), options[key]))  # noqa: PTH118 - a slow import

    for key in ("output", "error"):
        if key in options and path_of(key) == path_of("input"):
            raise BadOption(f"--{key} would overwrite the input {name!r}; choose another name")
