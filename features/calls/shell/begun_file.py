"""Creates the file that begun_lines.py describes.

This imports little, because a worker creates the file before it imports the rest.
"""

from pathlib import Path

from mesos_actor.features.calls.begun_lines import BEGUN, BEGUN_LINE_BYTES, begun_line
lazy from mesos_actor.isolation.launcher.process_tree import boot_id  # only Linux has it, and submitters run elsewhere


def create_begun_file(sandbox: Path, slots: int) -> None:
    """Create the `BEGUN` file, or extend it to `slots` lines before the boot id. Raises OSError."""
    (sandbox / BEGUN).touch()
    with (sandbox / BEGUN).open("r+b") as lines:
        lines.seek(slots * BEGUN_LINE_BYTES)
        lines.write(begun_line(boot_id()))
