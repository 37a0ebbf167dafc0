"""The output of `start --check`."""

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.output import Column, fail, print_rows
from mesos_actor.apps.daemon.check import check
from mesos_actor.apps.daemon.reload import shown_value
from mesos_actor.apps.daemon.start_config import KINDS, ProcessRole, StartConfig

SETTINGS = (Column("SETTING", "name"), Column("FROM", "source"), Column("VALUE", "value", prose=True))
"""The columns of the settings that `start --check` prints."""
FINDINGS = (Column("CHECK", "subject"), Column("RESULT", "result"), Column("TEXT", "text", prose=True))
"""The columns of the findings that `start --check` prints."""


def _kind_of(source: str) -> str:
    """Return a setting's source in one word, so that the values fit beside their names in 80 columns."""
    if source.startswith("/"):
        return "file"
    return "option" if source.startswith("option ") else "variable"


def print_check(config: StartConfig, part: ProcessRole) -> None:
    """Print the given settings with their sources, and the findings. Exits with status 2 if a start would fail."""
    values = config.values("both")
    given = [
        {"name": name, "source": _kind_of(source), "value": shown_value(values[name])}
        for name, source in config.sources.items()
    ]
    if given:
        print_rows(given, SETTINGS, as_json=False, empty="")
        print()
    findings = check(config, part)
    print_rows([finding._asdict() for finding in findings], FINDINGS, as_json=False, empty="")
    if errors := [finding.subject for finding in findings if finding.result == "error"]:
        fail(f"{KINDS[part.role]} cannot start here; correct: {', '.join(errors)}", Exit.WRONG_USE)
    print(f"\nThe settings are valid for {KINDS[part.role]}.")
