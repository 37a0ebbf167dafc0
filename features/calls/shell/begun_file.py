"""The file by which a submitter learns whether a call had begun when its worker was lost.

This imports little, because a worker creates the file before it imports the rest.
"""

from __future__ import annotations

from pathlib import Path

BEGUN = "begun"
"""The file in a worker's sandbox that names, in a line for each slot, the call that began last. The last line is
the boot id of the host."""
BEGUN_LINE_BYTES = 64
"""The length of one slot's line in the BEGUN file."""


def begun_line(task_id: str) -> bytes:
    """Return one slot's line in the `BEGUN` file. Call ids are much shorter than the line."""
    return task_id.encode()[: BEGUN_LINE_BYTES - 1].ljust(BEGUN_LINE_BYTES - 1) + b"\n"


def create_begun_file(sandbox: Path, slots: int) -> None:
    """Create the `BEGUN` file, or extend it to `slots` lines before the boot id. Raises OSError."""
    from mesos_actor.isolation.launcher.process_tree import boot_id  # only Linux has it, and submitters run elsewhere

    (sandbox / BEGUN).touch()
    with (sandbox / BEGUN).open("r+b") as lines:
        lines.seek(slots * BEGUN_LINE_BYTES)
        lines.write(begun_line(boot_id()))
