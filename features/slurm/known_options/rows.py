"""The types and constructors from which the tables of Slurm's options are built.

An option is a word such as `user,users|u=`: its long names, perhaps a letter, and `=` if it needs a value, or `?` if it
may have one. The commands see it under its first name.
"""

from functools import cached_property
from typing import Literal, NamedTuple

type Support = Literal["done", "harmless", "hint", "refused"]


class Row(NamedTuple):
    """A row in a table of Slurm's options: the names that are treated alike. Users read the `note`."""

    support: Support
    words: str
    note: str = ""


def done(words: str, note: str = "") -> Row:
    """Return a row of options that have their effect."""
    return Row("done", words, note)


def harmless(words: str, why: str) -> Row:
    """Return a row of options that are accepted silently, because there is nothing for them to change."""
    return Row("harmless", words, why)


def hint(words: str, why: str) -> Row:
    """Return a row of options that are accepted with a warning. In Slurm they would tune a job, but not change what it
    computes.
    """
    return Row("hint", words, why)


def refused(words: str, advice: str) -> Row:
    """Return a row of options that are refused, because ignoring them would change the result. The advice names the
    nearest thing that works.
    """
    return Row("refused", words, advice)


class Option:
    """One option of a Slurm command, parsed from a word of a table's row."""

    def __init__(self, word: str, row: Row) -> None:
        names, _, self.letter = word.rstrip("=?").partition("|")
        self.names = names.split(",")
        self.name = self.names[0]
        self.needs_value = word.endswith("=")
        self.takes_value = word.endswith(("=", "?"))
        self.row = row


class Table:
    """The options of one Slurm command, and the environment variables that stand for them.

    In `variables`, `SBATCH_JOB_NAME` stands for `--job-name`, and `SBATCH_TIMELIMIT:time` for `--time`. Of two for one
    option the later wins. Each command loads all tables, so only the one in use is taken apart.
    """

    def __init__(self, *rows: Row, variables: str = "") -> None:
        self.rows = rows
        self._variables = variables

    @cached_property
    def options(self) -> list[Option]:
        """The options, in the order of the rows."""
        return [Option(word, row) for row in self.rows for word in row.words.split()]

    @cached_property
    def by_name(self) -> dict[str, Option]:
        """The options by each of their long names."""
        return {name: option for option in self.options for name in option.names}

    @cached_property
    def by_letter(self) -> dict[str, Option]:
        """The options that have a letter, by that letter."""
        return {option.letter: option for option in self.options if option.letter}

    @cached_property
    def by_variable(self) -> dict[str, Option]:
        """The options that have a variable, by that variable."""
        options = {}
        for word in self._variables.split():
            variable, _, name = word.partition(":")
            _prefix, _, stem = variable.partition("_")
            options[variable] = self.by_name[name or stem.lower().replace("_", "-")]
        return options
