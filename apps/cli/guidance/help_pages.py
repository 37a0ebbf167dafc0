"""The layout of `--help`: what people need daily comes first."""

import inspect
import re
from collections.abc import Mapping
from typing import Any

import typer
lazy from typer._click import HelpFormatter

from mesos_actor.apps.cli.commands import COMMANDS, DAILY, SECTIONS
from mesos_actor.apps.cli.guidance.about import LISTS_ALL

TASK_OPTION_GROUPS = {
    "Common options": "name cpus mem gpus time-limit workdir uri package image env shell interactive terminal dry-run",
    "Many instances": "instances array each table lines max-running max-failures retries again indexes gang",
    "Output and results": "stdout stderr output-file output-limit notify json",
    "When and where to start": "after start-at hold nice priority role constraint placement exclusive",
    "More about resources": "disk gpu-mem ports resource limit rlimit preemptible revocable revocable-cpus",
    "Environment": "cwd user env-all no-env secret credential key var",
    "Containers": "volume network publish entrypoint pull pull-secret read-only container-type no-reuse",
    "How tasks end": "idle-limit warn-before warn-signal requeues kill-grace stop-signal health-cmd parent",
    "Checkpoints": "checkpoint checkpoint-wait from-scratch",
    "Reaching the cluster": "masters key-dir context insecure timeout failover-timeout",
}
"""Heading -> its options, in the order in which the help of `run` and `submit` lists them."""


def write_overview(context: typer.Context, formatter: HelpFormatter) -> None:
    """Write the help of the program itself. Except for `help --all`, it fits a screen of 80 columns and 24 lines."""
    formatter.write("Usage: mesos-actor COMMAND ...     (for more: COMMAND --help, or help --all)\n")
    if context.meta.get(LISTS_ALL):
        width = max(map(len, COMMANDS))
        for title, entries in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), entry.summary) for name, entry in entries.items()])
        return

    with formatter.indentation():
        formatter.write_dl([(name, COMMANDS[name].summary) for name in DAILY])

    formatter.write_paragraph()
    for title, entries in SECTIONS.items():
        others = " ".join(name for name in entries if name not in DAILY)
        formatter.write(f"{title + ':':<10}{others}\n")


def write_subcommands(commands: Mapping[str, Any], formatter: HelpFormatter) -> None:
    """Write a group's commands, each with the whole first sentence of its help."""
    with formatter.section("Commands"):
        formatter.write_dl([(name, _first_sentence(command.help)) for name, command in commands.items()])


def _first_sentence(text: str) -> str:
    paragraph = inspect.cleandoc(text).split("\n\n")[0]
    return re.split(r"(?<=\.) ", " ".join(paragraph.split()))[0]


def write_parameters(context: typer.Context, formatter: HelpFormatter) -> None:
    """Write a command's arguments and options."""
    parameters = context.command.get_params(context)
    arguments = [parameter for parameter in parameters if parameter.param_type_name == "argument"]
    options = {option.opts[0].removeprefix("--"): option for option in parameters if option not in arguments}

    sections = {"Arguments": arguments}
    if context.command_path in ("mesos-actor run", "mesos-actor submit"):
        for title, names in TASK_OPTION_GROUPS.items():
            sections[title] = [options.pop(name) for name in names.split() if name in options]
        sections["Other options"] = list(options.values())
    else:
        sections["Options"] = list(options.values())

    for title, members in sections.items():
        rows = [row for member in members if (row := member.get_help_record(context))]
        if rows:
            with formatter.section(title):
                formatter.write_dl(rows)
