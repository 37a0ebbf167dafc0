"""Builds the commands that messages suggest, so that each does what we say when it is pasted into a shell.

Every value enters a command through `command`, which tests/structure/test_suggestions.py checks. Name a job by its
number where you can, since a name means the reader's own job first. The client that shows a message adds the options
that choose its cluster; see runtime/chosen_cluster.py.
"""

import re

from mesos_actor.protocol.ids import id_number, qualified_name

_PLAIN = re.compile(r"[\w@%+=:,./-]+", re.ASCII)
_FIRST_ATTEMPT = re.compile(r"((?:(?!\.\d+\.\d).)+\.\d+)(:[\w-]+)?")
"""A task id such as `train.3` or `train.3:log`, which is also the name of its instance."""


def command(*words: object) -> str:
    """Return the command line `mesos-actor WORDS`. Names come from clients, so each word is quoted where needed."""
    return " ".join(("mesos-actor", *(_quoted(str(word)) for word in words)))


def _quoted(word: str) -> str:
    if _PLAIN.fullmatch(word):
        return word
    return "'" + "".join(c if c.isprintable() else "?" for c in word).replace("'", "'\\''") + "'"


def task_words(framework_id: str, task_id: str) -> tuple[str, ...]:
    """Return the words for this very task. Its bare id may also mean a later attempt, or a task of another job."""
    if first := _FIRST_ATTEMPT.fullmatch(task_id):
        task_id = f"{first[1]}.0{first[2] or ''}"
    return task_id, "--job", str(id_number(framework_id))


def service_word(name: str, role: str) -> str:
    """Return the word for a service whose number is not at hand. Another team may have a service of that name."""
    return name if role in ("", "*") else qualified_name(name, [role])
