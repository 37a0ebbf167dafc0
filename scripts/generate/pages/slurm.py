"""docs/reference/slurm.md, and the summary in docs/start/from-slurm.md, from the tables of features/slurm."""

from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Any

from mesos_actor.features.slurm.known_options import variables
from mesos_actor.features.slurm.known_options.fields import SACCT_EMPTY, SSHARE_EMPTY
from mesos_actor.features.slurm.known_options.jobs import JOB_ROWS
from mesos_actor.features.slurm.known_options.queries import (
    SCONTROL_COMMANDS,
    SCONTROL_KEYS,
    SCONTROL_REQUEUE_STATES,
    SCONTROL_SUBJECTS,
)
from mesos_actor.features.slurm.known_options.rows import Option, Row, Table, done, harmless
from mesos_actor.features.slurm.listing import OCCURRING_STATES, STATES
from mesos_actor.features.slurm.shell import sacct, sinfo, squeue, sstat
from mesos_actor.features.slurm.shell.commands import COMMANDS, SLURM_VERSION
from mesos_actor.features.slurm.shell.formats import Field
from mesos_actor.features.slurm.shell.main import load_command
from mesos_actor.features.slurm.shell.reports import sprio, sshare
from mesos_actor.features.slurm.shell.steps import lines as step_lines
from scripts.generate.pages.source import NOTE

GUIDE = Path(__file__).resolve().parents[3] / "docs/start/from-slurm.md"
BEGIN = "<!-- From here to the next comment, scripts/generate/reference writes this page. -->\n"
END = "<!-- End of what it writes. -->\n"
INTRODUCTION = f"""# Slurm's options, variables and fields

What becomes of each name that Slurm {SLURM_VERSION} has. [Migrating from Slurm](../start/from-slurm.md) is the guide,
and lists where we differ on purpose.

| class | meaning |
|---|---|
| done | It has its effect. A value that is not supported, such as `--exclusive=user`, is refused. |
| harmless | It is accepted, and there is nothing for it to change. |
| hint | It is accepted with a warning, unless you give `--quiet`. It would only have tuned the job. |
| refused | The command fails, because ignoring it would change the result. |

A variable that stands for an option is in that option's class. The command line overrides it, and it overrides a
directive. `scripts/checks/compare-slurm --names` checks that Debian's Slurm has no name that is missing here.
"""
_CLASSES = ("done", "harmless", "hint", "refused")


def option_tables() -> dict[str, Table]:
    """By command."""
    return {name: load_command(name).OPTIONS for name in COMMANDS}


def _format_rows(fields: Sequence[Field[Any]]) -> list[Row]:
    def spell(field: Field[Any]) -> str:
        return f"{field.names} %{field.letter}" if field.letter else field.names

    real = " ".join(spell(field) for field in fields if not field.is_constant)
    constant = " ".join(spell(field) for field in fields if field.is_constant)
    return [done(real), harmless(constant, "always the same text, such as `(null)` or `N/A`")]


def _column_rows(names: Collection[str], empty: Collection[str]) -> list[Row]:
    real = " ".join(sorted(name for name in names if name not in empty))
    return [done(real), harmless(" ".join(sorted(empty)), "empty")]


def field_rows() -> dict[str, list[Row]]:
    """By command."""
    return {
        "squeue": _format_rows(squeue.FIELDS),
        "squeue --steps": _format_rows(step_lines.SQUEUE_FIELDS),
        "sinfo": _format_rows(sinfo.FIELDS),
        "sprio": _format_rows(sprio.FIELDS),
        "sacct": _column_rows(sacct.FIELDS, SACCT_EMPTY),
        "sstat": _column_rows(sstat.WIDTHS, [name for name in sstat.WIDTHS if "Freq" in name or "Energy" in name]),
        "sshare": _column_rows(sshare.FIELDS, SSHARE_EMPTY),
    }


def _as_code(words: Iterable[str]) -> str:
    return " ".join(f"`{word}`" for word in words)


def _table(subject: str, rows: Iterable[Row]) -> list[str]:
    lines = [f"| class | {subject} | note |", "|---|---|---|"]
    for row in sorted(rows, key=lambda row: _CLASSES.index(row.support)):
        if row.words:
            lines.append(f"| {row.support} | {_as_code(row.words.split())} | {row.note} |")
    return [*lines, ""]


def _spell_option(option: Option) -> str:
    return f"-{option.letter}/--{option.name}" if option.letter else f"--{option.name}"


def _option_table(rows: Iterable[Row]) -> list[str]:
    return _table("options", [row._replace(words=" ".join(map(_spell_option, Table(row).options))) for row in rows])


def _own_rows(table: Table) -> list[Row]:
    return [row for row in table.rows if row not in JOB_ROWS]


def _command_section(command: str, table: Table) -> list[str]:
    lines = [f"## {command}", "", *_option_table(_own_rows(table))]
    if table.by_variable:
        pairs = [f"`{name}` (`--{option.name}`)" for name, option in sorted(table.by_variable.items())]
        lines += [f"Variables: {', '.join(pairs)}.", ""]

    if command == "scontrol":
        tables = {
            "commands": SCONTROL_COMMANDS,
            "`show`": SCONTROL_SUBJECTS,
            "keys of `update`": SCONTROL_KEYS,
            "states for `requeue`": SCONTROL_REQUEUE_STATES,
        }
        for subject, keywords in tables.items():
            lines += _table(subject, [row._replace(words=row.words.replace(",", " ")) for row in keywords.rows])

    for listing, rows in field_rows().items():
        if listing.split()[0] == command:
            lines += _table(f"fields of `{listing}`", rows)
    return lines


def _state_rows(states: Iterable[str], occurring: Collection[str]) -> list[Row]:
    absent = [state for state in states if state not in occurring]
    return [done(" ".join(occurring)), harmless(" ".join(absent), "they never occur, but filters may name them")]


def page() -> str:
    lines = [NOTE, INTRODUCTION, "## Shared by sbatch, srun and salloc", "", *_option_table(JOB_ROWS)]
    for command, table in option_tables().items():
        lines += _command_section(command, table)

    node_states = [name for name, states in sinfo.STATE_FILTERS.items() if states]
    lines += ["## States", "", *_table("of jobs", _state_rows(STATES, OCCURRING_STATES))]
    lines += _table("of nodes", _state_rows(sinfo.STATE_FILTERS, node_states))
    lines += ["## Other variables that the commands read", "", *_table("variables", variables.INPUT)]
    lines += ["## Variables that a job gets", "", "The harmless ones are not set.", ""]
    lines += _table("variables", variables.OUTPUT)
    return "\n".join(lines)


def _summary_line(title: str, rows: Iterable[Row]) -> str:
    options = Table(*rows).options
    counts = [sum(option.row.support == support for option in options) for support in ("done", "harmless", "hint")]
    refused = sorted(f"--{option.name}" for option in options if option.row.support == "refused")
    return f"| {title} | {' | '.join(map(str, counts))} | {_as_code(refused)} |\n"


def guide() -> str:
    lines = ["\n| options of | done | harmless | warned of | refused |\n", "|---|---|---|---|---|\n"]
    lines.append(_summary_line("any job", JOB_ROWS))
    for command, table in option_tables().items():
        lines.append(_summary_line(f"`{command}`", _own_rows(table)))

    before, rest = GUIDE.read_text().split(BEGIN)
    _, after = rest.split(END)
    return "".join([before, BEGIN, *lines, "\n", END, after])
