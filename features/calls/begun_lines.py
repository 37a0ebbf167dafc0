"""The format of the file by which a submitter learns whether a call had begun when its worker was lost."""

BEGUN = "begun"
"""The file in a worker's sandbox that names, in a line for each slot, the call that began last. The last line is
the boot id of the host."""
BEGUN_LINE_BYTES = 64
"""The length of one slot's line in the BEGUN file."""


def begun_line(task_id: str) -> bytes:
    """Return one slot's line in the `BEGUN` file. Call ids are much shorter than the line."""
    return task_id.encode()[: BEGUN_LINE_BYTES - 1].ljust(BEGUN_LINE_BYTES - 1) + b"\n"
