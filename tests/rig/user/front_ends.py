"""One description of a job, as a line for the shell at each front end."""

import json
import shlex
from dataclasses import dataclass
from typing import Any

from tests.rig.user.stories import Story
from tests.rig.user.values import ITEMS, VALUES, Value

BASE = Value(
    '--name "$name" --cpus 0.1 --env LEDGER=$LEDGER',
    {"name": "$name", "cpus": 0.1, "env": {"LEDGER": "$LEDGER"}},
    sbatch='--parsable -J "$name" --mem 50',
)
JOB_KEYS = ("name", "role", "priority", "preemptible", "hold", "nice", "after", "start_at", "parent")
"""The keys that stand at the top of a batch's file."""


def in_python(expression: str) -> str:
    return f'python -c "from mesos_actor import Jobs; print({expression})"'


def _quote_json(keys: dict[str, Any]) -> str:
    """Return one word for the shell, in which variables are expanded."""
    return json.dumps(json.dumps(keys))


@dataclass(frozen=True)
class Submission:
    story: Story
    additions: tuple[str, ...] = ()
    """Values beside the story's."""
    starts_at_once: bool = False

    @property
    def values(self) -> list[Value]:
        choices = self.story.choices | ({"start": "at-once"} if self.starts_at_once else {})
        return [BASE, *(VALUES[name] for name in (*choices.values(), *self.additions))]

    @property
    def _keys(self) -> dict[str, Any]:
        return {key: setting for value in self.values for key, setting in value.keys.items()}

    @property
    def _command(self) -> list[str]:
        words = ["sh", "src/task.sh" if self.story.has("tree", "archive") else "task.sh"]
        return [shlex.join(words)] if self.story.has("shell-line") else words

    def format_line(self, *, is_rerun: bool = False) -> str:
        """Return the line that submits the job, or a rerun of $job. Unless it waits, the line prints the number."""
        again = ' --again "$job"' if is_rerun else ""
        match front_end := self.story["front_end"]:
            case "submit" | "run":
                options = " ".join(value.options for value in self.values if value.options)
                items = [":::", *ITEMS] if self.story.has("each") else []
                return f"mesos-actor {front_end}{again} {options} -- {shlex.join(self._command + items)}"
            case "sbatch":
                options = " ".join(value.sbatch for value in self.values if value.sbatch)
                if self.story.has("one"):
                    options = options.replace("%a", "0")
                return f"mkdir -p out; sbatch {options} task.sh"
            case "python":
                keys = self._keys | ({"again": "$job"} if is_rerun else {})
                arguments = ", ".join(f"{key}={setting!r}" for key, setting in keys.items())
                return in_python(f"Jobs().submit({self._command}, {arguments}).number")
            case "calls" | "actors":
                keys = self._keys
                del keys["instances"]
                return f"python remote.py {front_end} {_quote_json(keys)} {shlex.join(self._command)}"
            case _:
                verb = f"submit{again}" if is_rerun else "apply"
                return f"echo {_quote_json(self._make_file())} >job.json; mesos-actor {verb} job.json"

    def _make_file(self) -> dict[str, Any]:
        keys: dict[str, Any] = self._keys | {"command": self._command}
        if self.story.has("service"):
            return keys | {"instances": 1, "env": keys["env"] | {"SERVES": "1", "INDEX": "0"}}

        file = {key: keys.pop(key) for key in JOB_KEYS if key in keys}
        if self.story.has("cron"):
            file["schedule"] = "0 0 29 2 *"
        file["task"] = [keys | {"name": "$group"}]
        if self.story.has("steps"):
            last = {key: keys[key] for key in keys if key not in ("instances", "stdout", "stderr", "output_files")}
            file["task"].append(last | {"name": "sum", "after": ["$group"], "env": keys["env"] | {"STEP": "sum"}})
        return file
