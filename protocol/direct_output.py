"""Parsing of the note that says that a task writes its output directly to a file outside its sandbox, as with a shared
`--stdout` or `sbatch`.

Whoever redirects the stream leaves a note in the sandbox (isolation/launcher/output_note.py). The agent adds the note
to each read of the stream, and so the masters save it too. Only a client opens the file
(runtime/clients/direct_output.py).
"""

import re

from mesos_actor.protocol.messages.values import DirectOutput

MAX_NOTE_BYTES = 8 << 10
"""The most bytes that are read of a note about redirected output."""
_NOTE = re.compile(rb"(\d{,20}) (\d{,20}) (\d{1,18}) (\d{1,18}) (/[^\0]{,4000})")


def parse_note(note: bytes, owner: int = -1) -> DirectOutput | None:
    """Return the output file that a note names; None for invalid content, since a task can write the note too."""
    fields = _NOTE.fullmatch(note)
    if fields is None:
        return None
    inode, folder_inode, opened_us, startup_us, path = (field.decode(errors="replace") for field in fields.groups())
    return DirectOutput(path, inode, folder_inode, int(opened_us), owner, int(startup_us))
