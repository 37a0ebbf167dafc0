"""The markers with which `submit` prepares the directories of a batch's output files.

`submit` creates a marker in each directory: a hidden subdirectory with a random name. A task that sees the marker is in
the very same directory, so it writes its file itself, and leaves a receipt in the marker. `wait` fetches the files
without a receipt from the sandboxes, and removes the marker when the batch has ended and nothing is missing.

The patterns come back from the cluster, in a label of the batch. So `wait` writes only below a directory that its user
names, or whose marker this user has made for this batch.
"""

import contextlib
import os
import shutil
from collections.abc import Callable
from pathlib import Path

import msgspec

from mesos_actor.features.job_client.shell.outputs.fetching import (
    writing,
)
from mesos_actor.features.job_client.shell.outputs.output_plan import (
    MAX_LABEL_ITEMS_BYTES,
    make_plan,
    plan_of,
)
from mesos_actor.features.job_client.shell.outputs.set_aside import first_of
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.jobs import OUTPUT_LABEL
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.protocol.rows.jobs import JobRow

BATCH_FILE = "batch"
"""The file in a marker that holds the batch's id and, in a second line, the items that are too many for a label. Tasks
copy its mode, which is that of the submitter's new files."""


def submit_batch(spec: BatchSpec, submission: Submission, send: Callable[[Submission], str]) -> str:
    """Submit a batch that names output files, and return its id. Prepares their directories, and says how the files get
    there. Raises InvalidInput, Unavailable, and MesosActorError if a directory cannot be written."""
    plan = make_plan(spec)
    items_line = b""
    encoded_items = msgspec.json.encode(plan.items)
    if len(encoded_items) > MAX_LABEL_ITEMS_BYTES:
        plan = msgspec.structs.replace(plan, items=None)
        items_line = b"\n" + encoded_items

    markers = [directory / plan.marker for directory in plan.directories()]
    labels = submission.labels | {OUTPUT_LABEL: msgspec.json.encode(plan).decode()}
    marked = Submission("batch", submission.spec | {"output_marker": plan.marker}, labels)
    with writing(), contextlib.ExitStack() as opened, contextlib.ExitStack() as undo:
        batch_files = []
        for marker in markers:
            marker.mkdir(parents=True)
            undo.callback(shutil.rmtree, marker, ignore_errors=True)
            batch_files.append(opened.enter_context((marker / BATCH_FILE).open("xb", buffering=0)))
            batch_files[-1].write(items_line)
            marker.chmod(marker.parent.stat().st_mode)  # who may write a file may leave its receipt
        try:
            framework_id = send(marked)
        except Unavailable, KeyboardInterrupt:
            undo.pop_all()  # the job may exist; see `claim_markers`
            raise
        undo.pop_all()
        for file in batch_files:
            file.seek(0)
            file.write(framework_id.encode() + items_line)

    fetched_by = f"are fetched by: {command('wait', id_number(framework_id))}"
    if plan.fetched:
        tell(f"output files {fetched_by}")
    else:
        tell(f"tasks write to {markers[0].parent} where their host shares that directory; the other files {fetched_by}")
    return framework_id


def tell_of_replaced_logs(spec: BatchSpec) -> None:
    """Name the existing files that tasks may replace by themselves, since no `wait` could say so afterwards."""
    paths = {path for group in spec.task for key, _, path in group.output_paths(group.name) if key != "output_files"}
    if existing := sorted(filter(os.path.isfile, paths)):
        tell(f"the job's output will replace {first_of(existing)}")


async def claim_markers(client: Client, batch: JobRow) -> None:
    """Write the batch's id into the markers of a `submit` that never learnt it. Anybody can copy a label, so the batch
    must be this user's."""
    plan = plan_of(batch)
    for marker in (directory / plan.marker for directory in plan.directories()):
        if read_receipts(marker, "") is not None and (await client.query("access"))[0]["asker"] == batch["principal"]:
            with writing(), (marker / BATCH_FILE).open("r+b") as file:
                _, newline, items = file.read().partition(b"\n")
                file.seek(0)
                file.write(batch["framework_id"].encode() + newline + items)


def read_receipts(marker: Path, framework_id: str) -> set[str] | None:
    """Return the names in the marker; None unless this user has made it for this batch."""
    try:
        names = {path.name for path in marker.iterdir()}
        is_own = all(path.lstat().st_uid == os.geteuid() for path in (marker, marker / BATCH_FILE))
        return names if is_own and (marker / BATCH_FILE).read_bytes().split(b"\n")[0] == framework_id.encode() else None
    except OSError:
        return None
