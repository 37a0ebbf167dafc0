"""One story's shell. All that a story does goes through here, so that the story can be printed as a script."""

import json
import re
import shlex
import time
from pathlib import Path
from typing import Any

from tests.rig.user.office import Office

SUGGESTION = re.compile(r'(?:\$ |: |`|with |see |"rerun": ")((?:mesos-actor|sbatch|cd) (?:(?![,.] |  )[^`"\n;)])+)')
MAX_SHOWN_CHARS = 1_500


class Surprise(Exception):
    """The cluster has not done what its documents say."""


def expect(holds: object, complaint: str) -> None:
    if not holds:
        raise Surprise(complaint)


class Terminal:
    def __init__(self, office: Office, folder: Path, transcript: Path) -> None:
        self.variables: dict[str, str] = {}
        self.suggestions: list[str] = []
        """The commands that the output has suggested so far."""
        self.last_output = ""
        """Both streams of the last command."""
        self._office = office
        self._folder = folder
        self._transcript = transcript
        self._script = [". $KIT/helpers.sh"]
        self._last_look: list[str] = []
        transcript.write_text("")
        office.run(f"mkdir {folder}")

    def look(self, line: str, *statuses: int) -> str:
        """Return the output of a line that changes nothing. Raises Surprise at any other status (default: 0)."""
        self._last_look = [line]
        return self._execute(line, statuses or (0,))

    def read_json(self, words: str) -> Any:
        return json.loads(self.look(f"mesos-actor {words} --json"))

    def do(self, line: str, *statuses: int) -> str:
        """Like `look`, for a line on which later ones depend."""
        self._record(line)
        return self._execute(line, statuses or (0,))

    def assign(self, variable: str, line: str) -> None:
        """Like `do`, and keeps the output in a variable of the shell."""
        self._record(f"export {variable}=$({line})")
        self.variables[variable] = self._execute(line, (0,)).strip()

    def define(self, variable: str, text: str) -> None:
        self._record(f"export {variable}={shlex.quote(text)}")
        self.variables[variable] = text

    def comment(self, text: str) -> None:
        self._record(f"# {text}")

    def take_suggestions(self, part: str) -> list[str]:
        """Remove and return the suggested commands that contain this text."""
        taken = [line for line in self.suggestions if part in line]
        self.suggestions = [line for line in self.suggestions if part not in line]
        return taken

    def format_script(self, complaint: str) -> str:
        """Return the lines that have led to a complaint, without the views that were right."""
        remarks = [*self.last_output[-MAX_SHOWN_CHARS:].splitlines(), *f"But {complaint}".splitlines()]
        return "\n".join([*self._script, *self._last_look, *(f"# {remark}" for remark in remarks)])

    def _record(self, line: str) -> None:
        self._script.append(line)
        self._last_look = []

    def _execute(self, line: str, statuses: tuple[int, ...]) -> str:
        exports = [f"export {name}={shlex.quote(text)}" for name, text in self.variables.items()]
        ended = self._office.attempt("\n".join([f"cd {self._folder}", *exports, line]))
        self.last_output = ended.stdout + ended.stderr
        with self._transcript.open("a") as transcript:
            transcript.write(f"{time.strftime('%T')} $ {line}\n{self.last_output}-> {ended.returncode}\n")

        expect(ended.returncode >= 0, "the command hangs")
        expect("mesos_actor/" not in ended.stderr or "Traceback" not in ended.stderr, "the command has crashed")
        expect(ended.returncode in statuses, f"the status is {ended.returncode}, and not {statuses[0]}")
        self.suggestions += SUGGESTION.findall(self.last_output)
        return ended.stdout
