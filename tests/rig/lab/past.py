"""Makes the lab's cluster a year old before the day begins: a long history, and nearly full disks.

A few jobs really run. A backup then gets many copies of them, spread over the past year, and is restored.
"""

import os
import shutil
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.apps.backups.file import BackupWriter, read_backup
from mesos_actor.protocol.ids import ClusterId, FrameworkId, OperationId, framework_id
from mesos_actor.protocol.messages.history import DAY_US, FrameworkHistory, HistoryRows, TaskHistory
from mesos_actor.protocol.messages.registry import ClusterRecord, FrameworkRecord
from mesos_actor.raft.backup import encode_backup
from tests.cluster.separate_hosts import wait_until
from tests.rig.checks import Claim
from tests.rig.faults.disks import FILLER
from tests.rig.lab.layout import DRAINED_HOST
from tests.rig.nodes import Node
from tests.rig.premises import LONGEST_JOB_S, Premises

PAST_JOBS = 100_000
YEAR_US = 365 * DAY_US
REGISTRY_AGE_US = 14 * DAY_US
"""As `registry_max_age`. Older jobs are only in the history."""
GAP_US = 3_600_000_000
"""From the end of the last past job to the day."""
PAGE_JOBS = 500
MODELS = {
    "ada": "mesos-actor wait $(mesos-actor submit --name nightly --mem 64 -- echo done)",
    "ben": "sbatch --wait -J regression -o /dev/null --mem 64M --wrap 'echo done'",
    "dee": "mesos-actor wait $(mesos-actor submit --name probe --mem 64 -- false) || [ $? = 1 ]",
}
"""What each member has run again and again."""
CHECKPOINTS = 16
CHECKPOINT_MIB = 512
FREE_BYTES = 1_400 << 20
"""An agent makes space below 1 GiB, so the training's image does not fit beside the old checkpoints."""


class Model(NamedTuple):
    """All that the cluster knows of an ended job."""

    record: FrameworkRecord
    row: FrameworkHistory
    tasks: Sequence[TaskHistory]


def add_past(premises: Premises) -> None:
    """Give the cluster PAST_JOBS ended jobs, and fill the agents' disks with old checkpoints and foreign data."""
    for member, line in MODELS.items():
        premises.members[member].run(line)
    _wait_for_history(premises)

    backup = premises.shared / "year.json"
    premises.operator.run("mesos-actor registry export today.json")
    _write_old_backup(premises.shared / "today.json", backup)
    _restore(premises, backup)
    _fill_disks(premises)
    premises.say(f"the cluster has {PAST_JOBS:,} past jobs, and {FREE_BYTES >> 20:,} MiB free on its old agents")


def _wait_for_history(premises: Premises) -> None:
    def has_all() -> bool:
        rows = chain(premises.operator.rows("history tasks"), premises.operator.rows("history jobs"))
        return sum(bool(row["ended_us"]) for row in rows) == 2 * len(MODELS)

    wait_until(has_all, "the history has the first jobs and their tasks", pause_s=1)


def _write_old_backup(source: Path, target: Path) -> None:
    with source.open("rb") as file:
        backup, history = read_backup(file)
        pages = list(history)

    models = []
    for row in (row for page in pages for row in page.frameworks):
        jobs = (record for record in backup.records if isinstance(record, FrameworkRecord))
        (record,) = (record for record in jobs if record.framework_id == row.framework_id)
        tasks = [task for page in pages for task in page.tasks if task.framework_id == row.framework_id]
        models.append(Model(record, row, tasks))

    (cluster,) = (record for record in backup.records if isinstance(record, ClusterRecord))
    now_us = time.time_ns() // 1_000
    copies = list(_copy_models(models, backup.cluster_id, cluster.next_framework, now_us))
    older = replace(cluster, next_framework=cluster.next_framework + PAST_JOBS)
    records = [older if record is cluster else record for record in backup.records]
    records += (copy.record for copy in copies if copy.row.ended_us > now_us - REGISTRY_AGE_US)

    with target.open("wb") as file:
        writer = BackupWriter(file, encode_backup(records, backup.index, backup.term, now_us))
        for page in pages:
            writer.add(page)
        for start in range(0, PAST_JOBS, PAGE_JOBS):
            some = copies[start : start + PAGE_JOBS]
            some_tasks = tuple(task for copy in some for task in copy.tasks)
            writer.add(HistoryRows(some_tasks, frameworks=tuple(copy.row for copy in some)))
        writer.finish()


def _copy_models(models: Sequence[Model], cluster_id: ClusterId, first_number: int, now_us: int) -> Iterator[Model]:
    for count in range(PAST_JOBS):
        job_id = framework_id(cluster_id, first_number + count, "0123456789")
        ended_us = now_us - GAP_US - YEAR_US * (PAST_JOBS - count) // PAST_JOBS
        yield _copy_model(models[count % len(models)], job_id, ended_us)


def _copy_model(model: Model, job_id: FrameworkId, ended_us: int) -> Model:
    shift_us = ended_us - model.row.ended_us
    record = replace(model.record, framework_id=job_id, since_us=ended_us, operation_id=OperationId(job_id))
    row = replace(model.row, framework_id=job_id, submitted_us=model.row.submitted_us + shift_us, ended_us=ended_us)

    tasks = []
    for task in model.tasks:
        times_us = {name: getattr(task, name) for name in task.__struct_fields__ if name.endswith("_us")}
        shifted_us = {name: time_us + shift_us for name, time_us in times_us.items() if time_us}
        tasks.append(replace(task, framework_id=job_id, run_id=f"{job_id}.{task.task_id}", **shifted_us))
    return Model(record, row, tasks)


def _restore(premises: Premises, backup: Path) -> None:
    masters = premises.list_nodes("master")
    for master in masters:
        master.kill()
        shutil.rmtree(master.work_dir)

    options = ("--as", "master", "--masters", premises.addresses, "--key-dir", "keys")
    line = ("registry", "import", str(backup), *options, "--work-dir")
    imports = [
        premises.threads.submit(master.host.cli, *line, master.name, limit_s=LONGEST_JOB_S) for master in masters
    ]
    for running in imports:
        running.result()

    premises.start(*masters)
    start_s = premises.now_s()
    premises.operator.run("mesos-actor release --restored --timeout 3m")

    def has_history() -> bool:
        return premises.operator.attempt("mesos-actor history").returncode == 0

    wait_until(has_history, "the masters have compared their histories", LONGEST_JOB_S, pause_s=2)
    premises.say(f"the history answers {premises.now_s() - start_s:.0f} s after the restore")


def _list_old_agents(premises: Premises) -> list[Node]:
    """Return the agents that hold old checkpoints. The drained one has none, since saving them would take minutes."""
    return [agent for agent in premises.list_nodes("agent") if agent.name != DRAINED_HOST]


def _fill_disks(premises: Premises) -> None:
    owner = premises.members["dee"]
    agents = _list_old_agents(premises)
    for agent in agents:
        size = f"--instances {CHECKPOINTS} --mem 64 --disk {CHECKPOINT_MIB + 1} --constraint hostname=={agent.name}"
        owner.run(f"mesos-actor submit --name old-{agent.name} {size} -- fallocate -l {CHECKPOINT_MIB}M checkpoint")

    for agent in agents:
        owner.run(f"mesos-actor wait old-{agent.name}")
        with (agent.work_dir / FILLER).open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(agent.work_dir).free - FREE_BYTES)


def check_past(premises: Premises) -> Iterator[Claim]:
    """The history must still have the whole year. Old checkpoints must have made space, and their owner be told so."""
    # Without an end of the period, since a copied job's request still has the time of its model.
    line = "sacct --allusers -X -n -P -o JobName,State -S now-370days --name regression"
    found = Counter(premises.operator.run(line).splitlines())
    expected = {"regression|COMPLETED": 1 + PAST_JOBS // len(MODELS)}
    yield Claim(found == expected, f"sacct has the past year: {dict(found)}")

    count = len(premises.operator.rows(f"history jobs --limit 0 --until {premises.start_time}"))
    yield Claim(count == PAST_JOBS, f"the history has {count:,} jobs of the past year")

    removed = 0
    unexplained = []
    for agent in _list_old_agents(premises):
        for index in range(CHECKPOINTS):
            listed = premises.members["dee"].attempt(f"mesos-actor files ls old-{agent.name}.{index}")
            if listed.returncode and "disk" in listed.stderr:
                removed += 1
            elif "checkpoint" not in listed.stdout:
                unexplained.append(f"old-{agent.name}.{index}: {listed.stderr}")

    text = f"{removed} old checkpoints have made space on full disks, and {len(unexplained)} are gone without a reason"
    yield Claim(removed > 0 and not unexplained, "\n    ".join([text, *unexplained[:3]]))
