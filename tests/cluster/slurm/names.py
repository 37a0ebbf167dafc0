"""The options, variables, states and fields that Debian's Slurm has, and those that our tables classify.

An option is written `--name`, with `=` if it needs a value, and its letter as `-n/--name`. names.txt has Slurm's, as
`scripts/checks/compare-slurm --names --record` has found them.
"""

import gzip
import re
import subprocess
import textwrap
from collections.abc import Mapping
from pathlib import Path

from mesos_actor.features.slurm.known_options import variables
from mesos_actor.features.slurm.known_options.queries import SCONTROL_COMMANDS, SCONTROL_SUBJECTS
from mesos_actor.features.slurm.known_options.rows import Table
from mesos_actor.features.slurm.listing import STATES
from mesos_actor.features.slurm.shell import sinfo
from scripts.generate.pages.slurm import field_rows, option_tables

Names = dict[str, set[str]]
"""By subject, such as `sbatch options`."""
RECORD = Path(__file__).with_name("names.txt")
DECLARED = {"squeue options": {"--jobs"}}
"""Slurm also takes it without a value, and then lists all jobs. Here that is an error."""


def _spell_options(table: Table) -> set[str]:
    spellings = set()
    for name, option in table.by_name.items():
        spellings.add(f"--{name}=" if option.needs_value else f"--{name}")
        if option.letter:
            spellings.add(f"-{option.letter}/--{name}")
    return spellings


def our_names() -> Names:
    other_input = {name for row in variables.INPUT for name in row.words.split()}
    names = {
        "job variables": {name for row in variables.OUTPUT for name in row.words.split()},
        "job states": {f"{short}/{state}" for state, short in STATES.items()},
        "node states": set(sinfo.STATE_FILTERS),
        "scontrol keywords": {*SCONTROL_COMMANDS.by_name, *SCONTROL_SUBJECTS.by_name},
    }
    for command, table in option_tables().items():
        names[f"{command} options"] = _spell_options(table)
        names[f"{command} variables"] = {*table.by_variable, *other_input}
    for command, rows in field_rows().items():
        words = [word for row in rows for word in row.words.split()]
        names[f"{command} fields"] = {word if word.startswith("%") else word.lower() for word in words}
    return names


def find_unclassified(slurm: Names) -> dict[str, list[str]]:
    ours = our_names()
    missing = {subject: names - ours[subject] - DECLARED.get(subject, set()) for subject, names in slurm.items()}
    return {subject: sorted(names) for subject, names in missing.items() if names}


class RealSlurm:
    """Asks the commands of a running Slurm, and reads their manuals for what they do not tell."""

    def __init__(self, usr: Path, env: Mapping[str, str]) -> None:
        self._usr = usr
        self._env = {**env, "LC_ALL": "C"}

    def _run(self, *argv: str) -> str:
        ended = subprocess.run(argv, env=self._env, input="", capture_output=True, text=True, timeout=60)
        return ended.stdout + ended.stderr

    def _terms(self, command: str, section: str) -> str:
        """The terms that a section of the manual explains, one on each line."""
        manual = gzip.decompress((self._usr / f"share/man/man1/{command}.1.gz").read_bytes()).decode()
        manual = re.sub(r"\\f\w", "", manual).replace("\\-", "-")
        texts = [text for text in manual.split("\n.SH ") if re.match(f'"?{section}', text)]
        return "\n".join(re.findall(r"^\.TP.*\n(.*)", "".join(texts), re.MULTILINE))

    def _options(self, command: str) -> set[str]:
        # The empty name abbreviates every option, so getopt lists all of them, also the undocumented ones.
        names = re.findall(r"'--([\w-]+)'", self._run(command, "--="))
        assert names, f"{command} did not list its options"

        spellings = set()
        for name in names:
            # An option that needs a value takes the ambiguous word for that. Some others end the command at once.
            takes_word = "ambiguous" not in self._run(command, f"--{name}", "--=", "--version")
            needs_value = takes_word and "requires an argument" in self._run(command, f"--{name}")
            spellings.add(f"--{name}=" if needs_value else f"--{name}")

        pairs = re.findall(r"^(-\w) ?, (--[\w-]+)", self._terms(command, "OPTIONS"), re.MULTILINE)
        return spellings | {f"{letter}/{name}" for letter, name in pairs}

    def _variables(self, command: str, section: str) -> set[str]:
        return set(re.findall(r"\b[A-Z]+_\w+", self._terms(command, section)))

    def _keywords(self, command: str) -> set[str]:
        return set(re.findall(r"^[a-z_]+(?= |$)", self._terms(command, "COMMANDS"), re.MULTILINE))

    def _fields(self, command: str) -> set[str]:
        if command in ("sacct", "sstat", "sshare"):
            return set(self._run(command, "--helpformat").lower().split())

        # The manual mixes the fields with other terms, so the command is asked about each.
        argv = command.split()
        terms = self._terms(argv[0], "OPTIONS")
        letters = set(re.findall(r"^%[A-Za-z]$", terms, re.MULTILINE))
        names = set(re.findall(r"^[a-z][\w-]+", terms.lower(), re.MULTILINE)) - {"all"}
        fields = {letter for letter in letters if "invalid" not in self._run(*argv, "-o", letter).lower()}
        return fields | {name for name in names if "invalid" not in self._run(*argv, "-O", name).lower()}

    def names(self) -> Names:
        states = self._terms("squeue", "JOB STATE CODES").splitlines()
        _, _, node_states = self._run("sinfo", "--states=no-such").partition("valid states:")
        names = {
            "job states": {"/".join(line.split()) for line in states},
            "node states": set(re.findall(r"[\w^]+", node_states)),
            "job variables": set[str](),
            "scontrol keywords": self._keywords("scontrol"),
        }
        for command in option_tables():
            if command == "seff":  # a contributed script, which Debian leaves out
                continue
            names[f"{command} options"] = self._options(command)
            names[f"{command} variables"] = self._variables(command, "(INPUT )?ENVIRONMENT")
            names["job variables"] |= self._variables(command, "OUTPUT ENVIRONMENT")
        for command in field_rows():
            names[f"{command} fields"] = self._fields(command)
        return names


def read_record() -> Names:
    paragraphs = [text.partition(":\n") for text in RECORD.read_text().split("\n\n")]
    return {subject: set(words.split()) for subject, _, words in paragraphs}


def write_record(names: Names) -> None:
    paragraphs = []
    for subject, words in sorted(names.items()):
        text = textwrap.fill(" ".join(sorted(words)), 120, break_on_hyphens=False)
        paragraphs.append(f"{subject}:\n{text}\n")
    RECORD.write_text("\n".join(paragraphs))
